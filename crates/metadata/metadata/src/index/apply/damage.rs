//! Shards that were lost after their commit, and the order of the heal backlog by risk.

use super::validate::{self, full_mask};
use super::{Step, Tx, references};
use crate::index::keys::{self, table};
use bytes::Bytes;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{Done, MarkDamaged, Striped};

/// Puts shards into the heal backlog. Writes that nothing refers to are skipped.
pub(super) fn mark(tx: &mut Tx<'_, '_>, c: &MarkDamaged) -> Step<Outcome> {
    let writes = c.writes.iter();
    let writes: Step<Vec<_>> =
        writes.map(|write| Ok((validate::write_id(&write.write_id)?, write.shards))).collect();
    for (id, shards) in writes? {
        let Some(mut row) = references::find(tx, &id)?.filter(|row| row.n_holders > 0) else {
            continue;
        };
        let Some(write) = row.write.as_mut().filter(|w| w.flushed & shards != 0) else {
            continue;
        };
        unrank(tx, write)?;
        write.flushed &= !shards;
        tx.put_raw(keys::at_risk(write), Bytes::new());
        let degraded = keys::in_placement_group(table::DEGRADED, write.placement_group, &id);
        tx.put_raw(degraded, Bytes::new());
        tx.put(keys::write(&id), &row);
    }
    Ok(Outcome::Done(Done {}))
}

/// Adds the at-risk row of a write that lacks shards. Commands below feature level 11, which carry no time, add none
/// unless the write `had_row`.
pub(super) fn rank(tx: &mut Tx<'_, '_>, write: &Striped, had_row: bool) {
    if write.flushed != full_mask(write) && (had_row || tx.time.is_some()) {
        tx.put_raw(keys::at_risk(write), Bytes::new());
    }
}

/// Removes the at-risk row of a write, before its bitmap changes or it becomes garbage. Returns whether it had one.
pub(super) fn unrank(tx: &mut Tx<'_, '_>, write: &Striped) -> Step<bool> {
    let key = keys::at_risk(write);
    let had_row = tx.exists(&key)?;
    if had_row {
        tx.delete(key);
    }
    Ok(had_row)
}
