//! Holds across groups: how a row of one group keeps a write or part set of another alive.
//!
//! The holder reserves an id, the home adds a holder under that id, and one command of the holder takes the reservation
//! over. All rows of the holder that name the same thing then share one hold. What nothing took over, and a hold whose last
//! row is gone, goes into the outbox and is released at the home. A reservation is used or cancelled in the holder's log,
//! so no late command can rely on a hold that was released.

use super::{Step, Stop, Tx, contradiction, part_sets, references, validate};
use crate::index::keys::{self, UploadId};
use crate::index::limits::RESERVATION_TTL_MS;
use bytes::Bytes;
use lakeport_proto::index::{
    AcquireHolds, ForeignHold, Held, HoldRelease, Holds, Reason, ReleaseHolds, ReserveHolds,
    SettleReleases, Striped,
};
use lakeport_types::WriteId;
use std::collections::BTreeMap;

const FOREIGN: &str = "foreign hold";
const OUTBOX: &str = "outbox row";

/// The holds of a reservation that no row has taken over yet.
pub(super) struct Reservation {
    hold_id: u64,
    homes: BTreeMap<Bytes, u32>,
}

pub(super) fn reserve(tx: &mut Tx<'_, '_>, c: ReserveHolds) -> Holds {
    tx.group.last_hold += 1;
    let hold_id = tx.group.last_hold;
    let row = HoldRelease {
        id: hold_id,
        hold_id,
        held: c.held,
        reserved_until_ms: tx.stamp_ms.saturating_add(RESERVATION_TTL_MS),
    };
    tx.put(keys::outbox(hold_id), &row);
    Holds { hold_id, gone: Vec::new() }
}

/// Lets this command hold all of `needed`, or refuses it. Changes no row; [`end_reservation`] does.
pub(super) fn use_reservation(tx: &mut Tx<'_, '_>, hold_id: u64, needed: &[Held]) -> Step<()> {
    if hold_id == 0 && needed.is_empty() {
        return Ok(());
    }
    let row: Option<HoldRelease> = tx.get(&keys::outbox(hold_id), OUTBOX)?;
    let Some(row) = row.filter(|row| row.reserved_until_ms != 0) else {
        return Err(Stop::refused(
            Reason::SourceGone,
            "the hold on the bytes was used or has expired",
        ));
    };
    let homes: BTreeMap<Bytes, u32> =
        row.held.into_iter().map(|held| (held.id, held.home)).collect();
    for held in needed {
        if homes.get(&held.id) != Some(&held.home)
            || (held.home == tx.home.0 && !is_held(tx, &held.id)?)
        {
            return Err(Stop::invalid("a body that the reservation does not hold"));
        }
    }
    tx.reservation = Some(Reservation { hold_id, homes });
    Ok(())
}

/// Queues the release of what the command did not take over.
pub(super) fn end_reservation(tx: &mut Tx<'_, '_>) {
    let Some(Reservation { hold_id, homes }) = tx.reservation.take() else {
        return;
    };
    tx.delete(keys::outbox(hold_id));
    if !homes.is_empty() {
        let held = homes.into_iter().map(|(id, home)| Held { id, home });
        queue_release(tx, hold_id, held.collect());
    }
}

fn queue_release(tx: &mut Tx<'_, '_>, hold_id: u64, held: Vec<Held>) {
    tx.group.last_hold += 1;
    let row = HoldRelease { id: tx.group.last_hold, hold_id, held, reserved_until_ms: 0 };
    tx.put(keys::outbox(row.id), &row);
}

/// Adds a holder to a write or part set of any group.
pub(super) fn hold(tx: &mut Tx<'_, '_>, held: &Held) -> Step<()> {
    if held.home != tx.home.0 {
        return hold_foreign(tx, &held.id);
    }
    match UploadId::try_from(&held.id[..]) {
        Ok(set) => part_sets::hold(tx, &set),
        Err(_) => references::hold(tx, &write_named(&held.id)),
    }
}

