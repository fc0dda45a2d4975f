//! One rewrite of a source file: its identity, its entry in the cache, and the writing of its copy.

use crate::cache::{ENTRIES, ENTRY_REFRESH, FILES, name_of, unavailable};
use crate::context::{Context, Found};
use crate::entry::{Entry, FORMAT, SourceObject, Written};
use crate::plan::Plan;
use crate::rewrite::Rewrite;
use crate::selection::Selection;
use crate::source_file::SourceFile;
use crate::tasks::{Operation, Work};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use lakeport_fair_queue::Permit;
use lakeport_iceberg_format::DeletedRows;
use lakeport_object::{BodyError, Precondition, Sse};
use lakeport_sharing_policy::internal;
use lakeport_table_read::Error;
use lakeport_table_read::low_level::REWRITE_DEADLINE;
use lakeport_table_write::StoredFile;
use lakeport_types::ErrorClass;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// An entry records at most so many write properties, because it may have to fit into a URL.
const PROPERTIES_MAX: usize = 16;

/// Pieces between the worker that writes a file and the store.
const PIECES_IN_FLIGHT: usize = 4;

/// A rewrite, with all that determines its result.
pub struct Job {
    pub context: Arc<Context>,
    pub plan: Arc<Plan>,
    pub file: SourceFile,
    pub bucket: String,
    pub object: StoredFile,
    /// The object's commit order.
    pub identity: u64,
    pub(crate) modified_ms: u64,
    pub selection: Arc<Selection>,
    /// The copy's name in URLs.
    pub id: String,
    /// The copy's name in the cache.
    pub name: String,
}

impl Job {
    /// Looks up the source file and reads its deletion vectors.
    pub async fn new(
        context: &Arc<Context>,
        plan: &Arc<Plan>,
        file: SourceFile,
    ) -> Result<Arc<Self>, Error> {
        let found = context.find(&file).await?;
        Self::of_object(context, plan, file, found).await
    }

    /// Creates the job for a source that was looked up already.
    pub async fn of_object(
        context: &Arc<Context>,
        plan: &Arc<Plan>,
        file: SourceFile,
        found: Found,
    ) -> Result<Arc<Self>, Error> {
        let plan = context.file_plan(plan, &file, &found).await?;
        let Found { bucket, object, identity, modified_ms } = found;
        let mut selection = Selection::default();
        if let Some(vector) = &file.deleted {
            selection.deleted = context.rows_of(vector).await?;
        }
        if let Some(vector) = &file.only {
            selection.only = Some(context.rows_of(vector).await?);
        }
        let stored = (&bucket, &object.key, object.size, identity, modified_ms);
        // All shares and both protocols have such a file in common, though they describe its source differently.
        let is_common =
            !file.is_split && file.trim.as_ref().is_some_and(|trim| trim.added.is_empty());
        let described =
            (!is_common).then_some((&file.partition_values, &file.origin, file.is_change_data));
        let only = selection.only.as_ref().map(DeletedRows::to_blob);
        let form = match &file.trim {
            // It outlasts every schema change that leaves its columns alone.
            Some(trim) if !file.is_split => {
                blake3::hash(&serde_json::to_vec(trim).map_err(internal)?)
            }
            Some(trim) => {
                let filters = plan.fingerprint_of(&file, &context.options)?;
                blake3::keyed_hash(filters.as_bytes(), &serde_json::to_vec(trim).map_err(internal)?)
            }
            None => plan.fingerprint_of(&file, &context.options)?,
        };
        let id = context.hash(&[
            form.as_bytes(),
            &serde_json::to_vec(&(stored, described)).map_err(internal)?,
            &selection.deleted.to_blob(),
            &only.unwrap_or_default(),
        ]);
        let id = id.to_hex().to_string();
        let name = name_of(&context.source, &id);
        Ok(Arc::new(Self {
            context: Arc::clone(context),
            plan,
            object,
            identity,
            modified_ms,
            id,
            name,
            file,
            bucket,
            selection: Arc::new(selection),
        }))
    }

    /// Prepares an operation on the job's source.
    pub(crate) fn on_file<O: Operation>(&self, operation: O) -> Work<O> {
        Work {
            reader: Arc::clone(&self.context.reader),
            files: self.context.files_of(&self.bucket, self.identity),
            plan: Arc::clone(&self.plan),
            file: self.file.clone(),
            object: self.object.clone(),
            selection: Arc::clone(&self.selection),
            operation,
        }
    }

    pub(crate) async fn entry_of(&self, written: Written) -> Result<Entry, Error> {
        Ok(self.entry_with(self.source_object().await?, written))
    }

    pub(crate) fn entry_with(
        &self,
        object: SourceObject,
        Written { size, etag, stats, patched, .. }: Written,
    ) -> Entry {
        let mut arguments = self.context.options.arguments.clone();
        let properties = self.plan.spec.properties();
        // An Iceberg table keeps no earlier properties, with which an evicted file could be written again.
        if self.plan.iceberg.is_some() && properties.len() <= PROPERTIES_MAX {
            arguments.write_properties = Some(properties.clone());
        }
        Entry {
            format: FORMAT,
            version: self.plan.version,
            source: self.file.clone(),
            object,
            arguments,
            size,
            etag,
            stats,
            patched,
            ..Entry::default()
        }
    }

    pub(crate) async fn source_object(&self) -> Result<SourceObject, Error> {
        let store = self.context.files_of(&self.bucket, self.identity).store;
        let encryption = store.encryption(&self.bucket, &self.object.key).await?;
        Ok(SourceObject {
            bucket: self.bucket.clone(),
            key: self.object.key.clone(),
            identity: self.identity,
            is_encrypted: !encryption.is_plaintext(),
        })
    }

