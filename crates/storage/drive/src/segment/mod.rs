//! Segments: preallocated files of a fixed size that extents are appended to.
//!
//! The first page names drive, number and incarnation; extents follow; a sealed segment ends in a
//! directory of its extents and a footer page that covers it. An incarnation is one use of the
//! file, under a number never given out twice on the drive: what an earlier use left behind is
//! never valid. A segment is appended to in one boot of the process only. Byte by byte in
//! `docs/internals/formats/segment.md`.

mod active;
mod directory;
mod flush;
mod pages;
mod scan;

pub(crate) use active::{Phase, Pin, Reservation, Segment};
pub(crate) use directory::{read_directory, read_footer, write_directory};
pub(crate) use pages::{SegmentHeader, decode_segment_header, encode_segment_header};
pub(crate) use scan::{Found, Scanner, payload_is_whole};

use lakeport_env::ALIGN;

/// Where the first extent begins.
pub(crate) const FIRST_EXTENT: u64 = ALIGN as u64;

pub(crate) fn file_name(number: u32) -> String {
    format!("segment.{number:08x}")
}

/// The number in a segment's file name; `None` for other files.
pub(crate) fn parse_file_name(name: &str) -> Option<u32> {
    let digits = name.strip_prefix("segment.")?;
    let number = u32::from_str_radix(digits, 16).ok()?;
    (file_name(number) == name).then_some(number)
}
