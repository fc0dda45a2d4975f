//! The object store of tables: memory for tests, a node's engine in `lakeport-table-store`, and an S3 client in `lakeport-cli`.

mod content;
mod local_file;
mod memory;
mod payload;
mod reads;
mod tails;

pub use content::Content;
pub use local_file::{LocalFile, LocalReader};
pub use memory::MemoryTableStore;
pub use payload::Payload;
pub(crate) use reads::ObjectReads;

use crate::table_ref::TableRef;
use crate::worker::NodeLink;
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use lakeport_kms::{EncryptionConflict, EncryptionTarget, SourceEncryption};
pub use lakeport_proto::index::Content as KeyContent;
use lakeport_proto::index::LogRevision;
use lakeport_types::{ErrorClass, HasClass, ReadView, TimestampMs};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// Most keys of one [`TableStore::delete_all`], as in S3.
pub const DELETE_KEYS_MAX: usize = 1_000;

/// Objects whose encryption is looked up at a time.
const HEADS_AT_ONCE: usize = 16;

/// Bytes of an object. An error ends them.
pub type Body = BoxStream<'static, Result<Bytes, StoreError>>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectFacts {
    pub key: String,
    /// Bytes.
    pub size: u64,
    /// When it was written: protocol data of Delta, so it must survive heal and replication.
    pub modified: TimestampMs,
    /// Differs between any two objects that were ever at this key.
    pub identity: u64,
}

impl ObjectFacts {
    /// The only content that its key is known to have held.
    pub fn content(&self, crc64nvme: Option<u64>) -> KeyContent {
        let since_order = self.identity;
        let since_ms = self.modified.0;
        KeyContent { since_order, since_ms, size: Some(self.size), crc64nvme }
    }
}

#[derive(Clone, Debug)]
pub struct ListFrom<'a> {
    pub bucket: &'a str,
    pub prefix: &'a str,
    /// Whether keys with a further slash after the prefix are included.
    pub is_recursive: bool,
    /// Only keys behind this one.
    pub after: &'a str,
    pub max: u32,
}

/// Objects in the order of their keys' bytes.
#[derive(Clone, Debug, Default)]
pub struct ListPage {
    pub objects: Vec<ObjectFacts>,
    /// Where the next page begins; `None` when there is no more.
    pub next_after: Option<String>,
    /// Of the Delta log that the prefix is in. It stays zero in a store that does not count.
    pub log_revision: LogRevision,
}

/// What a write does if its key exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteMode {
    /// It fails with [`StoreError::Exists`].
    Create,
    /// It replaces the object.
    Overwrite,
    /// The same for the status of a job, which is written even where the table's files are refused.
    Bookkeeping,
}

