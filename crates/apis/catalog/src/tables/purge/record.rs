//! Purge records, which let any node finish a purge.
//!
//! A record is written before its table is dropped, so that no purge is lost, and it names the
//! request that is to drop the table. That request's outcome may be unknown, or another request may
//! have dropped the table without purge. Only the catalog knows which, and only for half an hour. A
//! node that opens a record therefore asks the catalog first, and replaces the record with a
//! confirmed one.
//!
//! Records are sealed, because anyone who may write to the bucket could otherwise forge one and
//! have arbitrary files deleted.

use super::{Delay, Purge, list};
use crate::api::{CatalogApi, Warehouse};
use crate::error::Error;
use crate::files::{Eraser, NewFile};
use crate::location::Location;
use crate::tables::undrop::release_expired;
use lakeport_gateway::Sealer;
use lakeport_metadata::control::limits::ONCE_KEPT_MS;
use lakeport_metadata::is_future;
use lakeport_object::{BucketHandle, DeleteItem, Exemption, GetRequest, ObjectInfo};
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_types::ObjectKey;
use std::collections::HashSet;
use std::time::Duration;
use uuid::Uuid;

/// The folder of a warehouse's purge records.
pub(crate) const RECORDS: &str = ".lakeport-purges";

/// The size limit of a record, most of which is the table's locations.
const RECORD_BYTES_MAX: u64 = 1024 * 1024;

/// How often the records are listed to find one that is being replaced.
const LISTINGS_MAX: usize = 3;

/// The purposes that records are sealed for, the oldest first.
///
/// During an upgrade, nodes of an earlier release would ignore the fields that spare files, and
/// delete too much. Each addition of such fields therefore gets a new purpose, which those nodes
/// can't open.
const KINDS: [&str; 3] = ["purge", "purge-if", "purge-named"];

/// How long a purge is left to the node that began it. If it takes longer two nodes do it, which
/// does no harm.
pub(super) const LEFT_ALONE: Duration = Duration::from_mins(10);

// Other nodes must take over while the catalog still remembers the request.
const _: () = assert!(LEFT_ALONE.as_millis() * 3 <= ONCE_KEPT_MS as u128);

/// Builds the sealed record file of a purge.
pub(super) fn record_of(
    api: &CatalogApi,
    warehouse: &Warehouse,
    purge: &Purge,
) -> Result<NewFile, Error> {
    let sealed = purge.seal(api.gateway.sealer(), warehouse)?;
    Ok(NewFile {
        location: Location::new(warehouse.name(), &format!("{RECORDS}/{}", api.new_uuid()))?,
        text: sealed.into(),
        is_compressed: false,
        sources: None,
        exemption: Exemption::Bookkeeping,
    })
}

/// Reads a record and confirms its drop. Returns the purge and the location of the confirmed
/// record, or `None` if the drop did not happen or the record can't be read. Fails, and keeps the
/// record, if the drop can't be confirmed.
pub(super) async fn open(
    api: &CatalogApi,
    warehouse: &Warehouse,
    key: &str,
) -> Result<Option<(Purge, Location)>, Error> {
    let bucket = api.bucket(warehouse).await?;
    let Some((purge, record)) = read(api, warehouse, &bucket, key).await else {
        tracing::debug!(key, "skipping an object that is not a purge record or can't be read now");
        return Ok(None);
    };
    if purge.request.is_none() {
        return Ok(Some((purge, record)));
    }
    let owner = &warehouse.row.owner;
    let opened = if is_dropped(api, warehouse, &purge).await? {
        let purge = Purge { request: None, ..purge };
        let record = record_of(api, warehouse, &purge)?;
        api.files.write(&bucket, &record, owner).await?;
        Some((purge, record.location))
    } else {
        tracing::info!(table = %purge.table, "purge cancelled: the request did not drop the table");
        None
    };
    if let Err(error) = remove(api, warehouse, &bucket, &record).await {
        tracing::warn!(%error, key, "failed to delete a purge record; maintenance will retry it");
    }
    Ok(opened)
}

