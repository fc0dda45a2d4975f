//! Finds data files that were committed twice. Iceberg engines read their rows twice, but a Delta
//! snapshot has each path once, so the delta format can't express such a table.

use super::file_schema::{Digest, digest};
use super::files::Files;
use super::inventory::for_each_listed;
use crate::error::Error;
use crate::kernel::Cancel;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::reader::TableReader;
use crate::snapshot::{Source, TableSnapshot};
use futures::future::BoxFuture;
use lakeport_iceberg_format::{Entry, ManifestFile};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

/// The paths of four million files.
const CACHE_BYTES: u64 = 32 << 20;
/// The number of manifests that the cache is sized for, and of snapshots whose result is kept.
const CACHE_ITEMS: usize = 1_024;
/// Paths that are compared in one pass over a snapshot, which take 64 MiB.
const PATHS_PER_PASS: u64 = 8 << 20;

#[derive(Clone)]
struct ByPaths;

impl Weighter<Digest, Arc<[u64]>> for ByPaths {
    fn weight(&self, _: &Digest, paths: &Arc<[u64]>) -> u64 {
        128 + 8 * paths.len() as u64
    }
}

/// The hashed paths of each manifest's files, and whether a snapshot has one of them twice.
pub(super) struct PathCache {
    manifests: Cache<Digest, Arc<[u64]>, ByPaths>,
    has_duplicates: Cache<Digest, bool>,
}

/// The scheme is left out, because `s3://` and `s3a://` name the same object.
pub(super) fn path_hash(entry: &Entry<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    let path = entry.file.path;
    hasher.write(path.split_once(':').map_or(path, |(_, rest)| rest).as_bytes());
    hasher.finish()
}

fn key_of(files: &Files, manifest: &ManifestFile) -> Digest {
    digest(&(files.revision(), &manifest.path, manifest.added_snapshot_id))
}

impl PathCache {
    pub(super) fn new() -> Self {
        Self {
            manifests: Cache::with_weighter(CACHE_ITEMS, CACHE_BYTES, ByPaths),
            has_duplicates: Cache::new(CACHE_ITEMS),
        }
    }

    pub(super) fn insert(&self, files: &Files, manifest: &ManifestFile, paths: Vec<u64>) {
        self.manifests.insert(key_of(files, manifest), paths.into());
    }

    fn paths_of(&self, files: &Files, manifest: &ManifestFile) -> Result<Arc<[u64]>, Error> {
        self.manifests.get_or_insert_with(&key_of(files, manifest), || {
            let mut paths = Vec::new();
            for_each_listed(files, manifest, |_, entry| {
                paths.push(path_hash(entry));
                Ok(())
            })?;
            Ok(paths.into())
        })
    }

    fn find_duplicate(&self, files: &Files, manifests: &[ManifestFile]) -> Result<bool, Error> {
        let n_files = manifests.iter().filter_map(|m| m.n_live_files).fold(0, u64::saturating_add);
        let n_passes = n_files.div_ceil(PATHS_PER_PASS).clamp(1, manifests.len() as u64 + 1);
        for pass in 0..n_passes {
            let mut all: Vec<u64> = Vec::new();
            for manifest in manifests.iter().filter(|manifest| !manifest.is_empty()) {
                let paths = self.paths_of(files, manifest)?;
                all.extend(paths.iter().filter(|path| **path % n_passes == pass));
            }
            all.sort_unstable();
            if all.windows(2).any(|pair| pair[0] == pair[1]) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

impl TableReader {
    /// Fails with [`Error::Unsupported`] if a snapshot lists a data file twice, so that clients of
    /// the delta format would miss rows. The message names no file.
    pub fn check_distinct_files<'a>(
        &'a self,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Source::Iceberg(iceberg, state) = &snapshot.source else {
                return Ok(());
            };
            let find = async {
                let iceberg = Arc::clone(iceberg);
                let caches = Arc::clone(&self.deletes);
                let files = iceberg.cached(&self.files_in(snapshot.table.clone()));
                let find = move |cancel: &Cancel| {
                    caches
                        .inventories
                        .paths
                        .find_duplicate(&files.until(cancel), &iceberg.manifests)
                };
                self.pool.run(SNAPSHOT_DEADLINE, find).await.map_err(|error| match error {
                    // This one may name a manifest.
                    Error::Unsupported { what } => Error::Inaccessible { what },
                    other => other,
                })
            };
            let key = digest(&(state.uuid, state.version, state.snapshot_id, iceberg.revision()));
            if !self
                .deletes
                .inventories
                .paths
                .has_duplicates
                .get_or_insert_async(&key, find)
                .await?
            {
                return Ok(());
            }
            let what = "a data file was committed twice, and the delta format would give its rows only once; \
                        request the parquet format, or read the latest version after the table's owner has run \
                        `lakeport table maintenance run TABLE --rewrite-all`, which keeps the repeated rows";
            Err(Error::Unsupported { what: what.to_owned() })
        })
    }
}
