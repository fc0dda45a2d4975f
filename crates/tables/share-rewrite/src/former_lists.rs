//! Streams that have a position in a list from before an upgrade.
//!
//! The versions of that time keep their lists while nothing changes that these depend on. After such a change, the streams that may
//! still be in one of those versions get a new epoch.

use crate::epoch::Reading;
use crate::slots::has_variable_filter;
use lakeport_proto::control::{ReaderRow, SlotMigration};
use lakeport_table_read::{Error, rewrites_files};

/// How the lists that a client got before an upgrade differ from those with slots.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ListForm {
    /// Below feature level 14, the order of copies depended on their bytes.
    Unordered,
    /// Below level 20, unknown clients got no placeholders.
    Unslotted,
}

#[derive(Clone, Copy)]
pub(crate) struct FormerLists {
    pub(crate) form: ListForm,
    /// When the feature level rose.
    pub(crate) until_ms: u64,
    /// Whether the client can have got any.
    exist: bool,
    /// Whether they can still be produced.
    pub(crate) are_kept: bool,
}

impl FormerLists {
    pub(crate) fn of(
        (view, table, reader): Reading<'_>,
        row: &ReaderRow,
        is_recognised: bool,
    ) -> Result<Self, Error> {
        let (history, recipient) =
            (view.share_history().unwrap_or_default(), view.recipient(reader.recipient)?);
        let mut changed = table.generation;
        if !table.rules.arguments.properties.is_empty() {
            changed = changed.max(recipient.as_ref().map_or(0, |found| found.revision));
        }
        let until_ms = history.unknown_streams_ms;
        if !is_recognised
            && history.unknown_streams_revision > history.since_revision
            && recipient.is_none_or(|found| !reader.is_named || found.created.0 <= until_ms)
            && view.share_by_id(reader.share)?.is_none_or(|share| share.created.0 <= until_ms)
        {
            let are_kept =
                !has_variable_filter(&table.rules) && changed < history.unknown_streams_revision;
            return Ok(Self { form: ListForm::Unslotted, until_ms, exist: true, are_kept });
        }
        if rewrites_files(&table.options) || row.first_ordered_version > Some(0) {
            // Each site has its own sealing key.
            let site = view.site()?;
            let promoted = if site.epoch > 0 { site.revision } else { 0 };
            let moved = if view.is_read_only() { u64::MAX } else { promoted };
            changed = changed.max(view.sealing_key()?.revision).max(moved);
        }
        let exist = table.timeline.epoch == 0;
        let are_kept = exist && table.day().is_none() && changed < history.since_revision;
        Ok(Self { form: ListForm::Unordered, until_ms: history.since_ms, exist, are_kept })
    }

    /// The first version with slots, once that is recorded.
    pub(crate) fn end(self, row: &ReaderRow) -> Option<u64> {
        match self.form {
            _ if !self.are_kept => Some(0),
            ListForm::Unordered => row.first_ordered_version,
            ListForm::Unslotted => row.slot_migration.map(|migration| migration.first_version),
        }
    }

    /// How often the client was made to start over, including a reset that is due and not recorded yet.
    pub(crate) fn n_resets(self, row: &ReaderRow) -> u64 {
        let (are_lost, migration) =
            (self.exist && !self.are_kept, row.slot_migration.unwrap_or_default());
        let has_another = match self.form {
            ListForm::Unordered => are_lost && !row.is_migrated,
            ListForm::Unslotted => are_lost && !migration.is_migrated || migration.is_reset,
        };
        row.n_resets + u64::from(has_another)
    }

    /// Records that the versions from `first` on are listed. Slots begin at version `end`, unless another one is recorded.
    pub(crate) fn record(self, row: &mut ReaderRow, first: u64, end: u64) {
        let is_reset = self.n_resets(row) > row.n_resets;
        if self.form == ListForm::Unslotted {
            let migration = row
                .slot_migration
                .get_or_insert(SlotMigration { first_version: end, ..SlotMigration::default() });
            // The client that has migrated may have been another job of the recipient.
            if is_reset || !self.are_kept && first < migration.first_version {
                (migration.is_reset, migration.first_version) = (true, 0);
            }
            migration.is_migrated |= first >= migration.first_version;
            return;
        }
        if is_reset {
            row.n_resets += 1;
            row.first_ordered_version = Some(0);
        }
        row.is_migrated |= first >= *row.first_ordered_version.get_or_insert(end);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_list_resets_only_the_clients_that_may_have_a_position_in_it() {
        let lists = |are_kept| FormerLists {
            form: ListForm::Unslotted,
            until_ms: 0,
            exist: true,
            are_kept,
        };
        let (kept, lost, mut row) = (lists(true), lists(false), ReaderRow::default());
        kept.record(&mut row, 4, 5);
        assert_eq!((kept.end(&row), kept.n_resets(&row), lost.n_resets(&row)), (Some(5), 0, 1));
        kept.record(&mut row, 5, 0);
        lost.record(&mut row, 5, 0);
        assert_eq!(lost.n_resets(&row), 0);
        for _ in 0..2 {
            lost.record(&mut row, 4, 0);
            assert_eq!((lost.n_resets(&row), row.n_resets), (1, 0));
        }
    }
}
