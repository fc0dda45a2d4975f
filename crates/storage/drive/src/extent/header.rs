use super::mac_key::MacKey;
use super::record::{ExtentRecord, Location};
use crate::limits::MAX_EXTENT_BLOCKS;
use crate::sealed_page::{MAC_AT, is_sealed, seal};
use bytes::{Buf, BufMut};
use lakeport_checksum::BLOCK;
use lakeport_env::ALIGN;
use lakeport_types::DriveId;
use std::borrow::Cow;

const MAGIC: &[u8; 8] = b"LKPEXTNT";
const VERSION: u32 = 1;
/// Of a packed extent, so that a release without packing takes it for no header at all.
const PACKED_VERSION: u32 = 2;
/// Where the record begins.
pub(crate) const RECORD_AT: usize = 32;
const INLINE_AT: usize = 672;
/// A packed extent has one hash, and its inline bytes follow that directly.
const PACKED_INLINE_AT: usize = RECORD_AT + ExtentRecord::FIXED_BYTES + 32;

/// What fits into a header page beside the record: the trailer of a small shard, or a few
/// tombstones.
pub(crate) const INLINE_BYTES: usize = MAC_AT - INLINE_AT;

const _: () = assert!(
    RECORD_AT + ExtentRecord::FIXED_BYTES + 32 * MAX_EXTENT_BLOCKS <= INLINE_AT,
    "the largest record fits before the inline bytes"
);

/// Whether a page may be a header: for skipping others without computing a MAC.
pub(crate) fn has_magic(page: &[u8]) -> bool {
    page.starts_with(MAGIC)
}

/// Whether a shard of one block can keep its last, partial page in the header page, after its
/// trailer. That saves a page.
pub(crate) fn can_pack(shard_len: usize, trailer_len: usize) -> bool {
    let tail = shard_len % ALIGN;
    shard_len < BLOCK && tail > 0 && PACKED_INLINE_AT + trailer_len + tail <= MAC_AT
}

/// The header's version, and where its inline bytes begin.
fn shape(record: &ExtentRecord) -> (u32, usize) {
    if record.packed { (PACKED_VERSION, PACKED_INLINE_AT) } else { (VERSION, INLINE_AT) }
}

/// The payload of an extent, from all the bytes of its footprint. Not verified.
pub(crate) fn payload_of<'a>(record: &ExtentRecord, whole: &'a [u8]) -> Cow<'a, [u8]> {
    let body = &whole[ALIGN..ALIGN + record.body_len()];
    if !record.packed {
        return Cow::Borrowed(body);
    }
    let tail = &whole[PACKED_INLINE_AT + record.inline_len as usize..];
    Cow::Owned([body, &tail[..record.len as usize - body.len()]].concat())
}

/// Writes a header page, with the end of the payload in it if the extent is packed. `inline` and
/// `payload` have the lengths that the record says.
pub(crate) fn encode_header(
    page: &mut [u8],
    key: &MacKey,
    drive: DriveId,
    record: &ExtentRecord,
    inline: &[u8],
    payload: &[u8],
) {
    assert_eq!(record.inline_len as usize, inline.len(), "inline length");
    let (version, inline_at) = shape(record);
    let mut out = Vec::with_capacity(ALIGN);
    out.put_slice(MAGIC);
    out.put_u32_le(version);
    out.put_u32_le(0);
    out.put_slice(drive.0.as_bytes());
    record.encode(&mut out);
    out.resize(inline_at, 0);
    out.put_slice(inline);
    out.put_slice(&payload[record.body_len()..]);
    assert!(out.len() <= MAC_AT, "a header overlaps its MAC");
    out.resize(ALIGN, 0);
    page[..ALIGN].copy_from_slice(&out);
    seal(&mut page[..ALIGN], key);
}

/// Reads the page found at a location: its record and inline bytes, or `None` when it is not the
/// header that this drive wrote there in this incarnation.
pub(crate) fn decode_header<'a>(
    page: &'a [u8],
    key: &MacKey,
    drive: DriveId,
    location: Location,
) -> Option<(ExtentRecord, &'a [u8])> {
    if !has_magic(page) || !is_sealed(page, key) {
        return None;
    }
    let record = ExtentRecord::decode(&mut &page[RECORD_AT..INLINE_AT])?;
    let (version, inline_at) = shape(&record);
    let mut at = &page[MAGIC.len()..];
    if at.get_u32_le() != version || page[16..RECORD_AT] != *drive.0.as_bytes() {
        return None;
    }
    let inline = page.get(inline_at..inline_at + record.inline_len as usize)?;
    (record.location == location).then_some((record, inline))
}
