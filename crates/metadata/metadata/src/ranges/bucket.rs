//! What concerns a bucket as a whole: its settings, its quota and its deletion.

use super::call::{self, RangeError, unexpected};
use super::map::RangeMap;
use crate::{MetadataClient, MetadataError};
use futures::future::{join_all, try_join_all};
use lakeport_proto::index::range_command::Kind;
use lakeport_proto::index::{
    BucketRow, BucketSettings, BucketUsage, CloseBucket, CloseRanges, CountUsage, Counts,
    GetBucket, Reason, SetUsageElsewhere, answer, command, outcome, query,
};
use lakeport_types::IndexGroupId;

async fn row_in(
    client: &dyn MetadataClient,
    map: &RangeMap,
    group: IndexGroupId,
) -> Result<Option<BucketRow>, MetadataError> {
    let bucket_id = map.bucket_id.0;
    match client.query_index(group, query::Kind::GetBucket(GetBucket { bucket_id })).await? {
        answer::Kind::Bucket(row) => Ok(Some(row)),
        answer::Kind::Missing(_) => Ok(None),
        _ => Err(unexpected(group)),
    }
}

/// Brings every group's copy of the bucket's settings up to the home's. If a group does not answer,
/// this fails, but the others are up to date.
pub async fn sync_settings(client: &dyn MetadataClient, map: &RangeMap) -> Result<(), RangeError> {
    sync_to(client, map, map.hosts()).await
}

pub(super) async fn sync_to(
    client: &dyn MetadataClient,
    map: &RangeMap,
    groups: &[IndexGroupId],
) -> Result<(), RangeError> {
    let copies: Vec<IndexGroupId> =
        groups.iter().copied().filter(|group| *group != map.home).collect();
    if copies.is_empty() {
        return Ok(());
    }
    let Some(mut row) = row_in(client, map, map.home).await? else {
        return Ok(());
    };
    // Only what commands are checked against: documents may be larger than a log entry.
    row.settings = row.settings.as_ref().map(BucketSettings::for_commands);
    let mut calls = Vec::new();
    for group in copies {
        calls.push(sync_one(client, map, group, &row));
    }
    join_all(calls).await.into_iter().collect()
}

async fn sync_one(
    client: &dyn MetadataClient,
    map: &RangeMap,
    group: IndexGroupId,
    row: &BucketRow,
) -> Result<(), RangeError> {
    if row_in(client, map, group).await?.is_some_and(|copy| copy.revision >= row.revision) {
        return Ok(());
    }
    call::run(client, group, Kind::SyncBucket(row.clone())).await
}

/// Gives the target of a move the bucket's settings. A group that is new to the bucket also counts its usage now, or the
/// quota would miss the bytes that it gets.
pub(super) async fn prepare_target(
    client: &dyn MetadataClient,
    map: &RangeMap,
    target: IndexGroupId,
) -> Result<(), RangeError> {
    sync_to(client, map, &[target]).await?;
    let usage = row_in(client, map, target).await?.and_then(|row| row.usage);
    if usage.is_some_and(|usage| !usage.is_complete) {
        client.propose_index(target, count_usage(map)).await?;
    }
    Ok(())
}

fn count_usage(map: &RangeMap) -> command::Kind {
    command::Kind::CountUsage(CountUsage { bucket_id: map.bucket_id.0 })
}

/// The settings and each host's usage, in the order of the hosts; `None` if no usage is kept.
async fn usages(
    client: &dyn MetadataClient,
    map: &RangeMap,
) -> Result<Option<(BucketSettings, Vec<BucketUsage>)>, RangeError> {
    let mut calls = Vec::new();
    for group in map.hosts() {
        calls.push(row_in(client, map, *group));
    }
    let rows = try_join_all(calls).await?;
    let home = rows.first().and_then(|row| row.as_ref()?.settings.as_ref());
    let Some(settings) = home.filter(|settings| settings.has_usage()).cloned() else {
        return Ok(None);
    };
    // A group without a row owns no keys yet.
    let nothing = BucketUsage {
        counts: Some(Counts::default()),
        is_complete: true,
        ..BucketUsage::default()
    };
    let usages = rows
        .into_iter()
        .map(|row| row.map_or(nothing.clone(), |row| row.usage.unwrap_or_default()));
    Ok(Some((settings, usages.collect())))
}

