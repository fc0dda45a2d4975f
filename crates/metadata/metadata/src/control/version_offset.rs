//! The offset between a shared table's version numbers and those that its recipients see
//! (`docs/internals/adr/0024-share-history.md`).
//!
//! It jumps at every break, past all numbers that were given out before. Offsets follow the clock, so they also rise after a
//! restore, which has lost the last ones.

use super::{ControlView, SharedTable, TableOptions};
use lakeport_proto::control::{Counters, ShareHistory, Timeline};

/// Offsets count microseconds from 2020. Until 2051 they have 15 digits, which spreadsheets and JavaScript read exactly.
const CLOCK_START_MS: u64 = 1_577_836_800_000;
const VERSIONS_PER_MS: u64 = 1_000;
/// The smallest jump, which is one second of the clock.
const JUMP_MIN: u64 = 1_000_000;

/// Translates the version numbers of one shared table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionOffset {
    offset: u64,
    /// When the table last had a break of its own, or its commits got new times; 0: never.
    pub break_ms: u64,
    /// When the store last resumed after losing commits, if the table was shared by then; 0: never.
    pub fork_ms: u64,
}

/// The lowest offset for a break at this time.
pub(super) fn at_time(ms: u64) -> u64 {
    ms.saturating_sub(CLOCK_START_MS).saturating_mul(VERSIONS_PER_MS).max(JUMP_MIN)
}

/// The offset that follows `previous`. It depends on the time even while the clock is behind, so that a restored store does
/// not repeat a jump that it has lost.
pub(super) fn after(previous: u64, now_ms: u64) -> u64 {
    let by_clock = at_time(now_ms);
    by_clock.max(previous + JUMP_MIN + by_clock % JUMP_MIN)
}

/// Gives all shared tables a higher offset, because the store resumes at `now_ms` without its last commits.
pub fn raise_fork_offset(counters: &mut Counters, now_ms: u64) {
    if let Some(history) = &mut counters.share_history {
        history.fork_offset = after(history.last_offset.max(history.fork_offset), now_ms);
        history.fork_offset_ms = now_ms;
    }
}

impl VersionOffset {
    /// A break below feature level 21 has stored no offset, so its time gives one.
    pub(super) fn of(
        history: ShareHistory,
        timeline: &Timeline,
        options: Option<&TableOptions>,
        added_ms: u64,
    ) -> Self {
        let mut found =
            Self { offset: timeline.version_offset, break_ms: timeline.break_ms, fork_ms: 0 };
        if found.offset == 0 {
            let lineage = options.and_then(|options| options.lineage.as_ref());
            let replaced_ms =
                lineage.filter(|lineage| lineage.is_successor).map_or(0, |_| added_ms);
            let break_ms = replaced_ms.max(timeline.redefined_ms);
            if break_ms > 0 {
                found.offset = at_time(break_ms);
                found.break_ms = found.break_ms.max(break_ms);
            }
        }
        if history.fork_revision > timeline.epoch {
            found.offset = found.offset.max(history.fork_offset).max(at_time(history.fork_ms));
            found.fork_ms = history.fork_offset_ms.max(history.fork_ms);
        }
        found
    }

    /// The number that recipients see for the table's version 0.
    pub fn get(self) -> u64 {
        self.offset
    }

    /// The number that recipients see for a version of the table.
    pub fn to_recipient(self, version: u64) -> u64 {
        version.saturating_add(self.offset)
    }

    /// The version that a recipient's number stands for. `None` if the number is from before the last break.
    pub fn to_table(self, number: u64) -> Option<u64> {
        number.checked_sub(self.offset)
    }
}

impl ControlView {
    pub fn version_offset(&self, table: &SharedTable) -> VersionOffset {
        let history = self.share_history().unwrap_or_default();
        VersionOffset::of(history, &table.timeline, Some(&table.options), table.added.0)
    }

    /// Whether every kind of break raises the offset, which needs feature level 21.
    pub fn records_breaks(&self) -> bool {
        self.share_history().is_some_and(|history| history.last_offset > 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW_MS: u64 = 1_800_000_000_123;

    #[test]
    fn offsets_rise_whatever_the_clock_says() {
        let first = after(0, NOW_MS);
        assert_eq!(first.to_string().len(), 15);
        for now_ms in [0, NOW_MS - 86_400_000, NOW_MS, NOW_MS + 1, NOW_MS + 5_000] {
            assert!(after(first, now_ms) >= first + JUMP_MIN);
        }
    }

    #[test]
    fn two_restores_of_one_backup_get_different_offsets() {
        let ahead = at_time(NOW_MS + 60_000);
        for previous in [0, ahead] {
            assert_ne!(after(previous, NOW_MS), after(previous, NOW_MS + 4_321));
        }
    }
}