/// Deletes a record. One that an earlier version wrote under a default retention is hidden by a
/// delete marker. After an error the record may still exist.
pub(super) async fn remove(
    api: &CatalogApi,
    warehouse: &Warehouse,
    bucket: &BucketHandle,
    record: &Location,
) -> Result<(), Error> {
    let engine = &api.engine;
    let owner = warehouse.row.owner.as_str();
    let failed = |error: lakeport_object::Error| Error::of_file(&error, &record.url());
    let eraser = Eraser { engine, bucket, owner };
    let n_deleted = eraser.file(record.key(), 0..=u64::MAX).await.map_err(failed)?;
    if let (0, Ok(key)) = (n_deleted, ObjectKey::new(record.key())) {
        let mut hide = DeleteItem::new(key, None);
        hide.precondition.if_match_any = true;
        let outcomes = engine.delete_many(bucket, vec![hide], owner).await;
        match outcomes.map_err(failed)?.pop() {
            Some(Err(lakeport_object::Error::NoSuchKey { .. }) | Ok(_)) | None => {}
            Some(Err(error)) => return Err(failed(error)),
        }
    }
    Ok(())
}

/// Whether the request that a record names has dropped the table.
async fn is_dropped(api: &CatalogApi, warehouse: &Warehouse, purge: &Purge) -> Result<bool, Error> {
    let Some(request) = &purge.request else {
        return Ok(true);
    };
    let view = api.view().await?;
    let row = view.once(warehouse.id, &request.principal, request.key)?;
    let answer = row.and_then(|row| row.answer);
    Ok(match answer.and_then(|answer| answer.kind) {
        Some(Outcome::Entries(done)) => {
            let mut entries = done.entries.iter();
            entries.any(|entry| entry.uuid == purge.table.as_bytes()[..])
        }
        _ => false,
    })
}

/// Runs the purge of a dropped table as far as it goes now. Another node that is still working on it
/// then finds nothing more to delete.
pub(crate) async fn finish_purge_of(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: Uuid,
) -> Result<(), Error> {
    let bucket = api.bucket(warehouse).await?;
    for _ in 0..LISTINGS_MAX {
        // A record is replaced when its drop is confirmed, and when its purge is delayed.
        let mut may_be_replaced = false;
        for object in records(api, &bucket).await? {
            let found = match read(api, warehouse, &bucket, &object.key).await {
                Some((purge, _)) if purge.table != table => continue,
                Some(_) => open(api, warehouse, &object.key).await?,
                None => None,
            };
            match found {
                Some((purge, record)) => Box::pin(purge.attempt(api, warehouse, &record)).await?,
                None => may_be_replaced = true,
            }
        }
        if !may_be_replaced {
            break;
        }
    }
    Ok(())
}

/// Releases the records of a warehouse's tables that can no longer be undropped, and finishes the
/// purges that were interrupted or delayed. Does nothing while cluster time is paused.
pub async fn finish_purges(api: &CatalogApi, warehouse: &Warehouse) -> Result<(), Error> {
    let bucket = api.bucket(warehouse).await?;
    let Ok(now) = api.view().await?.cluster_time() else {
        return Ok(());
    };
    Box::pin(release_expired(api, warehouse)).await?;
    let left_alone_ms = u64::try_from(LEFT_ALONE.as_millis()).unwrap_or(u64::MAX);
    let mut opened = Vec::new();
    for object in records(api, &bucket).await? {
        let written_ms = object.modified.0;
        if written_ms.saturating_add(left_alone_ms) <= now.0 || is_future(written_ms, now) {
            opened.extend(open(api, warehouse, &object.key).await?);
        } else {
            // No node is working on a purge that has waited for an undrop period or an upgrade.
            let young = read(api, warehouse, &bucket, &object.key).await;
            opened.extend(young.filter(|(p, _)| p.undrop_key.is_some() && p.request.is_none()));
        }
    }
    // All records are confirmed first, because one purge may outlast the catalog's memory of the
    // next request.
    let mut seen = HashSet::new();
    for (purge, record) in opened {
        let is_waiting = |delay: &Delay| now.0 < delay.retry_ms && !is_future(delay.tried_ms, now);
        if !seen.insert((purge.table, purge.last_commit_order)) {
            // Two nodes made an attempt at once, and each left a record.
            remove(api, warehouse, &bucket, &record).await?;
        } else if !purge.delay.as_ref().is_some_and(is_waiting)
            || purge.is_back(api, warehouse).await?
        {
            purge.finish(api, warehouse, &record).await;
        }
    }
    Ok(())
}

