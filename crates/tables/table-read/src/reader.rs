use crate::dropped::LogCaches;
use crate::error::Error;
use crate::file_stream::{FileStream, Order, files_of};
use crate::iceberg::{CurrentManifests, DeleteCaches};
use crate::index::{self, ByMemory, FileIndexes};
use crate::kernel::{
    Executor, KernelEngine, KernelPool, build_engine, load, load_newer, version_as_of, version_from,
};
use crate::limits::{
    CACHE_BYTES, CACHED_TABLES, KERNEL_THREADS, SCANNING_CLIENTS, SNAPSHOT_DEADLINE, SUSPEND_AFTER,
};
use crate::listing::Listings;
use crate::log_files::{Head, LogFolder};
use crate::scan_limits::{ScanLimits, Slots};
use crate::snapshot::{Log, Name, TableSnapshot};
use crate::store::{ReadOnlyStore, StoreError, TableStore};
use crate::table_ref::TableRef;
use futures::future::BoxFuture;
use lakeport_env::Mutant;
use lakeport_fair_queue::FairQueue;
use lakeport_proto::index::LogRevision;
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use uuid::Uuid;

/// Iceberg snapshots whose manifests are remembered, at 16 bytes each.
const CURRENT_SNAPSHOTS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The last one that was acknowledged before the question.
    Latest,
    Version(u64),
    /// The last one at or before a time, in milliseconds since the epoch.
    Timestamp(i64),
}

#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Queries of one party that read logs at once. A quarter more is reserved for other parties.
    pub threads: usize,
    /// Bytes of all caches: a quarter for file indexes, an eighth each for their column bounds, for snapshots and for
    /// the results of suspended scans, and the rest for the manifests and deletes of Iceberg tables. The listings of
    /// paged queries get another half, and indexes that are being built or still being sent another quarter.
    pub cache_bytes: u64,
    /// Longest pause of a client between two batches of files, after which its scan is suspended.
    pub stall: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self { threads: KERNEL_THREADS, cache_bytes: CACHE_BYTES, stall: SUSPEND_AFTER }
    }
}

/// One per process.
pub struct TableReader {
    pub(crate) store: ReadOnlyStore,
    pub(crate) pool: KernelPool,
    pub(crate) scan_limits: ScanLimits,
    /// Scans that run again after a suspension.
    pub(crate) resumed: Arc<Slots>,
    /// Memory for the results that suspended scans keep.
    pub(crate) suspended_memory: FairQueue,
    pub(crate) stall: Duration,
    executor: Arc<Executor>,
    pub(crate) handle: Handle,
    pub(crate) cache: Cache<Name, Arc<TableSnapshot>, ByMemory>,
    /// What was read of the delete files of Iceberg tables.
    pub(crate) deletes: Arc<DeleteCaches>,
    /// By table and snapshot.
    pub(crate) current_manifests: Cache<(Uuid, Option<i64>), Arc<CurrentManifests>>,
    /// Past Delta versions all of whose files have a UUID in their name: by table id, version and the order of the commit.
    pub(crate) uniquely_named: Arc<Cache<(String, u64, u64), ()>>,
    pub(crate) logs: LogCaches,
    pub(crate) listings: Arc<Listings>,
    pub(crate) indexes: Arc<FileIndexes>,
}

impl Weighter<Name, Arc<TableSnapshot>> for ByMemory {
    fn weight(&self, _: &Name, snapshot: &Arc<TableSnapshot>) -> u64 {
        snapshot.memory()
    }
}

impl TableReader {
    /// A reader over a store, whose reads run on the runtime of `handle`, a multi-threaded one.
    pub fn new(
        store: Arc<dyn TableStore>,
        settings: Settings,
        handle: Handle,
    ) -> std::io::Result<Arc<Self>> {
        let threads = settings.threads.max(1);
        let eighth = settings.cache_bytes / 8;
        let suspended_bytes = usize::try_from(eighth).unwrap_or(usize::MAX);
        Ok(Arc::new(Self {
            pool: KernelPool::start(threads)?,
            scan_limits: ScanLimits::new(threads.div_ceil(SCANNING_CLIENTS)),
            resumed: Slots::new(FairQueue::new("resumed_scans", threads.div_ceil(2))),
            suspended_memory: FairQueue::within("suspended_scan_bytes", suspended_bytes),
            stall: settings.stall,
            executor: Arc::new(Executor::new(handle.clone())),
            cache: index::cache(CACHED_TABLES, eighth),
            indexes: FileIndexes::new(2 * eighth, eighth),
            deletes: Arc::new(DeleteCaches::new(eighth)),
            current_manifests: Cache::new(CURRENT_SNAPSHOTS_MAX),
            uniquely_named: Arc::new(Cache::new(CACHED_TABLES)),
            logs: LogCaches::new(),
            listings: Listings::new(settings.cache_bytes / 2),
            handle,
            store: ReadOnlyStore::new(store),
        }))
    }

