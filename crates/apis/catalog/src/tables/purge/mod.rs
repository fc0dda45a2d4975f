//! Deletes the files of a table that is dropped with purge.
//!
//! A purge deletes the files that the table's metadata references in its owned locations. For a
//! table that was created here it also deletes what its writers left behind ([`erase`]). Noncurrent
//! versions are deleted too. The location is free as soon as the table is dropped, and another
//! table may be created there immediately. A marker is therefore written before the drop, and all
//! newer files are kept. Age is compared by the bucket's commit order, not by clocks.
//!
//! A [record] describes the purge from before the drop until it is complete. Maintenance uses it to
//! resume an interrupted purge, and to find out whether a drop with an unknown outcome was applied.
//! It also finishes purges that had to [wait](delay).

mod delay;
mod erase;
mod record;

pub use delay::Delay;
pub(crate) use record::purged_locations;
pub use record::{DelayedPurge, delayed_purges, finish_purges};
pub(super) use record::{RECORDS, finish_purge_of};

use super::validated::{file_of, location_of};
use crate::api::{CatalogApi, Warehouse, id_of};
use crate::change::OnceKey;
use crate::error::Error;
use crate::files::NewFile;
use crate::location::Location;
use crate::request::CatalogRequest;
use crate::table_files::{is_gc_disabled, owned_locations};
use delay::Blockers;
use lakeport_metadata::control::{ControlView, UNDROP_FROM_WINDOW};
use lakeport_object::{
    BucketHandle, Engine, Exemption, ListObjects, PutRequest, SourceEncryption, body_of,
};
use lakeport_proto::control::EntryRow;
use lakeport_types::ObjectKey;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// How often a running purge checks whether its table is back. It deletes a few thousand files per
/// second in between.
pub(super) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How far the time of a catalog entry may be ahead of that of an object written after it.
/// Different Raft groups stamp them, and each advances by at least a millisecond for every command.
const STAMPS_APART_MS: u64 = 100;

/// The name of the purge marker in the table's location.
const MARK: &str = ".lakeport-purge";

const PAGE: u32 = 1_000;

/// Describes which files a purge deletes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Purge {
    table: Uuid,
    location: String,
    /// The commit order at which the table's files begin. Older objects predate the table.
    #[serde(default, skip_serializing_if = "is_start")]
    first_commit_order: u64,
    /// The commit order of the purge marker.
    last_commit_order: u64,
    /// The request that is to drop the table. It is cleared when the drop is confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    request: Option<DropRequest>,
    /// The table's last metadata file. Records of earlier versions have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    metadata: Option<String>,
    /// The table's previous locations.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    previous: Vec<PurgedLocation>,
    /// Unreferenced files are deleted too if they look like the table's and were written at or
    /// after this time. It is not set for a registered table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unnamed_since_ms: Option<u64>,
    /// The levels of the table's namespace, and then its name. Records of earlier versions have
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    name: Vec<String>,
    /// Why the last attempt did not finish.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    delay: Option<Delay>,
    /// Set if the table can be undropped: the catalog's record of that drop has the same key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    undrop_key: Option<Uuid>,
}

/// A location that the table owns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PurgedLocation {
    location: String,
    /// As [`Purge::first_commit_order`].
    first_commit_order: u64,
}

fn is_start(commit_order: &u64) -> bool {
    *commit_order == 0
}

/// The principal and idempotency key under which the catalog records a drop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DropRequest {
    principal: String,
    key: Uuid,
}

/// Why a table keeps its files although a purge was requested. Clients get it in a header.
pub(super) type Kept = &'static str;

const NEEDED_ELSEWHERE: Kept = "the table says gc.enabled=false";
const UNREADABLE: Kept =
    "the table's metadata can't be read, so it is unknown whether its files are needed elsewhere";

/// Builds the purge record for a table that the request with this key is about to drop. The record
/// must be durable before the drop. No files are purged if `gc.enabled` is false or can't be read,
/// because other tables may need them. Files that stay behind only take space.
pub(super) async fn prepare(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    table: &EntryRow,
    once: &OnceKey,
    is_recorded: bool,
) -> Result<NewFile, Kept> {
    match build_record(req, warehouse, table, once, is_recorded).await {
        Ok(Some(record)) => Ok(record),
        Ok(None) => Err(NEEDED_ELSEWHERE),
        Err(error) => {
            tracing::warn!(%error, table = table.name, "failed to prepare a purge; the table is dropped and its files are kept");
            Err(UNREADABLE)
        }
    }
}