    /// The copy is encrypted as if it were written beside its source.
    pub async fn encryption(&self) -> Result<Option<Sse>, Error> {
        self.context.encryption_beside(&self.bucket, &self.object.key, self.identity).await
    }

    /// Returns the cached entry, which then lasts for the life of a URL. With `needs_file`, the cache must have the file too.
    pub async fn cached(&self, needs_file: bool) -> Result<Option<Entry>, Error> {
        let cache = &self.context.resources.cache;
        let Some((mut entry, age)) = Box::pin(cache.entry(&self.name)).await? else {
            return Ok(None);
        };
        if needs_file && entry.size > 0 {
            let name = entry.pack.as_ref().map_or(&self.name, |pack| &pack.name);
            let file = cache.head(FILES, name).await?;
            if !file.is_some_and(|file| entry.pack.is_some() || file.etag == entry.etag) {
                return Ok(None);
            }
        } else if age > ENTRY_REFRESH {
            entry = Entry { pack: entry.pack.take(), ..self.entry_of(entry.into()).await? };
            cache.put_entry(&self.name, &entry, self.encryption().await?).await?;
            if let Some(pack) = &entry.pack {
                Box::pin(self.keep_pack(&pack.name)).await?;
            }
        }
        metrics::counter!("lakeport_sharing_rewrite_cache_hits_total").increment(1);
        Ok(Some(entry))
    }

    /// Writes the copy as an object of its own, with a permit for a rewrite.
    pub async fn run(self: &Arc<Self>, permit: Permit) -> Result<Entry, Error> {
        let resources = &self.context.resources;
        let encryption = self.encryption().await?;
        let written = counted(Box::pin(self.write(encryption.clone()))).await?;
        drop(permit);
        let cache = &resources.cache;
        let entry = self.entry_of(written).await?;
        cache.put_entry(&self.name, &entry, encryption).await?;
        resources.cache.erase_if_dropped(&self.context.source).await?;
        cache.make_room(&self.name, entry.size).await?;
        Ok(entry)
    }

    /// Returns the rewrite in a worker, which ends with the statistics, and the bytes that it produces.
    pub fn start(
        self: &Arc<Self>,
    ) -> (BoxFuture<'_, Result<Option<Written>, Error>>, mpsc::Receiver<Bytes>) {
        let (sink, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
        (Box::pin(self.on_file(Rewrite).stream(REWRITE_DEADLINE, sink)), pieces)
    }

    /// Streams the new file into the store.
    async fn write(self: &Arc<Self>, encryption: Option<Sse>) -> Result<Written, Error> {
        let cache = &self.context.resources.cache;
        let (rewrite, mut pieces) = self.start();
        let (completed, is_complete) = oneshot::channel();
        let rewrite = async move {
            let stats = rewrite.await?;
            let _ = completed.send(());
            Ok::<_, Error>(stats)
        };
        let store = async {
            let Some(first) = pieces.recv().await else {
                return Ok(None);
            };
            let rest = stream::poll_fn(move |context| pieces.poll_recv(context));
            // A rewrite that failed must not end as a whole file does.
            let end = stream::once(is_complete).filter_map(|outcome| async move {
                outcome.is_err().then(|| {
                    Err(BodyError::Source {
                        what: "the rewrite failed".to_owned(),
                        class: ErrorClass::InvalidInput,
                    })
                })
            });
            let body = stream::iter([first]).chain(rest).map(Ok).chain(end);
            let always = Precondition::default();
            let put = cache.put(FILES, &self.name, always, encryption, None, Box::pin(body));
            put.await
        };
        let (stats, stored) = match tokio::join!(rewrite, store) {
            // The writer fails when the store stops taking its bytes.
            (Err(Error::Cancelled), Err(error)) => return Err(error),
            (stats, stored) => (stats?, stored?),
        };
        match (stats, stored) {
            (Some(written), Some(stored)) => {
                Ok(Written { size: stored.size, etag: stored.etag, ..written })
            }
            (None, None) => Ok(Written::default()),
            _ => Err(unavailable("a file was not stored")),
        }
    }

    /// Writes or refreshes the entry of a pack itself, by which it ends with its source like any file.
    pub(crate) async fn keep_pack(&self, name: &str) -> Result<(), Error> {
        let cache = &self.context.resources.cache;
        if cache.head(ENTRIES, name).await?.is_some_and(|old| cache.age(&old) <= ENTRY_REFRESH) {
            return Ok(());
        }
        let entry =
            Entry { format: FORMAT, object: self.source_object().await?, ..Entry::default() };
        cache.put_entry(name, &entry, self.encryption().await?).await
    }
}

/// Runs a rewrite, and records it in the metrics.
pub(crate) async fn counted(
    rewrite: BoxFuture<'_, Result<Written, Error>>,
) -> Result<Written, Error> {
    let began = Instant::now();
    let written = rewrite.await;
    count(written.as_ref().ok().map(|written| written.size), began.elapsed());
    written
}

/// Records a copy of this size in the metrics, or a failure.
pub(crate) fn count(size: Option<u64>, took: Duration) {
    let result = if size.is_some() { "ok" } else { "error" };
    metrics::counter!("lakeport_sharing_rewrites_total", "result" => result).increment(1);
    metrics::histogram!("lakeport_sharing_rewrite_duration_seconds").record(took);
    metrics::counter!("lakeport_sharing_rewritten_bytes_total").increment(size.unwrap_or(0));
}
