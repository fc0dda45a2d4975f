//! Lives of nodes in this group, their write epochs, and the fence.
//!
//! The fence is the lowest epoch in flight over all lives, and the next epoch when there is none. It
//! only rises: an epoch is handed out once, and an incarnation's lowest epoch never goes back.

use super::{Step, Stop, Tx};
use crate::ApplyError;
use crate::index::keys;
use crate::index::rows::{INCARNATION, incarnation_rows};
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::{
    Done, EndIncarnation, Epoch, Incarnation, OpenIncarnation, Reason, RenewEpoch,
};

pub(super) fn open(tx: &mut Tx<'_, '_>, c: &OpenIncarnation) -> Step<Outcome> {
    let key = keys::incarnation(c.incarnation);
    let known: Option<Incarnation> = tx.get(&key, INCARNATION)?;
    if let Some(registered) = known {
        if registered.node != c.node {
            return Err(Stop::invalid("this incarnation belongs to another node"));
        }
        return Ok(epoch(tx, registered.epoch));
    }
    let first = take_epoch(tx);
    let registered = Incarnation {
        node: c.node,
        incarnation: c.incarnation,
        epoch: first,
        lowest_in_flight: first,
        opened_ms: tx.stamp_ms,
    };
    tx.put(key, &registered);
    raise_fence(tx)?;
    Ok(epoch(tx, first))
}

pub(super) fn renew(tx: &mut Tx<'_, '_>, c: &RenewEpoch) -> Step<Outcome> {
    let key = keys::incarnation(c.incarnation);
    let Some(mut registered) = tx.get::<Incarnation>(&key, INCARNATION)? else {
        return Err(Stop::refused(
            Reason::UnknownIncarnation,
            format!("incarnation {} was never opened, or has ended", c.incarnation),
        ));
    };
    registered.epoch = take_epoch(tx);
    registered.lowest_in_flight =
        c.lowest_in_flight.clamp(registered.lowest_in_flight, registered.epoch);
    tx.put(key, &registered);
    raise_fence(tx)?;
    Ok(epoch(tx, registered.epoch))
}

pub(super) fn end(tx: &mut Tx<'_, '_>, c: &EndIncarnation) -> Step<Outcome> {
    let key = keys::incarnation(c.incarnation);
    if tx.exists(&key)? {
        tx.delete(key);
        raise_fence(tx)?;
    }
    Ok(Outcome::Done(Done {}))
}

fn take_epoch(tx: &mut Tx<'_, '_>) -> u64 {
    let epoch = tx.group.next_epoch;
    tx.group.next_epoch += 1;
    epoch
}

fn epoch(tx: &Tx<'_, '_>, epoch: u64) -> Outcome {
    Outcome::Epoch(Epoch { epoch, fence: tx.group.fence })
}

fn raise_fence(tx: &mut Tx<'_, '_>) -> Result<(), ApplyError> {
    let lowest =
        incarnation_rows(tx.rows())?.iter().map(|registered| registered.lowest_in_flight).min();
    let fence = lowest.unwrap_or(tx.group.next_epoch);
    tx.group.fence = tx.group.fence.max(fence);
    Ok(())
}
