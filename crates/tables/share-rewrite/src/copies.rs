//! Finds the rewritten copy of a source file in the cache, or writes it.

use crate::cache::{ENTRY_REFRESH, Entry, FILES, FORMAT, SourceObject, name_of, unavailable};
use crate::delegate::{DELEGATED_BYTES_MIN, Request};
use crate::internal;
use crate::output::{self, Selection};
use crate::patched::Patched;
use crate::plan::Plan;
use crate::rewriter::{Context, Rewriter};
use crate::source::{Located, SourceFile, Vector};
use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_iceberg_format::DeletedRows;
use lakeport_object::{BodyError, EncryptionTarget, Precondition, ReadView, Sse};
use lakeport_proto::control::ShareHistory;
use lakeport_table_read::low_level::{Cancel, Files, REWRITE_DEADLINE};
use lakeport_table_read::{At, Error, StoreError, VirtualVector};
use lakeport_table_write::StoredFile;
use lakeport_types::{BucketName, ErrorClass, HasClass, Secret};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{SemaphorePermit, mpsc, oneshot};
use tokio::time::Instant;

/// An entry records at most so many write properties, because it may have to fit into a URL.
const PROPERTIES_MAX: usize = 16;
/// Time limit for reading one footer.
pub(crate) const FOOTER_DEADLINE: Duration = Duration::from_secs(60);
/// Pieces between the thread that writes a file and the store.
const PIECES_IN_FLIGHT: usize = 4;

/// What an [`Entry`] says of a rewritten file. It is the default if no row is left.
#[derive(Clone, Default)]
pub(crate) struct Written {
    pub(crate) size: u64,
    pub(crate) etag: String,
    pub(crate) stats: String,
    pub(crate) patched: Option<Patched>,
}

impl From<Entry> for Written {
    fn from(Entry { size, etag, stats, patched, .. }: Entry) -> Self {
        Self { size, etag, stats, patched }
    }
}

/// One version of a data file.
pub(crate) struct Found {
    pub(crate) bucket: String,
    pub(crate) object: StoredFile,
    /// Its commit order.
    pub(crate) identity: u64,
    modified_ms: u64,
}

impl Found {
    /// Names it in cached verdicts. The time tells it from an object in an earlier bucket of the same name.
    pub(crate) fn name(&self) -> String {
        format!("{} {} {}/{}", self.identity, self.modified_ms, self.bucket, self.object.key)
    }
}

/// A rewrite, with all that determines its result.
pub(crate) struct Job {
    pub(crate) context: Arc<Context>,
    pub(crate) plan: Arc<Plan>,
    pub(crate) file: SourceFile,
    pub(crate) bucket: String,
    pub(crate) object: StoredFile,
    /// The object's commit order.
    pub(crate) identity: u64,
    pub(crate) modified_ms: u64,
    pub(crate) selection: Selection,
    /// Its name in URLs.
    pub(crate) id: String,
    /// Its name in the cache.
    pub(crate) name: String,
}

/// Whether the copies of a plan depend on the calendar of their sources.
pub(crate) fn reads_dates(plan: &Plan) -> bool {
    let mut has_dates = false;
    for at in plan.read.iter().filter(|_| plan.is_plain) {
        plan.fields[*at].walk(&mut |field| {
            has_dates |= field.is("date") || field.is("timestamp") || field.is("timestamp_ntz");
        });
    }
    has_dates
}

impl Rewriter {
    /// Derives a key for `purpose` from the secret of the share history, which no recipient knows and no rotation changes. It
    /// may hide paths and filters, but must not authorise anything: the metadata has that secret unsealed.
    pub(crate) fn lasting_key(
        &self,
        history: Option<ShareHistory>,
        purpose: &str,
    ) -> Secret<[u8; 32]> {
        let Some(history) = history else {
            return self.cache.gateway.sealer().derive(purpose);
        };
        let secret = [history.order_key_low, history.order_key_high].map(u64::to_le_bytes);
        Secret::new(blake3::derive_key(purpose, secret.as_flattened()))
    }

