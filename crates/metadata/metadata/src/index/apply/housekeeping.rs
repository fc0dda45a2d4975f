//! Bounded work done with every command, so that nothing grows without an end and no command pays
//! for all of it.

use super::{Step, Stop, Tx, releasing, remembered};
use crate::ApplyError;
use crate::index::keys::{self, table};
use crate::index::limits::PART_ROWS_PER_COMMAND;
use crate::index::rows::{scan_from, scan_prefix};

/// Marks what the command changed in moving ranges, releases a few parts, and clears away a few rows whose time has passed.
pub(in crate::index) fn run(tx: &mut Tx<'_, '_>) -> Step<()> {
    super::dirty::record(tx)?;
    super::change_log::drop_overflow(tx)?;
    remembered::forget_expired(tx)?;
    releasing::a_few(tx)?;
    drop_released_set(tx, tx.stamp_ms)
}

/// Small parts are stored in their rows, which a purge of erased objects does not wait for.
pub(super) fn drop_released_sets(tx: &mut Tx<'_, '_>, through_ms: u64) -> Step<()> {
    const STEPS: usize = 64;
    let due_ms = through_ms.saturating_add(crate::index::limits::RELEASED_SET_TTL_MS);
    (0..STEPS).try_for_each(|_| drop_released_set(tx, due_ms))
}

/// Removes part rows of one released set, and then the set.
fn drop_released_set(tx: &mut Tx<'_, '_>, due_ms: u64) -> Step<()> {
    if tx.group.next_set_ms == 0 || tx.group.next_set_ms > due_ms {
        return Ok(());
    }
    let head = [table::RELEASED_SET];
    let from = [&head[..], &tx.group.next_set_ms.to_be_bytes()].concat();
    let due: Result<Vec<_>, _> = scan_from(tx.rows(), &from, &head).take(2).collect();
    let mut due = due?.into_iter().map(|(key, _)| {
        keys::parse_released_set(&key)
            .ok_or_else(|| Stop::Failed(ApplyError::corrupt_row("released set row", &key)))
    });
    let Some((expires_ms, id)) = due.next().transpose()? else {
        tx.group.next_set_ms = 0;
        return Ok(());
    };
    if expires_ms > due_ms {
        tx.group.next_set_ms = expires_ms;
        return Ok(());
    }
    let parts: Result<Vec<_>, _> =
        scan_prefix(tx.rows(), &keys::adopted_of(&id)).take(PART_ROWS_PER_COMMAND).collect();
    let parts = parts?;
    if parts.is_empty() {
        tx.delete(keys::part_set(&id));
        tx.delete(keys::released_set(expires_ms, &id));
        tx.group.next_set_ms = due.next().transpose()?.map_or(0, |(next_ms, _)| next_ms);
        return Ok(());
    }
    for (part_key, _) in parts {
        tx.delete(part_key.to_vec());
    }
    Ok(())
}
