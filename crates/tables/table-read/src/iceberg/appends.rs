//! Tells true appends from the snapshots that have the operation `append`, but delete rows.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain};
use super::state::IcebergState;
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::{MANIFESTS_MAX, SNAPSHOT_DEADLINE};
use crate::reader::TableReader;
use futures::future::BoxFuture;
use lakeport_iceberg_format::{
    ListedManifest, ManifestFile, Snapshot, TableMetadata, deletes_nothing, read_listed_manifests,
};
use lakeport_types::{ErrorClass, HasClass};
use quick_cache::sync::Cache;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The snapshots that each cache keeps, in some megabytes. Manifest lists never change.
const CACHED_SNAPSHOTS: usize = 65_536;

/// The results of reading manifest lists, by their paths.
pub(crate) struct AppendCache {
    is_append: Cache<Digest, bool>,
    last_deletes: Cache<Digest, Option<i64>>,
}

/// A snapshot with the operation `append`, and its parent unless that has expired.
pub(crate) struct Candidate {
    snapshot: Snapshot,
    parent: Option<Snapshot>,
}

fn listed(files: &Files, snapshot: &Snapshot) -> Result<Vec<ListedManifest>, Error> {
    let Some(uri) = snapshot.manifest_list() else {
        let manifests = snapshot.manifests().into_iter().map(ManifestFile::without_list);
        let listed = |manifest| ListedManifest { manifest, ..ListedManifest::default() };
        return Ok(manifests.map(listed).collect());
    };
    read_listed_manifests(files.open(uri)?, MANIFESTS_MAX).map_err(|error| explain(uri, error))
}

/// Gives `None` for a manifest list that is lost or damaged. Whoever needs its files reports that.
fn if_readable<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(error) if matches!(error.class(), ErrorClass::NotFound | ErrorClass::InvalidInput) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// Whether a snapshot has the operation `append` and deletes nothing. `parent` is `None` if it has none, or that has expired.
pub(super) fn is_append(
    files: &Files,
    snapshot: &Snapshot,
    parent: Option<&Snapshot>,
) -> Result<bool, Error> {
    if snapshot.operation() != Some("append") {
        return Ok(false);
    }
    let before = match parent {
        Some(parent) => if_readable(listed(files, parent))?,
        None => snapshot.parent_id.is_none().then(Vec::new),
    };
    Ok(deletes_nothing(snapshot.id, &listed(files, snapshot)?, before.as_deref()))
}

impl Candidate {
    /// Selects among `line`, which has snapshots of `table` from the oldest to the newest.
    pub(crate) fn all(table: &TableMetadata, line: &[&Snapshot]) -> Vec<Self> {
        let by_id: HashMap<_, _> = table.snapshots().iter().map(|one| (one.id, one)).collect();
        let labelled = line.iter().filter(|snapshot| snapshot.operation() == Some("append"));
        let candidate = |snapshot: &&Snapshot| Self {
            snapshot: Snapshot::clone(snapshot),
            parent: snapshot.parent_id.and_then(|id| by_id.get(&id).copied()).cloned(),
        };
        labelled.map(candidate).collect()
    }

    /// Whether the summaries show that it has all data files of its parent.
    fn counts_add_up(&self) -> bool {
        let count = |snapshot: &Snapshot, name: &str| snapshot.summary(name)?.parse::<u64>().ok();
        let before = self.parent.as_ref().and_then(|parent| count(parent, "total-data-files"));
        let added = count(&self.snapshot, "added-data-files").unwrap_or(0);
        before.is_some_and(|n| count(&self.snapshot, "total-data-files") == n.checked_add(added))
    }
}

impl AppendCache {
    pub(super) fn new() -> Self {
        Self { is_append: Cache::new(CACHED_SNAPSHOTS), last_deletes: Cache::new(CACHED_SNAPSHOTS) }
    }

    /// Returns the ids of the candidates that delete rows.
    ///
    /// Appends keep the delete files of their parents. So for a run of them, the last manifest list shows which may have
    /// added one, and the lists of the others are read only if their counts of data files don't add up.
    pub(crate) fn false_appends(
        &self,
        files: &Files,
        candidates: &[Candidate],
    ) -> Result<HashSet<i64>, Error> {
        Ok(self.find(Some(files), candidates)?.unwrap_or_default())
    }

    /// Without `files` it reads nothing, and returns `None` if a result is not cached.
    fn find(
        &self,
        files: Option<&Files>,
        candidates: &[Candidate],
    ) -> Result<Option<HashSet<i64>>, Error> {
        let key_of = |snapshot: &Snapshot| {
            digest(&(snapshot.id, snapshot.manifest_list(), snapshot.manifests()))
        };
        let mut found = HashSet::new();
        for run in candidates.chunk_by(|a, b| b.snapshot.parent_id == Some(a.snapshot.id)) {
            let last = &run[run.len() - 1].snapshot;
            let key = key_of(last);
            let last_deletes = match (self.last_deletes.get(&key), files) {
                (Some(known), _) => known,
                (None, None) => return Ok(None),
                (None, Some(files)) => {
                    let read =
                        self.last_deletes.get_or_insert_with(&key, || last_deletes(files, last));
                    if_readable(read)?.unwrap_or(Some(i64::MAX))
                }
            };
            for candidate in run {
                let Candidate { snapshot, parent } = candidate;
                if Some(snapshot.sequence_number) > last_deletes && candidate.counts_add_up() {
                    continue;
                }
                let key = digest(&(key_of(snapshot), parent.is_some()));
                let is_true = match (self.is_append.get(&key), files) {
                    (Some(known), _) => known,
                    (None, None) => return Ok(None),
                    (None, Some(files)) => {
                        let read = || is_append(files, snapshot, parent.as_ref());
                        if_readable(self.is_append.get_or_insert_with(&key, read))?.unwrap_or(true)
                    }
                };
                found.extend((!is_true).then_some(snapshot.id));
            }
        }
        Ok(Some(found))
    }
}

/// The highest sequence number of a snapshot's delete manifests.
fn last_deletes(files: &Files, snapshot: &Snapshot) -> Result<Option<i64>, Error> {
    let manifests = listed(files, snapshot)?.into_iter().map(|listed| listed.manifest);
    let deletes = manifests.filter(|one| one.has_deletes && !one.is_empty());
    Ok(deletes.map(|manifest| manifest.sequence_number).max())
}

impl TableReader {
    /// Returns the ids of the snapshots in `line` that have the operation `append`, but delete rows. `line` has snapshots of
    /// `table` from the oldest to the newest, and `state` is any state of that table in which their files can be read.
    pub fn false_appends<'a>(
        &'a self,
        state: &'a IcebergState,
        table: &TableMetadata,
        line: &[&Snapshot],
    ) -> BoxFuture<'a, Result<HashSet<i64>, Error>> {
        let candidates = Candidate::all(table, line);
        Box::pin(async move {
            if let Some(known) = self.deletes.appends.find(None, &candidates)? {
                return Ok(known);
            }
            let files = self.files_in(state.table_ref()?);
            let caches = Arc::clone(&self.deletes);
            let find = move |cancel: &Cancel| {
                caches.appends.false_appends(&files.until(cancel), &candidates)
            };
            self.pool.run(SNAPSHOT_DEADLINE, find).await
        })
    }
}
