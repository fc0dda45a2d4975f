use crate::limits::{COMMIT_BYTES_MAX, HINT_BYTES_MAX, READ_BYTES_MAX};
use crate::log_files::{LAST_CHECKPOINT, LogFolder};
use crate::store::{Body, ObjectFacts, ObjectReads, ReadOnlyStore, StoreError};
use crate::table_ref::TableRef;
use async_trait::async_trait;
use bytes::Bytes;
use chrono::DateTime;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetRange, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// The log folder of one table as an `ObjectStore`: nothing else of the store can be named through
/// it, and nothing can be written. Listings have log files only, and `_last_checkpoint` exists only if it is valid.
#[derive(Clone, derive_more::Display)]
#[display("log of {}/{prefix}", self.table.bucket)]
pub(crate) struct ScopedStore {
    store: ReadOnlyStore,
    table: TableRef,
    /// Ends in a slash, or is empty.
    prefix: String,
    /// The folder was not rebuilt by this time, so files that are no newer are the table's own.
    verified_ms: Arc<AtomicI64>,
}

/// Folder of the log, relative to the table.
const LOG: &str = "_delta_log/";

impl ScopedStore {
    pub(crate) fn new(store: ReadOnlyStore, table: &TableRef) -> Self {
        let prefix = &table.prefix;
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        Self { store, table: table.clone(), prefix, verified_ms: Arc::default() }
    }

