//! The record of the cluster time.

use super::change::{Applied, Change, done, refuse};
use super::check;
use crate::clock::STEP_MAX_MS;
use lakeport_proto::control::{Reason, SetClock};

/// Replaces the record, unless another one came first.
pub(super) fn set_clock(change: &mut Change<'_>, command: SetClock) -> Applied {
    let Some(row) = command.row else {
        return Err(check::invalid("the time is missing"));
    };
    if row.sequence != change.counters.clock.map_or(0, |row| row.sequence) + 1 {
        let detail = "the cluster time was recorded in the meantime";
        return Err(refuse(Reason::StaleRevision, detail));
    }
    change.counters.clock = Some(row);
    Ok(done(change.revise_no_area()))
}

/// The time by which a command may remove what has expired: its stamp, as far as the record vouches for it.
pub(super) fn trusted_ms(change: &Change<'_>) -> u64 {
    match change.counters.clock {
        None => change.now_ms(),
        Some(row) if row.offset_ms.unsigned_abs() > STEP_MAX_MS => 0,
        Some(row) => change.now_ms().min(row.trusted_ms.saturating_add(STEP_MAX_MS)),
    }
}
