//! The control leader's work: it finds silent processes, and forgets the tables and buckets that are no longer mirrored.

use super::Mirrors;
use super::records::{Keys, Runs, Tables, update};
use super::snapshot::{Bucket, Mirrored, Place, Snapshot, current_keys};
use crate::error::AdminError;
use lakeport_admin_api::{MirrorProgress, MirrorState};
use lakeport_audit::ArchiveStore;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ReadError};
use lakeport_object::{Engine, ListObjects};
use lakeport_types::BucketName;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

/// Tables that one round looks up. A Delta table takes up to two short listings.
const TABLES_PER_ROUND: usize = 50;

/// Since when a process has had this number of reports.
#[derive(Clone, Copy)]
struct Heard {
    reports: u64,
    since: Instant,
}

/// Silence is measured here and not by the recorded times, so that neither clocks nor an outage of the store count.
#[derive(Default)]
pub(super) struct Sweep {
    /// By the key of the document, and the process's key in it.
    heard: BTreeMap<(String, String), Heard>,
    /// The last table that was looked up.
    cursor: Option<Place>,
}

impl Sweep {
    pub(super) async fn round(
        &mut self,
        mirrors: &Mirrors,
        snapshot: &Snapshot,
    ) -> Result<(), AdminError> {
        let earlier = std::mem::take(&mut self.heard);
        if snapshot.buckets.is_empty() && snapshot.orphans.is_empty() {
            return Ok(());
        }
        let Some(store) = ArchiveStore::open(&mirrors.engine).await? else {
            return Ok(());
        };
        for bucket in snapshot.buckets.values() {
            let mut silent = BTreeMap::new();
            for (name, run) in bucket.runs.content.iter() {
                let key = (bucket.keys.runs.clone(), name.clone());
                let heard = earlier.get(&key).filter(|heard| heard.reports == run.reports).copied();
                let heard = heard.unwrap_or(Heard { reports: run.reports, since: Instant::now() });
                if heard.since.elapsed() >= run.patience() {
                    silent.insert(name.as_str(), run.reports);
                }
                self.heard.insert(key, heard);
            }
            end_silent(&store, bucket, &silent).await?;
        }
        let view = mirrors.gateway.metadata().control(Freshness::Linearizable).await?;
        for key in &snapshot.orphans {
            let keys = current_keys(&view, Keys::bucket_of(key))?;
            if keys.is_none_or(|keys| *key != keys.runs && *key != keys.tables) {
                store.delete_key(key.clone()).await?;
            }
        }
        let mut over = Tables::new();
        let next = self.next_tables(snapshot);
        for (name, bucket) in &snapshot.buckets {
            // Only a restore leaves a table without its process.
            let runs = &bucket.runs.content;
            for (folder, table) in bucket.tables.content.iter() {
                if !runs.contains_key(&table.run) {
                    over.insert(folder.clone(), table.clone());
                }
            }
            for one in &next {
                if one.bucket == name && is_over(&mirrors.engine, &view, *one).await? {
                    over.insert(one.folder.to_owned(), one.table.clone());
                }
            }
            forget(&store, bucket, &std::mem::take(&mut over)).await?;
        }
        Ok(())
    }

    /// The tables after the cursor, which then moves on, or back to the start.
    fn next_tables<'a>(&mut self, snapshot: &'a Snapshot) -> Vec<Mirrored<'a>> {
        let cursor = self.cursor.take();
        let after = cursor.as_ref().map(|place| (place.bucket.as_str(), place.folder.as_str()));
        let rest = snapshot.tables().filter(|one| Some((one.bucket, one.folder)) > after);
        let next = Vec::from_iter(rest.take(TABLES_PER_ROUND));
        self.cursor = next.get(TABLES_PER_ROUND - 1).map(|last| last.place());
        next
    }
}

/// Marks silent processes as ended, and deletes those without a table. `silent` has the number of reports of each.
async fn end_silent(
    store: &ArchiveStore,
    bucket: &Bucket,
    silent: &BTreeMap<&str, u64>,
) -> Result<(), AdminError> {
    if silent.is_empty() {
        return Ok(());
    }
    let with_tables = BTreeSet::from_iter(bucket.tables.content.values().map(|table| &table.run));
    let change = |runs: &mut Runs| {
        runs.retain(|name, run| {
            let is_silent = silent.get(name.as_str()) == Some(&run.reports);
            run.ended |= is_silent;
            !is_silent || with_tables.contains(name)
        });
    };
    let mut changed = Runs::clone(&bucket.runs.content);
    change(&mut changed);
    if changed == *bucket.runs.content {
        return Ok(());
    }
    update(store, &bucket.keys.runs, change).await
}

/// Deletes these records, except those that were reported anew meanwhile.
async fn forget(store: &ArchiveStore, bucket: &Bucket, over: &Tables) -> Result<(), AdminError> {
    if over.is_empty() {
        return Ok(());
    }
    update(store, &bucket.keys.tables, |tables: &mut Tables| {
        tables.retain(|folder, table| over.get(folder) != Some(table));
    })
    .await
}

/// Whether a table was dropped, or writers have switched to it after a single run.
async fn is_over(
    engine: &Engine,
    view: &ControlView,
    one: Mirrored<'_>,
) -> Result<bool, AdminError> {
    let table = one.table;
    let place = one.place();
    let is_idle = one.state() == MirrorState::Idle;
    if (table.copied || is_idle) && !exists(engine, view, &place, table.is_delta()).await? {
        return Ok(true);
    }
    if !is_idle || table.progress != MirrorProgress::Current {
        return Ok(false);
    }
    if !table.is_delta() {
        return Ok(metadata_file(view, &place)? != table.metadata_file);
    }
    match table.version {
        Some(version) => has_version_from(engine, &place, version.saturating_add(1)).await,
        None => Ok(false),
    }
}

pub(super) async fn exists(
    engine: &Engine,
    view: &ControlView,
    place: &Place,
    is_delta: bool,
) -> Result<bool, AdminError> {
    if is_delta {
        return has_version_from(engine, place, 0).await;
    }
    Ok(place.entry(view, false)?.is_some())
}

/// The current metadata file of an Iceberg table.
pub(super) fn metadata_file(
    view: &ControlView,
    place: &Place,
) -> Result<Option<String>, ReadError> {
    let facts = place.entry(view, false)?.and_then(|(_, entry)| entry.facts);
    Ok(facts.map(|facts| facts.metadata_location))
}

/// Whether a Delta log has a file of this version or of a later one.
async fn has_version_from(
    engine: &Engine,
    place: &Place,
    version: u64,
) -> Result<bool, AdminError> {
    let name = BucketName::new(place.bucket.as_str());
    let name = name.map_err(|error| AdminError::invalid(error.to_string()))?;
    let bucket = engine.bucket(&name).await?;
    let log = format!("{}/_delta_log/", place.folder).trim_start_matches('/').to_owned();
    let mut request = ListObjects::new(&bucket, log.clone(), 1);
    request.after = format!("{log}{version:020}");
    loop {
        let page = engine.list_objects(&request).await?;
        // The other files of a log, such as `_last_checkpoint`, sort after those of versions.
        if let Some(name) = page.objects.first().and_then(|first| first.key.strip_prefix(&log)) {
            return Ok(name.starts_with(|first: char| first.is_ascii_digit()));
        }
        let Some(after) = page.next_after else {
            return Ok(false);
        };
        request.after = after;
    }
}
