//! What clients did and saw, and whether one order explains it.

mod freshness;
mod linearizable;

use crate::replica::Group;
use freshness::Freshness;
use linearizable::{Verdict, validate};
use std::collections::BTreeMap;
use std::time::Duration;

/// A value that is written once in a run.
pub(crate) type Value = u64;

/// One register: an object of an index group, or a setting of the control plane (group 0).
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Register {
    pub(crate) group: Group,
    pub(crate) key: String,
}

/// What a client wants of a register.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Read,
    Delete,
    Put(Value),
    /// If there is nothing.
    PutNew(Value),
    /// If there is the second value.
    Replace(Value, Value),
}

/// What came of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// It may have happened, may still happen, or never will.
    Unknown,
    /// It certainly did not happen, and never will.
    Never,
    Done,
    /// The condition did not hold.
    Refused,
    Found(Option<Value>),
}

/// One operation. Times are those of whole steps of the simulation: within one, nodes run one after the other,
/// each from its beginning, so that their own clocks order nothing.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub(crate) action: Action,
    pub(crate) invoked: Duration,
    pub(crate) returned: Duration,
    pub(crate) outcome: Outcome,
}

/// Names an operation until its outcome is known.
#[derive(Clone, Debug)]
pub(crate) struct Ticket(Register, usize);

/// All operations of a run.
#[derive(Default)]
pub(crate) struct History {
    registers: BTreeMap<Register, Vec<Operation>>,
    pub(crate) freshness: Freshness,
}

impl History {
    /// Notes the beginning of an operation. Its outcome is unknown until one is recorded.
    pub(crate) fn invoke(&mut self, register: &Register, action: Action, now: Duration) -> Ticket {
        let operations = self.registers.entry(register.clone()).or_default();
        operations.push(Operation {
            action,
            invoked: now,
            returned: Duration::MAX,
            outcome: Outcome::Unknown,
        });
        Ticket(register.clone(), operations.len() - 1)
    }

    /// Notes its end.
    pub(crate) fn complete(&mut self, ticket: &Ticket, outcome: Outcome, now: Duration) {
        let operations = self.registers.get_mut(&ticket.0);
        let operation = operations.and_then(|all| all.get_mut(ticket.1));
        let operation = operation.expect("a ticket names an operation");
        operation.outcome = outcome;
        if outcome != Outcome::Unknown {
            operation.returned = now;
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.registers.values().map(Vec::len).sum()
    }

    pub(crate) fn registers(&self) -> Vec<Register> {
        self.registers.keys().cloned().collect()
    }

    /// Whether each register had one order that explains what everybody saw of it, and that nobody saw to be
    /// broken: an operation that had ended stands before one that had not begun. (Herlihy and Wing,
    /// "Linearizability", 1990.)
    ///
    /// # Errors
    /// The first register of which that is not so.
    pub(crate) fn validate(&self) -> Result<(), String> {
        for (register, operations) in &self.registers {
            if validate(operations) == Verdict::No {
                let story: Vec<String> = operations.iter().map(Operation::describe).collect();
                return Err(format!(
                    "linearizable: no order explains {register:?}:\n  {}",
                    story.join("\n  ")
                ));
            }
        }
        Ok(())
    }
}

impl Operation {
    fn describe(&self) -> String {
        let returned = match self.returned {
            Duration::MAX => "…".to_owned(),
            at => at.as_millis().to_string(),
        };
        let invoked = self.invoked.as_millis();
        format!("{invoked} to {returned} ms: {:?} -> {:?}", self.action, self.outcome)
    }
}
