//! Letting go of the parts of aborted uploads, of parts that a Complete did not name, and of removed
//! multipart objects.
//!
//! An upload has up to 10,000 parts, and one log entry may remove thousands of such objects. So the
//! command that removes one only queues its upload id, and parts are released a few per command
//! ([`PART_ROWS_PER_COMMAND`]), beginning with that same command. Until its turn a part counts as
//! held. The rows of adopted parts stay readable for [`RELEASED_SET_TTL_MS`] after the last was
//! released, so that reads under way can seek.

use super::{Step, Stop, Tx, part_sets, references};
use crate::ApplyError;
use crate::index::keys::{self, UploadId, table};
use crate::index::limits::{PART_ROWS_PER_COMMAND, RELEASED_SET_TTL_MS};
use crate::index::rows::{scan_from, scan_prefix};
use bytes::Bytes;
use lakeport_proto::index::{Part, part};
use prost::Message;

/// Queues whatever parts are left under an upload id and held by nobody.
pub(super) fn begin(tx: &mut Tx<'_, '_>, id: &UploadId) -> Step<()> {
    let key = keys::releasing(id);
    if !tx.exists(&key)? {
        tx.put_raw(key, Bytes::new());
        tx.group.n_releasing += 1;
    }
    Ok(())
}

/// Whether parts under an upload id are still to be released.
pub(super) fn is_under_way(tx: &Tx<'_, '_>, id: &UploadId) -> Step<bool> {
    Ok(tx.exists(&keys::releasing(id))?)
}

/// Releases up to `budget` parts.
pub(super) fn go_on(tx: &mut Tx<'_, '_>, mut budget: usize) -> Step<()> {
    while budget > 0 && tx.group.n_releasing > 0 {
        let first = scan_prefix(tx.rows(), &[table::RELEASING]).next();
        let Some((key, cursor)) = first.transpose()? else {
            return Err(Stop::Failed(ApplyError::corrupt_message(
                "count of uploads being released",
            )));
        };
        let id = keys::parse_releasing(&key)
            .ok_or_else(|| Stop::Failed(ApplyError::corrupt_row("releasing row", &key)))?;
        budget -= drop_parts(tx, &id, budget)?;
        if budget == 0 {
            return Ok(());
        }
        if part_sets::is_released(tx, &id)? {
            budget -= release_adopted(tx, &id, &cursor, budget)?;
            if budget == 0 {
                return Ok(());
            }
            let expires_ms = tx.stamp_ms.saturating_add(RELEASED_SET_TTL_MS);
            tx.put_raw(keys::released_set(expires_ms, &id), Bytes::new());
            let next = &mut tx.group.next_set_ms;
            *next = if *next == 0 { expires_ms } else { expires_ms.min(*next) };
        }
        tx.delete(key.to_vec());
        tx.group.n_releasing -= 1;
    }
    Ok(())
}

/// Removes parts that no object took over; returns how many. Fewer than `max`: all.
fn drop_parts(tx: &mut Tx<'_, '_>, id: &UploadId, max: usize) -> Step<usize> {
    let rows: Result<Vec<_>, _> = scan_prefix(tx.rows(), &keys::parts_of(id)).take(max).collect();
    let rows = rows?;
    for (key, value) in &rows {
        release_part(tx, key, value)?;
        tx.delete(key.to_vec());
    }
    Ok(rows.len())
}

/// Releases adopted parts from the cursor on, and leaves their rows; returns how many. Fewer than
/// `max`: all.
fn release_adopted(tx: &mut Tx<'_, '_>, id: &UploadId, cursor: &[u8], max: usize) -> Step<usize> {
    let head = keys::adopted_of(id);
    let from = if cursor.is_empty() { &head } else { cursor };
    let rows: Result<Vec<_>, _> = scan_from(tx.rows(), from, &head).take(max).collect();
    let rows = rows?;
    for (key, value) in &rows {
        release_part(tx, key, value)?;
    }
    if let Some((last, _)) = rows.last() {
        let next = [last, &[0][..]].concat();
        tx.put_raw(keys::releasing(id), next);
    }
    Ok(rows.len())
}

fn release_part(tx: &mut Tx<'_, '_>, key: &[u8], value: &Bytes) -> Step<()> {
    let part = Part::decode(value.clone()).map_err(|_| ApplyError::corrupt_row("part row", key))?;
    match &part.body {
        Some(part::Body::Striped(write)) => references::release(tx, write),
        Some(part::Body::Inline(_)) | None => Ok(()),
    }
}

/// What every command does of it.
pub(super) fn a_few(tx: &mut Tx<'_, '_>) -> Step<()> {
    go_on(tx, PART_ROWS_PER_COMMAND)
}
