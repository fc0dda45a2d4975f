//! The vote guard: a second place that remembers how this node voted and how far its logs were
//! flushed, so that a damaged log never votes.
//!
//! A store that loses the end of its write-ahead log opens without complaint and simply knows less.
//! A voter that knows less may elect a leader without entries it once acknowledged, or vote twice
//! in one term. The guard stands on other drives than the log, is checked at each start, and a
//! group whose log has fallen behind it refuses to take part.
//!
//! **What is durable when.** A vote is in the guard and in the store before it counts. A flush of
//! log entries is recorded one step behind: while batch `n` is written to the store, the record of
//! batch `n - 1` is written to the guard, and `n` is acknowledged when both are done. So the record
//! never runs ahead of the log (a power cut never makes a healthy log look damaged), is never more
//! than one batch behind what was acknowledged, and costs no time of its own. The format and the
//! argument are in `docs/internals/formats/vote-guard.md`.

mod file;
mod record;
mod vote_guard;

pub(crate) use record::{GROUPS_MAX, GuardRecord, GuardedGroup};
pub(crate) use vote_guard::{Ticket, VoteGuard};