    /// The state of a table. For [`At::Latest`] the end of the log is looked at each time, so every
    /// commit acknowledged before the call is in it. Dropping the call stops the work. Faults of
    /// the log itself have the class `InvalidInput`.
    pub fn open<'a>(
        &'a self,
        table: &'a TableRef,
        at: At,
    ) -> BoxFuture<'a, Result<Arc<TableSnapshot>, Error>> {
        Box::pin(async move {
            let opened = self.open_as_listed(table, at).await;
            if let Some(table) = self.before_rebuild(table).await? {
                return self.open(&table, at).await;
            }
            let snapshot = opened?;
            match self.without_stale_checkpoint(&snapshot).await? {
                Some(table) => self.open(&table, at).await,
                None => Ok(snapshot),
            }
        })
    }

    /// The table with the view of [`ReadOnlyStore::ended_view`], if its folder was rebuilt.
    pub(crate) async fn before_rebuild(&self, table: &TableRef) -> Result<Option<TableRef>, Error> {
        let Some(view) = self.store.ended_view(table).await? else {
            return Ok(None);
        };
        let files_view = if table.files_view == table.log_view { view } else { table.files_view };
        Ok(Some(table.with_views(view, files_view)))
    }

    fn open_as_listed<'a>(
        &'a self,
        table: &'a TableRef,
        at: At,
    ) -> BoxFuture<'a, Result<Arc<TableSnapshot>, Error>> {
        Box::pin(async move {
            let latest = self.latest(table).await?;
            let version = match at {
                At::Latest => return Ok(latest),
                At::Version(version) => version,
                At::Timestamp(timestamp) => {
                    let Log { engine, kernel, .. } = latest.log()?.clone();
                    let find = move |_: &_| version_as_of(&*engine, &kernel, timestamp);
                    self.pool.run(SNAPSHOT_DEADLINE, find).await?
                }
            };
            if version == latest.version {
                return Ok(latest);
            }
            if version > latest.version {
                return Err(Error::NoSuchVersion { version, latest: latest.version });
            }
            let Log { engine, revision, .. } = latest.log()?.clone();
            let for_load = Arc::clone(&engine);
            let load = move |cancel: &_| load(&*for_load, Some(version), cancel);
            let loaded = match self.pool.run(SNAPSHOT_DEADLINE, load).await {
                Err(error @ Error::InvalidLog { .. }) => {
                    let next = self.log_of(table).next_readable(version).await?;
                    return Err(match next.unwrap_or(latest.version) {
                        earliest if earliest > version => Error::CleanedUp { version, earliest },
                        _ => error,
                    });
                }
                other => other?,
            };
            let snapshot = TableSnapshot::new(table.clone(), loaded, engine, None, revision)?;
            Ok(Arc::new(snapshot))
        })
    }

    fn log_of(&self, table: &TableRef) -> LogFolder {
        LogFolder::new(&self.store.with_view(table.log_view), table)
    }

    /// The first version at or after a time, in milliseconds since the epoch. Fails with
    /// [`Error::NoSuchTimestamp`] if there is none.
    pub fn version_from<'a>(
        &'a self,
        table: &'a TableRef,
        timestamp: i64,
    ) -> BoxFuture<'a, Result<u64, Error>> {
        Box::pin(async move {
            let latest = self.latest(table).await?;
            let Log { engine, kernel, .. } = latest.log()?.clone();
            let find = move |_: &_| version_from(&*engine, &kernel, timestamp);
            self.pool.run(SNAPSHOT_DEADLINE, find).await
        })
    }

    /// The live files of a snapshot. The scan is suspended while the caller pauses, and holds no
    /// thread then. Errors other than [`Error::Busy`] come out of the stream.
    pub fn files<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
    ) -> BoxFuture<'a, Result<FileStream, Error>> {
        Box::pin(async move { files_of(self, snapshot, None, Order::Any).await })
    }

    /// The same for a client, who gets no more than its part of the threads.
    pub fn files_for<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<FileStream, Error>> {
        Box::pin(async move { files_of(self, snapshot, Some(client), Order::Any).await })
    }

    /// The same for a client who takes only the first files, and must get the same ones from every node.
    pub fn first_files_for<'a>(
        self: &'a Arc<Self>,
        snapshot: &'a Arc<TableSnapshot>,
        client: Uuid,
    ) -> BoxFuture<'a, Result<FileStream, Error>> {
        Box::pin(async move { files_of(self, snapshot, Some(client), Order::Scan).await })
    }

    async fn latest(&self, table: &TableRef) -> Result<Arc<TableSnapshot>, Error> {
        let Some(known) = self.cache.get(&Name::Log(table.clone())) else {
            metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "snapshot")
                .increment(1);
            return self.load_latest(table).await;
        };
        if Mutant::StaleTable.is_on() {
            return Ok(known);
        }
        let end = self.end_of_log(&known).await?;
        let hit = |kind: &'static str| {
            metrics::counter!("lakeport_sharing_snapshot_cache_hits_total", "kind" => kind)
                .increment(1);
        };
        match end {
            End::Same => {
                hit("snapshot");
                Ok(known)
            }
            End::Grown => {
                hit("older_snapshot");
                self.advance(known).await
            }
            End::Other => {
                self.indexes.remove(&known);
                self.load_latest(table).await
            }
        }
    }

    /// One short listing from the last known commit on. That commit must still be the same object, and no file of the
    /// log may have been replaced or deleted since.
    async fn end_of_log(&self, known: &TableSnapshot) -> Result<End, Error> {
        let (head, next) = self.around_end(&known.table, known.version).await?;
        let log = known.log()?;
        let known_head = log.head.map(|identity| (identity, log.revision));
        Ok(match (head, next) {
            (head, _) if head.is_none() || head != known_head => End::Other,
            (_, None) => End::Same,
            (_, Some(next)) if next > known.version + 1 => End::Other,
            (_, Some(_)) => End::Grown,
        })
    }

    /// Whether the log still has the snapshot's commit, and later ones.
    pub(crate) async fn is_continued(&self, snapshot: &TableSnapshot) -> bool {
        matches!(self.end_of_log(snapshot).await, Ok(End::Grown))
    }

    /// The identity of a version's commit, and the version that the log goes on with behind it.
    async fn around_end(
        &self,
        table: &TableRef,
        version: u64,
    ) -> Result<(Option<Head>, Option<u64>), Error> {
        match self.log_of(table).commit_and_next(version).await {
            Err(StoreError::NotFound { .. }) => Ok((None, None)),
            found => Ok(found?),
        }
    }

    async fn advance(&self, known: Arc<TableSnapshot>) -> Result<Arc<TableSnapshot>, Error> {
        let Log { engine, kernel, revision, .. } = known.log()?.clone();
        let for_load = Arc::clone(&engine);
        let load = move |cancel: &_| load_newer(&*for_load, kernel, cancel);
        let loaded = match self.pool.run(SNAPSHOT_DEADLINE, load).await {
            // What was remembered may rest on files that were cleaned up meanwhile.
            Err(Error::InvalidLog { .. }) => return self.load_latest(&known.table).await,
            other => other?,
        };
        if loaded.kernel.version() == known.version {
            return Ok(known);
        }
        self.remember(&known.table, loaded, engine, revision, Some(&known)).await
    }

    async fn load_latest(&self, table: &TableRef) -> Result<Arc<TableSnapshot>, Error> {
        // Before the log is read: a change during the load then invalidates its result.
        let Some(revision) = self.log_of(table).revision().await? else {
            return Err(Error::NotATable { table: table.to_string() });
        };
        let store = self.store.with_view(table.log_view);
        let engine = build_engine(&store, self.files_in(table.clone()), &self.executor);
        let for_load = Arc::clone(&engine);
        let load = move |cancel: &_| load(&*for_load, None, cancel);
        let loaded = self.pool.run(SNAPSHOT_DEADLINE, load).await?;
        self.remember(table, loaded, engine, revision, None).await
    }

    async fn remember(
        &self,
        table: &TableRef,
        loaded: crate::kernel::Loaded,
        engine: KernelEngine,
        revision: LogRevision,
        earlier: Option<&TableSnapshot>,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let version = loaded.kernel.version();
        let (head, next) = self.around_end(table, version).await?;
        // The kernel ends at a gap; what lies behind it would never be seen.
        if let Some(next) = next.filter(|next| *next > version + 1) {
            let what = format!("version {} is missing, and there is a version {next}", version + 1);
            return Err(Error::InvalidLog { what });
        }
        let head = head.map(|(identity, _)| identity);
        let snapshot = Arc::new(TableSnapshot::new(table.clone(), loaded, engine, head, revision)?);
        if let Some(earlier) = earlier {
            self.update_index(earlier, &snapshot).await;
        }
        if head.is_some() {
            self.keep(&snapshot);
        }
        Ok(snapshot)
    }

    pub(crate) fn keep(&self, snapshot: &Arc<TableSnapshot>) {
        self.cache.insert(snapshot.name(), Arc::clone(snapshot));
        self.measure_cache();
    }

    pub(crate) fn measure_cache(&self) {
        metrics::gauge!("lakeport_sharing_snapshot_cache_bytes", "kind" => "all")
            .set(self.cache.weight() as f64);
    }
}

enum End {
    Same,
    Grown,
    Other,
}