    /// Hashes the parts of an id with a key, so that recipients can't test guesses of paths or filters against it.
    pub(crate) fn id_of(&self, history: Option<ShareHistory>, parts: &[&[u8]]) -> blake3::Hash {
        let key = self.lasting_key(history, "lakeport ids of copies");
        let mut hasher = blake3::Hasher::new_keyed(key.expose());
        hasher.update(&FORMAT.to_le_bytes());
        for part in parts {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        hasher.finalize()
    }
}

impl Context {
    /// Returns the [`Rewriter::id_of`] these parts.
    pub(crate) fn hash(&self, parts: &[&[u8]]) -> blake3::Hash {
        self.rewriter.id_of(self.options.share_history, parts)
    }

    /// The object that recipients get under a data file's name.
    pub(crate) async fn find(&self, file: &SourceFile) -> Result<Found, Error> {
        self.find_listed(file, None).await
    }

    /// The same, or else the object with a commit order that was listed earlier, if that is live or retained.
    pub(crate) async fn find_listed(
        &self,
        file: &SourceFile,
        identity: Option<u64>,
    ) -> Result<Found, Error> {
        let (bucket, key) = file.locate(&self.table)?;
        let store = self.reader.table_store();
        let facts = match self.options.head.as_ref().and_then(|head| head.files.as_ref()) {
            Some(files) if self.table.files_view != ReadView::Live => {
                files.find(store, &bucket, &key).await?
            }
            // A version that is not promised gets no retained file.
            Some(files) => {
                store.head(&bucket, &key).await?;
                files.find(store, &bucket, &key).await?
            }
            None => {
                let view = identity.map_or(self.table.files_view, ReadView::CommitOrder);
                store.for_files(view).head(&bucket, &key).await?
            }
        };
        // An object that has replaced it may have rows that fail.
        if file
            .decision
            .as_ref()
            .and_then(|decision| decision.confirmed_by)
            .is_some_and(|identity| identity != facts.identity)
        {
            return Err(StoreError::NotFound { key }.into());
        }
        Ok(Found {
            bucket,
            object: StoredFile { key, size: facts.size },
            identity: facts.identity,
            modified_ms: facts.modified.0,
        })
    }

    /// Reads only the object with this commit order, and never one that has replaced it.
    pub(crate) fn files_of(&self, bucket: &str, identity: u64) -> Files {
        let mut table = self.table.whole_bucket(bucket);
        table.files_view = ReadView::CommitOrder(identity);
        self.reader.files_in(table)
    }

    /// The object of a file, if that has just the shared columns.
    pub(crate) async fn plain_object(
        self: &Arc<Self>,
        plan: &Arc<Plan>,
        file: &SourceFile,
    ) -> Result<Option<Found>, Error> {
        if plan.rewrites_all || file.deleted.is_some() || file.only.is_some() {
            return Ok(None);
        }
        let found = self.find(file).await?;
        let checked =
            [plan.checks_layout, plan.is_self_contained, file.is_change_data].map(u8::from);
        let name = self.hash(&[plan.fingerprint.as_bytes(), found.name().as_bytes(), &checked]);
        if let Some(known) = self.rewriter.plain_files.get(&name) {
            return Ok(known.then_some(found));
        }
        let is_plain =
            self.examine(plan, file, &found, FOOTER_DEADLINE, |source| source.is_plain()).await?;
        self.rewriter.plain_files.insert(name, is_plain);
        Ok(is_plain.then_some(found))
    }

    /// Reads little of a file, on a thread of the table reader.
    pub(crate) async fn examine<T: Send + 'static>(
        &self,
        plan: &Arc<Plan>,
        file: &SourceFile,
        found: &Found,
        deadline: Duration,
        read: fn(&Located<'_>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let _permit = self.rewriter.footers.acquire().await.map_err(internal)?;
        let files = self.files_of(&found.bucket, found.identity);
        let object = found.object.clone();
        let plan = Arc::clone(plan);
        let file = file.clone();
        let work = move |cancel: &Cancel| {
            read(&Located { plan: &plan, file: &file, files: files.until(cancel), object })
        };
        self.reader.run_blocking(deadline, work).await
    }

