//! Caches the files of stored manifests, so that a node need not decode one twice.

use crate::converted::{Contents, Manifest};
use lakeport_iceberg_format::ListedManifest;
use lakeport_table_read::low_level::{Cancel, SHOW_DEADLINE};
use lakeport_table_read::{Error, TableReader, TableRef};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// The capacity, which is enough for four million files.
const CACHE_BYTES: u64 = 64 << 20;

/// The cache key is a manifest's URI. It contains the unique id of a conversion, so an entry never becomes stale.
pub(crate) struct ConvertedCache(Cache<String, Arc<Contents>, ByMemory>);

#[derive(Clone)]
struct ByMemory;

impl Weighter<String, Arc<Contents>> for ByMemory {
    fn weight(&self, uri: &String, contents: &Arc<Contents>) -> u64 {
        (256 + uri.len() + contents.memory()) as u64
    }
}

impl ConvertedCache {
    pub(crate) fn new() -> Self {
        // Few expected items give a single shard.
        Self(Cache::with_weighter(32, CACHE_BYTES, ByMemory))
    }

    pub(crate) fn insert(&self, manifests: &[Manifest]) {
        for manifest in manifests {
            self.0.insert(manifest.uri().to_owned(), Arc::clone(&manifest.contents));
        }
    }

    pub(crate) fn remove(&self, manifests: &[Manifest]) {
        for manifest in manifests {
            self.0.remove(manifest.uri());
        }
    }

    /// Returns a stored manifest of `table` with its files.
    pub(super) async fn manifest(
        &self,
        reader: &TableReader,
        table: &TableRef,
        listed: ListedManifest,
    ) -> Result<Manifest, Error> {
        let read = async {
            let files = reader.files_in(table.clone());
            let listed = listed.clone();
            let decode = move |cancel: &Cancel| Contents::read(&files.until(cancel), &listed);
            reader.run_blocking(SHOW_DEADLINE, decode).await.map(Arc::new)
        };
        let contents = self.0.get_or_insert_async(&listed.manifest.path, Box::pin(read)).await?;
        Ok(Manifest::new(listed, contents))
    }
}
