use crate::drive::Drive;
use crate::error::Error;
use crate::map::SegmentRow;
use crate::segment::{
    FIRST_EXTENT, Scanner, SegmentHeader, decode_segment_header, parse_file_name, read_footer,
};
use lakeport_env::{ALIGN, AlignedBuf, FileId};
use std::collections::BTreeMap;

/// A segment file and what it is in its present use.
#[derive(Clone, Debug)]
pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) file: FileId,
    pub(super) header: SegmentHeader,
    /// Whether the first page says so itself.
    pub(super) header_is_whole: bool,
}

/// What a directory listing came to.
#[derive(Default)]
pub(super) struct Identified {
    pub(super) segments: Vec<Candidate>,
    /// Files that nobody can make sense of. They stay as they are.
    pub(super) n_damaged: usize,
}

/// Opens and recognises all segment files.
pub(super) async fn identify(
    drive: &Drive,
    known: Option<&BTreeMap<u32, SegmentRow>>,
) -> Result<Identified, Error> {
    let mut found = Identified::default();
    let mut files = drive.device.list().await?;
    files.sort();
    for (name, len) in files {
        let Some(number) = parse_file_name(&name) else {
            continue;
        };
        drive.segments.note_number(number);
        let known = known.and_then(|rows| rows.get(&number));
        match identify_one(drive, &name, number, len, known).await? {
            Judged::Segment(candidate) => found.segments.push(candidate),
            Judged::Removed => {}
            Judged::Damaged => {
                tracing::error!(name, len, "unrecognised segment file; leaving it in place");
                drive.device.count_bitrot();
                found.n_damaged += 1;
            }
        }
    }
    Ok(found)
}

enum Judged {
    Segment(Candidate),
    /// It held nothing, and is gone.
    Removed,
    Damaged,
}

async fn identify_one(
    drive: &Drive,
    name: &str,
    number: u32,
    len: u64,
    known: Option<&SegmentRow>,
) -> Result<Judged, Error> {
    let device = &drive.device;
    let (file, _) = device.open(name).await?;
    let expected_len = drive.sizes.segment_bytes;
    let mut candidate = Candidate {
        name: name.to_owned(),
        file,
        header: SegmentHeader {
            number,
            incarnation: 0,
            len,
        },
        header_is_whole: true,
    };
    if len == expected_len {
        if let Some(header) = read_header(drive, file, number, len).await {
            candidate.header = header;
            return Ok(Judged::Segment(candidate));
        }
        candidate.header_is_whole = false;
        if let Some(incarnation) = latest_use(drive, &candidate, known).await? {
            tracing::warn!(name, incarnation, "segment header is damaged");
            device.count_bitrot();
            candidate.header.incarnation = incarnation;
            return Ok(Judged::Segment(candidate));
        }
    }
    // Nothing speaks of extents in it. A crash while it was made leaves a file with nothing but
    // zeroes behind the first page, or one that is too short to have held anything.
    if is_zero_behind_header(drive, &candidate).await? {
        device.close(file).await?;
        device.remove(name).await?;
        return Ok(Judged::Removed);
    }
    device.close(file).await?;
    Ok(Judged::Damaged)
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
    candidate: &Candidate,
    known: Option<&SegmentRow>,
) -> Result<Option<u64>, Error> {
    let scanner = scanner(drive, candidate);
    let header = candidate.header;
    let footer = read_footer(&drive.device, &drive.keyring, candidate.file, header.len).await;
    let footer = footer.ok().flatten();
    let footer = footer.filter(|f| f.segment.number == header.number);
    let by_extents = scanner.latest_incarnation().await?;
    let by_footer = footer.map(|f| f.segment.incarnation);
    let by_map = known.map(|row| row.incarnation);
    Ok(by_extents.max(by_footer).max(by_map))
}

async fn is_zero_behind_header(drive: &Drive, candidate: &Candidate) -> Result<bool, Error> {
    if candidate.header.len <= FIRST_EXTENT {
        return Ok(true);
    }
    let report = scanner(drive, candidate).scan(FIRST_EXTENT).await?;
    Ok(report.all_zero && report.n_unreadable == 0)
}

pub(super) fn scanner<'a>(drive: &'a Drive, candidate: &Candidate) -> Scanner<'a> {
    Scanner {
        device: &drive.device,
        keyring: &drive.keyring,
        header: candidate.header,
        file: candidate.file,
    }
}
