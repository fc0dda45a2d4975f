use crate::drive::Drive;
use crate::error::Error;
use crate::map::SegmentRow;
use crate::segment::{
    FIRST_EXTENT, Scanner, SegmentHeader, decode_segment_header, file_name, read_footer,
};
use lakeport_env::{ALIGN, AlignedBuf, FileId};
use std::collections::BTreeMap;

/// What a segment file is in its present use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) header: SegmentHeader,
    /// Whether the first page says so itself.
    pub(super) header_is_whole: bool,
}

/// Recognises the segment files with these numbers, one open file at a time.
pub(super) async fn identify(
    drive: &Drive,
    numbers: &[u32],
    known: Option<&BTreeMap<u32, SegmentRow>>,
) -> Result<BTreeMap<u32, Candidate>, Error> {
    let mut found = BTreeMap::new();
    for number in numbers.iter().copied() {
        let known = known.and_then(|rows| rows.get(&number));
        if let Identified::Segment(candidate) = identify_one(drive, number, known).await? {
            found.insert(number, candidate);
        }
    }
    Ok(found)
}

pub(crate) enum Identified {
    Segment(Candidate),
    /// There is no such file, or it held nothing and was removed.
    Gone,
    /// A file that can't be recognised. It stays as it is.
    Damaged,
}

pub(crate) async fn identify_one(
    drive: &Drive,
    number: u32,
    known: Option<&SegmentRow>,
) -> Result<Identified, Error> {
    let device = &drive.device;
    let name = file_name(number);
    let Some((file, len)) = device.open(&name).await? else {
        return Ok(Identified::Gone);
    };
    drive.segments.note_number(number);
    let mut header = SegmentHeader { number, incarnation: 0, len };
    if len == drive.sizes.segment_bytes {
        if let Some(header) = read_header(drive, file.id, number, len).await {
            let header_is_whole = true;
            return Ok(Identified::Segment(Candidate { header, header_is_whole }));
        }
        // The row of an unused segment does not prove that a header was ever written.
        let known = known.filter(|row| !row.is_unused());
        if let Some(incarnation) = latest_use(drive, header, file.id, known).await? {
            tracing::warn!(name, incarnation, "segment header is damaged");
            device.count_bitrot();
            header.incarnation = incarnation;
            let header_is_whole = false;
            return Ok(Identified::Segment(Candidate { header, header_is_whole }));
        }
    }
    // Nothing speaks of extents in it. A crash while it was made leaves a file with nothing but
    // zeroes behind the first page, or one that is too short to have held anything.
    if is_zero_behind_header(drive, header, file.id).await? {
        file.close().await?;
        device.remove(&name).await?;
        return Ok(Identified::Gone);
    }
    tracing::error!(name, len, "unrecognised segment file; leaving it in place");
    device.count_bitrot();
    Ok(Identified::Damaged)
}

async fn read_header(drive: &Drive, file: FileId, number: u32, len: u64) -> Option<SegmentHeader> {
    let page = drive.device.read(file, 0, AlignedBuf::zeroed(ALIGN)).await;
    let keyring = &drive.keyring;
    let header = decode_segment_header(&page.ok()?, &keyring.mac_key, keyring.drive)?;
    (header.number == number && header.len == len).then_some(header)
}

/// The present use of a segment whose first page is damaged: the latest that anything speaks of. A
/// footer alone would not do, as it may be left from the use before.
async fn latest_use(
    drive: &Drive,
    header: SegmentHeader,
    file: FileId,
    known: Option<&SegmentRow>,
) -> Result<Option<u64>, Error> {
    let scanner = scanner(drive, header, file);
    let footer = read_footer(&drive.device, &drive.keyring, file, header.len).await;
    let footer = footer.ok().flatten();
    let footer = footer.filter(|f| f.segment.number == header.number);
    let by_extents = scanner.latest_incarnation().await?;
    let by_footer = footer.map(|f| f.segment.incarnation);
    let by_map = known.map(|row| row.incarnation);
    Ok(by_extents.max(by_footer).max(by_map))
}

async fn is_zero_behind_header(
    drive: &Drive,
    header: SegmentHeader,
    file: FileId,
) -> Result<bool, Error> {
    if header.len <= FIRST_EXTENT {
        return Ok(true);
    }
    let report = scanner(drive, header, file).scan(FIRST_EXTENT).await?;
    Ok(report.all_zero && report.n_unreadable == 0)
}

pub(super) fn scanner(drive: &Drive, header: SegmentHeader, file: FileId) -> Scanner<'_> {
    Scanner { device: &drive.device, keyring: &drive.keyring, header, file }
}
