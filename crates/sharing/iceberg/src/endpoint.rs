//! The state of the Iceberg endpoint on one node.

use crate::delta::ConvertedCache;
use crate::generated::Generated;
use crate::listings::Listings;
use crate::opened::RecentlyOpened;
use crate::served::{
    CopyListCache, HistoryCache, ManifestCache, ServedCache, new_cache, new_copy_list_cache,
    new_history_cache, new_manifest_cache,
};
use async_trait::async_trait;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, RetainedFiles};
use lakeport_fair_queue::FairQueue;
use lakeport_gateway::Gateway;
use lakeport_object::{BucketHandle, Engine};
use lakeport_sharing_pipeline::Pipeline;
use lakeport_table_read::TableReader;
use std::sync::Arc;

/// How many Delta tables are converted to Iceberg concurrently. Each conversion occupies one of the
/// threads that read tables for recipients, for up to a minute.
const CONVERSIONS_AT_ONCE: usize = 2;

pub(crate) struct Endpoint {
    pub(crate) catalog: Arc<CatalogApi>,
    pub(crate) pipeline: Arc<Pipeline>,
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) engine: Engine,
    pub(crate) reader: Arc<TableReader>,
    /// Limits concurrent conversions of shared tables.
    pub(crate) conversions: FairQueue,
    /// Caches the file lists of snapshots that are shared without history.
    pub(crate) served: ServedCache,
    /// Caches the files of those snapshots' manifests, so that the next snapshot reads only its new ones.
    pub(crate) manifests: ManifestCache,
    /// Caches the lists of those manifests' copies.
    pub(crate) copy_lists: CopyListCache,
    /// Caches what is known of the converted versions of Delta tables.
    pub(crate) converted: ConvertedCache,
    /// Remembers the files that credentials have just opened.
    pub(crate) recently_opened: RecentlyOpened,
    /// Caches the file lists of tables that are shared with all their history.
    pub(crate) histories: HistoryCache,
    /// Holds the manifests that could not be written to the store.
    pub(crate) generated: Generated,
    /// Caches the manifests of copies and of chains, and the replacements of versions.
    pub(crate) listings: Arc<Listings>,
}

impl Endpoint {
    pub(crate) fn new(catalog: Arc<CatalogApi>, pipeline: Arc<Pipeline>) -> Self {
        Self {
            gateway: Arc::clone(catalog.gateway()),
            engine: catalog.engine().clone(),
            reader: Arc::clone(catalog.reader()),
            conversions: FairQueue::new("iceberg_conversions", CONVERSIONS_AT_ONCE),
            served: new_cache(),
            manifests: new_manifest_cache(catalog.reader().cache_bytes()),
            copy_lists: new_copy_list_cache(catalog.reader().cache_bytes()),
            converted: ConvertedCache::new(catalog.reader().cache_bytes()),
            recently_opened: RecentlyOpened::new(),
            histories: new_history_cache(),
            generated: Generated::new(),
            listings: Arc::new(Listings::new(Arc::clone(&pipeline))),
            catalog,
            pipeline,
        }
    }
}

#[async_trait]
impl RetainedFiles for Endpoint {
    async fn release_unpromised(&self, bucket: &BucketHandle, prefix: &str) -> Result<(), Error> {
        let released = self.pipeline.history.retention.release_unpromised(bucket, prefix).await;
        let failed =
            |error| Error::new(Kind::NotNow, format!("retained files may remain: {error}"));
        released.map(drop).map_err(failed)
    }
}