#[derive(Clone, Debug)]
pub struct DelayedPurge {
    pub table: Uuid,
    /// The table's namespace. It is empty if an earlier release began the purge.
    pub levels: Vec<String>,
    /// The table's name, or its location if the name is unknown.
    pub name: String,
    pub location: String,
    pub delay: Delay,
}

/// Returns the first `n_max` delayed purges of a warehouse.
pub async fn delayed_purges(
    api: &CatalogApi,
    warehouse: &Warehouse,
    n_max: usize,
) -> Result<Vec<DelayedPurge>, Error> {
    let bucket = api.bucket(warehouse).await?;
    let mut delayed = Vec::new();
    let mut seen = HashSet::new();
    for object in records(api, &bucket).await? {
        if delayed.len() < n_max
            && let Some((mut purge, _)) = read(api, warehouse, &bucket, &object.key).await
            && let Some(delay) = purge.delay.take()
            && seen.insert((purge.table, purge.last_commit_order))
            && !purge.is_back(api, warehouse).await?
        {
            delayed.push(DelayedPurge {
                table: purge.table,
                name: purge.name.pop().unwrap_or_else(|| purge.location.clone()),
                levels: purge.name,
                location: purge.location,
                delay,
            });
        }
    }
    Ok(delayed)
}

/// Returns the locations in which purges may still delete files.
pub(crate) async fn purged_locations(
    api: &CatalogApi,
    warehouse: &Warehouse,
) -> Result<Vec<Location>, Error> {
    let bucket = api.bucket(warehouse).await?;
    let mut locations = Vec::new();
    for object in records(api, &bucket).await? {
        if let Some((purge, _)) = read(api, warehouse, &bucket, &object.key).await {
            locations.extend(purge.locations()?);
        }
    }
    Ok(locations)
}

async fn records(api: &CatalogApi, bucket: &BucketHandle) -> Result<Vec<ObjectInfo>, Error> {
    let mut request = list(bucket, RECORDS);
    let mut records = Vec::new();
    loop {
        let page = api.engine.list_objects(&request).await;
        let page = page.map_err(|error| Error::of_file(&error, RECORDS))?;
        records.extend(page.objects);
        match page.next_after {
            Some(next) => request.after = next,
            None => return Ok(records),
        }
    }
}

/// Reads a record. Returns `None` if it can't be read, or was not sealed by this store for this
/// warehouse.
async fn read(
    api: &CatalogApi,
    warehouse: &Warehouse,
    bucket: &BucketHandle,
    key: &str,
) -> Option<(Purge, Location)> {
    let location = Location::new(warehouse.name(), key).ok()?;
    let key = ObjectKey::new(key).ok()?;
    let found = api.engine.get(&GetRequest::new(bucket, key)).await.ok()?;
    let sealed = found.body.collect(RECORD_BYTES_MAX).await.ok()?;
    let purge = Purge::unseal(api.gateway.sealer(), warehouse, &sealed)?;
    Some((purge, location))
}

/// Binds a seal to the bucket's ID, which differs for a later bucket of the same name.
fn purpose(warehouse: &Warehouse, kind: &str) -> String {
    format!("{kind}/{}", warehouse.row.bucket_id)
}

impl Purge {
    fn seal(&self, sealer: &Sealer, warehouse: &Warehouse) -> Result<Vec<u8>, Error> {
        let text = serde_json::to_vec(self).map_err(|error| Error::invalid(error.to_string()))?;
        Ok(sealer.seal(&purpose(warehouse, self.kind()), &text))
    }

    /// Opens a record of any kind.
    fn unseal(sealer: &Sealer, warehouse: &Warehouse, sealed: &[u8]) -> Option<Self> {
        let open = |kind: &&str| sealer.open(&purpose(warehouse, kind), sealed).ok();
        let text = KINDS.iter().find_map(open)?;
        serde_json::from_slice(text.expose()).ok()
    }