/// The store as tables see it. Reads are linearizable.
#[async_trait]
pub trait TableStore: Send + Sync + 'static {
    /// The same store for reads that also see retained objects; `None` if it has none.
    fn with_view(&self, _view: ReadView) -> Option<Arc<dyn TableStore>> {
        None
    }

    /// Whether it is a command's client of a server. What such a reader caches ends with the command, so it checks no master keys.
    fn is_remote(&self) -> bool {
        false
    }

    /// Whether the identities of objects at different keys rise in the order in which they were written.
    async fn has_write_order(&self, _bucket: &str) -> Result<bool, StoreError> {
        Ok(true)
    }

    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError>;

    /// What the key of an object has held, oldest first. The last entry is the object's own content.
    async fn contents(&self, bucket: &str, key: &str) -> Result<Vec<KeyContent>, StoreError> {
        Ok(vec![self.head(bucket, key).await?.content(None)])
    }

    /// Reports the current and retained objects under a prefix whose keys have held other bytes, each with its content.
    async fn list_overwritten(
        &self,
        _bucket: &str,
        _prefix: &str,
        _each: &mut (dyn FnMut(String, KeyContent) + Send),
    ) -> Result<(), StoreError> {
        Ok(())
    }

    /// An object and the bytes of `range` of it, which is cut at its end; all when there is none.
    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError>;

    /// Lists one page in one ordered scan.
    async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError>;

    async fn encryption(&self, bucket: &str, key: &str) -> Result<SourceEncryption, StoreError>;

    /// How these objects are encrypted. A missing one is left out: whoever reads it reports that.
    async fn encryption_of(
        &self,
        bucket: &str,
        keys: &[String],
    ) -> Result<SourceEncryption, StoreError> {
        let mut source = SourceEncryption::default();
        for keys in keys.chunks(HEADS_AT_ONCE) {
            let mut heads = FuturesUnordered::new();
            for key in keys {
                heads.push(self.encryption(bucket, key));
            }
            while let Some(found) = heads.next().await {
                match found {
                    Err(StoreError::NotFound { .. }) => {}
                    found => source.merge(found?),
                }
            }
        }
        Ok(source)
    }

    /// Checks, before the work is done, that an object derived from `source` can be written at a key.
    async fn check_write(
        &self,
        _bucket: &str,
        _key: &str,
        source: &SourceEncryption,
    ) -> Result<(), StoreError> {
        source.derive(&EncryptionTarget::default())?;
        Ok(())
    }

    /// Writes an object atomically, with the encryption that follows from [`Payload::source`].
    /// After [`StoreError::OutcomeUnknown`] the object may exist, or appear later.
    async fn write(
        &self,
        bucket: &str,
        key: &str,
        payload: Payload,
        mode: WriteMode,
    ) -> Result<(), StoreError>;

    /// Deletes up to [`DELETE_KEYS_MAX`] objects. A missing one is no error. After an error, some
    /// may remain.
    async fn delete_all(&self, bucket: &str, keys: &[String]) -> Result<(), StoreError>;

    /// Stores local files that are derived from `source` under new keys, and reports the bytes that
    /// are done to `progress`. Fails as [`TableStore::write`] does. If a key exists, the store
    /// either fails or replaces the object.
    async fn upload(
        &self,
        bucket: &str,
        files: &[(Content, String)],
        source: &SourceEncryption,
        progress: &(dyn Fn(u64) + Sync),
    ) -> Result<(), StoreError> {
        for (content, key) in files {
            let payload = content.payload().derived_from(source.clone());
            self.write(bucket, key, payload, WriteMode::Create).await?;
            progress(content.size());
        }
        Ok(())
    }

    /// A whole object of at most `limit` bytes. A larger one is [`StoreError::TooLarge`].
    async fn read_all(&self, bucket: &str, key: &str, limit: u64) -> Result<Bytes, StoreError> {
        let (_, _, body) = self.read(bucket, key, None).await?;
        Payload::stream(body).collect(key, limit).await
    }
}

/// The reading methods of a [`TableStore`]. A [`crate::TableReader`] keeps only this, so nothing that has a reader can write.
#[derive(Clone)]
pub struct ReadOnlyStore {
    store: Arc<dyn TableStore>,
    /// Has the files that `store` lacks.
    later: Option<Arc<dyn TableStore>>,
    /// In a worker, the node that serves its reads.
    pub(crate) node: Option<Arc<NodeLink>>,
}

impl ReadOnlyStore {
    pub fn new(store: Arc<dyn TableStore>) -> Self {
        Self { store, later: None, node: None }
    }

    #[must_use]
    pub fn with_view(&self, view: ReadView) -> Self {
        self.store.with_view(view).map_or_else(|| self.clone(), Self::new)
    }

    /// As [`Self::with_view`], but a key that had no object at the view's time has its later one: a tool that copies a
    /// table may write the log before the data files.
    #[must_use]
    pub fn for_files(&self, view: ReadView) -> Self {
        let now = TimestampMs(u64::MAX);
        let later = match view {
            ReadView::AsOf { at, .. } if at == now => None,
            ReadView::AsOf { removed_after, .. } | ReadView::UpTo { removed_after, .. } => {
                self.store.with_view(ReadView::AsOf { at: now, removed_after })
            }
            _ => None,
        };
        Self { later, ..self.with_view(view) }
    }

    /// The view of a folder's last Delta log has no end, so it shows another table once the folder is rebuilt. If that has
    /// happened, returns a view that ends with the table's own log.
    pub(crate) async fn ended_view(
        &self,
        table: &TableRef,
    ) -> Result<Option<ReadView>, StoreError> {
        let ReadView::AsOf { at: TimestampMs(u64::MAX), removed_after } = table.log_view else {
            return Ok(None);
        };
        let key = table.key("_delta_log/00000000000000000000.json");
        let mut at = TimestampMs(u64::MAX);
        loop {
            let view = ReadView::AsOf { at, removed_after };
            match self.with_view(view).head(&table.bucket, &key).await {
                Ok(first) if removed_after < first.modified && first.modified <= at => {
                    at = TimestampMs(first.modified.0 - 1);
                }
                Ok(_) | Err(StoreError::NotFound { .. }) => {
                    return Ok((view != table.log_view).then_some(view));
                }
                Err(error) => return Err(error),
            }
        }
    }

