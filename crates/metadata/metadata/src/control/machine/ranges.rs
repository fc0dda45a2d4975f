//! The range map of a bucket, and its one move in progress.
//!
//! A move is either switched or aborted here, never both. The index groups only follow that decision.

use super::change::{Applied, Area, Change, Stop, done, refuse};
use super::check;
use crate::control::keys as key;
use crate::control::rows::corrupt;
use crate::index::log_folder;
use crate::ranges::{RANGES_MAX, RangeMap, RangeMove};
use lakeport_proto::control::change_ranges::Change as Step;
use lakeport_proto::control::{
    BucketRangesRow, BucketRow, BucketState, ChangeRanges, IndexGroupRow, IndexGroupState,
    MovePhase, RangeMoveRow, Reason,
};
use lakeport_types::{BucketId, IndexGroupId, MAX_KEY_BYTES, TimestampMs};

const WHAT: &str = "bucket ranges";

pub(super) fn change(change: &mut Change<'_>, command: ChangeRanges) -> Applied {
    let name = &command.name;
    let bucket_key = key::name(key::BUCKET, name);
    let mut bucket: BucketRow = change.get("bucket", &bucket_key, Reason::NoSuchBucket, name)?;
    let mut map = map_of(change, &bucket)?;
    match command.change {
        Some(Step::Begin(wanted)) => {
            if let Some(moving) = &map.moving {
                return repeated(moving, &wanted);
            }
            begin(change, &bucket, &mut map, wanted)?;
        }
        Some(Step::Switch(id)) => decide(&mut map, id, MovePhase::Switched)?,
        Some(Step::Abort(id)) => decide(&mut map, id, MovePhase::Aborted)?,
        Some(Step::Finish(id)) => match map.moving.take() {
            Some(moving) if moving.id == id && moving.phase != MovePhase::Copying => {}
            _ => {
                return Err(refuse(Reason::WrongState, format!("move {id} can't be finished")));
            }
        },
        None => return Err(check::invalid("the change is missing")),
    }
    map.epoch = change.revise(Area::Buckets);
    bucket.range_epoch = map.epoch;
    change.put(&bucket_key, &bucket);
    change.put(&key::name(key::BUCKET_RANGES, name), &map.to_row());
    Ok(done(map.epoch))
}

pub(super) fn map_of(change: &Change<'_>, bucket: &BucketRow) -> Result<RangeMap, Stop> {
    if bucket.range_epoch == 0 {
        let home = IndexGroupId(bucket.index_group);
        return Ok(RangeMap::single(&bucket.name, BucketId(bucket.bucket_id), home));
    }
    let row_key = key::name(key::BUCKET_RANGES, &bucket.name);
    let row: Option<BucketRangesRow> = change.lookup(WHAT, &row_key)?;
    let map = row.and_then(|row| RangeMap::try_from(row).ok());
    map.ok_or_else(|| corrupt(WHAT, &row_key).into())
}

/// The same move again gets its id; another one has to wait.
fn repeated(moving: &RangeMove, wanted: &RangeMoveRow) -> Applied {
    let is_same = (&moving.start, &moving.end, moving.target.0)
        == (&wanted.start, &wanted.end, wanted.target);
    if is_same && moving.phase != MovePhase::Aborted {
        return Ok(done(moving.id));
    }
    let detail = "another range of the bucket is being moved; wait until that is done";
    Err(refuse(Reason::BucketBusy, detail))
}

fn begin(
    change: &mut Change<'_>,
    bucket: &BucketRow,
    map: &mut RangeMap,
    wanted: RangeMoveRow,
) -> Result<(), Stop> {
    if bucket.state() != BucketState::BucketReady || bucket.deleted.is_some() {
        let detail = format!("bucket {} is being created or deleted", bucket.name);
        return Err(refuse(Reason::BucketBusy, detail));
    }
    let start = wanted.start;
    let end = wanted.end;
    let target = IndexGroupId(wanted.target);
    for bound in [&start, &end] {
        if bound.len() > MAX_KEY_BYTES || bound.contains('\0') {
            return Err(check::invalid("a range starts and ends at an object key"));
        }
        // A log is validated by one listing in one group.
        if log_folder(bound).is_some() {
            return Err(check::invalid("a range can't start or end inside a _delta_log/ folder"));
        }
    }
    if !end.is_empty() && end <= start {
        return Err(check::invalid("the end of a range must be after its start"));
    }
    let range = map.range_of(&start);
    if !range.end.is_empty() && (end.is_empty() || end > range.end) {
        let detail =
            format!("the keys are in several ranges; move those before '{}' first", range.end);
        return Err(refuse(Reason::InvalidCommand, detail));
    }
    if range.group == target {
        let detail = format!("the keys are already in index group {target}");
        return Err(refuse(Reason::AlreadyExists, detail));
    }
    let group_key = key::number32(key::INDEX_GROUP, target.0);
    let group: IndexGroupRow =
        change.get("index group", &group_key, Reason::NoSuchIndexGroup, target)?;
    if group.state() != IndexGroupState::IndexGroupOpen {
        return Err(refuse(Reason::WrongState, format!("index group {target} is not open")));
    }
    let mut after = map.clone();
    after.assign(&start, &end, target);
    if after.ranges().count() > RANGES_MAX {
        let detail = format!(
            "a bucket is limited to {RANGES_MAX} ranges; move one to its neighbour's group first"
        );
        return Err(refuse(Reason::LimitReached, detail));
    }
    map.add_host(target);
    map.moving = Some(RangeMove {
        id: change.revise(Area::Buckets),
        start,
        end,
        source: range.group,
        target,
        phase: MovePhase::Copying,
        started: TimestampMs(change.now_ms()),
    });
    Ok(())
}

fn decide(map: &mut RangeMap, id: u64, phase: MovePhase) -> Result<(), Stop> {
    let Some(mut moving) = map.moving.take().filter(|moving| moving.id == id) else {
        return Err(refuse(Reason::WrongState, format!("move {id} is not in progress")));
    };
    match (moving.phase, phase) {
        (MovePhase::Switched, MovePhase::Aborted) => {
            let detail = format!(
                "move {id} has already switched groups; let it finish, then move the range back"
            );
            return Err(refuse(Reason::WrongState, detail));
        }
        (MovePhase::Aborted, MovePhase::Switched) => {
            return Err(refuse(Reason::WrongState, format!("move {id} was aborted")));
        }
        (MovePhase::Copying, MovePhase::Switched) => {
            map.assign(&moving.start, &moving.end, moving.target)
        }
        _ => {}
    }
    moving.phase = phase;
    map.moving = Some(moving);
    Ok(())
}
