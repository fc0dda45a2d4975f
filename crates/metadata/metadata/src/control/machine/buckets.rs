//! Names of buckets. Creating and deleting one takes three steps: an intent here, the rows in the
//! index group, "done" here. A step may be repeated, and an intent that was left over may be
//! completed by anybody.
//!
//! A deletion belongs for a while to the one who began it, and the revision it got is the number of
//! the attempt: an attempt that was taken over can't be called off any more by the one who lost it.

use super::change::{Applied, Area, Change, Stop, check_basis, refuse};
use super::check;
use super::entry_locations::check_no_delta_table;
use super::warehouses::{bucket_is_gone, check_no_warehouse};
use crate::control::keys as key;
use crate::control::limits::{
    BUCKET_DELETE_TAKEOVER_MS, BUCKET_SETTINGS_BYTES_MAX, BUCKETS_MAX, FORMER_POLICIES_MAX,
};
use crate::control::rows::{decode, scan};
use bytes::Bytes;
use lakeport_proto::control::outcome::Kind as OutcomeKind;
use lakeport_proto::control::{
    BeginCreateBucket, BeginDeleteBucket, BucketAccessRow, BucketRangesRow, BucketRow, BucketState,
    CancelDeleteBucket, DeletedBucket, FinishCreateBucket, FinishDeleteBucket, IndexGroupRow,
    IndexGroupState, PutBucketAccess, Reason,
};
use lakeport_types::{BucketName, NameError};

/// Takes a name, an id and a group for a new bucket. The same owner asking again while the bucket
/// is being created gets the first intent, settings included.
pub(super) fn begin_create(change: &mut Change<'_>, command: BeginCreateBucket) -> Applied {
    let name = check_name(command.name)?;
    if change.counters.standby.is_some() && !BucketName::is_internal(&name) {
        return Err(super::site::read_only());
    }
    check::present("the owner", &command.owner)?;
    check::at_most("the settings", command.settings.len(), BUCKET_SETTINGS_BYTES_MAX)?;
    if let Some(there) = lookup(change, &name)? {
        return match there.state() {
            BucketState::BucketCreating if there.owner == command.owner => {
                Ok(OutcomeKind::Bucket(there))
            }
            BucketState::BucketDeleting => {
                Err(refuse(Reason::BucketBusy, format!("bucket {name} is being deleted")))
            }
            _ => Err(refuse(Reason::BucketExists, format!("bucket {name} already exists"))),
        };
    }
    let n_deleted =
        if super::nodes::feature_level(change)? >= crate::control::level::BOUNDED_RETENTION {
            change.count(&key::name(key::BUCKET, BucketName::DELETED_PREFIX), usize::MAX)? as u64
        } else {
            0
        };
    if n_deleted > 0 && change.counters.n_buckets + n_deleted >= BUCKETS_MAX {
        let detail = format!(
            "the limit of {BUCKETS_MAX} buckets is reached, with {n_deleted} deleted ones in recovery windows: remove these with `lakeport admin erase ALIAS/BUCKET --deleted`"
        );
        return Err(refuse(Reason::LimitReached, detail));
    }
    change.grow(|c| &mut c.n_buckets, BUCKETS_MAX, "buckets")?;
    let index_group = take_index_group(change)?;
    change.counters.last_bucket_id += 1;
    let row = BucketRow {
        name,
        bucket_id: change.counters.last_bucket_id,
        index_group,
        owner: command.owner,
        created_ms: change.now_ms(),
        settings: command.settings,
        ..BucketRow::default()
    };
    Ok(put(change, row, BucketState::BucketCreating))
}

/// Begins to create a bucket of the primary, with its id and time.
pub(super) fn begin_replica(change: &mut Change<'_>, wanted: BucketRow) -> Applied {
    let name = check_name(wanted.name)?;
    match lookup(change, &name)? {
        Some(there) if there.bucket_id == wanted.bucket_id => {
            return Ok(OutcomeKind::Bucket(there));
        }
        Some(_) => {
            return Err(refuse(Reason::BucketExists, format!("bucket {name} already exists")));
        }
        None => change.grow(|c| &mut c.n_buckets, BUCKETS_MAX, "buckets")?,
    }
    // It was deleted here, but the primary has it. Its rows are still in its groups.
    if let Some(hidden) = lookup(change, &hidden_name(wanted.bucket_id))? {
        change.delete(&key::name(key::BUCKET, &hidden.name));
        count_in_group(change, hidden.index_group, 1)?;
        // A primary that was rolled back may have given the id to another bucket.
        let BucketRow { created_ms, owner, .. } = wanted;
        let row = renamed(change, BucketRow { deleted: None, created_ms, owner, ..hidden }, name)?;
        return Ok(put(change, row, BucketState::BucketCreating));
    }
    let row = BucketRow {
        name,
        bucket_id: wanted.bucket_id,
        index_group: take_index_group(change)?,
        owner: wanted.owner,
        created_ms: wanted.created_ms,
        ..BucketRow::default()
    };
    Ok(put(change, row, BucketState::BucketCreating))
}