/// Returns why the files were kept, if they were, when an earlier attempt of the request dropped
/// the table.
pub(super) async fn kept_before(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: &EntryRow,
) -> Option<Kept> {
    // If the files were purged, the metadata file may be gone too.
    let loaded = api.table(warehouse, table).await.ok()?;
    is_gc_disabled(&loaded.metadata).then_some(NEEDED_ELSEWHERE)
}

async fn build_record(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    table: &EntryRow,
    once: &OnceKey,
    is_recorded: bool,
) -> Result<Option<NewFile>, Error> {
    let api = &req.api;
    let location = location_of(table)?;
    let loaded = api.table(warehouse, table).await?;
    if is_gc_disabled(&loaded.metadata) {
        let table = &table.name;
        tracing::info!(table, "a dropped table keeps its files: gc.enabled is false");
        return Ok(None);
    }
    let bucket = api.bucket(warehouse).await?;
    let id = id_of("entry", &table.uuid)?;
    let arrivals = api.arrivals(&bucket, &location, id).await?;
    let mut previous = Vec::new();
    let mut is_registered = false;
    for owned in owned_locations(table)? {
        is_registered |= api.was_registered(&bucket, &owned, id).await?;
        if owned != location {
            previous.push(PurgedLocation {
                first_commit_order: api.arrivals(&bucket, &owned, id).await?.own,
                location: owned.url(),
            });
        }
    }
    // A table that an earlier release registered has no marker, so unreferenced files count as its
    // own only from its creation time. A default location has never held anything else.
    let since_ms = if location == warehouse.default_location(id)? {
        0
    } else {
        table.created_ms.saturating_sub(STAMPS_APART_MS)
    };
    let marked = write_mark(&api.engine, &bucket, &location, &req.principal()).await;
    let last_commit_order = marked.map_err(|error| Error::of_file(&error, &location.url()))?;
    // Another request may have just dropped the table, and a new table may have written here before
    // the marker. In that case this request does not drop it.
    let row = api.view().await?.entry_by_uuid(warehouse.id, id)?;
    if !row.is_some_and(|row| location_of(&row).is_ok_and(|now| now == location)) {
        return Ok(None);
    }
    let purge = Purge {
        table: id,
        location: location.url(),
        first_commit_order: arrivals.own,
        last_commit_order,
        request: Some(DropRequest { principal: req.principal(), key: once.key() }),
        metadata: Some(file_of(table).to_owned()),
        previous,
        unnamed_since_ms: (!is_registered).then_some(since_ms),
        name: table.levels.iter().chain([&table.name]).cloned().collect(),
        delay: None,
        undrop_key: is_recorded.then(|| once.key()),
    };
    record::record_of(api, warehouse, &purge).map(Some)
}

/// Writes the purge marker and returns its commit order.
async fn write_mark(
    engine: &Engine,
    bucket: &BucketHandle,
    location: &Location,
    owner: &str,
) -> Result<u64, lakeport_object::Error> {
    let key = ObjectKey::new(format!("{}/{MARK}", location.key()));
    let key = key.map_err(|_| lakeport_object::Error::InvalidRequest {
        what: "the table's location is too long",
    })?;
    let source = SourceEncryption::default();
    let sse = engine.bookkeeping_encryption(bucket, key.as_str(), &source).await?;
    let mut request = PutRequest::new(bucket, key, owner, Some(0));
    request.meta.encryption = sse;
    let put = engine.put_exempt(request, body_of(""), Exemption::Bookkeeping);
    Ok(put.await?.commit_order)
}

/// Starts the purge of a dropped table in the background. The drop stands even if the purge fails.
/// Returns a warning for the client if the purge may be delayed.
pub(super) async fn begin(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    record: &Location,
) -> Option<String> {
    let api = Arc::clone(&req.api);
    let warehouse = warehouse.clone();
    let opened = record::open(&api, &warehouse, record.key()).await;
    let (purge, record) = opened
        .inspect_err(|error| tracing::warn!(%error, "a purge failed; maintenance will retry it"))
        .ok()??;
    let forecast = async {
        let bucket = api.bucket(&warehouse).await?;
        delay::forecast(&api.engine, &bucket, &purge.locations()?).await
    };
    let forecast = Box::pin(forecast).await;
    tokio::spawn(async move { purge.finish(&api, &warehouse, &record).await });
    forecast.ok().flatten()
}

/// Checks later whether a drop with an unknown outcome was applied, and purges the table if so.
/// Maintenance does this too, but a large table may occupy it until the catalog has forgotten the
/// request.
pub(super) fn begin_later(req: &CatalogRequest, warehouse: &Warehouse) {
    let api = Arc::clone(&req.api);
    let warehouse = warehouse.clone();
    tokio::spawn(async move {
        tokio::time::sleep(record::LEFT_ALONE * 2).await;
        if let Err(error) = finish_purges(&api, &warehouse).await {
            tracing::warn!(%error, "a purge failed; maintenance will retry it");
        }
    });
}

