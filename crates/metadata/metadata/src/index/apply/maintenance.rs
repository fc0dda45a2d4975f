//! What heal and garbage collection tell the group.

use super::{Step, Stop, Tx, references, releasing, validate};
use crate::index::limits::PART_ROWS_PER_COLLECTION;
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{Done, DropGarbage, MarkHealed, QueueOrphans};

/// Heal flushed shards that a commit had to do without.
pub(super) fn mark_healed(tx: &mut Tx<'_, '_>, c: &MarkHealed) -> Step<Outcome> {
    let paid: Step<Vec<_>> = c
        .paid
        .iter()
        .map(|degraded| Ok((validate::write_id(&degraded.write_id)?, degraded.flushed)))
        .collect();
    for (id, flushed) in paid? {
        references::pay(tx, &id, flushed)?;
    }
    Ok(Outcome::Done(Done {}))
}

/// The shards of these writes are gone. A write at or above the fence stays queued: its id must not
/// become unknown while it could still be committed.
pub(super) fn drop_garbage(tx: &mut Tx<'_, '_>, c: &DropGarbage) -> Step<Outcome> {
    let ids: Step<Vec<_>> = c.write_ids.iter().map(|id| validate::write_id(id)).collect();
    for id in ids? {
        if id.epoch < tx.group.fence {
            references::forget_garbage(tx, &id)?;
        }
    }
    releasing::go_on(tx, PART_ROWS_PER_COLLECTION)?;
    Ok(Outcome::Done(Done {}))
}

/// Drives found writes that the group does not know. Only those below the fence are orphans; the
/// others may be committed at any moment, and are left alone.
pub(super) fn queue_orphans(tx: &mut Tx<'_, '_>, c: QueueOrphans) -> Step<Outcome> {
    let found: Step<Vec<_>> = c
        .writes
        .into_iter()
        .map(|write| {
            let id = validate::write_id(&write.write_id)?;
            if id.group != tx.home {
                return Err(Stop::invalid("an orphan of another group"));
            }
            Ok((id, write))
        })
        .collect();
    for (id, write) in found? {
        if id.epoch < tx.group.fence && !references::is_known(tx, &id)? {
            references::queue_garbage(tx, &id, write);
        }
    }
    Ok(Outcome::Done(Done {}))
}
