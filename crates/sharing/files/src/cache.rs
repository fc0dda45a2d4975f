//! The cache's objects in its hidden bucket. Format: `docs/internals/formats/rewrite-cache.md`.

use crate::entry::{Entry, StoredEntry};
use futures::{StreamExt, TryStreamExt};
use lakeport_gateway::Gateway;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::TableSource;
use lakeport_object::{
    BodyStream, BucketHandle, Committed, CreateBucket, Engine, Error as ObjectError, EtagHash,
    GetRequest, ObjectInfo, Precondition, PutRequest, RangeSpec, Sse, Versioning, body_of,
};
use lakeport_sharing_policy::internal;
use lakeport_table_read::{Body, Error, StoreError};
use lakeport_types::{BucketName, ErrorClass, HasClass, ObjectKey};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;
use uuid::Uuid;

/// The rewritten files, and packs of them.
pub const FILES: &str = "files/";

/// An [`Entry`] for each, which outlives it.
pub const ENTRIES: &str = "entries/";

/// The rewrites that a node is working on.
pub(crate) const LEASES: &str = "leases/";

/// The segments of saved mappings.
pub(crate) const MAPPINGS: &str = "mappings/";

/// An object among a table's [`ENTRIES`] that is deleted whenever one of them is. Saved mappings are named after its ETag.
pub(crate) const GENERATION: &str = "generation";

/// Owns the bucket and its objects.
pub(crate) const OWNER: &str = "lakeport";

/// An entry that is listed at this age is written again, so that it outlives the URL.
pub(crate) const ENTRY_REFRESH: Duration = Duration::from_secs(24 * 3_600);

/// How long a node writes nothing after the store could not take a write. Each attempt may wait for a timeout.
const WRITE_PAUSE: Duration = Duration::from_secs(5);

/// Objects of one page of a listing, and of one deletion.
pub(crate) const PAGE: u16 = 1_000;

/// The cluster's cache, as one node reaches it.
pub struct Cache {
    pub engine: Engine,
    pub gateway: Arc<Gateway>,
    pub usage: Usage,
    /// When a write last failed for lack of space or of a quorum.
    pub write_failed: Mutex<Option<Instant>>,
    /// Number of erasures that this node has begun.
    pub n_erasures: AtomicU64,
}

#[derive(Default)]
pub struct Usage(pub(crate) tokio::sync::Mutex<Option<Estimate>>);

impl Usage {
    /// Drops the estimate, after files were deleted other than by eviction.
    pub async fn forget(&self) {
        *self.0.lock().await = None;
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Estimate {
    /// Bytes at the last listing.
    pub(crate) listed: u64,
    /// Bytes that this node has written since.
    pub(crate) written: u64,
}

/// The folder of a table's objects, in [`FILES`], [`ENTRIES`] and [`LEASES`].
pub fn folder_of(source: &TableSource) -> String {
    match source {
        TableSource::Delta { bucket, location, .. } => {
            let hash = blake3::hash(format!("{bucket}/{location}").as_bytes());
            format!("delta.{}/", &hash.to_hex()[..32])
        }
        TableSource::Uniform(source) => {
            let uuid = source.uuid.unwrap_or_default();
            format!("iceberg.{uuid}.{}/", source.warehouse)
        }
    }
}

/// The name of a table's rewritten file, of its entry and of its lease.
pub fn name_of(source: &TableSource, id: &str) -> String {
    format!("{}{id}", folder_of(source))
}

/// The warehouse and the UUID of the Iceberg table that has a folder.
pub(crate) fn iceberg_table_of(folder: &str) -> Option<(&str, Uuid)> {
    let table = folder.strip_prefix("iceberg.")?.strip_suffix('/')?;
    let (uuid, warehouse) = table.split_once('.')?;
    Some((warehouse, uuid.parse().ok()?))
}

/// A fault of the cache says nothing about the table.
pub fn unavailable(error: impl std::fmt::Display) -> Error {
    let what = format!("the rewrite cache: {error}");
    StoreError::Unavailable { what }.into()
}

/// Returns the error for a generated file that can no longer be served.
pub fn gone(name: &str) -> Error {
    let key = name.to_owned();
    StoreError::NotFound { key }.into()
}

fn if_found<T>(result: Result<T, ObjectError>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.class() == ErrorClass::NotFound => Ok(None),
        Err(error) => Err(unavailable(error)),
    }
}

pub(crate) fn stored_entry(info: &ObjectInfo) -> StoredEntry {
    let key_id = info.encryption.as_ref().map(|encryption| encryption.bucket_key_id.to_vec());
    StoredEntry { written: info.modified, key_id }
}

fn key(folder: &str, id: &str) -> Result<ObjectKey, Error> {
    ObjectKey::new(format!("{folder}{id}")).map_err(internal)
}

fn bucket_name() -> Result<BucketName, Error> {
    BucketName::stored(BucketName::REWRITE_CACHE).map_err(internal)
}

impl Cache {
    pub fn new(engine: Engine, gateway: Arc<Gateway>) -> Self {
        Self {
            engine,
            gateway,
            usage: Usage::default(),
            write_failed: Mutex::default(),
            n_erasures: AtomicU64::new(0),
        }
    }

