use super::{Event, Invariant, Scene};
use lakeport_cluster::LogId;
use lakeport_types::NodeId;
use std::collections::BTreeSet;

/// What was committed is stored by most of those who vote, at every moment: also right after power cuts, and
/// by nodes that are down. (Raft, §5.3; an acknowledged write is durable.)
pub(super) struct CommittedOnQuorum;

impl Invariant for CommittedOnQuorum {
    fn check(&mut self, scene: &Scene<'_>, event: &Event) -> Result<(), String> {
        if !matches!(event, Event::Applied { .. } | Event::Reopened) {
            return Ok(());
        }
        // What stands before it follows by log matching.
        let Some((index, last)) = scene.known.committed.last_key_value() else {
            return Ok(());
        };
        let has = |node: u64, id: &LogId| {
            let replicas = scene.all.get(&NodeId(node));
            let replica = replicas.and_then(|r| r.groups.get(&scene.group));
            replica.is_some_and(|replica| replica.holds(id))
        };
        let nodes = || scene.all.keys().map(|node| node.0);
        let voters = scene.known.voters_on(*index, |id| nodes().any(|node| has(node, id)));
        let majority = |set: &BTreeSet<u64>| {
            let n = set.iter().filter(|node| has(**node, last)).count();
            n * 2 > set.len()
        };
        // Before anything is known of the votes there is nothing to say.
        if voters.is_empty() || voters.iter().any(|sets| sets.iter().all(majority)) {
            return Ok(());
        }
        let there: Vec<u64> = nodes().filter(|node| has(*node, last)).collect();
        Err(format!("committed on a quorum: only {there:?} have {last}, of the voters {voters:?}"))
    }
}
