use super::identify::{Candidate, identify};
use super::stage::{Staged, stage_segment};
use crate::drive::Drive;
use crate::error::Error;
use crate::map::{MapIdentity, SegmentRow, SegmentStatus};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Sealed segments whose headers a quick start reads: about a second on a disk. Enough to notice at
/// once that many files are missing or of another time; the audit finds single ones.
const SAMPLED: usize = 64;

type Rows = BTreeMap<u32, SegmentRow>;

struct Checked {
    /// The files that were recognised.
    found: BTreeMap<u32, Candidate>,
    /// Rows whose files are gone, as they may be.
    gone: Vec<u32>,
}

/// Brings the map up to date with the drive.
///
/// # Durability
/// When `Ok`, the map on disk is complete, and the next start has nothing to scan.
pub(crate) async fn recover(drive: &Arc<Drive>) -> Result<(), Error> {
    let identity = MapIdentity { drive: drive.keyring.drive, complete: true };
    let boot = drive.boot;
    let asking = drive.map.change(move |map| {
        if map.identity()? != Some(identity) {
            return Ok((None, false));
        }
        let is_current = map.boot()? == boot.checked_sub(1);
        if is_current {
            // At once, so that a start that is interrupted does not make the next one slow.
            map.set_boot(Some(boot))?;
        }
        Ok((map.load_segments()?, is_current))
    });
    let (mut rows, is_current) = asking.await?;
    let quick = match &rows {
        Some(rows) if is_current => check_some(drive, rows).await?,
        _ => None,
    };
    let checked = match quick {
        Some(checked) => {
            drive.audit.lock().begin();
            checked
        }
        None => {
            if is_current {
                drive.map.change(|map| map.set_boot(None)).await?;
            }
            check_all(drive, &mut rows, identity).await?
        }
    };
    let rows = rows.unwrap_or_default();
    if let Some(last) = rows.keys().next_back() {
        drive.segments.note_number(*last);
    }
    drive.map.set_segments(rows);
    for number in checked.gone {
        let dropping = drive.map.change(move |map| map.drop_segment(number));
        dropping.await?;
    }
    let marks = stage_all(drive, checked.found).await?;
    let settling = drive.map.change(move |map| {
        map.resolve()?;
        map.recovered(identity, boot, &marks)
    });
    settling.await?;
    drive.space.refresh(&drive.device).await
}

/// For a map that has a row for every segment file: checks the segments that a crash may have left
/// unfinished, and a sample of the others. `None` if the map turns out not to match the drive.
async fn check_some(drive: &Drive, rows: &Rows) -> Result<Option<Checked>, Error> {
    let step = rows.len().div_ceil(SAMPLED).max(1);
    let newest_first = rows.iter().rev().enumerate();
    let chosen =
        newest_first.filter(|(n, (_, row))| n % step == 0 || row.status != SegmentStatus::Sealed);
    let mut numbers: Vec<u32> = chosen.map(|(_, (number, _))| *number).collect();
    numbers.reverse();
    // An old copy of the map does not know the segment that was made next.
    let next = numbers.last().map_or(0, |last| last.saturating_add(1));
    if !identify(drive, &[next], None).await?.is_empty() {
        return Ok(None);
    }
    let found = identify(drive, &numbers, Some(rows)).await?;
    let gone = compare(numbers.iter().map(|n| (n, &rows[n])), &found);
    Ok(gone.map(|gone| Checked { found, gone }))
}

/// Checks every file. Empties the map, and `rows`, unless it matches them.
async fn check_all(
    drive: &Drive,
    rows: &mut Option<Rows>,
    identity: MapIdentity,
) -> Result<Checked, Error> {
    let numbers = drive.device.segment_numbers().await?;
    let n_segments = numbers.len();
    if n_segments > SAMPLED {
        tracing::info!(drive = %identity.drive, n_segments, "checking the header of every segment");
    }
    let found = identify(drive, &numbers, rows.as_ref()).await?;
    if let Some(gone) = rows.as_ref().and_then(|rows| compare(rows.iter(), &found)) {
        return Ok(Checked { found, gone });
    }
    tracing::warn!(drive = %identity.drive, n_segments, "rebuilding the extent map from the segments");
    // Before the old map is gone: afterwards nothing shows that the drive had more.
    drive.mark_unchecked().await?;
    let incomplete = MapIdentity { complete: false, ..identity };
    drive.map.change(move |map| map.reset(incomplete)).await?;
    *rows = None;
    let gone = Vec::new();
    Ok(Checked { found, gone })
}

/// The rows without a file, if all rows are of this drive as it is now: each segment is there in the
/// same use, was about to go, or was about to be made. Anything else is a map of the past, or of
/// files that were touched by hand.
fn compare<'a>(
    rows: impl Iterator<Item = (&'a u32, &'a SegmentRow)>,
    found: &BTreeMap<u32, Candidate>,
) -> Option<Vec<u32>> {
    let mut gone = Vec::new();
    for (number, row) in rows {
        let is_releasing = row.status == SegmentStatus::Releasing;
        match found.get(number) {
            Some(file) if is_releasing || file.header.incarnation == row.incarnation => {}
            None if is_releasing || row.is_unused() => gone.push(*number),
            _ => return None,
        }
    }
    Some(gone)
}

/// Stages the segments found; returns their rows as they are to be when all is settled.
async fn stage_all(drive: &Arc<Drive>, found: BTreeMap<u32, Candidate>) -> Result<Rows, Error> {
    // The map must know all segments before anything is settled.
    let mut marks = BTreeMap::new();
    for (number, candidate) in &found {
        let incarnation = candidate.header.incarnation;
        let row = drive.map.segment((*number, incarnation));
        let row = row.unwrap_or(SegmentRow::new(incarnation));
        drive.map.add_segment(*number, row);
        marks.insert(*number, row);
    }
    for (number, candidate) in found {
        match stage_segment(drive, &candidate, marks[&number]).await? {
            Staged::Kept(row) => marks.insert(number, row),
            Staged::Removed => {
                let dropping = drive.map.change(move |map| map.drop_segment(number));
                dropping.await?;
                marks.remove(&number)
            }
        };
    }
    Ok(marks)
}
