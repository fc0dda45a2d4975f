use crate::cache::{TableCache, table_cache};
use crate::dropped::LogCaches;
use crate::error::Error;
use crate::file_stream::{FileStream, Order, files_of};
use crate::iceberg::{CurrentManifests, DeleteCaches};
use crate::index::FileIndexes;
use crate::kernel::{Executor, KernelPool};
use crate::limits::{CACHE_BYTES, KERNEL_THREADS, SCANNING_CLIENTS, SUSPEND_AFTER};
use crate::listing::Listings;
use crate::log_files::LogFolder;
use crate::scan_limits::{ScanLimits, Slots};
use crate::snapshot::TableSnapshot;
use crate::store::{ReadOnlyStore, TableStore};
use crate::table_ref::TableRef;
use crate::versions::Bound;
use futures::future::BoxFuture;
use lakeport_fair_queue::FairQueue;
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
    /// Bytes of all caches: a quarter for file indexes, an eighth each for their column bounds, for snapshots with the
    /// commits, commit times and published versions of Delta tables, and for the results of suspended scans, and the rest for
    /// the manifests and deletes of Iceberg tables. The listings of paged queries get another half, and indexes that are being
    /// built or still being sent another quarter. The sharing crates size their own caches by [`TableReader::cache_bytes`].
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
    cache_bytes: u64,
    pub(crate) executor: Arc<Executor>,
    pub(crate) handle: Handle,
    pub(crate) cache: Arc<TableCache>,
    /// What was read of the delete files of Iceberg tables.
    pub(crate) deletes: Arc<DeleteCaches>,
    /// By table and snapshot.
    pub(crate) current_manifests: Cache<(Uuid, Option<i64>), Arc<CurrentManifests>>,
    pub(crate) logs: LogCaches,
    pub(crate) listings: Arc<Listings>,
    pub(crate) indexes: Arc<FileIndexes>,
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
            cache_bytes: settings.cache_bytes,
            executor: Arc::new(Executor::new(handle.clone())),
            cache: table_cache(eighth),
            indexes: FileIndexes::new(2 * eighth, eighth),
            deletes: Arc::new(DeleteCaches::new(eighth)),
            current_manifests: Cache::new(CURRENT_SNAPSHOTS_MAX),
            logs: LogCaches::new(),
            listings: Listings::new(settings.cache_bytes / 2),
            handle,
            store: ReadOnlyStore::new(store),
        }))
    }

    /// Returns [`Settings::cache_bytes`].
    pub fn cache_bytes(&self) -> u64 {
        self.cache_bytes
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
            let log = table.for_log();
            let found = match at {
                At::Latest => self.open_latest(&log).await?,
                At::Version(version) => self.open_version(&log, version).await?,
                At::Timestamp(time) => {
                    let latest = self.open_latest(&log).await?;
                    let version =
                        self.version_by_time(&latest, time, Bound::LastAtOrBefore).await?;
                    if version == latest.version {
                        latest
                    } else {
                        self.open_version(&log, version).await?
                    }
                }
            };
            self.check_keys(&found).await?;
            Ok(found.with_files_of(table))
        })
    }

    pub(crate) fn log_of(&self, table: &TableRef) -> LogFolder {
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
            let latest = self.open_latest(&table.for_log()).await?;
            self.version_by_time(&latest, timestamp, Bound::FirstAtOrAfter).await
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
}