    /// The key behind a path. Sidecars may be named by their absolute path: it is accepted when it
    /// leads into this very log.
    pub(super) fn key(&self, path: &Path) -> Result<String, StoreError> {
        let path = path.as_ref();
        let in_log = path
            .strip_prefix(LOG)
            .or_else(|| path.strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix(LOG)));
        match in_log {
            Some(rest) if stays_inside(rest) => Ok(format!("{}{LOG}{rest}", self.prefix)),
            _ => Err(StoreError::NotFound { key: path.to_owned() }),
        }
    }

    fn meta(&self, facts: &ObjectFacts) -> Option<ObjectMeta> {
        let path = facts.key.strip_prefix(&self.prefix)?;
        let modified = i64::try_from(facts.modified.0).ok()?;
        Some(ObjectMeta {
            location: Path::parse(path).ok()?,
            last_modified: DateTime::from_timestamp_millis(modified)?,
            size: facts.size,
            e_tag: Some(facts.identity.to_string()),
            version: None,
        })
    }

    fn log(&self) -> LogFolder {
        LogFolder::new(&self.store, &TableRef::new(&self.table.bucket, &self.prefix))
    }

    /// `_last_checkpoint` with nothing but a version whose checkpoint is complete. The kernel fails on a hint at a
    /// missing checkpoint, and would trust the schema and sidecars that a stale one lists.
    async fn checkpoint_hint(&self, location: &Path, key: String) -> Result<GetResult> {
        let Some(version) = self.log().hinted_checkpoint().await.map_err(wrap)? else {
            return Err(wrap(StoreError::NotFound { key }));
        };
        let hint = Bytes::from(format!(r#"{{"version":{version},"size":0}}"#));
        let size = hint.len() as u64;
        Ok(GetResult {
            payload: GetResultPayload::Stream(stream::iter([Ok(hint)]).boxed()),
            range: 0..size,
            meta: ObjectMeta {
                location: location.clone(),
                last_modified: DateTime::UNIX_EPOCH,
                size,
                e_tag: None,
                version: None,
            },
            attributes: object_store::Attributes::default(),
            extensions: Default::default(),
        })
    }

    async fn read_bounded(
        &self,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        let limit = limit_of(key);
        let (facts, range, body) = self.store.read(&self.table.bucket, key, range).await?;
        if range.end - range.start > limit {
            return Err(StoreError::TooLarge { key: key.to_owned(), limit });
        }
        Ok((facts, range, body))
    }

    /// The store in which to repeat a read that failed, or that found a file of this time. A scan reads files long after
    /// their listing, when a rebuild may have put another table's in their place.
    async fn before_rebuild(&self, written_ms: Option<i64>) -> Result<Option<Self>, StoreError> {
        if written_ms.is_some_and(|time| time <= self.verified_ms.load(Ordering::Relaxed)) {
            return Ok(None);
        }
        if let Some(view) = self.store.ended_view(&self.table).await? {
            return Ok(Some(Self { store: self.store.with_view(view), ..self.clone() }));
        }
        self.verified_ms.fetch_max(written_ms.unwrap_or(0), Ordering::Relaxed);
        Ok(None)
    }

    fn check_in_log(&self, bucket: &str, key: &str) -> Result<(), StoreError> {
        let name = key.strip_prefix(&self.prefix).and_then(|rest| rest.strip_prefix(LOG));
        if bucket == self.table.bucket && name.is_some_and(stays_inside) {
            return Ok(());
        }
        Err(StoreError::NotFound { key: key.to_owned() })
    }

    async fn fetch(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let key = self.key(location).map_err(wrap)?;
        if location.filename() == Some(LAST_CHECKPOINT) {
            return self.checkpoint_hint(location, key).await;
        }
        let no_meta =
            || wrap(StoreError::Damaged { what: "a timestamp is out of range".to_owned() });
        if options.head {
            let facts = self.store.head(&self.table.bucket, &key).await.map_err(wrap)?;
            let meta = self.meta(&facts).ok_or_else(no_meta)?;
            options.check_preconditions(&meta)?;
            return Ok(GetResult {
                payload: GetResultPayload::Stream(stream::empty().boxed()),
                range: 0..meta.size,
                meta,
                attributes: object_store::Attributes::default(),
                extensions: Default::default(),
            });
        }
        let range = match options.range.clone() {
            None => None,
            Some(GetRange::Bounded(range)) => Some(range),
            Some(GetRange::Offset(from)) => Some(from..u64::MAX),
            Some(GetRange::Suffix(n)) => {
                let facts = self.store.head(&self.table.bucket, &key).await.map_err(wrap)?;
                Some(facts.size.saturating_sub(n)..facts.size)
            }
        };
        let (facts, range, body) = self.read_bounded(&key, range).await.map_err(wrap)?;
        let meta = self.meta(&facts).ok_or_else(no_meta)?;
        options.check_preconditions(&meta)?;
        Ok(GetResult {
            payload: GetResultPayload::Stream(body.map_err(wrap).boxed()),
            meta,
            range,
            attributes: object_store::Attributes::default(),
            extensions: Default::default(),
        })
    }
}

fn stays_inside(path: &str) -> bool {
    !path.split('/').any(|part| part == "..")
}

fn written_ms(facts: &ObjectFacts) -> Option<i64> {
    facts.modified.0.try_into().ok()
}

/// Most bytes that are read of an object at this path.
fn limit_of(key: &str) -> u64 {
    if key.ends_with(".crc") {
        HINT_BYTES_MAX
    } else if key.ends_with(".json") {
        COMMIT_BYTES_MAX
    } else {
        READ_BYTES_MAX
    }
}

fn wrap(error: StoreError) -> object_store::Error {
    match &error {
        StoreError::NotFound { key } => {
            object_store::Error::NotFound { path: key.clone(), source: Box::new(error) }
        }
        _ => object_store::Error::Generic { store: "lakeport", source: Box::new(error) },
    }
}

fn read_only() -> object_store::Error {
    let source = "the table reader is read-only".into();
    object_store::Error::NotSupported { source }
}

impl fmt::Debug for ScopedStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// The reads of the workers that decode checkpoints.
#[async_trait]
impl ObjectReads for ScopedStore {
    async fn head(&self, bucket: &str, key: &str) -> Result<ObjectFacts, StoreError> {
        self.check_in_log(bucket, key)?;
        let found = self.store.head(bucket, key).await;
        let written = found.as_ref().ok().and_then(written_ms);
        match self.before_rebuild(written).await? {
            Some(own) => own.store.head(bucket, key).await,
            None => found,
        }
    }

    async fn read(
        &self,
        bucket: &str,
        key: &str,
        range: Option<Range<u64>>,
    ) -> Result<(ObjectFacts, Range<u64>, Body), StoreError> {
        self.check_in_log(bucket, key)?;
        let found = self.read_bounded(key, range.clone()).await;
        let written = found.as_ref().ok().and_then(|(facts, _, _)| written_ms(facts));
        match self.before_rebuild(written).await? {
            Some(own) => own.read_bounded(key, range).await,
            None => found,
        }
    }
}

#[async_trait]
impl ObjectStore for ScopedStore {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let found = self.fetch(location, options.clone()).await;
        let written = found.as_ref().ok().map(|found| found.meta.last_modified.timestamp_millis());
        match self.before_rebuild(written).await.map_err(wrap)? {
            Some(own) => own.fetch(location, options).await,
            None => found,
        }
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        _prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        // Only the log can be listed, whatever folder of the table is asked for.
        let after = offset.as_ref().strip_prefix(LOG).unwrap_or_default();
        let this = self.clone();
        let files = self.log().files_after(after).map_err(wrap);
        files.try_filter_map(move |file| futures::future::ready(Ok(this.meta(&file.facts)))).boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let objects = self.list(prefix).try_collect().await?;
        Ok(ListResult { common_prefixes: Vec::new(), objects, extensions: Default::default() })
    }

    async fn put_opts(&self, _: &Path, _: PutPayload, _: PutOptions) -> Result<PutResult> {
        Err(read_only())
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(read_only())
    }

    fn delete_stream(
        &self,
        locations: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        locations.map(|_| Err(read_only())).boxed()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        Err(read_only())
    }
}
