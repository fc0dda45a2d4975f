use std::collections::BTreeSet;
use std::ops::Range;

/// What is to go wrong, and when. Operations and syncs are counted from 0.
#[derive(Clone, Default)]
pub(super) struct Faults {
    /// The power goes before this changing operation.
    pub(super) cut_at: Option<u64>,
    /// Changing operations that fail with an I/O error.
    pub(super) fail_ops: BTreeSet<u64>,
    /// Syncs that fail.
    pub(super) fail_syncs: BTreeSet<u64>,
    /// Ranges of files that can't be read.
    pub(super) bad_ranges: Vec<(String, Range<u64>)>,
    /// Syncs succeed and do nothing.
    pub(super) lying_sync: bool,
    /// Punching is not supported.
    pub(super) no_punch: bool,
}

impl Faults {
    pub(super) fn is_bad(&self, name: &str, range: &Range<u64>) -> bool {
        self.bad_ranges
            .iter()
            .any(|(n, bad)| n == name && bad.start < range.end && range.start < bad.end)
    }
}