    /// Returns a number that changes with each erasure. Whatever is derived from entries is valid only while it stays the same.
    pub fn n_erasures(&self) -> u64 {
        self.n_erasures.load(Relaxed)
    }

    /// The most bytes of rewritten files.
    pub async fn limit(&self) -> Result<u64, Error> {
        let view = self.gateway.metadata().control(Freshness::Confirmed).await;
        Ok(lakeport_settings::SHARING_REWRITE_CACHE.get(&view.map_err(unavailable)?))
    }

    /// `None` until something is rewritten.
    pub async fn existing_bucket(&self) -> Result<Option<BucketHandle>, Error> {
        if_found(self.engine.bucket(&bucket_name()?).await)
    }

    /// Returns the bucket, and creates it if there is none.
    pub(crate) async fn bucket(&self) -> Result<BucketHandle, Error> {
        if let Some(bucket) = self.existing_bucket().await? {
            return Ok(bucket);
        }
        let request = CreateBucket {
            name: bucket_name()?,
            owner: OWNER.to_owned(),
            versioning: Versioning::Unversioned,
            tags: Vec::new(),
            object_lock: false,
        };
        match self.engine.create_bucket(request).await {
            Err(ObjectError::BucketExists { .. }) => self.engine.bucket(&bucket_name()?).await,
            created => created,
        }
        .map_err(unavailable)
    }

    pub async fn head(&self, folder: &str, id: &str) -> Result<Option<ObjectInfo>, Error> {
        let Some(bucket) = self.existing_bucket().await? else {
            return Ok(None);
        };
        let request = GetRequest::new(&bucket, key(folder, id)?);
        Ok(if_found(self.engine.head(&request).await)?.map(|head| head.info))
    }

    /// Reads a range of an object, or all of it if the range is empty.
    pub async fn get(
        &self,
        folder: &str,
        id: &str,
        range: Range<u64>,
    ) -> Result<Option<(ObjectInfo, Body)>, Error> {
        let Some(bucket) = self.existing_bucket().await? else {
            return Ok(None);
        };
        let mut request = GetRequest::new(&bucket, key(folder, id)?);
        if !range.is_empty() {
            request = request.with_range(RangeSpec::FromTo(range.start, range.end - 1));
        }
        let failed = |error: ObjectError| StoreError::Unavailable { what: error.to_string() };
        let answer = match self.engine.get(&request).await {
            // As after a restore of metadata: what has lost its bytes is written again.
            Err(error) if error.class() == ErrorClass::Corruption => {
                tracing::warn!(%error, "dropping a damaged object of the rewrite cache");
                self.delete(folder, id).await?;
                None
            }
            // Its master key is missing. If the source has the same one, the rewrite says so.
            Err(ObjectError::Kms(_)) => None,
            answer => if_found(answer)?,
        };
        Ok(answer.map(|answer| (answer.info, answer.body.map_err(failed).boxed())))
    }

    /// `None` if the precondition does not hold.
    pub async fn put(
        &self,
        folder: &str,
        id: &str,
        precondition: Precondition,
        encryption: Option<Sse>,
        size: Option<u64>,
        body: BodyStream,
    ) -> Result<Option<Committed>, Error> {
        let failed = *self.write_failed.lock();
        if failed.is_some_and(|at| at.elapsed() < WRITE_PAUSE) {
            return Err(unavailable("a recent write failed"));
        }
        let bucket = self.bucket().await?;
        let mut request = PutRequest::new(&bucket, key(folder, id)?, OWNER, size);
        (request.precondition, request.meta.encryption) = (precondition, encryption);
        request.checks.etag_hash = EtagHash::Blake3;
        match self.engine.put(request, body).await {
            Ok(committed) => Ok(Some(committed)),
            Err(ObjectError::PreconditionFailed | ObjectError::NoSuchKey { .. }) => Ok(None),
            Err(error) => {
                if let ObjectError::OutOfSpace
                | ObjectError::Unavailable { .. }
                | ObjectError::OutcomeUnknown { .. } = error
                {
                    tracing::warn!(%error, "the rewrite cache can't be written; files are rewritten for each read");
                    *self.write_failed.lock() = Some(Instant::now());
                }
                Err(unavailable(error))
            }
        }
    }