impl Purge {
    /// Returns the locations that the table owned, starting with the one it had at the drop.
    fn locations(&self) -> Result<Vec<Location>, Error> {
        let previous = self.previous.iter().map(|at| &at.location);
        let locations = [&self.location].into_iter().chain(previous);
        locations.map(|location| Location::parse(location)).collect()
    }

    /// Deletes the files, and then the record. If some must wait, a new record says why.
    async fn finish(&self, api: &CatalogApi, warehouse: &Warehouse, record: &Location) {
        if let Err(error) = Box::pin(self.attempt(api, warehouse, record)).await {
            tracing::warn!(%error, table = %self.table, "a purge was interrupted; maintenance will resume it");
        }
    }

    async fn attempt(
        &self,
        api: &CatalogApi,
        warehouse: &Warehouse,
        record: &Location,
    ) -> Result<(), Error> {
        // This check must precede `is_back`, or an undrop between the two would go unnoticed.
        if self.waits_for_upgrade(&api.view().await?, warehouse)? {
            return Ok(());
        }
        let bucket = api.bucket(warehouse).await?;
        let kept = api.engine.keep_dropped_tables(&bucket).await;
        kept.map_err(|error| Error::of_file(&error, warehouse.name()))?;
        let erased = if self.is_back(api, warehouse).await? {
            None
        } else {
            tokio::select! {
                erased = Box::pin(erase::erase(self, api, warehouse, &bucket)) => Some(erased?),
                () = self.comes_back(api, warehouse) => None,
            }
        };
        let delay = |(_, blockers): &(u64, Blockers)| blockers.delay(api.now().0);
        match (erased.as_ref().and_then(delay), erased) {
            (Some(delay), _) => {
                tracing::info!(table = %self.table, why = delay.message, "a purge has to wait");
                let waiting = Self { delay: Some(delay), ..self.clone() };
                let next = record::record_of(api, warehouse, &waiting)?;
                api.files.write(&bucket, &next, &warehouse.row.owner).await?;
            }
            (None, Some((files, _))) => tracing::info!(table = %self.table, files, "purged"),
            (None, None) => {
                tracing::warn!(table = %self.table, "purge cancelled: the table was undropped, or a table was registered in its location")
            }
        }
        record::remove(api, warehouse, &bucket, record).await
    }

    /// Whether the files must stay in place during their undrop period, because a node of the
    /// previous release may run. It would neither keep them in the window, nor undrop them from there.
    fn waits_for_upgrade(&self, view: &ControlView, warehouse: &Warehouse) -> Result<bool, Error> {
        if self.undrop_key.is_none() || view.has_level(UNDROP_FROM_WINDOW)? {
            return Ok(false);
        }
        let dropped = view.retained_table(warehouse.id, self.table)?;
        Ok(dropped.is_some_and(|dropped| super::undrop::is_within_period(view, &dropped))
            && !self.is_superseded(view, warehouse)?)
    }

    /// Whether the table was undropped, and then dropped by another request.
    fn is_superseded(&self, view: &ControlView, warehouse: &Warehouse) -> Result<bool, Error> {
        let Some(key) = self.undrop_key else {
            return Ok(false);
        };
        let last = view.last_drop(warehouse.name(), self.table)?;
        Ok(last.is_some_and(|last| last.purge_key != key.as_bytes()[..]))
    }

    /// Whether the table was undropped or registered again. Any registration in its locations
    /// counts: the table may since have been dropped again without purge, and old metadata without
    /// a UUID gets a new one.
    async fn is_back(&self, api: &CatalogApi, warehouse: &Warehouse) -> Result<bool, Error> {
        let view = api.view().await?;
        if view.entry_by_uuid(warehouse.id, self.table)?.is_some()
            || self.is_superseded(&view, warehouse)?
        {
            return Ok(true);
        }
        drop(view);
        let bucket = api.bucket(warehouse).await?;
        for location in self.locations()? {
            if api.was_any_registered_after(&bucket, &location, self.last_commit_order).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns when [`Self::is_back`] becomes true.
    async fn comes_back(&self, api: &CatalogApi, warehouse: &Warehouse) {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if let Ok(true) = self.is_back(api, warehouse).await {
                return;
            }
        }
    }
}

fn list<'a>(bucket: &'a BucketHandle, folder: &str) -> ListObjects<'a> {
    ListObjects::new(bucket, format!("{folder}/"), PAGE)
}
