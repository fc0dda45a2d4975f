//! Shape of what a command carries. A correct proposer never fails these.

use super::{Step, Stop, Tx};
use crate::index::keys::{UPLOAD_ID_LEN, UploadId};
use crate::index::limits::{MAX_INLINE_BYTES, MAX_PARTS, MAX_RECORD_BYTES, stored_size};
use lakeport_proto::index::{ObjectVersion, Part, Striped, body, part};
use lakeport_types::{Geometry, MAX_KEY_BYTES, WriteId};
use prost::Message;

const CELL_STEP_BYTES: u32 = 64 * 1024;
const SMALL_CELL_STEP_BYTES: u32 = 64;
const MAX_CELL_BYTES: u32 = 1024 * 1024;

/// An object key: the NUL is what ends it in longer row keys.
pub(super) fn key(key: &str) -> Step<()> {
    if key.is_empty() || key.len() > MAX_KEY_BYTES || key.as_bytes().contains(&0) {
        return Err(Stop::invalid("not an object key"));
    }
    Ok(())
}

pub(super) fn upload_id(id: &[u8]) -> Step<UploadId> {
    id.try_into().map_err(|_| Stop::invalid(format!("an upload id has {UPLOAD_ID_LEN} bytes")))
}

pub(super) fn write_id(bytes: &[u8]) -> Step<WriteId> {
    WriteId::from_bytes(bytes).ok_or_else(|| Stop::invalid("malformed write id"))
}

pub(super) fn part_number(number: u32) -> Step<u16> {
    match u16::try_from(number) {
        Ok(n) if n >= 1 && usize::from(n) <= MAX_PARTS => Ok(n),
        _ => Err(Stop::invalid(format!("{number} is no part number"))),
    }
}

/// A write of this group that can be read back: its id and its parts fit together.
pub(super) fn striped(tx: &Tx<'_, '_>, write: &Striped) -> Step<WriteId> {
    let id = write_id(&write.write_id)?;
    if id.group != tx.home {
        return Err(Stop::invalid(format!(
            "write {id} belongs to group {}, this is {}",
            id.group, tx.home
        )));
    }
    let geometry = u8::try_from(write.data)
        .ok()
        .zip(u8::try_from(write.parity).ok())
        .and_then(|(data, parity)| Geometry::new(data, parity))
        .ok_or_else(|| Stop::invalid("impossible geometry"))?;
    let beyond = write.flushed & !full_mask(write);
    if beyond != 0 || write.flushed.count_ones() < u32::from(geometry.data) {
        return Err(Stop::invalid("fewer shards flushed than a read needs"));
    }
    if !has_valid_cells(write) {
        return Err(Stop::invalid("impossible cell size"));
    }
    if write.roots_hash.len() != 32 {
        return Err(Stop::invalid("the hash over the roots has 32 bytes"));
    }
    Ok(id)
}

/// The rule of `docs/internals/formats/erasure.md`: whole blocks, or one stripe of smaller cells.
fn has_valid_cells(write: &Striped) -> bool {
    match write.cell_bytes {
        0 => false,
        cell @ 1..CELL_STEP_BYTES => {
            let one_stripe = u64::from(cell) * u64::from(write.data);
            cell.is_multiple_of(SMALL_CELL_STEP_BYTES) && write.size <= one_stripe
        }
        cell => cell <= MAX_CELL_BYTES && cell.is_multiple_of(CELL_STEP_BYTES),
    }
}

/// The bitmap of a write with all its shards flushed. The geometry was checked at commit.
pub(super) fn full_mask(write: &Striped) -> u32 {
    let width = write.data.saturating_add(write.parity).min(31);
    (1u32 << width) - 1
}

/// A new object's record, with the body it names.
pub(super) fn new_object(tx: &Tx<'_, '_>, object: &ObjectVersion) -> Step<Option<WriteId>> {
    record(object)?;
    let size = stored_size(object.size, object.encryption.is_some());
    match object.body.as_ref().and_then(|b| b.kind.as_ref()) {
        Some(body::Kind::Inline(bytes)) => inline(bytes, object.size, size).map(|()| None),
        Some(body::Kind::Striped(write)) => sized(tx, write, size).map(Some),
        Some(body::Kind::Multipart(_)) => Err(Stop::invalid("parts are adopted by Complete")),
        None => Err(Stop::invalid("an object has a body")),
    }
}

/// Everything of a record but its body.
pub(super) fn record(object: &ObjectVersion) -> Step<()> {
    if object.delete_marker {
        return Err(Stop::invalid("delete markers are made by DeleteObject"));
    }
    let inline_bytes = match object.body.as_ref().and_then(|b| b.kind.as_ref()) {
        Some(body::Kind::Inline(bytes)) => bytes.len(),
        _ => 0,
    };
    if object.encoded_len().saturating_sub(inline_bytes) > MAX_RECORD_BYTES {
        return Err(Stop::invalid(format!("a record has at most {MAX_RECORD_BYTES} bytes")));
    }
    if !object.nonce.is_empty() && object.nonce.len() != 8 {
        return Err(Stop::invalid("a version nonce has 8 bytes"));
    }
    Ok(())
}

/// A new part, with the body it names.
pub(super) fn new_part(tx: &Tx<'_, '_>, part: &Part) -> Step<Option<WriteId>> {
    part_record(part)?;
    let size = stored_size(part.size, !part.salt.is_empty());
    match &part.body {
        Some(part::Body::Inline(bytes)) => inline(bytes, part.size, size).map(|()| None),
        Some(part::Body::Striped(write)) => sized(tx, write, size).map(Some),
        None => Err(Stop::invalid("a part has a body")),
    }
}

/// Everything of a part but its body.
pub(super) fn part_record(part: &Part) -> Step<()> {
    let checksum_bytes: usize = part.checksums.iter().map(Message::encoded_len).sum();
    if part.etag.len() + checksum_bytes > 1024 {
        return Err(Stop::invalid("etag and checksums of a part are too large"));
    }
    Ok(())
}

fn inline(bytes: &[u8], plain_size: u64, size: u64) -> Step<()> {
    if plain_size > MAX_INLINE_BYTES as u64 || u64::try_from(bytes.len()) != Ok(size) {
        return Err(Stop::invalid("an inline body that does not fit its size"));
    }
    Ok(())
}

fn sized(tx: &Tx<'_, '_>, write: &Striped, size: u64) -> Step<WriteId> {
    if write.size != size {
        return Err(Stop::invalid("a striped body that does not fit its size"));
    }
    striped(tx, write)
}
