//! Commands for a bucket over several groups: which one is which, the copy of the bucket's row, and its deletion.

use super::{
    Step, Stop, Tx, buckets, dirty, holds, move_body, quota, range_move, range_rows, shared,
};
use crate::index::hosted;
use crate::index::keys::{self, table};
use crate::index::rows::{any_with_prefix, bucket_head};
use lakeport_proto::index::outcome::Kind as Outcome;
use lakeport_proto::index::range_command::Kind;
use lakeport_proto::index::{
    BucketRow, CloseRanges, Done, HostedRanges, KeySpan, RangeCommand, Reason, TransferPhase,
};

pub(super) fn apply(tx: &mut Tx<'_, '_>, c: RangeCommand) -> Step<Outcome> {
    let Some(kind) = c.kind else {
        return Err(Stop::invalid("an empty range command"));
    };
    // What depends on the state of another group must not fall between the snapshots of a backup.
    let is_local = matches!(kind, Kind::MovePart(_) | Kind::Usage(_) | Kind::RaiseOrder(_));
    let done = |()| Outcome::Done(Done {});
    let outcome = match kind {
        Kind::SyncBucket(row) => sync_bucket(tx, row).map(done),
        Kind::Step(c) => range_move::step(tx, c).map(done),
        Kind::Import(c) => range_rows::import(tx, c).map(done),
        Kind::Mark(c) => dirty::update(tx, &c).map(done),
        Kind::Reserve(c) => Ok(Outcome::Holds(holds::reserve(tx, c))),
        Kind::Acquire(c) => holds::acquire(tx, c).map(Outcome::Holds),
        Kind::Release(c) => holds::release_named(tx, &c).map(done),
        Kind::Settle(c) => holds::settle(tx, &c).map(done),
        Kind::Commit(c) => shared::commit(tx, c),
        Kind::MovePart(c) => move_body::apply_shared(tx, c),
        Kind::Close(c) => close(tx, &c).map(done),
        Kind::Usage(c) => {
            quota::edit(tx, c.bucket_id, |usage| usage.bytes_elsewhere = c.bytes).map(done)
        }
        Kind::RaiseOrder(at_least) => {
            tx.group.last_order = tx.group.last_order.max(at_least);
            Ok(Outcome::Done(Done {}))
        }
    }?;
    tx.group.n_range_commands += u64::from(!is_local);
    Ok(outcome)
}

/// Refuses a write to a key that this group does not own, or has stopped changing.
pub(super) fn check_writable(hosted: &HostedRanges, key: &str) -> Step<()> {
    let why = if hosted::span_of(hosted, key.as_bytes()).is_none() {
        "the key is in another index group"
    } else if hosted::is_moving(hosted, TransferPhase::Frozen, key.as_bytes()) {
        "the key is moving to another index group"
    } else if hosted.closing_attempt != 0 {
        "the bucket is being deleted"
    } else {
        return Ok(());
    };
    Err(Stop::refused(Reason::StaleRange, why))
}

/// What the group has of a bucket. Before its first move, the home has all of it.
pub(super) fn load(tx: &Tx<'_, '_>, bucket_id: u64) -> Step<HostedRanges> {
    buckets::existing(tx, bucket_id)?;
    Ok(hosted::read(tx.rows(), bucket_id)?.unwrap_or_else(|| HostedRanges {
        owned: vec![KeySpan::default()],
        ..HostedRanges::default()
    }))
}

pub(super) fn store(tx: &mut Tx<'_, '_>, bucket_id: u64, hosted: &HostedRanges) {
    tx.put(keys::of_bucket(table::HOSTED, bucket_id), hosted);
}

/// Creates or updates this group's copy of a bucket's row.
fn sync_bucket(tx: &mut Tx<'_, '_>, mut row: BucketRow) -> Step<()> {
    let bucket_id = row.bucket_id;
    if tx.exists(&keys::of_bucket(table::DROPPED_BUCKET, bucket_id))? {
        return Err(buckets::no_such_bucket(bucket_id));
    }
    match bucket_head(tx.rows(), bucket_id)? {
        Some(_) if !load(tx, bucket_id)?.is_copy => {
            return Err(Stop::invalid("this is the bucket's home"));
        }
        // A standby has got a deleted bucket again.
        Some(head) if head.is_deleted() && !row.sealed && head.revision < row.revision => {
            let hosted = HostedRanges { closing_attempt: 0, ..load(tx, bucket_id)? };
            store(tx, bucket_id, &hosted);
        }
        Some(head) if head.sealed || head.revision >= row.revision => return Ok(()),
        Some(_) => {}
        None => {
            let hosted = HostedRanges { is_copy: true, ..HostedRanges::default() };
            store(tx, bucket_id, &hosted);
        }
    }
    let settings = row.settings.take().unwrap_or_default();
    quota::follow(tx, bucket_id, &settings)?;
    row.sealed = false;
    buckets::store(tx, row, settings);
    Ok(())
}

/// One group's step of a deletion. The home decides: an attempt is either sealed or called off there, never both.
fn close(tx: &mut Tx<'_, '_>, c: &CloseRanges) -> Step<()> {
    let mut head = buckets::existing(tx, c.bucket_id)?;
    let mut hosted = load(tx, c.bucket_id)?;
    match (head.sealed, c.reopen) {
        (true, true) => return Err(buckets::no_such_bucket(c.bucket_id)),
        (true, false) => return Ok(()),
        (false, true) => {
            hosted.reopened_attempt = hosted.reopened_attempt.max(c.attempt);
            if hosted.closing_attempt <= c.attempt {
                hosted.closing_attempt = 0;
            }
        }
        (false, false) => {
            let has_versions =
                any_with_prefix(tx.rows(), &keys::of_bucket(table::CURRENT, c.bucket_id))?;
            if has_versions || hosted.transfer.is_some() || c.attempt <= hosted.reopened_attempt {
                return Err(Stop::refused(Reason::BucketNotEmpty, head.name));
            }
            if hosted.is_copy {
                hosted.closing_attempt = hosted.closing_attempt.max(c.attempt);
            } else {
                head.sealed = true;
                tx.put(keys::of_bucket(table::BUCKET, c.bucket_id), &head);
            }
        }
    }
    store(tx, c.bucket_id, &hosted);
    Ok(())
}
