//! The entry point for fuzzing the decoders of this module.

use super::{
    ExtentRecord, MacKey, RECORD_AT, decode_header, decode_tombstones, decode_trailer, payload_of,
};
use crate::sealed_page::seal;
use lakeport_env::ALIGN;
use lakeport_types::DriveId;

/// Decodes any bytes as a header page with a valid MAC, and returns whether they are one.
///
/// # Panics
/// If a decoded record does not survive encoding.
pub fn fuzz_extent(input: &[u8]) -> bool {
    decode_trailer(input);
    let mut page = input.to_vec();
    page.resize(ALIGN, 0);
    let key = MacKey::new([1; 32]);
    seal(&mut page, &key);
    let Some(stated) = ExtentRecord::decode(&mut &page[RECORD_AT..]) else {
        return false;
    };
    let drive = page[16..RECORD_AT].try_into().expect("16 bytes");
    let drive = DriveId(uuid::Uuid::from_bytes(drive));
    let Some((record, inline)) = decode_header(&page, &key, drive, stated.location) else {
        return false;
    };
    decode_trailer(inline);
    decode_tombstones(inline, record.at);
    let again = ExtentRecord::decode(&mut &record.to_bytes()[..]);
    assert_eq!(again.as_ref(), Some(&record));
    let footprint = record.end() - record.location.offset;
    page.resize(usize::try_from(footprint).expect("an extent is small"), 0);
    assert_eq!(payload_of(&record, &page).len(), record.len as usize);
    true
}
