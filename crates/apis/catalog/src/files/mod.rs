//! Reading, caching, writing and deleting metadata files.
//!
//! A file never changes while a pointer refers to it, so a cached copy is valid until the pointer
//! moves. The cache key includes the revision of the pointer's row, because a table can be dropped
//! and registered again from a different file of the same name.

mod again;
mod cache;
mod encryption;
mod erase;
mod gzip;
mod loaded;
mod name;
mod read;
mod reader;

pub use again::again_if_gone;
pub use erase::{Eraser, delete_exact_version};
pub use loaded::Loaded;
pub(crate) use name::next_name;
pub(crate) use read::Origin;
pub use reader::MetadataReader;

use crate::error::{Error, Kind};
use crate::location::Location;
use crate::memory::{Memory, offload};
use bytes::Bytes;
use cache::MetadataCache;
use lakeport_iceberg_format::{TableMetadata, ViewMetadata};
use lakeport_object::{BucketHandle, DeleteItem, Engine, Exemption, PutRequest, body_of};
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey};
use std::slice::from_ref;
use std::sync::Arc;
use uuid::Uuid;

/// Access to metadata files, with a cache for tables and one for views.
pub(crate) struct MetadataFiles {
    engine: Engine,
    pub(crate) memory: Memory,
    tables: MetadataCache<TableMetadata>,
    views: MetadataCache<ViewMetadata>,
}

#[derive(Clone, Debug)]
pub(crate) struct NewFile {
    pub(crate) location: Location,
    pub(crate) text: Bytes,
    pub(crate) is_compressed: bool,
    pub(crate) exemption: Exemption,
    /// The files whose encryption it takes, the oldest first. `None` for a marker or a record of
    /// the catalog's own work.
    pub(crate) sources: Option<Vec<String>>,
}

impl NewFile {
    /// Adds the manifest lists of the current and the newest snapshot to its sources.
    pub(crate) fn inherit_from_snapshots(&mut self, table: &TableMetadata) {
        let sources = self.sources.get_or_insert_default();
        let newest = table.snapshots().iter().max_by_key(|s| s.timestamp_ms);
        let snapshots = [table.current_snapshot(), newest].into_iter().flatten();
        sources.extend(snapshots.filter_map(|s| s.manifest_list().map(str::to_owned)));
        sources.dedup();
    }
}

/// A written file, which must be deleted if its change is not committed.
pub(crate) struct Written {
    location: Location,
    version_id: Option<String>,
}

impl Written {
    pub(crate) fn new(location: Location, version_id: String) -> Self {
        Self { location, version_id: Some(version_id).filter(|id| !id.is_empty()) }
    }
}

impl MetadataFiles {
    pub(crate) fn new(engine: Engine, cache_bytes: u64) -> Self {
        Self {
            engine,
            memory: Memory::new(usize::try_from(cache_bytes).unwrap_or(usize::MAX)),
            tables: MetadataCache::new(cache_bytes),
            // Views are smaller and fewer than tables.
            views: MetadataCache::new(cache_bytes / 8),
        }
    }

    /// Opens the bucket of a warehouse. The ID distinguishes it from a later bucket of the same
    /// name. Fails with [`Kind::NoSuchWarehouse`] if the bucket was deleted.
    pub(crate) async fn bucket(&self, name: &str, id: u64) -> Result<BucketHandle, Error> {
        let gone = || {
            let message = format!("Warehouse does not exist: the bucket of {name} was deleted");
            Error::new(Kind::NoSuchWarehouse, message)
        };
        let bucket_name = BucketName::new(name).map_err(|_| gone())?;
        match self.engine.bucket(&bucket_name).await {
            Ok(bucket) if bucket.id.0 == id => Ok(bucket),
            Ok(_) | Err(lakeport_object::Error::NoSuchBucket { .. }) => Err(gone()),
            Err(error) => Err(Error::of_file(&error, name)),
        }
    }

    /// Loads the metadata of a table whose row has `revision`. Old metadata without a UUID gets
    /// `uuid`, which the catalog assigned at registration.
    pub(crate) async fn table(
        &self,
        bucket: &BucketHandle,
        file: &str,
        revision: u64,
        uuid: Uuid,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        if let Some(loaded) = self.tables.get(file, revision) {
            count_read("cache");
            return Ok(loaded);
        }
        let load = Box::pin(async {
            let loaded = self.read(bucket, file, Origin::Committed, TableMetadata::parse).await;
            self.with_uuid(loaded.map_err(damaged)?, || uuid).await
        });
        let loaded = self.tables.load(file, revision, load).await;
        self.measure();
        loaded
    }

    /// Gives old metadata a UUID, if it has none.
    pub(crate) async fn with_uuid(
        &self,
        loaded: Arc<Loaded<TableMetadata>>,
        uuid: impl FnOnce() -> Uuid,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        if loaded.metadata.uuid().is_some() {
            return Ok(loaded);
        }
        let uuid = uuid();
        let bytes = loaded.memory_bytes();
        let assign = move || Arc::new(Loaded::of_table(loaded.metadata.clone().with_uuid(uuid)));
        self.memory.run(bytes, assign).await
    }

    /// Loads the metadata of a view whose row has `revision`.
    pub(crate) async fn view(
        &self,
        bucket: &BucketHandle,
        file: &str,
        revision: u64,
    ) -> Result<Arc<Loaded<ViewMetadata>>, Error> {
        if let Some(loaded) = self.views.get(file, revision) {
            count_read("cache");
            return Ok(loaded);
        }
        let load = Box::pin(async {
            self.read(bucket, file, Origin::Committed, ViewMetadata::parse).await.map_err(damaged)
        });
        let loaded = self.views.load(file, revision, load).await;
        self.measure();
        loaded
    }