/// On a standby, a bucket's warehouse and policy come and go with their own lanes.
fn is_standby(change: &Change<'_>) -> bool {
    change.counters.standby.is_some_and(|standby| !standby.is_draining)
}

/// The index group knows the bucket: clients may see it.
pub(super) fn finish_create(change: &mut Change<'_>, command: &FinishCreateBucket) -> Applied {
    let mut row = get(change, &command.name, command.bucket_id)?;
    if row.state() != BucketState::BucketCreating {
        return Ok(OutcomeKind::Bucket(row));
    }
    row.settings = Bytes::new();
    Ok(put(change, row, BucketState::BucketReady))
}

/// Claims the deletion of a bucket that is no warehouse. The answered row's revision is the number of
/// the attempt.
pub(super) fn begin_delete(change: &mut Change<'_>, command: &BeginDeleteBucket) -> Applied {
    let row = get(change, &command.name, command.bucket_id)?;
    let busy = |what| refuse(Reason::BucketBusy, format!("bucket {} is being {what}", row.name));
    match row.state() {
        BucketState::BucketCreating => return Err(busy("created")),
        BucketState::BucketDeleting => {
            let age_ms = change.now_ms().saturating_sub(row.state_since_ms);
            if age_ms < BUCKET_DELETE_TAKEOVER_MS {
                return Err(busy("deleted"));
            }
        }
        _ if is_standby(change) => {}
        _ => {
            check_no_warehouse(change, &row.name)?;
            check_no_delta_table(change, &row.name)?;
        }
    }
    if super::ranges::map_of(change, &row)?.moving.is_some() {
        return Err(busy("moved between index groups"));
    }
    Ok(put(change, row, BucketState::BucketDeleting))
}

/// The index group refused to seal the bucket: it stays. Only for the latest attempt.
pub(super) fn cancel_delete(change: &mut Change<'_>, command: &CancelDeleteBucket) -> Applied {
    let row = get(change, &command.name, command.bucket_id)?;
    match row.state() {
        BucketState::BucketReady => Ok(OutcomeKind::Bucket(row)),
        BucketState::BucketDeleting if row.revision == command.attempt_revision => {
            Ok(put(change, row, BucketState::BucketReady))
        }
        BucketState::BucketDeleting => {
            let detail = format!("the deletion of bucket {} was taken over", row.name);
            Err(refuse(Reason::StaleRevision, detail))
        }
        _ => Err(refuse(Reason::WrongState, "the bucket is not being deleted")),
    }
}

/// The index group has dropped the bucket: the name is free. That is a fact whatever the state
/// here, so it also ends a bucket whose deletion was called off meanwhile.
pub(super) fn finish_delete(change: &mut Change<'_>, command: &FinishDeleteBucket) -> Applied {
    let there = lookup(change, &command.name)?;
    let Some(row) = there.filter(|row| row.bucket_id == command.bucket_id) else {
        return Ok(super::change::done(change.counters.buckets_revision));
    };
    if row.state() == BucketState::BucketCreating {
        return Err(refuse(Reason::WrongState, "the bucket is being created"));
    }
    let revision = change.revise(Area::Buckets);
    if super::nodes::feature_level(change)? >= crate::control::level::PROTECTION {
        // Its shared tables end with it.
        change.revise(Area::Sharing);
    }
    if !is_standby(change) {
        bucket_is_gone(change, &row)?;
        keep_last_access(change, &row.name)?;
        change.delete(&key::name(key::BUCKET_ACCESS, &row.name));
    }
    if row.deleted.is_none() {
        change.shrink(|c| &mut c.n_buckets);
        count_in_group(change, row.index_group, -1)?;
    }
    change.delete(&key::name(key::PENDING_BUCKET, &row.name));
    if row.range_epoch != 0 {
        change.delete(&key::name(key::BUCKET_RANGES, &row.name));
    }
    change.delete(&key::name(key::BUCKET, &row.name));
    Ok(super::change::done(revision))
}

/// Keeps the policy of a deleted bucket for a restore from a replica, whose copy of it may be older.
fn keep_last_access(change: &mut Change<'_>, name: &str) -> Result<(), Stop> {
    let what = "bucket access";
    if super::nodes::feature_level(change)? >= crate::control::level::ACCESS_INTENT
        && let Some(access) =
            change.lookup::<BucketAccessRow>(what, &key::name(key::BUCKET_ACCESS, name))?
    {
        let mut kept = Vec::new();
        for (row_key, value) in scan(change.rows(), &[key::FORMER_BUCKET_ACCESS], None, usize::MAX)?
        {
            kept.push((decode::<BucketAccessRow>(what, &row_key, value)?.revision, row_key));
        }
        if let Some((_, oldest)) = kept.iter().min().filter(|_| kept.len() >= FORMER_POLICIES_MAX) {
            change.delete(oldest);
        }
        let last = BucketAccessRow { revision: change.now_ms(), ..access };
        change.put(&key::name(key::FORMER_BUCKET_ACCESS, name), &last);
    }
    Ok(())
}

