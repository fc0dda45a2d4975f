use super::{Action, Operation, Outcome, Value};
use std::collections::HashSet;
use std::time::Duration;

/// Steps of the search after which it is given up. Histories of a run need a few thousand.
const STEPS_MAX: usize = 2_000_000;

/// The most operations of one register, so that a set of them is a number.
pub(crate) const OPERATIONS_MAX: usize = 128;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Yes,
    No,
    /// The search took too long.
    Unclear,
}

/// Looks for an order of the operations on one register that explains all outcomes. (Wing and Gong, "Testing
/// and Verifying Concurrent Objects", 1993, with the memory of Lowe, "Testing for Linearizability", 2017.)
pub(super) fn validate(operations: &[Operation]) -> Verdict {
    let mut operations: Vec<&Operation> = operations.iter().filter(|o| counts(o)).collect();
    operations.sort_by_key(|o| o.invoked);
    if operations.len() > OPERATIONS_MAX {
        return Verdict::Unclear;
    }
    let known = |(at, o): (usize, &&Operation)| u128::from(o.outcome != Outcome::Unknown) << at;
    // What must have happened. The rest may have, at any time since it was asked for.
    let all = operations.iter().enumerate().map(known).sum::<u128>();
    let mut seen: HashSet<(u128, Option<Value>)> = HashSet::new();
    let mut open = vec![(0_u128, None)];
    while let Some((done, value)) = open.pop() {
        if done & all == all {
            return Verdict::Yes;
        }
        if !seen.insert((done, value)) {
            continue;
        }
        if seen.len() > STEPS_MAX {
            return Verdict::Unclear;
        }
        let left = || (0..operations.len()).filter(|at| done >> at & 1 == 0);
        // Nothing can come next that began after another one had ended.
        let first_end = left().map(|at| operations[at].returned).min();
        let first_end = first_end.unwrap_or(Duration::MAX);
        for at in left().filter(|at| operations[*at].invoked <= first_end) {
            if let Some(value) = step(value, operations[at]) {
                open.push((done | 1 << at, value));
            }
        }
    }
    Verdict::No
}

/// What certainly did not happen, and reads without an answer, explain nothing.
fn counts(operation: &Operation) -> bool {
    match operation.outcome {
        Outcome::Never => false,
        Outcome::Unknown => operation.action != Action::Read,
        _ => true,
    }
}

/// What the register holds behind an operation; `None` when its outcome is impossible here.
fn step(value: Option<Value>, operation: &Operation) -> Option<Option<Value>> {
    let (holds, new) = match operation.action {
        Action::Read => return (operation.outcome == Outcome::Found(value)).then_some(value),
        Action::Delete => (true, None),
        Action::Put(new) => (true, Some(new)),
        Action::PutNew(new) => (value.is_none(), Some(new)),
        Action::Replace(old, new) => (value == Some(old), Some(new)),
    };
    match operation.outcome {
        Outcome::Refused => (!holds).then_some(value),
        // What does not hold changes nothing: as if it had never happened.
        _ => holds.then_some(new),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn op(invoked: u64, returned: u64, action: Action, outcome: Outcome) -> Operation {
        let returned = match returned {
            0 => Duration::MAX,
            at => Duration::from_millis(at),
        };
        Operation { action, invoked: Duration::from_millis(invoked), returned, outcome }
    }

    fn check(operations: &[Operation], expected: Verdict) {
        assert_eq!(validate(operations), expected, "{operations:?}");
    }

    #[test]
    fn one_order_explains_it_or_none_does() {
        use Action::{Delete, Put, PutNew, Read, Replace};
        use Outcome::{Done, Found, Never, Refused, Unknown};
        use Verdict::{No, Yes};
        check(&[], Yes);
        let put = op(1, 3, Put(1), Done);
        check(&[put.clone(), op(4, 5, Read, Found(Some(1)))], Yes);
        check(&[put.clone(), op(4, 5, Read, Found(None))], No);
        // While it is written either will do, but not one and then the other.
        check(&[put.clone(), op(2, 5, Read, Found(None))], Yes);
        let back = [op(1, 9, Put(1), Done), op(2, 3, Read, Found(Some(1)))];
        check(&[&back[..], &[op(4, 5, Read, Found(None))]].concat(), No);
        // Of two that want to be the first one wins.
        let won = op(1, 5, PutNew(1), Done);
        check(&[won.clone(), op(1, 5, PutNew(2), Refused)], Yes);
        check(&[won.clone(), op(1, 5, PutNew(2), Done)], No);
        check(&[won, op(6, 7, Replace(2, 3), Done)], No);
        // What is unknown may happen late, or never.
        let lost = op(1, 0, Put(7), Unknown);
        check(&[lost.clone(), op(4, 5, Read, Found(None))], Yes);
        let late = [lost, op(2, 3, Delete, Done), op(4, 5, Read, Found(Some(7)))];
        check(&late, Yes);
        check(&[&late[..], &[op(6, 7, Read, Found(None))]].concat(), No);
        // What never happened can't be seen.
        let never = op(1, 2, Put(8), Never);
        check(&[never, op(3, 4, Read, Found(Some(8)))], No);
    }
}
