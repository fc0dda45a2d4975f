//! Metadata files: read through a cache, written once, deleted when nobody can need them.
//!
//! A file that a pointer leads to never changes, so what was read of it is right for as long as the
//! pointer stays. The cache goes by the pointer's row and its revision: a table that was dropped and
//! registered again over a file of the same name is another one.

mod again;
mod encryption;
mod erase;
mod name;
mod packing;
mod workers;

pub(crate) use again::again_if_gone;
pub use erase::{Eraser, this_very};
pub(crate) use name::next_name;
pub(crate) use workers::Workers;

use crate::error::{Error, Kind};
use crate::place::Place;
use bytes::Bytes;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, TableMetadata, ViewMetadata};
use lakeport_object::{
    BucketHandle, DeleteItem, Engine, Exemption, GetRequest, PutRequest, body_of,
};
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::slice::from_ref;
use std::sync::Arc;
use uuid::Uuid;

/// Parsed metadata takes about four times its text, which is kept too.
const MEMORY_PER_TEXT: u64 = 5;

/// Tables that the cache makes room for at its start; it grows.
const CACHED_FILES: usize = 10_000;

/// Metadata that was read, with its text for answers.
pub struct Loaded<T> {
    /// The parsed metadata.
    pub metadata: T,
    pub(crate) json: Bytes,
}

impl Loaded<TableMetadata> {
    /// Metadata that is in no file yet.
    pub(crate) fn of_table(metadata: TableMetadata) -> Self {
        let json = metadata.to_json().into();
        Self { metadata, json }
    }
}

impl Loaded<ViewMetadata> {
    /// Metadata that is in no file yet.
    pub(crate) fn of_view(metadata: ViewMetadata) -> Self {
        let json = metadata.to_json().into();
        Self { metadata, json }
    }
}

/// Names a state of a pointer: the file, and the revision of the row that led to it.
type Key = (String, u64);

type Files<T> = Cache<Key, Arc<Loaded<T>>, ByMemory>;

#[derive(Clone)]
struct ByMemory;

impl<T> Weighter<Key, Arc<Loaded<T>>> for ByMemory {
    fn weight(&self, (file, _): &Key, loaded: &Arc<Loaded<T>>) -> u64 {
        (file.len() + loaded.json.len()) as u64 * MEMORY_PER_TEXT
    }
}

/// The files, and what is remembered of them.
pub(crate) struct MetadataFiles {
    engine: Engine,
    workers: Workers,
    tables: Files<TableMetadata>,
    views: Files<ViewMetadata>,
}

/// A file to be written.
#[derive(Clone, Debug)]
pub(crate) struct NewFile {
    pub(crate) place: Place,
    pub(crate) text: Bytes,
    pub(crate) is_packed: bool,
    pub(crate) exemption: Exemption,
    /// The files whose encryption it takes, the oldest first. `None` for a marker or a record of the catalog's own work.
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

/// A file that was written, to be deleted when no pointer will lead to it.
pub(crate) struct Written {
    place: Place,
    version_id: Option<String>,
}

impl Written {
    pub(crate) fn new(place: Place, version_id: String) -> Self {
        Self { place, version_id: Some(version_id).filter(|id| !id.is_empty()) }
    }
}

impl MetadataFiles {
    pub(crate) fn new(engine: Engine, cache_bytes: u64) -> Self {
        Self {
            engine,
            workers: Workers::new(cache_bytes / 4),
            tables: Cache::with_weighter(CACHED_FILES, cache_bytes, ByMemory),
            // Views are small, and there are fewer.
            views: Cache::with_weighter(CACHED_FILES, cache_bytes / 8, ByMemory),
        }
    }

    pub(crate) fn workers(&self) -> &Workers {
        &self.workers
    }

    /// The bucket of a warehouse. One that was made later under the same name is another bucket.
    ///
    /// # Errors
    /// [`Kind::NoSuchWarehouse`] when it is gone.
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

    /// The metadata of a table whose pointer has this revision. Old tables that were registered without
    /// an identity get the one that the catalog gave them.
    pub(crate) async fn table(
        &self,
        bucket: &BucketHandle,
        file: &str,
        revision: u64,
        uuid: Uuid,
    ) -> Result<Arc<Loaded<TableMetadata>>, Error> {
        let key = (file.to_owned(), revision);
        if let Some(loaded) = self.tables.get(&key) {
            count_read("cache");
            return Ok(loaded);
        }
        let loaded = self.read(bucket, file, TableMetadata::parse).await;
        let loaded = loaded.map_err(damaged)?;
        let loaded = match loaded.metadata.uuid() {
            Some(_) => loaded,
            None => Arc::new(Loaded::of_table(loaded.metadata.clone().with_uuid(uuid))),
        };
        self.tables.insert(key, Arc::clone(&loaded));
        self.measure();
        Ok(loaded)
    }