    /// Returns the table metadata that `derive` builds, through the cache.
    pub(crate) async fn derived_table(
        &self,
        name: &str,
        revision: u64,
        derive: impl Future<Output = Result<TableMetadata, Error>>,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        if let Some(loaded) = self.tables.get(name, revision) {
            return Ok(loaded);
        }
        let load = Box::pin(async {
            let metadata = derive.await?;
            // Its length is not known before it is written.
            let loaded = offload(usize::MAX, move || Loaded::of_table(metadata)).await?;
            Ok(Arc::new(loaded))
        });
        let loaded = self.tables.load(name, revision, load).await;
        self.measure();
        loaded
    }

    /// Caches the table metadata that this node has committed.
    pub(crate) fn keep_table(&self, file: &str, revision: u64, loaded: Arc<Loaded<TableMetadata>>) {
        self.tables.keep(file, revision, loaded);
        self.measure();
    }

    /// Caches the view metadata that this node has committed.
    pub(crate) fn keep_view(&self, file: &str, revision: u64, loaded: Arc<Loaded<ViewMetadata>>) {
        self.views.keep(file, revision, loaded);
        self.measure();
    }

    fn measure(&self) {
        let bytes = self.tables.bytes() + self.views.bytes();
        #[allow(clippy::cast_precision_loss, reason = "a gauge")]
        metrics::gauge!("lakeport_catalog_metadata_cache_bytes").set(bytes as f64);
    }

    /// Writes a file under a new name. It never overwrites an object.
    ///
    /// # Durability
    /// When `Ok`, the file is as durable as any other object. After an error the file may or may
    /// not exist, but nothing references it.
    pub(crate) async fn write(
        &self,
        bucket: &BucketHandle,
        file: &NewFile,
        owner: &str,
    ) -> Result<Written, Error> {
        let url = file.location.url();
        let body = if file.is_compressed {
            let text = file.text.clone();
            let compress = move || gzip::compress(&text);
            let compressed = self.memory.run(file.text.len(), compress).await?;
            let failed = |_| Error::new(Kind::Internal, "the metadata can't be compressed");
            compressed.map_err(failed)?.into()
        } else {
            file.text.clone()
        };
        let key = ObjectKey::new(file.location.key());
        let key = key.map_err(|error| Error::invalid(format!("{url}: {error}")))?;
        let mut request = PutRequest::new(bucket, key, owner, Some(body.len() as u64));
        request.meta.headers = vec![("content-type".into(), "application/json".into())];
        request.precondition.if_none_match_any = true;
        request.meta.encryption = encryption::of_new_file(&self.engine, bucket, file).await?;
        let put = self.engine.put_exempt(request, body_of(body), file.exemption);
        let committed = match put.await {
            Ok(committed) => committed,
            Err(error) => {
                if error.class() == ErrorClass::OutcomeUnknown {
                    // The file may exist, and nothing will ever reference it.
                    self.delete_files(bucket, from_ref(&file.location), owner).await;
                }
                return Err(Error::of_file(&error, &url));
            }
        };
        Ok(Written::new(file.location.clone(), committed.version_id))
    }

    /// Deletes the files of a change that was definitely not committed. Failures are only logged,
    /// because a leftover file merely takes space.
    pub(crate) async fn discard(&self, bucket: &BucketHandle, files: Vec<Written>, owner: &str) {
        let items = files.into_iter().filter_map(|file| {
            Some(DeleteItem::new(ObjectKey::new(file.location.key()).ok()?, file.version_id))
        });
        self.delete(bucket, items.collect(), owner).await;
    }

    /// Deletes files with all their versions, such as metadata files that have expired from a
    /// table's log.
    pub(crate) async fn delete_files(
        &self,
        bucket: &BucketHandle,
        files: &[Location],
        owner: &str,
    ) {
        let items = files.iter().filter_map(|location| {
            Some(DeleteItem::new(ObjectKey::new(location.key()).ok()?, None))
        });
        self.delete(bucket, items.collect(), owner).await;
    }

    async fn delete(&self, bucket: &BucketHandle, items: Vec<DeleteItem>, owner: &str) {
        let eraser = Eraser { engine: &self.engine, bucket, owner };
        let failed = |error: lakeport_object::Error| {
            tracing::warn!(%error, bucket = %bucket.name, "a metadata file can't be deleted");
        };
        let is_kept = |item: &DeleteItem| item.version_id.is_none() && eraser.keeps_versions();
        let (kept, items): (Vec<_>, Vec<_>) = items.into_iter().partition(is_kept);
        for item in kept {
            if let Err(error) = eraser.file(item.key.as_str(), 0..=u64::MAX).await {
                failed(error);
            }
        }
        for items in items.chunks(DELETED_AT_ONCE) {
            let outcomes = self.engine.delete_many(bucket, items.to_vec(), owner).await;
            let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error)]);
            outcomes.into_iter().filter_map(Result::err).for_each(failed);
        }
    }
}

/// The engine's limit for one batch delete.
const DELETED_AT_ONCE: usize = 1_000;

/// A file that a pointer refers to was valid when it was committed, so a failure to load it is a
/// server error and not the client's.
fn damaged(error: Error) -> Error {
    match error.kind {
        Kind::NoSuchFile => {
            let message = format!(
                "the current metadata file is missing; register an earlier one with overwrite. {}",
                error.message
            );
            Error::new(Kind::Gone, message)
        }
        Kind::Invalid | Kind::Malformed => {
            tracing::error!(%error, "the metadata of a table or view is damaged");
            Error::new(Kind::Internal, error.message)
        }
        _ => error,
    }
}

fn count_read(from: &'static str) {
    metrics::counter!("lakeport_catalog_metadata_reads_total", "from" => from).increment(1);
}