/// As [`finish_delete`], but the bucket stays under an internal name. There, all that looks after the store's own buckets
/// finds it, and no request does. It counts for no limit.
pub(super) fn hide(change: &mut Change<'_>, command: &FinishDeleteBucket) -> Applied {
    let there = lookup(change, &command.name)?;
    let Some(mut row) = there.filter(|row| row.bucket_id == command.bucket_id) else {
        return Ok(super::change::done(change.counters.buckets_revision));
    };
    row.deleted = Some(DeletedBucket {
        name: row.name.clone(),
        deleted_ms: change.now_ms(),
        access: change.lookup("bucket access", &key::name(key::BUCKET_ACCESS, &row.name))?,
    });
    let row = renamed(change, row, hidden_name(command.bucket_id))?;
    finish_delete(change, command)?;
    Ok(put(change, row, BucketState::BucketReady))
}

fn hidden_name(bucket_id: u64) -> String {
    format!("{}{bucket_id}", BucketName::DELETED_PREFIX)
}

/// Moves a bucket's range map to another name, and returns its row for that name.
fn renamed(change: &mut Change<'_>, mut row: BucketRow, name: String) -> Result<BucketRow, Stop> {
    let old_key = key::name(key::BUCKET_RANGES, &row.name);
    if let Some(ranges) = change.lookup::<BucketRangesRow>("bucket ranges", &old_key)? {
        row.range_epoch = change.revise(Area::Buckets);
        let ranges = BucketRangesRow { name: name.clone(), epoch: row.range_epoch, ..ranges };
        change.delete(&old_key);
        change.put(&key::name(key::BUCKET_RANGES, &name), &ranges);
    }
    Ok(BucketRow { name, ..row })
}

fn count_in_group(change: &mut Change<'_>, index_group: u32, by: i8) -> Result<(), Stop> {
    let group_key = key::number32(key::INDEX_GROUP, index_group);
    if let Some(mut group) = change.lookup::<IndexGroupRow>("index group", &group_key)? {
        group.n_buckets = group.n_buckets.saturating_add_signed(by.into());
        change.put(&group_key, &group);
    }
    Ok(())
}

pub(super) fn put_access(change: &mut Change<'_>, command: PutBucketAccess) -> Applied {
    get(change, &command.name, command.bucket_id)?;
    let mut row = command.access.unwrap_or_default();
    check::at_most("the policy", row.policy.len(), lakeport_iam::POLICY_BYTES_MAX)?;
    let row_key = key::name(key::BUCKET_ACCESS, &command.name);
    let there: Option<BucketAccessRow> = change.lookup("bucket access", &row_key)?;
    check_basis(command.based_on.as_ref(), there.map(|row| row.revision), "the bucket's access")?;
    row.revision = change.revise(Area::Buckets);
    if row.policy.is_empty() && row.public_access_block.is_none() {
        change.delete(&row_key)
    } else {
        change.put(&row_key, &row)
    }
    Ok(super::change::done(row.revision))
}

/// The open group with the fewest buckets; of those the one with the lowest id.
fn take_index_group(change: &mut Change<'_>) -> Result<u32, Stop> {
    let groups = change.all::<IndexGroupRow>("index group", key::INDEX_GROUP)?;
    let open = groups.into_iter().filter(|g| g.state() == IndexGroupState::IndexGroupOpen);
    let Some(mut group) = open.min_by_key(|g| (g.n_buckets, g.index_group)) else {
        let detail = "no index group accepts new buckets";
        return Err(refuse(Reason::NoOpenIndexGroup, detail));
    };
    group.n_buckets += 1;
    change.put(&key::number32(key::INDEX_GROUP, group.index_group), &group);
    Ok(group.index_group)
}

fn lookup(change: &Change<'_>, name: &str) -> Result<Option<BucketRow>, Stop> {
    change.lookup("bucket", &key::name(key::BUCKET, name))
}

fn get(change: &Change<'_>, name: &str, bucket_id: u64) -> Result<BucketRow, Stop> {
    let row = lookup(change, name)?.filter(|row| row.bucket_id == bucket_id);
    row.ok_or_else(|| {
        let detail = format!("there is no bucket {name} with id {bucket_id}");
        refuse(Reason::NoSuchBucket, detail)
    })
}

fn put(change: &mut Change<'_>, mut row: BucketRow, state: BucketState) -> OutcomeKind {
    row.set_state(state);
    row.state_since_ms = change.now_ms();
    row.revision = change.revise(Area::Buckets);
    let pending_key = key::name(key::PENDING_BUCKET, &row.name);
    match state {
        BucketState::BucketReady => change.delete(&pending_key),
        _ => change.put_raw(&pending_key, &[]),
    }
    change.put(&key::name(key::BUCKET, &row.name), &row);
    OutcomeKind::Bucket(row)
}

fn check_name(name: String) -> Result<String, Stop> {
    match BucketName::stored(name) {
        Ok(name) => Ok(name.as_str().to_owned()),
        Err(e @ NameError::ReservedBucket) => Err(refuse(Reason::ReservedName, e.to_string())),
        Err(e) => Err(refuse(Reason::InvalidName, e.to_string())),
    }
}
