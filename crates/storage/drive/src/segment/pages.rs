use crate::extent::MacKey;
use crate::sealed_page::{is_sealed, seal};
use bytes::{Buf, BufMut};
use lakeport_checksum::Hash;
use lakeport_env::{ALIGN, AlignedBuf};
use lakeport_types::DriveId;
use uuid::Uuid;

const HEADER_MAGIC: &[u8; 8] = b"LKPSEGMT";
const FOOTER_MAGIC: &[u8; 8] = b"LKPSEALD";
const VERSION: u32 = 1;

/// The first page of a segment: which one it is, and in which use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) number: u32,
    pub(crate) incarnation: u64,
    pub(crate) len: u64,
}

/// The last page of a sealed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Footer {
    pub(crate) segment: SegmentHeader,
    /// Where the last extent ends.
    pub(crate) used: u64,
    /// Where the directory begins; it ends at the footer or before.
    pub(crate) directory_offset: u64,
    pub(crate) directory_len: u64,
    pub(crate) n_records: u32,
    pub(crate) directory_hash: Hash,
}

pub(crate) fn encode_segment_header(
    header: &SegmentHeader,
    key: &MacKey,
    drive: DriveId,
) -> AlignedBuf {
    finish(start(HEADER_MAGIC, header, drive), key)
}

pub(crate) fn decode_segment_header(
    page: &[u8],
    key: &MacKey,
    drive: DriveId,
) -> Option<SegmentHeader> {
    decode_start(HEADER_MAGIC, page, key, drive).map(|(header, _)| header)
}

impl Footer {
    pub(crate) fn encode(&self, key: &MacKey, drive: DriveId) -> AlignedBuf {
        let mut out = start(FOOTER_MAGIC, &self.segment, drive);
        out.put_u64_le(self.used);
        out.put_u64_le(self.directory_offset);
        out.put_u64_le(self.directory_len);
        out.put_u32_le(self.n_records);
        out.put_u32_le(0);
        out.put_slice(&self.directory_hash);
        finish(out, key)
    }
}

/// Reads a footer page; `None` unless this drive wrote it and its numbers fit the segment.
pub(crate) fn decode_footer(page: &[u8], key: &MacKey, drive: DriveId) -> Option<Footer> {
    let (segment, mut at) = decode_start(FOOTER_MAGIC, page, key, drive)?;
    let mut footer = Footer {
        segment,
        used: at.get_u64_le(),
        directory_offset: at.get_u64_le(),
        directory_len: at.get_u64_le(),
        n_records: at.get_u32_le(),
        directory_hash: [0; 32],
    };
    at.advance(4);
    at.copy_to_slice(&mut footer.directory_hash);
    let end = footer.directory_offset.checked_add(footer.directory_len)?;
    let fits = footer.used <= footer.directory_offset
        && footer.directory_offset.is_multiple_of(ALIGN as u64)
        && end <= segment.len - ALIGN as u64;
    fits.then_some(footer)
}

fn start(magic: &[u8; 8], header: &SegmentHeader, drive: DriveId) -> Vec<u8> {
    let mut out = Vec::with_capacity(ALIGN);
    out.put_slice(magic);
    out.put_u32_le(VERSION);
    out.put_u32_le(header.number);
    out.put_slice(drive.0.as_bytes());
    out.put_u64_le(header.incarnation);
    out.put_u64_le(header.len);
    out
}

fn finish(mut out: Vec<u8>, key: &MacKey) -> AlignedBuf {
    out.resize(ALIGN, 0);
    let mut page = AlignedBuf::from_slice(&out);
    seal(&mut page, key);
    page
}

/// Checks what header and footer begin with, and gives the bytes behind it.
fn decode_start<'a>(
    magic: &[u8; 8],
    page: &'a [u8],
    key: &MacKey,
    drive: DriveId,
) -> Option<(SegmentHeader, &'a [u8])> {
    if !page.starts_with(magic) || !is_sealed(page, key) {
        return None;
    }
    let mut at = &page[magic.len()..];
    let version = at.get_u32_le();
    let number = at.get_u32_le();
    let mut id = [0; 16];
    at.copy_to_slice(&mut id);
    let header = SegmentHeader { number, incarnation: at.get_u64_le(), len: at.get_u64_le() };
    let ours = version == VERSION && Uuid::from_bytes(id) == drive.0;
    (ours && header.len >= 2 * ALIGN as u64).then_some((header, at))
}
