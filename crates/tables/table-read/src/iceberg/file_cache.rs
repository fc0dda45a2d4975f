//! Keeps what was decoded from the metadata files, manifest lists and manifests of Iceberg tables.
//!
//! Iceberg's writers never change such a file, but an erasure or a copying tool may. So each request asks the store which of
//! them were overwritten. The hash of the answer is the table's *revision*, and all that is cached holds for one revision.

use super::file_schema::{Digest, digest};
use super::files::{Files, explain_store};
use crate::error::Error;
use crate::index::{self, ByMemory};
use crate::reader::TableReader;
use crate::store::{KeyContent, StoreError};
use crate::table_ref::TableRef;
use futures::future::try_join_all;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::any::{Any, TypeId};
use std::hash::Hash;
use std::sync::Arc;

/// Entries that the cache's index is sized for.
const ENTRIES: usize = 16_384;
/// Bytes of an entry besides its value.
const ENTRY_OVERHEAD: usize = 256;

/// The entries of all tables.
pub(super) struct DecodedFiles(Cache<Digest, Decoded, ByMemory>);

#[derive(Clone)]
struct Decoded {
    value: Arc<dyn Any + Send + Sync>,
    bytes: u64,
}

impl Weighter<Digest, Decoded> for ByMemory {
    fn weight(&self, _: &Digest, decoded: &Decoded) -> u64 {
        decoded.bytes
    }
}

impl DecodedFiles {
    pub(super) fn new(bytes: u64) -> Arc<Self> {
        Arc::new(Self(index::cache(ENTRIES, bytes)))
    }
}

/// The entries of one revision. Each type of value has its own names.
#[derive(Clone)]
pub struct FileCache {
    all: Arc<DecodedFiles>,
    revision: u128,
}

impl FileCache {
    fn key<T: Any>(&self, name: &impl Hash) -> Digest {
        digest(&(TypeId::of::<T>(), self.revision, name))
    }

    pub(super) fn get<T: Any + Send + Sync>(&self, name: &impl Hash) -> Option<Arc<T>> {
        self.all.0.get(&self.key::<T>(name))?.value.downcast().ok()
    }

    pub(super) fn insert<T: Any + Send + Sync>(
        &self,
        name: &impl Hash,
        value: Arc<T>,
        bytes: usize,
    ) {
        let bytes = (bytes + ENTRY_OVERHEAD) as u64;
        self.all.0.insert(self.key::<T>(name), Decoded { value, bytes });
    }

    pub(super) fn remove<T: Any>(&self, name: &impl Hash) {
        self.all.0.remove(&self.key::<T>(name));
    }

    pub(super) fn revision(&self) -> u128 {
        self.revision
    }
}

/// Whether an overwrite of this key changes its table's revision. The store's own files are derived from the others.
pub(super) fn is_in_revision(key: &str) -> bool {
    (key.ends_with(".avro") || key.contains(".metadata.json")) && !key.contains("/.lakeport")
}

impl Files {
    /// Zero if no file was overwritten, or if these files are read without the cache.
    pub(super) fn revision(&self) -> u128 {
        self.cache.as_ref().map_or(0, FileCache::revision)
    }
}

impl TableReader {
    /// As [`Self::files_in`], with the cache of the table's present revision.
    pub(super) async fn cached_files_in(&self, table: TableRef) -> Result<Files, Error> {
        let mut listings = Vec::new();
        for (_, prefix) in table.all_locations() {
            listings.push(self.revision_under(&table, prefix));
        }
        let parts = try_join_all(listings).await.map_err(explain_store)?;
        let revision = parts.into_iter().fold(0, u128::wrapping_add);
        let cache = FileCache { all: Arc::clone(&self.deletes.decoded), revision };
        Ok(Files { cache: Some(cache), ..self.files_in(table) })
    }

    async fn revision_under(&self, table: &TableRef, prefix: &str) -> Result<u128, StoreError> {
        let mut revision = 0_u128;
        let mut note = |key: String, content: KeyContent| {
            if is_in_revision(&key) && table.contains(&key) {
                let hash = digest(&(key, content.since_order, content.crc64nvme));
                revision = revision.wrapping_add(u128::from_le_bytes(hash));
            }
        };
        match self.store.list_overwritten(&table.bucket, prefix, &mut note).await {
            Ok(()) | Err(StoreError::NotFound { .. }) => Ok(revision),
            Err(error) => Err(error),
        }
    }
}