    async fn record(&self, location: &VirtualVector, is_iceberg: bool) -> Result<Vec<u8>, Error> {
        let at = match location {
            VirtualVector::Stored { .. } => At::Latest,
            VirtualVector::Gathered { version, .. } => At::Version(*version),
        };
        let object = if is_iceberg {
            let mut state = self.iceberg_state(at).await?;
            if self.table.files_view != ReadView::Live {
                state.earlier.get_or_insert_default();
            }
            self.reader.open_vector(&state, location).await?
        } else {
            self.reader.open_delta_vector(location, self.table.files_view).await?
        };
        // The first byte is the version of the file's format.
        let record = self.reader.read_vector(&object, 1..object.size).await?;
        Ok(record.try_collect::<Vec<_>>().await?.concat())
    }

    async fn rows_of(&self, vector: &Vector) -> Result<DeletedRows, Error> {
        let row = vector.as_row();
        let rows = match self.table.own_record(&row)? {
            Some(location) => {
                DeletedRows::from_blob(&self.record(&location, row.is_virtual).await?)
            }
            None => DeletedRows::from_inline(row.path_or_inline),
        };
        let rows = rows.map_err(|error| Error::invalid_metadata(error.to_string()))?;
        if i64::try_from(rows.len()) != Ok(row.cardinality) {
            let what = "a deletion vector does not have the recorded number of rows".to_owned();
            return Err(Error::InvalidLog { what });
        }
        Ok(rows)
    }
}

impl Job {
    /// Looks up the source file and reads its deletion vectors.
    pub(crate) async fn new(
        context: &Arc<Context>,
        plan: &Arc<Plan>,
        file: SourceFile,
    ) -> Result<Arc<Self>, Error> {
        let found = context.find(&file).await?;
        Self::of_object(context, plan, file, found).await
    }

    /// The same for a source that was looked up already.
    pub(crate) async fn of_object(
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
        let described = (&file.partition_values, &file.origin, file.is_change_data);
        let only = selection.only.as_ref().map(DeletedRows::to_blob);
        let id = context.hash(&[
            plan.fingerprint_of(&file, &context.options)?.as_bytes(),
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
            selection,
        }))
    }