/// Takes a holder from a write or part set of any group.
pub(super) fn release(tx: &mut Tx<'_, '_>, held: &Held) -> Step<()> {
    if held.home != tx.home.0 {
        return release_foreign(tx, &held.id, held.home);
    }
    match UploadId::try_from(&held.id[..]) {
        Ok(set) => part_sets::release(tx, &set),
        Err(_) => references::release(tx, &write_named(&held.id)),
    }
}

fn write_named(id: &Bytes) -> Striped {
    Striped { write_id: id.clone(), ..Striped::default() }
}

/// Whether a write or part set of this group has a holder.
fn is_held(tx: &Tx<'_, '_>, id: &[u8]) -> Step<bool> {
    match (UploadId::try_from(id), WriteId::from_bytes(id)) {
        (Ok(set), _) => part_sets::is_held(tx, &set),
        (_, Some(write)) => Ok(references::find(tx, &write)?.is_some_and(|row| row.n_holders > 0)),
        _ => Ok(false),
    }
}

pub(super) fn hold_foreign(tx: &mut Tx<'_, '_>, id: &Bytes) -> Step<()> {
    let key = keys::foreign(id);
    let mut row = match tx.get::<ForeignHold>(&key, FOREIGN)? {
        Some(row) => row,
        None => {
            let taken = tx.reservation.as_mut().and_then(|reservation| {
                reservation.homes.remove(id)?;
                Some(reservation.hold_id)
            });
            let hold_id =
                taken.ok_or_else(|| contradiction("foreign body without a hold", &key))?;
            ForeignHold { hold_id, n_holders: 0 }
        }
    };
    row.n_holders += 1;
    tx.put(key, &row);
    Ok(())
}

pub(super) fn release_foreign(tx: &mut Tx<'_, '_>, id: &Bytes, home: u32) -> Step<()> {
    let key = keys::foreign(id);
    let Some(mut row) = tx.get::<ForeignHold>(&key, FOREIGN)? else {
        return Err(contradiction("foreign body without a hold", &key));
    };
    if row.n_holders > 1 {
        row.n_holders -= 1;
        tx.put(key, &row);
    } else {
        tx.delete(key);
        queue_release(tx, row.hold_id, vec![Held { id: id.clone(), home }]);
    }
    Ok(())
}

/// At the home: adds the named holder to all that still has one.
pub(super) fn acquire(tx: &mut Tx<'_, '_>, c: AcquireHolds) -> Step<Holds> {
    if let Some(write) = &c.new_write {
        let id = validate::striped(tx, write)?;
        if !references::is_known(tx, &id)? {
            tx.check_fence(&id, write)?;
            references::create(tx, write)?;
            tx.put_raw(keys::hold(c.holder, c.hold_id, &write.write_id), Bytes::new());
        }
    }
    let home = tx.home.0;
    let mut gone = Vec::new();
    for id in c.ids {
        let key = keys::hold(c.holder, c.hold_id, &id);
        if !is_held(tx, &id)? {
            gone.push(id);
        } else if !tx.exists(&key)? {
            hold(tx, &Held { id, home })?;
            tx.put_raw(key, Bytes::new());
        }
    }
    Ok(Holds { hold_id: c.hold_id, gone })
}

/// At the home: removes the named holders that are there.
pub(super) fn release_named(tx: &mut Tx<'_, '_>, c: &ReleaseHolds) -> Step<()> {
    let home = tx.home.0;
    for row in &c.releases {
        for held in row.held.iter().filter(|held| held.home == home) {
            let key = keys::hold(c.holder, row.hold_id, &held.id);
            if tx.exists(&key)? {
                tx.delete(key);
                release(tx, held)?;
            }
        }
    }
    Ok(())
}

/// At the holder: forgets delivered releases, and turns unused reservations into releases.
pub(super) fn settle(tx: &mut Tx<'_, '_>, c: &SettleReleases) -> Step<()> {
    for id in &c.delivered {
        tx.delete(keys::outbox(*id));
    }
    for id in &c.cancel {
        if let Some(mut row) = tx.get::<HoldRelease>(&keys::outbox(*id), OUTBOX)? {
            row.reserved_until_ms = 0;
            tx.put(keys::outbox(*id), &row);
        }
    }
    Ok(())
}
