//! What must hold of the stores of all nodes, after every write to one of them. One invariant, one file.
//!
//! "Raft" is Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014); its five
//! properties are in figure 3.

mod applied_rises;
mod committed_on_quorum;
mod committed_stays;
mod leader_completeness;
mod log_matching;
mod purged_is_applied;
mod state_machine_safety;
mod votes_rise;

#[cfg(test)]
mod tests;

use crate::replica::{Group, Replica, Stored};
use lakeport_cluster::{AppliedMark, LeaderId, LogId, LoggedEntry, Vote};
use lakeport_types::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// What a write did to one group of a node.
#[derive(Clone, Debug)]
pub(crate) enum Event {
    Voted(Vote),
    Appended {
        entry: LoggedEntry,
        /// The entry before it, where the log still has that.
        before: Option<LogId>,
    },
    /// An entry went, at either end of the log.
    Removed(LogId),
    Purged,
    Applied {
        mark: AppliedMark,
        /// Of the state machine's rows.
        digest: u64,
        /// The rows came from another node.
        is_snapshot: bool,
    },
    /// The node has left the group, and removed all but its vote.
    Left,
    /// The process has ended, and this is what the next one finds.
    Reopened,
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Voted(vote) => write!(f, "votes {vote}"),
            Self::Appended { entry, .. } => match &entry.voters {
                Some(voters) => write!(f, "logs {}, from there on {voters:?} vote", entry.id),
                None => write!(f, "logs {}", entry.id),
            },
            Self::Removed(id) => write!(f, "removes {id}"),
            Self::Purged => f.write_str("has cut its log"),
            Self::Applied { mark, .. } => match mark.upto {
                Some(upto) => write!(f, "has applied {upto}"),
                None => f.write_str("has applied nothing"),
            },
            Self::Left => f.write_str("has left"),
            Self::Reopened => f.write_str("is opened again"),
        }
    }
}

/// An event with what is stored behind it.
pub(crate) struct Scene<'a> {
    pub(crate) node: NodeId,
    pub(crate) group: Group,
    pub(crate) replica: &'a Replica,
    pub(crate) all: &'a Stored,
    pub(crate) known: &'a Known,
}

/// What the run has shown of one group so far.
#[derive(Default)]
pub(crate) struct Known {
    /// Entries that some node has applied: they are committed for ever.
    pub(crate) committed: BTreeMap<u64, LogId>,
    /// Some of them, each with the vote of who applied it: the leader that committed it is not above that.
    pub(crate) committed_by: Vec<(LogId, LeaderId)>,
    /// Every entry that changed the voters.
    voters: Vec<(LogId, Vec<BTreeSet<u64>>)>,
}

/// Something that must always hold.
trait Invariant: Send {
    /// Looks at what happened.
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String>;
}

/// All invariants, and what they share.
pub(crate) struct Invariants {
    known: BTreeMap<Group, Known>,
    all: Vec<Box<dyn Invariant>>,
}

impl Default for Invariants {
    fn default() -> Self {
        Self {
            known: BTreeMap::new(),
            all: vec![
                Box::<votes_rise::VotesRise>::default(),
                Box::<log_matching::LogMatching>::default(),
                Box::new(leader_completeness::LeaderCompleteness),
                Box::<state_machine_safety::StateMachineSafety>::default(),
                Box::new(committed_stays::CommittedStays),
                Box::new(committed_on_quorum::CommittedOnQuorum),
                Box::new(purged_is_applied::PurgedIsApplied),
                Box::<applied_rises::AppliedRises>::default(),
            ],
        }
    }
}

impl Invariants {
    /// Holds everything against what a node did to a group.
    ///
    /// # Errors
    /// What is violated, for people.
    pub(crate) fn check(
        &mut self,
        stored: &Stored,
        node: NodeId,
        group: Group,
        event: &Event,
    ) -> Result<(), String> {
        let replica = &stored[&node].groups[&group];
        let known = self.known.entry(group).or_default();
        known.learn(replica, event);
        let scene = Scene { node, group, replica, all: stored, known };
        for invariant in &mut self.all {
            let checked = invariant.check(&scene, event);
            checked.map_err(|broken| format!("node {node}, group {group}: {broken}"))?;
        }
        Ok(())
    }
}

impl Known {
    fn learn(&mut self, replica: &Replica, event: &Event) {
        match event {
            Event::Appended { entry, .. } => {
                let is_new = self.voters.iter().all(|word| word.0 != entry.id);
                if let Some(voters) = entry.voters.clone().filter(|_| is_new) {
                    self.voters.push((entry.id, voters));
                }
            }
            Event::Applied { mark, .. } => {
                let Some(upto) = mark.upto else { return };
                let next = self.committed.keys().next_back().map_or(0, |last| last + 1);
                for (index, entry) in replica.log.range(next..=upto.index.max(next)) {
                    if *index <= upto.index {
                        self.committed.insert(*index, entry.id);
                    }
                }
                // After a snapshot the log lacks it.
                self.committed.entry(upto.index).or_insert(upto);
                let last = self.committed_by.last();
                let is_new = last.is_none_or(|last| last.0.index < upto.index);
                if let Some(vote) = replica.vote.filter(|_| is_new) {
                    self.committed_by.push((upto, vote.leader_id));
                }
            }
            _ => {}
        }
    }

    /// Who votes on an entry: by the last word before it, or by a later one that some log holds. While the votes
    /// change there are several, and any of them will do.
    pub(crate) fn voters_on(
        &self,
        index: u64,
        is_logged: impl Fn(&LogId) -> bool,
    ) -> Vec<&[BTreeSet<u64>]> {
        // An entry that was replaced says nothing.
        let is_valid = |id: &LogId| self.committed.get(&id.index).is_none_or(|it| it == id);
        let words = self.voters.iter().filter(|word| is_valid(&word.0));
        let before = words.clone().filter(|word| word.0.index <= index);
        let before = before.max_by_key(|word| word.0.index);
        // Behind an entry with two sets the leader goes by the new one alone as soon as it has written that down,
        // and before that is flushed: nobody is elected any more without a majority of the new set.
        let next = before.filter(|word| word.0.index < index).map(|word| &word.1);
        let next = next.and_then(|sets| sets.last()).map(std::slice::from_ref);
        let later = words.filter(|word| word.0.index > index && is_logged(&word.0));
        let configs = before.into_iter().chain(later).map(|word| &word.1[..]);
        configs.chain(next).collect()
    }
}
