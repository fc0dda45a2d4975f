//! Resets the streams that may have a position in a list from before feature level 20, whose order can't be produced any more.
//!
//! A stream sends only a version, not its position in it. So the first request that begins at such a version is refused, and the
//! table gets another id for its recipient. Streams that have passed those versions continue.

use crate::reads::Reader;
use lakeport_metadata::control::{ControlView, SharedTable};
use lakeport_proto::control::{ReaderRow, SlotMigration};
use lakeport_sharing_policy::Rules;
use lakeport_table_read::Error;

/// How often a recipient's streams were made to start over. The table's id depends on it.
pub(crate) fn n_resets(row: &ReaderRow, is_recognised: bool) -> u64 {
    let was_reset = !is_recognised && row.slot_migration.is_some_and(|record| record.is_reset);
    row.n_resets + u64::from(was_reset)
}

/// The last upgrade that changed a client's lists. Each has its own fields in the [`ReaderRow`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    /// The table was shared after that.
    None,
    /// Feature level 14 made the order of copies independent of their bytes.
    Order,
    /// Feature level 20 gave placeholders to unknown clients.
    Slots,
}

/// The upgrade after which a client's lists of a table are those of today.
#[derive(Clone, Copy)]
pub(crate) struct Upgrade {
    change: Change,
    /// When the feature level rose.
    pub(crate) at_ms: u64,
    /// Whether the table's options, or the properties in its filters, have changed since.
    pub(crate) is_edited: bool,
}

impl Upgrade {
    pub(crate) fn of(
        view: &ControlView,
        table: &SharedTable,
        rules: &Rules,
        reader: Reader,
        is_recognised: bool,
    ) -> Result<Self, Error> {
        let history = view.share_history().unwrap_or_default();
        let recipient = view.recipient(reader.recipient)?;
        let mut edited = table.generation;
        if !rules.arguments.properties.is_empty() {
            edited = edited.max(recipient.as_ref().map_or(0, |found| found.revision));
        }
        let at_ms = history.unknown_streams_ms;
        if !is_recognised
            && history.unknown_streams_revision > history.since_revision
            && recipient.is_none_or(|found| !reader.is_named || found.created.0 <= at_ms)
            && view.share_by_id(reader.share)?.is_none_or(|share| share.created.0 <= at_ms)
        {
            let is_edited = edited >= history.unknown_streams_revision;
            return Ok(Self { change: Change::Slots, at_ms, is_edited });
        }
        Ok(Self {
            change: if table.timeline.epoch == 0 { Change::Order } else { Change::None },
            at_ms: history.since_ms,
            is_edited: edited >= history.since_revision,
        })
    }

    /// Whether [`Self::record`] needs no `first_valid` for this row.
    pub(crate) fn is_recorded(self, row: &ReaderRow) -> bool {
        match self.change {
            Change::None => true,
            Change::Order => row.first_ordered_version.is_some(),
            Change::Slots => row.slot_migration.is_some(),
        }
    }

    /// Records that the versions from `first` on are listed, and resets the streams if positions in that version are void. They
    /// hold from version `first_valid` on, unless the row has recorded another one.
    pub(crate) fn record(self, row: &mut ReaderRow, first: u64, first_valid: u64) {
        // Without `is_migrated`, a node of 0.3.0 would count another reset.
        match self.change {
            Change::None => {}
            Change::Order => {
                if first < *row.first_ordered_version.get_or_insert(first_valid) {
                    row.n_resets += 1;
                    row.first_ordered_version = Some(0);
                }
                row.is_migrated = true;
            }
            Change::Slots => {
                let new = SlotMigration { first_version: first_valid, ..SlotMigration::default() };
                let record = row.slot_migration.get_or_insert(new);
                if first < record.first_version {
                    record.is_reset = true;
                    record.first_version = 0;
                }
                record.is_migrated = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade(change: Change) -> Upgrade {
        Upgrade { change, at_ms: 0, is_edited: false }
    }

    #[test]
    fn only_the_first_request_for_an_earlier_version_resets_the_streams() {
        for change in [Change::Order, Change::Slots] {
            let mut row = ReaderRow::default();
            assert!(!upgrade(change).is_recorded(&row));
            upgrade(change).record(&mut row, 5, 5);
            assert!(upgrade(change).is_recorded(&row));
            assert_eq!(n_resets(&row, false), 0);
            for _ in 0..2 {
                upgrade(change).record(&mut row, 4, 0);
                assert_eq!(n_resets(&row, false), 1);
            }
            // Spark's streams had placeholders before level 20.
            assert_eq!(n_resets(&row, true), u64::from(change == Change::Order));
        }
    }

    #[test]
    fn a_replaced_table_has_no_earlier_lists() {
        let mut row = ReaderRow { first_ordered_version: Some(5), ..ReaderRow::default() };
        upgrade(Change::None).record(&mut row, 0, 0);
        assert_eq!(n_resets(&row, true), 0);
    }
}
