//! Marks of the rows that change while their range is copied to another group.

use super::{Step, Tx, range_move};
use crate::index::keys::{self, table};
use crate::index::{hosted, moved_rows};
use lakeport_env::Mutant;
use lakeport_proto::index::{MarkRows, TransferPhase};

/// Marks the rows that this command changed in a range that is being exported.
pub(super) fn record(tx: &mut Tx<'_, '_>) -> Step<()> {
    for row in std::mem::take(&mut tx.touched) {
        let value = match row.first() {
            Some(&table::REMEMBERED) => tx.value(&row)?,
            _ => None,
        };
        let (bucket_id, key) = moved_rows::owner(&row, value.as_ref())?;
        let hosted = hosted::read(tx.rows(), bucket_id)?;
        if hosted.is_some_and(|hosted| hosted::is_moving(&hosted, TransferPhase::Exporting, &key))
            && !Mutant::UnmarkedChanges.is_on()
        {
            mark(tx, bucket_id, &row);
        }
    }
    Ok(())
}

fn mark(tx: &mut Tx<'_, '_>, bucket_id: u64, row: &[u8]) {
    tx.group.last_mark += 1;
    let number = tx.group.last_mark.to_be_bytes().to_vec();
    tx.put_raw(keys::dirty(bucket_id, row), number);
}

/// Clears the marks of rows that were imported and have not changed since, and sets those of rows that were left out.
pub(super) fn update(tx: &mut Tx<'_, '_>, c: &MarkRows) -> Step<()> {
    let phases = [TransferPhase::Exporting, TransferPhase::Frozen];
    range_move::in_phase(tx, c.bucket_id, c.move_id, &phases)?;
    let through = c.through.to_be_bytes();
    for row in &c.clean {
        let key = keys::dirty(c.bucket_id, row);
        if tx.value(&key)?.is_some_and(|number| number[..] <= through[..]) {
            tx.delete(key);
        }
    }
    for row in &c.dirty {
        mark(tx, c.bucket_id, row);
    }
    Ok(())
}
