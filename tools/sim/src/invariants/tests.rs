//! Each invariant is broken once.

use super::*;
use lakeport_types::TimestampMs;

const GROUP: Group = 3;

fn leader(term: u64, node_id: u64) -> LeaderId {
    LeaderId { term, node_id }
}

fn id(term: u64, index: u64) -> LogId {
    LogId::new(leader(term, 1), index)
}

fn entry(term: u64, index: u64, content: &str) -> LoggedEntry {
    LoggedEntry { id: id(term, index), content: content.into(), voters: None }
}

/// What three nodes have stored, and who watches them.
#[derive(Default)]
struct Watched {
    stored: Stored,
    invariants: Invariants,
}

impl Watched {
    /// Does something to the group on a node, and tells what that broke.
    fn see(&mut self, node: u64, change: impl FnOnce(&mut Replica) -> Event) -> Option<String> {
        let node = NodeId(node);
        let replicas = self.stored.entry(node).or_default();
        let event = change(replicas.groups.entry(GROUP).or_default());
        let checked = self.invariants.check(&self.stored, node, GROUP, &event);
        checked.err()
    }

    fn log(&mut self, node: u64, entry: LoggedEntry) -> Option<String> {
        self.see(node, |replica| {
            let before = entry.id.index.checked_sub(1);
            let before = before.and_then(|index| replica.log.get(&index)).map(|e| e.id);
            replica.log.insert(entry.id.index, entry.clone());
            Event::Appended { entry, before }
        })
    }

    fn apply(&mut self, node: u64, upto: LogId, stamp: u64, digest: u64) -> Option<String> {
        self.see(node, |replica| {
            replica.applied.upto = Some(upto);
            replica.applied.stamp = TimestampMs(stamp);
            let mark = replica.applied;
            Event::Applied { mark, digest, is_snapshot: false }
        })
    }

    fn vote(&mut self, node: u64, leader_id: LeaderId, committed: bool) -> Option<String> {
        let vote = Vote { leader_id, committed };
        self.see(node, |replica| {
            replica.vote = Some(vote);
            Event::Voted(vote)
        })
    }

    /// Three voters that have applied two entries.
    fn calm() -> Self {
        let mut watched = Self::default();
        for node in 1..=3 {
            let mut first = entry(1, 0, "members");
            first.voters = Some(vec![BTreeSet::from([1, 2, 3])]);
            assert_eq!(watched.log(node, first), None);
            assert_eq!(watched.log(node, entry(1, 1, "a")), None);
        }
        for node in 1..=3 {
            assert_eq!(watched.apply(node, id(1, 1), 7, 70), None);
        }
        watched
    }
}

/// The invariant named is the one that is broken.
fn check(broken: Option<String>, invariant: &str) {
    let broken = broken.unwrap_or_else(|| panic!("{invariant} is not broken"));
    assert!(broken.contains(invariant), "{broken}, but not {invariant}");
}

#[test]
fn votes_that_go_back() {
    let mut watched = Watched::calm();
    assert_eq!(watched.vote(1, leader(4, 2), false), None);
    check(watched.vote(1, leader(4, 1), false), "votes rise");
}

#[test]
fn votes_forgotten_in_a_crash() {
    let mut watched = Watched::calm();
    assert_eq!(watched.vote(1, leader(4, 2), false), None);
    let reopened = watched.see(1, |replica| {
        replica.vote = None;
        Event::Reopened
    });
    check(reopened, "votes rise");
}

#[test]
fn two_entries_with_one_name() {
    let mut watched = Watched::calm();
    assert_eq!(watched.log(1, entry(1, 2, "b")), None);
    assert_eq!(watched.log(2, entry(1, 2, "b")), None);
    check(watched.log(3, entry(1, 2, "c")), "log matching");
}

#[test]
fn an_entry_behind_two_others() {
    let mut watched = Watched::calm();
    watched.log(1, entry(1, 2, "b"));
    watched.log(2, entry(2, 2, "c"));
    assert_eq!(watched.log(1, entry(3, 3, "d")), None);
    check(watched.log(2, entry(3, 3, "d")), "log matching");
}

#[test]
fn a_leader_that_lacks_something() {
    let mut watched = Watched::calm();
    watched.log(1, entry(1, 2, "b"));
    watched.log(2, entry(1, 2, "b"));
    assert_eq!(watched.vote(1, leader(1, 1), true), None);
    assert_eq!(watched.apply(1, id(1, 2), 8, 80), None);
    assert_eq!(watched.vote(2, leader(2, 2), true), None);
    check(watched.vote(3, leader(3, 3), true), "leader completeness");
}

#[test]
fn two_states_behind_one_entry() {
    let mut watched = Watched::calm();
    check(watched.apply(2, id(1, 1), 7, 71), "state machine safety");
    check(watched.apply(3, id(2, 1), 7, 70), "state machine safety");
}

#[test]
fn a_committed_entry_taken_away() {
    let mut watched = Watched::calm();
    let removed = watched.see(3, |replica| {
        replica.log.remove(&1);
        Event::Removed(id(1, 1))
    });
    check(removed, "committed stays");
}

#[test]
fn an_entry_that_most_have_lost() {
    let mut watched = Watched::calm();
    let lose = |replica: &mut Replica| {
        replica.log.remove(&1);
        Event::Reopened
    };
    assert_eq!(watched.see(1, lose), None);
    check(watched.see(2, lose), "committed on a quorum");
}

#[test]
fn a_log_cut_too_far() {
    let mut watched = Watched::calm();
    let purged = watched.see(1, |replica| {
        replica.purged = Some(id(1, 2));
        Event::Purged
    });
    check(purged, "purged is applied");
}

#[test]
fn a_state_machine_that_goes_back() {
    let mut watched = Watched::calm();
    check(watched.apply(1, id(1, 0), 7, 60), "applied rises");
    let mut watched = Watched::calm();
    check(watched.apply(1, id(1, 1), 6, 70), "applied rises");
}
