//! Each recipient's usage by UTC day, which outlasts the records. Format: `docs/internals/formats/audit.md`.
//!
//! A node's [`Ledger`] is in the archive's bucket, and adds up the archive's copies of its requests. The object of a day
//! says how many records of each segment it has counted, so counting can be repeated after any failure.
//!
//! **Invariants:** a record is counted at most once. It is deleted only after it was counted, or else a gap is kept for
//! as long as the usage.

mod counts;
mod day;
mod ledger;

pub(crate) use counts::{counts_of, is_doctors};
pub(crate) use day::{Key, Sums};
pub(crate) use ledger::{Counted, Ledger, merge_gaps, uncounted};

pub(crate) const DAY_MS: u64 = 86_400_000;
/// Usage is kept for three years and a few days.
pub(crate) const KEPT_DAYS: u64 = 1_100;
