//! Who holds a write's bytes, and where they go when nobody does.
//!
//! The group keeps one row for each write id it knows: referenced (the number of holders, and
//! today's bitmap of flushed shards) or garbage (no holder, and since when). Holders are object
//! versions, parts of uploads, and adopted parts; a copy adds one. The last holder to go queues the
//! write as garbage in the same entry. A write without a row was never committed, or its shards are
//! gone.

use super::validate::full_mask;
use super::{Step, Stop, Tx, contradiction, damage};
use crate::ApplyError;
use crate::index::keys::{self, table};
use bytes::Bytes;
use lakeport_proto::index::{Reference, Striped};
use lakeport_types::WriteId;

const WHAT: &str = "write row";

/// Whether the group knows a write, referenced or garbage.
pub(super) fn is_known(tx: &Tx<'_, '_>, id: &WriteId) -> Step<bool> {
    Ok(tx.exists(&keys::write(id))?)
}

/// What the group knows of a write. One without holders is garbage.
pub(super) fn find(tx: &Tx<'_, '_>, id: &WriteId) -> Step<Option<Reference>> {
    Ok(tx.get(&keys::write(id), WHAT)?)
}

/// Gives an unknown write its first holder.
pub(super) fn create(tx: &mut Tx<'_, '_>, write: &Striped) -> Step<()> {
    let id = id_of(write)?;
    let row = Reference { write: Some(write.clone()), n_holders: 1, queued_ms: 0 };
    tx.put(keys::write(&id), &row);
    let at = |table| keys::in_placement_group(table, write.placement_group, &id);
    tx.put_raw(at(table::REFERENCED), Bytes::new());
    if write.flushed != full_mask(write) {
        tx.put_raw(at(table::DEGRADED), Bytes::new());
        damage::rank(tx, write, false);
    }
    Ok(())
}

/// Adds a holder to a referenced write.
pub(super) fn hold(tx: &mut Tx<'_, '_>, write: &Striped) -> Step<()> {
    if id_of(write)?.group != tx.home {
        return super::holds::hold_foreign(tx, &write.write_id);
    }
    let (key, _, mut row) = referenced(tx, write)?;
    row.n_holders += 1;
    tx.put(key, &row);
    Ok(())
}

/// Takes a holder away; the last one queues the write as garbage.
pub(super) fn release(tx: &mut Tx<'_, '_>, write: &Striped) -> Step<()> {
    let home = id_of(write)?.group;
    if home != tx.home {
        return super::holds::release_foreign(tx, &write.write_id, home.0);
    }
    let (key, id, mut row) = referenced(tx, write)?;
    if row.n_holders > 1 {
        row.n_holders -= 1;
        tx.put(key, &row);
        return Ok(());
    }
    let Some(today) = row.write else {
        return Err(contradiction(WHAT, &key));
    };
    let at = |table| keys::in_placement_group(table, today.placement_group, &id);
    tx.delete(at(table::REFERENCED));
    if today.flushed != full_mask(&today) {
        tx.delete(at(table::DEGRADED));
        damage::unrank(tx, &today)?;
    }
    queue_garbage(tx, &id, today);
    Ok(())
}

/// The row of a write that a record names: it has a holder.
fn referenced(tx: &Tx<'_, '_>, write: &Striped) -> Step<(Vec<u8>, WriteId, Reference)> {
    let id = id_of(write)?;
    let key = keys::write(&id);
    match tx.get::<Reference>(&key, WHAT)? {
        Some(row) if row.n_holders > 0 => Ok((key, id, row)),
        _ => Err(contradiction("named write without a holder", &key)),
    }
}

/// Queues a write that nobody holds.
pub(super) fn queue_garbage(tx: &mut Tx<'_, '_>, id: &WriteId, write: Striped) {
    let queued_ms = tx.stamp_ms;
    let row = Reference { write: Some(write), n_holders: 0, queued_ms };
    tx.put(keys::write(id), &row);
    tx.put_raw(keys::garbage(queued_ms, id), Bytes::new());
    tx.group.n_garbage += 1;
}

/// Forgets a write whose shards are gone; one that is not garbage stays.
pub(super) fn forget_garbage(tx: &mut Tx<'_, '_>, id: &WriteId) -> Step<()> {
    let key = keys::write(id);
    match tx.get::<Reference>(&key, WHAT)? {
        Some(row) if row.n_holders == 0 => {
            tx.delete(keys::garbage(row.queued_ms, id));
            tx.delete(key);
            tx.group.n_garbage = tx.group.n_garbage.saturating_sub(1);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Marks shards as flushed that were missing; a write that is gone or garbage needs none.
pub(super) fn pay(tx: &mut Tx<'_, '_>, id: &WriteId, flushed: u32) -> Step<()> {
    let key = keys::write(id);
    let Some(mut row) = tx.get::<Reference>(&key, WHAT)?.filter(|row| row.n_holders > 0) else {
        return Ok(());
    };
    let Some(write) = row.write.as_mut() else {
        return Err(contradiction(WHAT, &key));
    };
    let mask = full_mask(write);
    let paid = (write.flushed | flushed) & mask;
    if paid == write.flushed {
        return Ok(());
    }
    let had_row = damage::unrank(tx, write)?;
    write.flushed = paid;
    damage::rank(tx, write, had_row);
    let placement_group = write.placement_group;
    tx.put(key, &row);
    if paid == mask {
        tx.delete(keys::in_placement_group(table::DEGRADED, placement_group, id));
    }
    Ok(())
}

fn id_of(write: &Striped) -> Step<WriteId> {
    WriteId::from_bytes(&write.write_id)
        .ok_or(Stop::Failed(ApplyError::corrupt_message("stored write id")))
}