/// The usage of a bucket over all its groups; `None` if none is kept. Groups that are still counting count one step on.
pub async fn usage(
    client: &dyn MetadataClient,
    map: &RangeMap,
) -> Result<Option<BucketUsage>, RangeError> {
    let Some((settings, usages)) = usages(client, map).await? else {
        return Ok(None);
    };
    let mut sum = BucketUsage {
        counts: settings.is_counted.then(Counts::default),
        is_complete: true,
        ..BucketUsage::default()
    };
    for (group, mut usage) in map.hosts().iter().zip(usages) {
        if !usage.is_complete || settings.is_counted && usage.counts.is_none() {
            sync_to(client, map, &[*group]).await?;
            let count = count_usage(map);
            if let outcome::Kind::Bucket(row) = client.propose_index(*group, count).await? {
                usage = row.usage.unwrap_or_default();
            }
        }
        sum.bytes = sum.bytes.saturating_add(usage.bytes);
        sum.is_complete &= usage.is_complete;
        if let Some(counts) = &mut sum.counts {
            counts.add(1, usage.counts.unwrap_or_default());
        }
    }
    Ok(Some(sum))
}

/// Before a write of `size` bytes: tells `group` what the bucket's other groups hold, if that can change its decision.
pub async fn prepare_quota(
    client: &dyn MetadataClient,
    map: &RangeMap,
    group: IndexGroupId,
    size: u64,
) -> Result<(), RangeError> {
    if map.is_single() {
        return Ok(());
    }
    let Some((settings, usages)) = usages(client, map).await? else {
        return Ok(());
    };
    let mut own = BucketUsage::default();
    let mut bytes = 0u64;
    for (host, usage) in map.hosts().iter().zip(usages) {
        if *host == group {
            own = usage;
        } else {
            bytes = bytes.saturating_add(usage.bytes.max(usage.bytes_before));
        }
    }
    let at_most = own.bytes.saturating_add(size).saturating_add(bytes.max(own.bytes_elsewhere));
    if bytes == own.bytes_elsewhere || at_most <= settings.quota_bytes {
        return Ok(());
    }
    let bucket_id = map.bucket_id.0;
    call::run(client, group, Kind::Usage(SetUsageElsewhere { bucket_id, bytes })).await
}

/// Seals a bucket with ranges in all its groups or in none. `attempt` is the revision that began
/// this deletion. Returns `false` if the bucket has a version; it then takes writes again. After an
/// error some ranges may refuse writes until this or a later attempt is completed.
pub async fn close_bucket(
    client: &dyn MetadataClient,
    map: &RangeMap,
    attempt: u64,
) -> Result<bool, RangeError> {
    let bucket_id = map.bucket_id.0;
    // The home is last: its seal is the decision.
    for group in map.hosts().iter().rev() {
        let close = CloseRanges { bucket_id, attempt, reopen: false };
        match call::propose(client, *group, Kind::Close(close)).await? {
            Err(refusal) if refusal.reason() == Reason::BucketNotEmpty => {
                return Ok(!reopen_bucket(client, map, attempt).await?);
            }
            Err(refusal) if refusal.reason() != Reason::NoSuchBucket => {
                return Err(call::refused(*group, &refusal));
            }
            _ => {}
        }
    }
    tell_copies(client, map, command::Kind::CloseBucket(CloseBucket { bucket_id })).await?;
    Ok(true)
}

/// Calls off the attempts to delete a bucket up to this one. Returns `false` if it is too late: the bucket is then sealed
/// in all its groups.
pub async fn reopen_bucket(
    client: &dyn MetadataClient,
    map: &RangeMap,
    attempt: u64,
) -> Result<bool, RangeError> {
    let bucket_id = map.bucket_id.0;
    let reopen = Kind::Close(CloseRanges { bucket_id, attempt, reopen: true });
    let (is_open, command) = match call::propose(client, map.home, reopen.clone()).await? {
        Ok(_) => (true, call::wrap(reopen)),
        Err(refusal) if refusal.reason() == Reason::NoSuchBucket => {
            (false, command::Kind::CloseBucket(CloseBucket { bucket_id }))
        }
        Err(refusal) => return Err(call::refused(map.home, &refusal)),
    };
    tell_copies(client, map, command).await?;
    Ok(is_open)
}

async fn tell_copies(
    client: &dyn MetadataClient,
    map: &RangeMap,
    command: command::Kind,
) -> Result<(), RangeError> {
    for group in &map.hosts()[1..] {
        if let outcome::Kind::Refused(refusal) =
            client.propose_index(*group, command.clone()).await?
            && refusal.reason() != Reason::NoSuchBucket
        {
            return Err(call::refused(*group, &refusal));
        }
    }
    Ok(())
}

/// The command after which a group's versions get a commit order above `at_least`.
pub fn raise_order(at_least: u64) -> command::Kind {
    call::wrap(Kind::RaiseOrder(at_least))
}