    /// The metadata of a view, likewise.
    pub(crate) async fn view(
        &self,
        bucket: &BucketHandle,
        file: &str,
        revision: u64,
    ) -> Result<Arc<Loaded<ViewMetadata>>, Error> {
        let key = (file.to_owned(), revision);
        if let Some(loaded) = self.views.get(&key) {
            count_read("cache");
            return Ok(loaded);
        }
        let loaded = self.read(bucket, file, ViewMetadata::parse).await;
        let loaded = loaded.map_err(damaged)?;
        self.views.insert(key, Arc::clone(&loaded));
        self.measure();
        Ok(loaded)
    }

    /// Remembers what a commit of this node wrote.
    pub(crate) fn keep_table(&self, file: &str, revision: u64, loaded: Arc<Loaded<TableMetadata>>) {
        self.tables.insert((file.to_owned(), revision), loaded);
        self.measure();
    }

    /// Remembers a view, likewise.
    pub(crate) fn keep_view(&self, file: &str, revision: u64, loaded: Arc<Loaded<ViewMetadata>>) {
        self.views.insert((file.to_owned(), revision), loaded);
        self.measure();
    }

    fn measure(&self) {
        let bytes = self.tables.weight() + self.views.weight();
        #[allow(clippy::cast_precision_loss, reason = "a gauge")]
        metrics::gauge!("lakeport_catalog_metadata_cache_bytes").set(bytes as f64);
    }

    /// Reads a file whoever wrote it, past the cache.
    ///
    /// # Errors
    /// It is not there, too long, or not what it should be.
    pub(crate) async fn read<T: Send + 'static>(
        &self,
        bucket: &BucketHandle,
        file: &str,
        parse: fn(&[u8]) -> Result<T, lakeport_iceberg_format::Error>,
    ) -> Result<Arc<Loaded<T>>, Error> {
        let place = Place::parse(file)?;
        let key = ObjectKey::new(place.key());
        let key = key.map_err(|error| Error::invalid(format!("{file}: {error}")))?;
        let failed = |error: lakeport_object::Error| Error::of_file(&error, file);
        let answer = self.engine.get(&GetRequest::new(bucket, key)).await;
        let body = answer.map_err(failed)?.body;
        if body.remaining() > METADATA_BYTES_MAX as u64 {
            return Err(Error::invalid(format!("metadata file {file} is too large")));
        }
        let bytes = body.collect(METADATA_BYTES_MAX as u64).await.map_err(failed)?;
        count_read("store");
        // Nobody knows how long a packed file is before it is unpacked. Metadata shrinks to a tenth.
        let is_packed = packing::is_packed(&bytes);
        let text_bytes = bytes.len() * if is_packed { 10 } else { 1 };
        let read = move || -> Result<Loaded<T>, Error> {
            let json = match is_packed {
                true => packing::unpack(&bytes)?.into(),
                false => bytes,
            };
            let metadata = parse(&json)?;
            Ok(Loaded { metadata, json })
        };
        let loaded = self.workers.run(text_bytes, read).await?;
        let named = |error: Error| Error::invalid(format!("{file}: {}", error.message));
        Ok(Arc::new(loaded.map_err(named)?))
    }

    /// Writes a file under a name that was never used.
    ///
    /// # Durability
    /// When `Ok`, the file is as durable as every object.
    ///
    /// # Errors
    /// It is not there then, or nobody knows; nothing leads to it in any case.
    pub(crate) async fn write(
        &self,
        bucket: &BucketHandle,
        file: &NewFile,
        owner: &str,
    ) -> Result<Written, Error> {
        let url = file.place.url();
        let body = match file.is_packed {
            false => file.text.clone(),
            true => {
                let text = file.text.clone();
                let pack = move || packing::pack(&text);
                let packed = self.workers.run(file.text.len(), pack).await?;
                let failed = |_| Error::new(Kind::Internal, "the metadata can't be compressed");
                packed.map_err(failed)?.into()
            }
        };
        let key = ObjectKey::new(file.place.key());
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
                    // It may be there, and nothing will ever lead to it.
                    self.delete_places(bucket, from_ref(&file.place), owner).await;
                }
                return Err(Error::of_file(&error, &url));
            }
        };
        Ok(Written::new(file.place.clone(), committed.version_id))
    }

    /// Deletes files that were written for a change that surely was not made. One that can't be deleted
    /// only takes space.
    pub(crate) async fn discard(&self, bucket: &BucketHandle, files: Vec<Written>, owner: &str) {
        let items = files.into_iter().filter_map(|file| {
            Some(DeleteItem::new(ObjectKey::new(file.place.key()).ok()?, file.version_id))
        });
        self.delete(bucket, items.collect(), owner).await;
    }

    /// Deletes files by their places: earlier metadata that the table's owner wants gone.
    pub(crate) async fn delete_places(&self, bucket: &BucketHandle, files: &[Place], owner: &str) {
        let items = files
            .iter()
            .filter_map(|place| Some(DeleteItem::new(ObjectKey::new(place.key()).ok()?, None)));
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

/// What the engine takes at once.
const DELETED_AT_ONCE: usize = 1_000;

/// A file that a pointer leads to was good once: if it is not, that is no fault of the client.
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
