use super::identify::{Candidate, identify};
use super::stage::{Staged, stage_segment};
use crate::drive::Drive;
use crate::error::Error;
use crate::map::{MapIdentity, SegmentRow, SegmentStatus};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The incarnations in which segment files were found, by number.
type Uses = BTreeMap<u32, u64>;

/// Brings the map up to date with the drive.
///
/// # Durability
/// When `Ok`, the map on disk is complete, and the next start has nothing to scan.
pub(crate) async fn recover(drive: &Arc<Drive>) -> Result<(), Error> {
    let identity = MapIdentity {
        drive: drive.keyring.drive,
        complete: true,
    };
    let asking = drive
        .map
        .ask(move |map| match map.identity()? == Some(identity) {
            true => map.load_segments(),
            false => Ok(None),
        });
    let known = asking.await?;
    let found = identify(drive, known.as_ref()).await?;
    let uses = found.segments.iter();
    let uses: Uses = uses
        .map(|c| (c.header.number, c.header.incarnation))
        .collect();
    let known = known.filter(|rows| fits(rows, &uses));
    let rows = match known {
        Some(rows) => rows,
        None => {
            let n_segments = found.segments.len();
            tracing::warn!(drive = %identity.drive, n_segments, "rebuilding the extent map from the segments");
            let incomplete = MapIdentity {
                complete: false,
                ..identity
            };
            drive.map.change(move |map| map.reset(incomplete)).await?;
            BTreeMap::new()
        }
    };
    // Their files are gone.
    for number in rows.keys().copied().filter(|n| !uses.contains_key(n)) {
        let dropping = drive.map.change(move |map| map.drop_segment(number));
        dropping.await?;
    }
    let marks = stage_all(drive, rows, found.segments).await?;
    let settling = drive.map.change(move |map| {
        map.resolve()?;
        map.recovered(identity, &marks)
    });
    settling.await?;
    drive.space.refresh(&drive.device).await
}

/// Whether a map is of this drive as it is now: every segment it knows is there in the same use,
/// or was about to go. Anything else is a map of the past, or of files that were touched by hand.
fn fits(rows: &BTreeMap<u32, SegmentRow>, found: &Uses) -> bool {
    rows.iter().all(|(number, row)| {
        row.status == SegmentStatus::Releasing || found.get(number) == Some(&row.incarnation)
    })
}

/// Stages all segments; returns their rows as they are to be when all is settled.
async fn stage_all(
    drive: &Arc<Drive>,
    rows: BTreeMap<u32, SegmentRow>,
    found: Vec<Candidate>,
) -> Result<BTreeMap<u32, SegmentRow>, Error> {
    // The map must know all segments before anything is settled.
    let mut marks = BTreeMap::new();
    for candidate in &found {
        let number = candidate.header.number;
        let incarnation = candidate.header.incarnation;
        let row = rows.get(&number).copied();
        let row = row.filter(|row| row.incarnation == incarnation);
        let row = row.unwrap_or(SegmentRow::new(incarnation));
        drive.map.add_segment(number, row);
        marks.insert(number, row);
    }
    for candidate in &found {
        let number = candidate.header.number;
        match stage_segment(drive, candidate, marks[&number]).await? {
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
