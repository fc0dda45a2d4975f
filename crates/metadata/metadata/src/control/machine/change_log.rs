//! The change log of control state: the keys that each command changed, and its events. The oldest rows give way.

use super::change::{Applied, Change, Stop, done};
use super::{Changes, check, events};
use crate::control::keys as key;
use crate::control::replicated::lane_of;
use crate::control::rows::{decode, lookup, scan};
use crate::index::limits::MAX_CURSORS;
use bytes::Bytes;
use lakeport_kv::Rows;
use lakeport_proto::control::{ClusterRow, ControlChange, ControlCursor, Counters};
use prost::Message;

/// About 100,000 table commits. Every node has the whole log.
const LOG_BYTES_MAX: u64 = 64 << 20;
/// Beyond this a comparison of all rows costs a replica little more.
const KEY_BYTES_MAX: usize = 256 << 10;
/// The sequence of events follows the time, which a restore does not set back. No store commits so many in a millisecond.
const SEQUENCES_PER_MS: u64 = 64;
/// The higher bits of a sequencer count promotions.
const SEQUENCE_MAX: u64 = 1 << 48;

/// Adds the row for a command to its changes. `before` are the rows without them.
pub(super) fn record(
    before: &dyn Rows,
    counters: &mut Counters,
    changes: &mut Changes,
) -> Result<(), Stop> {
    let Some(log) = &mut counters.log else {
        return Ok(());
    };
    let keys = || changes.iter().map(|(key, _)| key).filter(|key| lane_of(key).is_some());
    let is_incomplete = keys().map(Vec::len).sum::<usize>() > KEY_BYTES_MAX;
    let mut row = ControlChange {
        number: log.last + 1,
        stamp_ms: counters.last_stamp_ms,
        keys: keys().filter(|_| !is_incomplete).map(|key| Bytes::copy_from_slice(key)).collect(),
        is_incomplete,
        events: events::of(before, changes)?,
        sequence: 0,
    };
    if !row.events.is_empty()
        && lookup::<ClusterRow>(before, "cluster", &key::single(key::CLUSTER))?
            .is_some_and(|cluster| cluster.feature_level >= crate::control::level::RECOVERY_WINDOW)
    {
        let by_time = row.stamp_ms.saturating_mul(SEQUENCES_PER_MS);
        let floor = if by_time < SEQUENCE_MAX { by_time } else { 0 };
        row.sequence = (log.last_sequence + 1).max(row.number).max(floor);
        log.last_sequence = row.sequence;
    }
    log.bytes += row.encoded_len() as u64;
    let mut dropped = Vec::new();
    while log.bytes > LOG_BYTES_MAX && log.trimmed < log.last {
        log.trimmed += 1;
        let oldest = key::number64(key::CHANGE, log.trimmed);
        let value =
            before.get(&oldest).map_err(crate::control::ReadError::from)?.unwrap_or_default();
        log.bytes = log.bytes.saturating_sub(value.len() as u64);
        dropped.push(decode::<ControlChange>("change", &oldest, value)?);
        changes.push((oldest, None));
    }
    log.last = row.number;
    changes.push((key::number64(key::CHANGE, row.number), Some(row.encode_to_vec().into())));
    for (row_key, value) in
        scan(before, &[key::CURSOR], None, if dropped.is_empty() { 0 } else { MAX_CURSORS })?
    {
        let mut cursor: ControlCursor = decode("cursor", &row_key, value)?;
        if cursor.position < log.trimmed {
            let missed = dropped.iter().filter(|change| change.number > cursor.position);
            cursor.n_dropped += missed.map(|change| change.events.len() as u64).sum::<u64>();
            cursor.position = log.trimmed;
            changes.push((row_key.to_vec(), Some(cursor.encode_to_vec().into())));
        }
    }
    Ok(())
}

pub(super) fn advance(change: &mut Change<'_>, mut cursor: ControlCursor) -> Applied {
    check::label("the cursor's name", &cursor.name)?;
    let row_key = key::name(key::CURSOR, &cursor.name);
    let known: ControlCursor = match change.lookup("cursor", &row_key)? {
        Some(known) => known,
        None if change.count(&[key::CURSOR], MAX_CURSORS)? < MAX_CURSORS => {
            ControlCursor::default()
        }
        None => return Err(check::invalid("the change log has too many readers")),
    };
    let last = change.counters.log.get_or_insert_default().last;
    cursor.position = cursor.position.min(last).max(known.position);
    cursor.n_dropped += known.n_dropped;
    change.put(&row_key, &cursor);
    Ok(done(change.revise_no_area()))
}
