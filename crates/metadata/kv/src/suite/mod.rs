//! The conformance suite that every [`Kv`](crate::Kv) passes.
//!
//! [`run`] takes a function that makes an empty store with the families of [`FAMILIES`] open, and
//! panics at the first difference from the contract. [`run_durability`] also needs a way to end
//! the store without a clean close and to open what is left.

mod batches;
mod durability;
mod model;
mod scans;
mod snapshots;

pub use durability::{Restart, run_durability};

use crate::{Family, Kv};
use std::sync::Arc;

/// The families that a store under test must have open.
pub const FAMILIES: [Family; 3] = [A, B, Family("suite-c")];

const A: Family = Family("suite-a");
const B: Family = Family("suite-b");

/// Makes an empty store.
pub type NewKv<'a> = &'a dyn Fn() -> Arc<dyn Kv>;

/// Runs every check that needs no restart, each on a store of its own.
///
/// # Panics
/// When the store breaks the contract.
pub fn run(new: NewKv<'_>) {
    batches::gets_what_was_put(&*new());
    batches::keeps_families_apart(&*new());
    batches::applies_in_order_within_a_batch(&*new());
    batches::deletes_ranges(&*new());
    batches::refuses_oversized_batches_whole(&*new());
    batches::takes_empty_keys_values_and_batches(&*new());
    scans::scans_all_bounds_both_ways(&*new());
    scans::scans_nothing_in_an_empty_range(&*new());
    scans::scans_many_rows(&*new());
    scans::scan_is_of_the_moment_of_the_call(&*new());
    snapshots::snapshot_stays(&*new());
    snapshots::snapshot_outlives_the_handle(new());
    snapshots::live_rows_see_later_writes(&*new());
    snapshots::batches_are_seen_whole(new());
    for seed in 1..=8 {
        model::agrees_with_a_map(&*new(), seed);
    }
}

/// Compares bytes with a file that was written once and is never changed.
///
/// # Panics
/// If they differ.
pub fn check_golden(name: &str, bytes: &[u8]) {
    let path = std::path::Path::new("tests/data/v1").join(name);
    let hex: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
    let golden =
        std::fs::read(&path).unwrap_or_else(|e| panic!("{name}: {e}; now encodes as {hex}"));
    assert_eq!(bytes, golden, "{name} now encodes as {hex}");
}