    pub async fn delete(&self, folder: &str, id: &str) -> Result<(), Error> {
        Box::pin(self.delete_keys(&[format!("{folder}{id}")])).await.map(drop)
    }

    /// An entry and its age. One that can't be parsed is written again.
    pub async fn entry(&self, id: &str) -> Result<Option<(Entry, Duration)>, Error> {
        let Some((info, body)) = self.get(ENTRIES, id, 0..0).await? else {
            return Ok(None);
        };
        let pieces: Vec<_> = body.try_collect().await?;
        let entry: Option<Entry> = serde_json::from_slice(&pieces.concat()).ok();
        let stored = Some(stored_entry(&info));
        Ok(entry.map(|entry| (Entry { stored, ..entry }, self.age(&info))))
    }

    /// Stores an entry. Its statistics have values of the table, so it is encrypted like its file.
    pub(crate) async fn put_entry(
        &self,
        id: &str,
        entry: &Entry,
        encryption: Option<Sse>,
    ) -> Result<(), Error> {
        // Nodes remember listed entries until one is deleted, so no overwrite may change a file's URL.
        if Box::pin(self.entry(id)).await?.is_some_and(|(old, _)| old.etag != entry.etag) {
            Box::pin(self.delete(ENTRIES, id)).await?;
        }
        let text = serde_json::to_vec(entry).map_err(internal)?;
        let size = Some(text.len() as u64);
        let always = Precondition::default();
        let put = self.put(ENTRIES, id, always, encryption, size, body_of(text));
        put.await.map(drop)
    }

    /// Writes random bytes under a precondition, so that each write has another ETag. Returns whether the precondition held.
    pub(crate) async fn put_nonce(
        &self,
        folder: &str,
        id: &str,
        precondition: Precondition,
    ) -> Result<bool, Error> {
        let nonce = self.gateway.random().uuid_bytes().to_vec();
        let size = Some(nonce.len() as u64);
        let put = self.put(folder, id, precondition, None, size, body_of(nonce));
        Ok(put.await?.is_some())
    }

    /// Takes or renews the lease of a rewrite, under a precondition.
    pub(crate) async fn lease(&self, id: &str, precondition: Precondition) -> Result<bool, Error> {
        self.put_nonce(LEASES, id, precondition).await
    }

    pub fn age(&self, object: &ObjectInfo) -> Duration {
        let now = self.gateway.clock().wall();
        Duration::from_millis(now.0.saturating_sub(object.modified.0))
    }
}

/// Converts the failure of a rewrite into that of a body, which no recipient is told.
pub fn store_error(error: Error) -> StoreError {
    match error {
        Error::Store(error) => error,
        other => StoreError::Unavailable { what: other.to_string() },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_of_format_2_keep_their_form() {
        let golden = include_str!("../tests/data/v1/entry-format-2.json").trim_end();
        let entry: Entry = serde_json::from_str(golden).unwrap();
        assert_eq!(entry.format, 2);
        assert_eq!(serde_json::to_string(&entry).unwrap(), golden);
    }

    #[test]
    fn entries_of_format_1_name_their_source_object_and_pack() {
        let parse = |golden| serde_json::from_str::<Entry>(golden).unwrap();
        let entry = parse(include_str!("../tests/data/v1/entry-with-object.json"));
        assert_eq!(entry.format, 0);
        assert_eq!(entry.object.identity, 42);
        let packed = parse(include_str!("../tests/data/v1/entry-in-pack.json"));
        assert_eq!(packed.pack.unwrap().offset, 5_678);
    }

    #[test]
    fn a_folder_names_its_iceberg_table() {
        let uuid = Uuid::from_u128(7);
        let source = TableSource::Uniform(lakeport_metadata::control::IcebergSource {
            warehouse: "a.lake".to_owned(),
            namespace: Vec::new(),
            table: "t".to_owned(),
            uuid: Some(uuid),
            leave_out_columns: false,
            shared_revision: 0,
        });
        let folder = folder_of(&source);
        assert_eq!(folder, format!("iceberg.{uuid}.a.lake/"));
        assert_eq!(iceberg_table_of(&folder), Some(("a.lake", uuid)));
        assert_eq!(iceberg_table_of("delta.00/"), None);
    }

    #[test]
    fn an_entry_without_its_source_object_counts_as_absent() {
        let golden = include_str!("../tests/data/v1/entry.json");
        assert!(serde_json::from_str::<Entry>(golden).is_err());
    }
}
