use super::super::choose::{Candidate, Join, Plan, Seen, choose};
use super::super::options::Missing::{self, AssumeLost, Refuse};
use super::super::records::{CopyRecord, CopyRows, Generation, Id, Members};
use super::super::witness::Witness;
use crate::Error;

const SET: Id = Id([9; 16]);

fn id(n: u8) -> Id {
    Id([n; 16])
}

/// Builds a history up to generation `number`, in which each mark equals its generation's number.
fn members(number: u64, live: &[u8]) -> Members {
    let first = Generation { number: 1, mark: 1 };
    let mut members = Members::new(first, live.iter().map(|n| id(*n)).collect());
    for number in 2..=number {
        members = members.next(number, live.iter().map(|n| id(*n)).collect());
    }
    members
}

fn copy(n: u8, members: Members, sequence: u64) -> Seen {
    Seen::Copy(CopyRows { record: CopyRecord { set: SET, copy: id(n) }, members, sequence })
}

fn candidates(seen: Vec<Seen>) -> Vec<Candidate> {
    let candidates = seen.into_iter().enumerate();
    let candidate = |(n, seen)| Candidate { name: format!("d{n}"), seen, witness: None };
    candidates.map(candidate).collect()
}

fn witness(number: u64, mark: u64) -> Witness {
    Witness { set: SET, generation: Generation { number, mark }, joining: None }
}

fn chosen(seen: Vec<Seen>, missing: Missing) -> Result<Plan, Error> {
    choose(&candidates(seen), &[], missing, true)
}

fn join(winner: usize, followers: &[usize], lost: &[u8]) -> Result<Plan, Error> {
    Ok(Plan::Join(Join {
        winner,
        followers: followers.to_vec(),
        lost: lost.iter().map(|n| id(*n)).collect(),
    }))
}

#[test]
fn blank_locations() {
    let blank = || vec![Seen::Blank, Seen::Blank];
    assert_eq!(chosen(blank(), AssumeLost), Ok(Plan::Initialize));
    let not_allowed = choose(&candidates(blank()), &[], AssumeLost, false);
    assert!(matches!(not_allowed, Err(Error::NotFormatted { .. })));
    for other in [Seen::Absent, Seen::Unusable] {
        let found = chosen(vec![Seen::Blank, other], AssumeLost);
        assert!(matches!(found, Err(Error::CurrentCopyMissing { .. })));
    }
    let elsewhere = [("w".to_owned(), witness(3, 3))];
    let found = choose(&candidates(blank()), &elsewhere, AssumeLost, true);
    assert!(matches!(found, Err(Error::CurrentCopyMissing { generation: 3, .. })));
}

#[test]
fn the_highest_generation_wins_then_the_highest_sequence() {
    let both = members(2, &[1, 2]);
    let equal = vec![copy(1, both.clone(), 7), copy(2, both.clone(), 7)];
    assert_eq!(chosen(equal, Refuse), join(0, &[1], &[]));
    let behind = vec![copy(1, both.clone(), 6), copy(2, both.clone(), 7)];
    assert_eq!(chosen(behind, Refuse), join(1, &[0], &[]));
    // The dropped copy loses even though its sequence number is higher.
    let given_up = vec![copy(1, both, 9), copy(2, members(3, &[2]), 8)];
    assert_eq!(chosen(given_up, Refuse), join(1, &[], &[]));
}

/// The new generation reached only one copy before the crash, but the other is still live.
#[test]
fn a_live_copy_that_missed_the_raise_is_kept() {
    let there =
        vec![copy(1, members(2, &[1, 2, 3]), 5), copy(2, members(3, &[1, 2]), 6), Seen::Absent];
    assert_eq!(chosen(there, Refuse), join(1, &[0], &[]));
}

#[test]
fn live_copies_that_are_not_there() {
    let there = || vec![copy(1, members(2, &[1, 2]), 7), Seen::Absent];
    assert_eq!(chosen(there(), AssumeLost), join(0, &[], &[2]));
    let refused = chosen(there(), Refuse);
    assert!(matches!(refused, Err(Error::CurrentCopyMissing { generation: 2, .. })));
}

#[test]
fn a_copy_that_was_about_to_join_is_not_missed() {
    let mut there = candidates(vec![copy(1, members(2, &[1, 2]), 7), Seen::Blank]);
    there[1].witness = Some(Witness { joining: Some(id(2)), ..witness(1, 1) });
    assert_eq!(choose(&there, &[], Refuse, false), join(0, &[], &[]));
}

#[test]
fn only_copies_that_were_given_up() {
    let mut there = candidates(vec![copy(1, members(2, &[1, 2]), 7), Seen::Absent]);
    there[0].witness = Some(witness(3, 3));
    for missing in [AssumeLost, Refuse] {
        let refused = choose(&there, &[], missing, true);
        assert!(matches!(refused, Err(Error::CurrentCopyMissing { generation: 3, .. })));
    }
    there[0].witness = None;
    let elsewhere = [("w".to_owned(), witness(3, 3))];
    let refused = choose(&there, &elsewhere, AssumeLost, true);
    assert!(matches!(refused, Err(Error::CurrentCopyMissing { generation: 3, .. })));
    // A witness of the copy's own generation changes nothing.
    let elsewhere = [("w".to_owned(), witness(2, 2))];
    assert_eq!(choose(&there, &elsewhere, AssumeLost, true), join(0, &[], &[2]));
}

#[test]
fn copies_that_parted_are_refused() {
    let base = members(2, &[1, 2]);
    let one = base.next(100, vec![id(1)]);
    let two = base.next(200, vec![id(2)]);
    let later = two.next(300, vec![id(2)]);
    for (a, b) in [(one.clone(), two.clone()), (one.clone(), later)] {
        let parted = chosen(vec![copy(1, a, 9), copy(2, b, 9)], AssumeLost);
        assert!(matches!(parted, Err(Error::Parted { generation: 3, .. })));
    }
    let mut there = candidates(vec![copy(1, one, 9), Seen::Absent]);
    there[1].witness = Some(witness(3, 200));
    let parted = choose(&there, &[], AssumeLost, true);
    assert!(matches!(parted, Err(Error::Parted { .. })));
}

#[test]
fn other_sets_and_clones_are_refused() {
    let ours = || copy(1, members(2, &[1, 2]), 7);
    let Seen::Copy(mut foreign) = copy(2, members(2, &[1, 2]), 7) else { unreachable!() };
    foreign.record.set = Id([8; 16]);
    let refused = chosen(vec![ours(), Seen::Copy(foreign)], AssumeLost);
    assert!(matches!(refused, Err(Error::ForeignCopy { .. })));
    let mut there = candidates(vec![ours(), Seen::Blank]);
    there[1].witness = Some(Witness { set: Id([8; 16]), ..witness(1, 1) });
    let refused = choose(&there, &[], AssumeLost, true);
    assert!(matches!(refused, Err(Error::ForeignCopy { .. })));
    let cloned = chosen(vec![ours(), ours()], AssumeLost);
    assert!(matches!(cloned, Err(Error::Open { .. })));
}