    /// Its source, for a thread of the table reader. An object that has replaced it is not read.
    pub(crate) fn located(&self, cancel: &Cancel) -> Located<'_> {
        let files = self.context.files_of(&self.bucket, self.identity).until(cancel);
        let object = self.object.clone();
        Located { plan: &self.plan, file: &self.file, files, object }
    }

    /// Passes the rows of the copy to `add` for as long as that returns true. Nothing is written.
    pub(crate) async fn fold<T: Send + 'static>(
        self: Arc<Self>,
        deadline: Duration,
        mut state: T,
        add: impl Fn(&mut T, &RecordBatch) -> Result<bool, Error> + Send + 'static,
    ) -> Result<T, Error> {
        let reader = Arc::clone(&self.context.reader);
        let read = move |cancel: &Cancel| {
            let source = self.located(cancel);
            let mut wants_more = true;
            let read = output::read(&source, &self.selection, &mut |batch| {
                wants_more = add(&mut state, &batch)?;
                wants_more.then_some(()).ok_or(Error::Cancelled)
            });
            if wants_more { read.map(|()| state) } else { Ok(state) }
        };
        reader.run_blocking(deadline, read).await
    }

    /// Its entry, and whether the cache has that for the life of a URL.
    pub(crate) async fn entry(self: &Arc<Self>) -> Result<(Entry, bool), Error> {
        match Box::pin(self.entry_from_owner()).await {
            Ok(Some(entry)) => return Ok((entry, true)),
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "another node failed to rewrite a file"),
        }
        match self.ensure(false).await {
            Err(Error::Store(StoreError::Unavailable { what })) => {
                tracing::debug!(what, "listing a rewritten file without the cache");
            }
            stored => return stored.map(|entry| (entry, true)),
        }
        // An old entry that could not be refreshed saves the rewrite.
        let written = match Box::pin(self.context.rewriter.cache.entry(&self.name)).await {
            Ok(Some((old, _))) => old.into(),
            _ => self.measure().await?,
        };
        Ok((self.entry_of(written).await?, false))
    }

    /// In a cluster, the entry of a large file from the cache or from the file's owner.
    async fn entry_from_owner(&self) -> Result<Option<Entry>, Error> {
        let rewriter = &self.context.rewriter;
        let rules = &self.context.options;
        let cluster = rewriter.cluster.get().filter(|_| self.object.size >= DELEGATED_BYTES_MIN);
        let Some((cluster, table)) = cluster.zip(rules.table_id) else {
            return Ok(None);
        };
        if let Some(entry) = self.cached(false).await? {
            return Ok(Some(entry));
        }
        rewriter.cache.check_space().await?;
        let entry = self.entry_of(Written::default()).await?;
        rewriter
            .delegate(
                cluster,
                Request { table, is_for_iceberg: rules.is_for_iceberg, id: self.id.clone(), entry },
            )
            .await
    }

    pub(crate) async fn entry_of(&self, written: Written) -> Result<Entry, Error> {
        Ok(self.entry_with(self.source_object().await?, written))
    }

    pub(crate) fn entry_with(
        &self,
        object: SourceObject,
        Written { size, etag, stats, patched }: Written,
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
    pub(crate) async fn encryption(&self) -> Result<Option<Sse>, Error> {
        let engine = &self.context.rewriter.cache.engine;
        let key = &self.object.key;
        let store = self.context.files_of(&self.bucket, self.identity).store;
        let source = store.encryption(&self.bucket, key).await?;
        let name = BucketName::new(&self.bucket).map_err(internal)?;
        let target = match engine.bucket(&name).await {
            Ok(bucket) => engine.encryption_target(&bucket, key).await,
            Err(error) if error.class() == ErrorClass::NotFound => Ok(EncryptionTarget::default()),
            Err(error) => Err(error),
        };
        let derived = source.derive(&target.map_err(unavailable)?);
        derived.map_err(|conflict| Error::Unsupported { what: conflict.to_string() })
    }

    /// Its entry, after rewriting the file if there is none. With `needs_file`, also if only the file was evicted.
    pub(crate) async fn ensure(self: &Arc<Self>, needs_file: bool) -> Result<Entry, Error> {
        if let Some(entry) = self.cached(needs_file).await? {
            return Ok(entry);
        }
        let written = self.context.rewriter.write_copies(vec![Arc::clone(self)], needs_file);
        written.await.pop().unwrap_or(Err(Error::Cancelled))
    }

    /// Its entry, which then lasts for the life of a URL. With `needs_file`, only if the cache has the file too.
    pub(crate) async fn cached(&self, needs_file: bool) -> Result<Option<Entry>, Error> {
        let cache = &self.context.rewriter.cache;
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

    /// Writes it as an object of its own, with a permit for a rewrite.
    pub(crate) async fn run(self: &Arc<Self>, permit: SemaphorePermit<'_>) -> Result<Entry, Error> {
        let rewriter = &self.context.rewriter;
        let encryption = self.encryption().await?;
        let written = counted(Box::pin(self.write(encryption.clone()))).await?;
        drop(permit);
        let cache = &rewriter.cache;
        let entry = self.entry_of(written).await?;
        cache.put_entry(&self.name, &entry, encryption).await?;
        rewriter.erase_if_dropped(&self.context.source).await?;
        cache.make_room(&self.name, entry.size).await?;
        Ok(entry)
    }

    /// The rewrite on a thread of the table reader, which ends with the statistics, and the bytes that it produces.
    pub(crate) fn start(
        self: &Arc<Self>,
    ) -> (BoxFuture<'_, Result<Option<Written>, Error>>, mpsc::Receiver<Bytes>) {
        let (sink, pieces) = mpsc::channel(PIECES_IN_FLIGHT);
        let rewrite = async move {
            let reader = &self.context.reader;
            let job = Arc::clone(self);
            let rewrite =
                move |cancel: &Cancel| output::rewrite(&job.located(cancel), &job.selection, &sink);
            reader.run_blocking(REWRITE_DEADLINE, rewrite).await
        };
        (Box::pin(rewrite), pieces)
    }

    /// Streams the new file into the store.
    async fn write(self: &Arc<Self>, encryption: Option<Sse>) -> Result<Written, Error> {
        let cache = &self.context.rewriter.cache;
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
