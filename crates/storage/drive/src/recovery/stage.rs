use super::identify::{Candidate, scanner};
use crate::drive::Drive;
use crate::error::Error;
use crate::extent::{ExtentRecord, Kind, decode_header, decode_tombstones};
use crate::map::{SegmentRow, SegmentStatus};
use crate::segment::{FIRST_EXTENT, Phase, Segment, file_name, payload_is_whole, read_directory};
use lakeport_env::{ALIGN, AlignedBuf, FileId, round_up};
use lakeport_types::ShardId;

pub(super) enum Staged {
    /// It is in use, and this is its row now.
    Kept(SegmentRow),
    /// It held nothing, and is gone.
    Removed,
}

/// Stages what a segment holds behind its mark, and holds it in the table unless it is sealed.
pub(super) async fn stage_segment(
    drive: &Drive,
    candidate: &Candidate,
    mut row: SegmentRow,
) -> Result<Staged, Error> {
    if row.status == SegmentStatus::Sealed {
        return Ok(Staged::Kept(row));
    }
    let header = candidate.header;
    let name = file_name(candidate.header.number);
    let Some((handle, _)) = drive.device.open(&name).await? else {
        return Err(Error::Io {
            operation: "open",
            reason: format!("{name} was removed during the start"),
        });
    };
    let file = handle.id;
    if row.status == SegmentStatus::Open {
        let directory = read_directory(&drive.device, &drive.keyring, header, file).await;
        match directory.ok().flatten() {
            Some((footer, records)) => {
                stage_records(drive, file, &records, row.mark).await?;
                row.status = SegmentStatus::Sealed;
                row.mark = footer.used;
                row.used = footer.used;
            }
            None => {
                if scan_tail(drive, candidate, file, &mut row).await? {
                    handle.close().await?;
                    drive.device.remove(&name).await?;
                    return Ok(Staged::Removed);
                }
            }
        }
    }
    let phase = match row.status {
        SegmentStatus::Open => Phase::Closed,
        SegmentStatus::Releasing => Phase::Sealed,
        SegmentStatus::Sealed => return Ok(Staged::Kept(row)),
    };
    drive.segments.hold(Segment::old(header, handle, phase, row.used));
    Ok(Staged::Kept(row))
}

/// Stages what a directory lists behind the mark. The footer proves that it was durable.
async fn stage_records(
    drive: &Drive,
    file: FileId,
    records: &[ExtentRecord],
    mark: u64,
) -> Result<(), Error> {
    let behind = records.iter().filter(|r| r.location.offset >= mark);
    let (tombstones, extents): (Vec<_>, Vec<_>) =
        behind.cloned().partition(|record| record.kind == Kind::Tombstones);
    drive.map.change(move |map| map.stage(&extents)).await?;
    for record in tombstones {
        match read_tombstones(drive, file, &record).await? {
            Some(shards) => {
                let number = record.instance;
                let staging = drive.map.change(move |map| map.stage_tombstones(&shards, number));
                staging.await?;
            }
            None => {
                // What it deleted may be found again, as orphans that their home group disowns.
                drive.device.count_bitrot();
                tracing::error!(?record, "tombstones are damaged");
            }
        }
    }
    Ok(())
}

/// Scans a segment without directory from its mark on. Returns whether it surely holds nothing.
async fn scan_tail(
    drive: &Drive,
    candidate: &Candidate,
    file: FileId,
    row: &mut SegmentRow,
) -> Result<bool, Error> {
    let report = scanner(drive, candidate.header, file).scan(row.mark).await?;
    let is_empty = candidate.header_is_whole
        && row.mark == FIRST_EXTENT
        && row.live == 0
        && report.found.is_empty()
        && report.n_unreadable == 0;
    if is_empty {
        return Ok(true);
    }
    if report.n_unreadable > 0 {
        // Unlike a torn extent, an unreadable one may have been acknowledged.
        drive.mark_unchecked().await?;
    }
    let mut extents = Vec::new();
    let mut n_torn = 0;
    for found in report.found {
        match (found.record.kind, found.whole) {
            (_, false) => n_torn += 1,
            (Kind::Tombstones, true) => {
                let shards = found.tombstones;
                let number = found.record.instance;
                let staging = drive.map.change(move |map| map.stage_tombstones(&shards, number));
                staging.await?;
            }
            (_, true) => extents.push(found.record),
        }
    }
    let n_extents = extents.len();
    drive.map.change(move |map| map.stage(&extents)).await?;
    tracing::info!(
        name = file_name(candidate.header.number),
        from = row.mark,
        to = report.end,
        n_extents,
        n_torn,
        n_unreadable = report.n_unreadable,
        "segment scanned"
    );
    row.used = row.used.max(report.end);
    row.mark = row.used;
    Ok(false)
}

/// Reads the shards of a tombstone extent; `None` when it is damaged.
pub(crate) async fn read_tombstones(
    drive: &Drive,
    file: FileId,
    record: &ExtentRecord,
) -> Result<Option<Vec<ShardId>>, Error> {
    let len = record.len as usize;
    let buf = AlignedBuf::zeroed(ALIGN + round_up(len));
    let whole = drive.device.read(file, record.location.offset, buf).await?;
    let keyring = &drive.keyring;
    let key = &keyring.mac_key;
    let id = keyring.drive;
    let Some((found, inline)) = decode_header(&whole[..ALIGN], key, id, record.location) else {
        return Ok(None);
    };
    let payload = &whole[ALIGN..ALIGN + len];
    if found != *record || !payload_is_whole(record, payload) {
        return Ok(None);
    }
    let bytes = if len > 0 { payload } else { inline };
    Ok(decode_tombstones(bytes, record.at))
}