    /// Returns the oldest of [`KINDS`] whose readers know all fields of this purge that spare
    /// files.
    fn kind(&self) -> &'static str {
        match self.metadata {
            Some(_) => KINDS[2],
            None if self.request.is_some() || self.first_commit_order > 0 => KINDS[1],
            None => KINDS[0],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DropRequest, PurgedLocation};
    use super::*;
    use lakeport_env::SeededRandom;
    use lakeport_proto::control::WarehouseRow;
    use lakeport_types::Secret;
    use std::sync::Arc;

    fn warehouse(bucket_id: u64) -> Warehouse {
        let row = WarehouseRow { bucket_id, ..WarehouseRow::default() };
        Warehouse { id: Uuid::nil(), row }
    }

    /// An earlier version ignores the fields that it does not know, and would delete the files that
    /// they protect. So it must fail to decrypt such a record, and still open the others.
    #[test]
    fn earlier_versions_open_no_record_that_spares_files() {
        // The purposes that the two earlier versions try, as their source has them.
        const EARLIER: [&[&str]; 2] = [&["purge/7"], &["purge/7", "purge-if/7"]];
        let sealer = Sealer::new(&Secret::new([7; 32]), Arc::new(SeededRandom::new(1)));
        let check = |change: &dyn Fn(&mut Purge), expected: [bool; 2]| {
            let mut purge: Purge =
                serde_json::from_str(include_str!("../../../tests/data/v1/purge.json")).unwrap();
            change(&mut purge);
            let sealed = purge.seal(&sealer, &warehouse(7)).unwrap();
            let opens =
                |purposes: &[&str]| purposes.iter().any(|p| sealer.open(p, &sealed).is_ok());
            assert_eq!(EARLIER.map(opens), expected, "{purge:?}");
            assert_eq!(Purge::unseal(&sealer, &warehouse(8), &sealed), None);
            assert_eq!(Purge::unseal(&sealer, &warehouse(7), &sealed), Some(purge));
        };
        let request = DropRequest { principal: "anna".to_owned(), key: Uuid::from_u128(2) };
        let metadata = "s3://lake/t/metadata/1.metadata.json";
        check(&|_| {}, [true, true]);
        check(&|p| p.first_commit_order = 3, [false, true]);
        check(&|p| p.request = Some(request.clone()), [false, true]);
        check(&|p| p.metadata = Some(metadata.to_owned()), [false, false]);
        let as_written_today = |p: &mut Purge| {
            p.first_commit_order = 3;
            p.request = Some(request.clone());
            p.metadata = Some(metadata.to_owned());
        };
        check(&as_written_today, [false, false]);
    }

    /// Records that a released version wrote must stay readable.
    #[test]
    fn golden() {
        let purge = Purge {
            table: Uuid::from_u128(1),
            location: "s3://lake/t".to_owned(),
            first_commit_order: 0,
            last_commit_order: 7,
            request: None,
            metadata: None,
            previous: Vec::new(),
            unnamed_since_ms: None,
            name: Vec::new(),
            delay: None,
            undrop_key: None,
        };
        let named = Purge {
            metadata: Some("s3://lake/t/metadata/1.metadata.json".to_owned()),
            previous: vec![PurgedLocation {
                location: "s3://lake/old".to_owned(),
                first_commit_order: 2,
            }],
            unnamed_since_ms: Some(1_795_132_800_000),
            ..purge.clone()
        };
        let req = Purge {
            first_commit_order: 3,
            request: Some(DropRequest { principal: "anna".to_owned(), key: Uuid::from_u128(2) }),
            ..purge.clone()
        };
        let delayed = Purge {
            name: vec!["n".to_owned(), "t".to_owned()],
            delay: Some(Delay {
                locked_files: 2,
                message: "why".to_owned(),
                tried_ms: 5,
                retry_ms: 6,
            }),
            ..purge.clone()
        };
        assert_eq!([&purge, &req, &named].map(Purge::kind), KINDS);
        for (text, expected) in [
            (include_str!("../../../tests/data/v1/purge.json"), purge),
            (include_str!("../../../tests/data/v1/purge-asked.json"), req),
            (include_str!("../../../tests/data/v1/purge-delayed.json"), delayed),
            (include_str!("../../../tests/data/v1/purge-named.json"), named),
        ] {
            let text = text.trim_end();
            assert_eq!(serde_json::from_str::<Purge>(text).unwrap(), expected);
            assert_eq!(serde_json::to_string(&expected).unwrap(), text);
        }
    }
}
