//! Caches the files of stored manifests and of file indexes, so that a node need not decode them twice.

use crate::converted::{Contents, KnownBatches, Manifest};
use lakeport_iceberg_format::ListedManifest;
use lakeport_table_read::low_level::{Cancel, SHOW_DEADLINE};
use lakeport_table_read::{Error, TableReader, TableRef};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;

/// No entry becomes stale: a manifest's URI has the unique id of its conversion, and the other keys have a layout.
pub(crate) struct ConvertedCache {
    /// The cache key is the URI of a manifest, or the name of a version that has no stored conversion.
    contents: Cache<String, Arc<Contents>, ByMemory>,
    /// The cache key is the folder of a table's conversions with their [`crate::converted::ConvertedTable::naming`].
    pub(crate) batches: Cache<String, Arc<KnownBatches>, ByMemory>,
}

#[derive(Clone)]
pub(crate) struct ByMemory;

impl Weighter<String, Arc<Contents>> for ByMemory {
    fn weight(&self, key: &String, contents: &Arc<Contents>) -> u64 {
        (256 + key.len() + contents.memory()) as u64
    }
}

impl Weighter<String, Arc<KnownBatches>> for ByMemory {
    fn weight(&self, key: &String, batches: &Arc<KnownBatches>) -> u64 {
        (256 + key.len() + batches.memory()) as u64
    }
}

impl ConvertedCache {
    pub(crate) fn new(table_cache_bytes: u64) -> Self {
        // Few expected items give a single shard.
        Self {
            contents: Cache::with_weighter(32, table_cache_bytes / 8, ByMemory),
            batches: Cache::with_weighter(32, table_cache_bytes / 16, ByMemory),
        }
    }

    pub(crate) fn insert(&self, manifests: &[Manifest]) {
        for manifest in manifests {
            self.contents.insert(manifest.uri().to_owned(), Arc::clone(&manifest.contents));
        }
    }

    pub(crate) fn remove(&self, manifests: &[Manifest]) {
        for manifest in manifests {
            self.contents.remove(manifest.uri());
        }
    }

    /// Returns the files under a key, or else finds them with `read`.
    pub(crate) async fn files(
        &self,
        key: &str,
        read: impl Future<Output = Result<Contents, Error>>,
    ) -> Result<Arc<Contents>, Error> {
        self.contents.get_or_insert_async(key, Box::pin(async { read.await.map(Arc::new) })).await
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
            reader.run_blocking(SHOW_DEADLINE, decode).await
        };
        let contents = self.files(&listed.manifest.path, read).await?;
        Ok(Manifest::new(listed, contents))
    }
}