    pub async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        match (self.store.head(bucket, key).await, &self.later) {
            (Err(StoreError::NotFound { .. }), Some(later)) => later.head(bucket, key).await,
            (found, _) => found,
        }
    }

    pub(crate) async fn contents(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<Vec<KeyContent>, StoreError> {
        match (self.store.contents(bucket, key).await, &self.later) {
            (Err(StoreError::NotFound { .. }), Some(later)) => later.contents(bucket, key).await,
            (found, _) => found,
        }
    }

    pub(crate) async fn list_overwritten(
        &self,
        bucket: &str,
        prefix: &str,
        each: &mut (dyn FnMut(String, KeyContent) + Send),
    ) -> Result<(), StoreError> {
        self.store.list_overwritten(bucket, prefix, each).await
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.store.is_remote()
    }

    pub async fn has_write_order(&self, bucket: &str) -> Result<bool, StoreError> {
        self.store.has_write_order(bucket).await
    }

    pub async fn encryption(
        &self,
        bucket: &str,
        key: &str,
    ) -> Result<SourceEncryption, StoreError> {
        match (self.store.encryption(bucket, key).await, &self.later) {
            (Err(StoreError::NotFound { .. }), Some(later)) => later.encryption(bucket, key).await,
            (found, _) => found,
        }
    }

    pub async fn encryption_of(
        &self,
        bucket: &str,
        keys: &[String],
    ) -> Result<SourceEncryption, StoreError> {
        let mut source = self.store.encryption_of(bucket, keys).await?;
        if let Some(later) = &self.later {
            source.merge(later.encryption_of(bucket, keys).await?);
        }
        Ok(source)
    }

    pub async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        match (self.store.read(bucket, key, range.clone()).await, &self.later) {
            (Err(StoreError::NotFound { .. }), Some(later)) => later.read(bucket, key, range).await,
            (found, _) => found,
        }
    }

    pub async fn read_all(&self, bucket: &str, key: &str, limit: u64) -> Result<Bytes, StoreError> {
        match (self.store.read_all(bucket, key, limit).await, &self.later) {
            (Err(StoreError::NotFound { .. }), Some(later)) => {
                later.read_all(bucket, key, limit).await
            }
            (found, _) => found,
        }
    }

    pub async fn list(&self, request: &ListFrom<'_>) -> Result<ListPage, StoreError> {
        self.store.list(request).await
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum StoreError {
    #[error("there is no object '{key}'")]
    NotFound {
        /// Bucket and key.
        key: String,
    },
    /// The range lies behind the end.
    #[error("the range starts past the end of an object of {size} bytes")]
    Range {
        /// Bytes of the object.
        size: u64,
    },
    #[error("'{key}' has more than {limit} bytes")]
    TooLarge { key: String, limit: u64 },
    /// A conditional write found an object, or collided with another write.
    #[error("another writer created '{key}' first")]
    Exists { key: String },
    /// A write may or may not have taken effect.
    #[error("{what}")]
    OutcomeUnknown { what: String },
    /// The object would be less protected than its inputs, or the bucket's policy or quota denies it.
    #[error("{what}")]
    Refused {
        /// The cause and a remedy.
        what: String,
    },
    /// Not now.
    #[error("unavailable: {what}")]
    Unavailable { what: String },
    /// The bytes are lost.
    #[error("damaged: {what}")]
    Damaged { what: String },
}

impl StoreError {
    pub fn unavailable(error: impl ToString) -> Self {
        let what = error.to_string();
        Self::Unavailable { what }
    }
}

impl From<EncryptionConflict> for StoreError {
    fn from(conflict: EncryptionConflict) -> Self {
        let what = conflict.to_string();
        Self::Refused { what }
    }
}

impl HasClass for StoreError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NotFound { .. } => ErrorClass::NotFound,
            Self::Range { .. } | Self::TooLarge { .. } | Self::Refused { .. } => {
                ErrorClass::InvalidInput
            }
            Self::Exists { .. } => ErrorClass::PreconditionFailed,
            Self::OutcomeUnknown { .. } => ErrorClass::OutcomeUnknown,
            Self::Unavailable { .. } => ErrorClass::Unavailable,
            Self::Damaged { .. } => ErrorClass::Corruption,
        }
    }
}
