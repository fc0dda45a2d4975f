//! Indexes the locations of shared tables, which decide the deletes that the store retains.

use crate::retention::error::not_now;
use futures::future::BoxFuture;
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{
    ControlView, DELETED_CHECKSUMS, SharedTable, TableLocations, TableSource,
};
use lakeport_object::{BucketHandle, Keeps, RetainPolicy};
use lakeport_sharing_policy::delta_table_ref;
use lakeport_table_read::low_level::NeededFiles;
use lakeport_table_read::{Error, TableRef};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// Any commit may give an Iceberg table another location. After commits all locations are read again, but only after a
/// pause this many times as long as that took.
const PAUSE_PER_READ: u32 = 200;

/// The catalog's own records in a table's location have names that begin so.
const RECORDS: &str = "/.lakeport-";

/// The buckets and prefixes of a shared table's files.
pub fn locations_of(
    view: &ControlView,
    table: &SharedTable,
) -> Result<Vec<(String, String)>, Error> {
    let owned = |(bucket, prefix): (&str, &str)| (bucket.to_owned(), prefix.to_owned());
    if let TableSource::Delta { bucket, location, .. } = &table.source {
        return Ok(delta_table_ref(bucket, location, &table.options)
            .all_locations()
            .map(owned)
            .collect());
    }
    let mut all = Vec::new();
    for source in table.iceberg_sources() {
        if let Some((_, entry)) = view.published_entry(&source)? {
            all.extend(
                TableLocations::of(&entry)
                    .iter()
                    .map(|(prefix, _)| owned((&source.warehouse, prefix))),
            );
        }
    }
    Ok(all)
}

/// The ids of all shared tables that can have promises, by bucket and location.
pub(super) struct Locations {
    pub(super) buckets: HashMap<String, HashMap<String, Vec<Uuid>>>,
    /// The revision of the control state that was read.
    revision: u64,
    read_at: Instant,
    pause: Duration,
}

impl Locations {
    pub(super) fn read(view: &ControlView) -> Result<Self, Error> {
        let read_at = Instant::now();
        let mut found = Vec::new();
        view.for_each_shared_table(|_, table| {
            if table.history || table.is_held_back() {
                found.push((table.id, locations_of(view, &table)));
            }
        })?;
        let mut buckets: HashMap<String, HashMap<String, Vec<Uuid>>> = HashMap::new();
        for (id, locations) in found {
            for (bucket, prefix) in locations? {
                buckets.entry(bucket).or_default().entry(prefix).or_default().push(id);
            }
        }
        Ok(Self {
            buckets,
            revision: view.revision(),
            read_at,
            pause: read_at.elapsed() * PAUSE_PER_READ,
        })
    }

    fn is_current(&self, view: &ControlView) -> bool {
        view.shares_revision().max(view.counters().last_drop_revision) <= self.revision
            && (view.catalog_revision() <= self.revision || self.read_at.elapsed() < self.pause)
    }

    /// Locations can be nested, and one can be a single object.
    pub(super) fn around(&self, bucket: &str, key: &str) -> Vec<Uuid> {
        let Some(locations) = self.buckets.get(bucket) else {
            return Vec::new();
        };
        let prefixes = key.match_indices('/').map(|(at, _)| &key[..at]).chain(["", key]);
        prefixes.filter_map(|prefix| locations.get(prefix)).flatten().copied().collect()
    }
}

/// `None` also if its bucket is not the one that was shared.
pub(super) fn table_by_id(view: &ControlView, id: Uuid) -> Result<Option<SharedTable>, Error> {
    let Some(found) = view.table_by_id(id)? else {
        return Ok(None);
    };
    match view.table(found.share, &found.schema, &found.name)? {
        Some(table) if view.lost_bucket(&table)?.is_none() => Ok(Some(table)),
        _ => Ok(None),
    }
}

/// Decides what these shared tables need of an object that is deleted or replaced.
fn keeps(view: &ControlView, tables: &[Uuid], key: &str) -> Result<Keeps, Error> {
    let mut keeps = Keeps::default();
    let has_checksums = view.has_level(DELETED_CHECKSUMS)?;
    for id in tables {
        let Some(table) = table_by_id(view, *id)? else {
            continue;
        };
        let may_need = match &table.source {
            TableSource::Delta { bucket, location, .. } => {
                NeededFiles::may_include(&TableRef::new(bucket, location), key)
            }
            TableSource::Uniform(_) => !key.contains(RECORDS),
        };
        let may_be_data = may_need && !is_table_metadata(key);
        keeps.object = keeps.object || may_need && !view.promised(&table)?.is_empty();
        keeps.checksum |= has_checksums && table.history && may_be_data;
        if keeps.object && (keeps.checksum || !may_be_data) {
            break;
        }
    }
    Ok(keeps)
}

/// Whether a key is in a Delta log, or is a metadata file or manifest of an Iceberg table.
fn is_table_metadata(key: &str) -> bool {
    let folder = key.rsplit('/').nth(1);
    key.contains("_delta_log/") || folder == Some("metadata") && !key.ends_with(".parquet")
}

/// Finds the shared tables around an object, and tells the engine which deletes to retain.
pub(crate) struct LocationIndex {
    gateway: Arc<Gateway>,
    known: Mutex<Option<Arc<Locations>>>,
}

impl LocationIndex {
    pub(crate) fn new(gateway: &Arc<Gateway>) -> Self {
        Self { gateway: Arc::clone(gateway), known: Mutex::default() }
    }

    pub(super) fn current(&self, view: &ControlView) -> Result<Arc<Locations>, Error> {
        let mut known = self.known.lock();
        if let Some(known) = known.as_ref().filter(|known| known.is_current(view)) {
            return Ok(Arc::clone(known));
        }
        Ok(Arc::clone(known.insert(Arc::new(Locations::read(view)?))))
    }

    /// The shared tables that may have promised an object.
    pub(crate) fn tables_around(
        &self,
        view: &ControlView,
        bucket: &str,
        key: &str,
    ) -> Result<Vec<SharedTable>, Error> {
        let ids = self.current(view)?.around(bucket, key).into_iter();
        ids.filter_map(|id| table_by_id(view, id).transpose()).collect()
    }
}

impl RetainPolicy for LocationIndex {
    fn retains<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        key: &'a str,
    ) -> BoxFuture<'a, Result<Keeps, lakeport_object::Error>> {
        Box::pin(async move {
            let mut found = Keeps::default();
            // Another node may have made the table's first promise just now.
            for freshness in [Freshness::Confirmed, Freshness::Linearizable] {
                let view = self.gateway.metadata().control(freshness).await?;
                let tables =
                    self.current(&view).map_err(not_now)?.around(bucket.name.as_str(), key);
                if tables.is_empty() {
                    break;
                }
                found = keeps(&view, &tables, key).map_err(not_now)?;
                if found.object {
                    break;
                }
            }
            Ok(found)
        })
    }
}
