use super::active::Segment;
use super::pages::{Footer, SegmentHeader, decode_footer};
use crate::device::Device;
use crate::error::Error;
use crate::extent::ExtentRecord;
use crate::keyring::Keyring;
use lakeport_env::{ALIGN, AlignedBuf, FileId, round_up};

/// Writes directory and footer of a segment that is closed and settled.
///
/// The extents are flushed before the footer is written: a footer found valid after a crash then
/// proves that every extent it lists was durable, so a recovery need not read them.
///
/// # Durability
/// When `Ok`, extents, directory and footer are durable.
pub(crate) async fn write_directory(
    device: &Device,
    keyring: &Keyring,
    segment: &Segment,
    records: &[ExtentRecord],
    used: u64,
) -> Result<(), Error> {
    segment.flush(device).await?;
    let mut bytes = Vec::new();
    for record in records {
        record.encode(&mut bytes);
    }
    let len = segment.header.len;
    let directory_offset = len - (round_up(bytes.len()) + ALIGN) as u64;
    let footer = Footer {
        segment: segment.header,
        used,
        directory_offset,
        directory_len: bytes.len() as u64,
        n_records: u32::try_from(records.len()).expect("a segment has fewer pages"),
        directory_hash: blake3::hash(&bytes).into(),
    };
    let footer = footer.encode(&keyring.mac_key, keyring.drive);
    bytes.resize(round_up(bytes.len()), 0);
    bytes.extend_from_slice(&footer);
    let buf = AlignedBuf::from_slice(&bytes);
    device.write(segment.file(), directory_offset, buf).await?;
    segment.flush(device).await
}

/// Reads the directory of a segment; `None` when it has none, or it is damaged.
pub(crate) async fn read_directory(
    device: &Device,
    keyring: &Keyring,
    header: SegmentHeader,
    file: FileId,
) -> Result<Option<(Footer, Vec<ExtentRecord>)>, Error> {
    let Some(footer) = read_footer(device, keyring, file, header.len).await? else {
        return Ok(None);
    };
    if footer.segment != header {
        return Ok(None);
    }
    // Bounded by the segment's length, which decode_footer checked.
    let len = usize::try_from(footer.directory_len).expect("below a segment");
    let buf = AlignedBuf::zeroed(len);
    let buf = device.read(file, footer.directory_offset, buf).await?;
    let bytes = &buf[..len];
    if blake3::hash(bytes) != blake3::Hash::from_bytes(footer.directory_hash) {
        return Ok(None);
    }
    let mut rest = bytes;
    let mut records = Vec::new();
    while !rest.is_empty() {
        let Some(record) = ExtentRecord::decode(&mut rest) else {
            return Ok(None);
        };
        records.push(record);
    }
    let complete = records.len() == footer.n_records as usize;
    Ok(complete.then_some((footer, records)))
}

/// Reads the last page of a segment's file; `None` unless it is a footer of this drive, whatever
/// incarnation it speaks of.
pub(crate) async fn read_footer(
    device: &Device,
    keyring: &Keyring,
    file: FileId,
    len: u64,
) -> Result<Option<Footer>, Error> {
    let page = AlignedBuf::zeroed(ALIGN);
    let page = device.read(file, len - ALIGN as u64, page).await?;
    let footer = decode_footer(&page, &keyring.mac_key, keyring.drive);
    Ok(footer.filter(|f| f.segment.len == len))
}
