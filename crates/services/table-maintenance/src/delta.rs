//! Compaction and checkpoints of Delta tables. They are scheduled by a share's maintenance interval,
//! or by the compaction settings of a catalog entry.

use crate::board::Board;
use crate::config::Config;
use crate::observe;
use lakeport_catalog::extension::CatalogApi;
use lakeport_env::Clock;
use lakeport_jobs::{Failure, Round, catch_panic};
use lakeport_metadata::control::{ControlView, ReadError, TableLocations, TableSource};
use lakeport_metadata::{ClockGuard, Freshness};
use lakeport_object::{Error as ObjectError, GetRequest};
use lakeport_proto::control::EntryRow;
use lakeport_s3_format::import::MIRROR_MARK;
use lakeport_table_read::{
    At, Error, LocalFile, SourceEncryption, StoreError, TableRef, commit_path,
};
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::{DeltaMaintenance, GuardedClock, ScheduledRun};
use lakeport_types::{BucketName, ObjectKey, TimestampMs};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use uuid::Uuid;

/// The job's name in metrics.
const JOB: &str = "deltaMaintenance";
/// A run that failed or was interrupted is repeated after this time, if the interval is longer.
const RETRY_MS: u64 = 3_600_000;
/// The retry delay for a table whose record can't be read or written.
const UNAVAILABLE_RETRY_MS: u64 = 60_000;
/// How often a node checks whether a table of another node has become its own.
const OTHER_NODE_MS: u64 = 10_000;

/// The cluster time. A run may take hours, so it asks again before each step that depends on it.
pub(crate) struct ClusterClock {
    guard: Arc<ClockGuard>,
    node: Arc<dyn Clock>,
}

impl ClusterClock {
    pub(crate) fn new(api: &CatalogApi, view: &ControlView) -> Self {
        Self { guard: view.clock(), node: Arc::clone(api.gateway().clock()) }
    }
}

impl Clock for ClusterClock {
    fn wall(&self) -> TimestampMs {
        self.guard.running_time()
    }

    fn monotonic(&self) -> Duration {
        self.node.monotonic()
    }
}

impl GuardedClock for ClusterClock {
    fn guarded_time(&self) -> Result<TimestampMs, String> {
        self.guard.now().map_err(|paused| paused.to_string())
    }
}

/// The scheduled tables, and when each is checked next.
#[derive(Default)]
pub(crate) struct DeltaSchedule {
    /// The revisions of the shares, the catalog's names and the settings that `tables` was read from.
    revisions: Option<[u64; 3]>,
    tables: HashMap<TableRef, Entry>,
}

/// What the shares and the catalog ask for a location.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Terms {
    /// The shortest of their intervals.
    interval_ms: u64,
    /// The highest generation among the shared tables at this location. A location that is shared
    /// again between two rounds may hold a different table.
    generation: u64,
    /// The UUID of the catalog's entry.
    entry: Option<Uuid>,
    target_bytes: Option<u64>,
}

#[derive(Clone, Copy)]
struct Entry {
    terms: Terms,
    next_ms: u64,
    /// Whether the last attempt ended without a record of its run.
    has_failed: bool,
}

impl DeltaSchedule {
    /// Maintains the tables that are due, one at a time.
    pub(crate) async fn round(
        &mut self,
        api: &CatalogApi,
        board: &Board,
    ) -> Result<Round, Failure> {
        let began_ms = api.now().0;
        if self.refresh(api).await?.is_none() {
            return Ok(Round::Done);
        }
        let due = self.tables.iter().filter(|(_, entry)| entry.next_ms <= began_ms);
        let mut due: Vec<_> = due.map(|(table, entry)| (entry.next_ms, table.clone())).collect();
        due.sort_by_key(|(next_ms, _)| *next_ms);
        let mut round = Round::Pending;
        for (_, table) in due {
            // The schedule is read again for each table, because a run may take long.
            let Some(view) = self.refresh(api).await? else {
                return Ok(Round::Done);
            };
            let Some(entry) = self.tables.get_mut(&table) else {
                continue;
            };
            if !board.maintains(&view, &table) {
                (entry.next_ms, entry.has_failed) = (began_ms + OTHER_NODE_MS, false);
                continue;
            }
            let clock = ClusterClock::new(api, &view);
            // A view pins old rows, and a run may take long.
            drop(view);
            let maintained = maintain(api, board, clock, &table, entry.terms).await;
            entry.has_failed = maintained.is_err();
            entry.next_ms = maintained.unwrap_or_else(|error| {
                round = Round::Failed(format!("{table}: {error}").into());
                observe::maintained(JOB, false);
                api.now().0 + UNAVAILABLE_RETRY_MS
            });
        }
        let has_failed = self.tables.values().any(|entry| entry.has_failed);
        Ok(if has_failed { round } else { Round::Done })
    }

    /// Updates the schedule, and returns the view if a run may begin.
    async fn refresh(&mut self, api: &CatalogApi) -> Result<Option<ControlView>, Failure> {
        let view = api.gateway().metadata().control(Freshness::Confirmed).await?;
        self.read(&view)?;
        // The time must be trusted, because commits timestamp the files that they remove and
        // checkpoints drop old tombstones.
        let may_run = !view.is_maintenance_suspended() && view.cluster_time().is_ok();
        Ok(may_run.then_some(view))
    }

    fn read(&mut self, view: &ControlView) -> Result<(), ReadError> {
        let revisions = [view.shares_revision(), view.names_revision(), view.settings_revision()];
        if self.revisions == Some(revisions) {
            return Ok(());
        }
        let mut wanted: HashMap<TableRef, Terms> = HashMap::new();
        let none = Terms { interval_ms: u64::MAX, generation: 0, entry: None, target_bytes: None };
        view.for_each_shared_table(|_, table| {
            let ms = table.options.maintenance_interval_secs.saturating_mul(1_000);
            if let (TableSource::Delta { bucket, location, .. }, 1..) = (table.source, ms) {
                let terms = wanted.entry(TableRef::new(bucket, &location)).or_insert(none);
                terms.generation = table.generation.max(terms.generation);
                terms.interval_ms = ms.min(terms.interval_ms);
            }
        })?;
        for (warehouse, row) in view.delta_entries_within("s3://", usize::MAX)? {
            let config = Config::of_delta(view, &warehouse, &row)?;
            let table = table_of(&row);
            if config.is_enabled() {
                let terms = wanted.entry(table.clone()).or_insert(none);
                terms.interval_ms = config.interval_ms().min(terms.interval_ms);
            }
            if let Some(terms) = wanted.get_mut(&table) {
                terms.entry = Uuid::from_slice(&row.uuid).ok();
                terms.target_bytes = config.chosen_target_bytes();
            }
        }
        let entries = wanted.into_iter().map(|(table, terms)| {
            let known = self.tables.get(&table).filter(|known| known.terms == terms);
            (table, known.copied().unwrap_or(Entry { terms, next_ms: 0, has_failed: false }))
        });
        self.tables = entries.collect();
        self.revisions = Some(revisions);
        Ok(())
    }
}

/// Returns the folder of a Delta entry.
pub(crate) fn table_of(entry: &EntryRow) -> TableRef {
    let locations = TableLocations::of(entry);
    TableRef::new(locations.bucket(), locations.current())
}

/// Runs maintenance if the table's record shows that it is due, and returns when to check again.
async fn maintain(
    api: &CatalogApi,
    board: &Board,
    clock: ClusterClock,
    table: &TableRef,
    terms: Terms,
) -> Result<u64, StoreError> {
    let interval_ms = terms.interval_ms;
    let due_ms = |run: &ScheduledRun| {
        let wait_ms = if run.ended_ms.is_some() && run.error.is_none() {
            interval_ms
        } else {
            interval_ms.min(RETRY_MS)
        };
        // A record from the future must not stop maintenance.
        let since_ms = run.ended_ms.unwrap_or(run.started_ms).min(api.now().0);
        since_ms.saturating_add(wait_ms)
    };
    let last = ScheduledRun::read(api.reader().table_store(), table).await?;
    let now_ms = api.now().0;
    let past = last
        .as_ref()
        .filter(|last| last.ended_ms.unwrap_or(last.started_ms) <= now_ms.saturating_add(RETRY_MS));
    if let Some(at_ms) = past.map(due_ms).filter(|at_ms| *at_ms > now_ms) {
        return Ok(at_ms);
    }
    let is_idle = match api.reader().open(table, At::Latest).await {
        Ok(latest) => {
            let checked = last.filter(|last| last.repaired_files.is_some());
            checked.is_some_and(|last| last.complete && last.checkpoint == Some(latest.version))
                || is_mirrored(api, table, latest.version).await?
        }
        // A deleted table's folder must not get a new record.
        Err(Error::NotATable { .. }) => true,
        Err(_) => false,
    };
    if is_idle {
        return Ok(now_ms.saturating_add(interval_ms));
    }
    let name = terms.entry.unwrap_or_else(|| api.new_uuid());
    let run = run_now(api, board, clock, table, name, terms.target_bytes).await?;
    Ok(run.map_or(now_ms + UNAVAILABLE_RETRY_MS, |run| due_ms(&run)))
}

/// Whether a mirror wrote the commit of this version. A commit of the server after it would stop that mirror for good.
pub(crate) async fn is_mirrored(
    api: &CatalogApi,
    table: &TableRef,
    version: u64,
) -> Result<bool, StoreError> {
    let key = ObjectKey::new(table.key(&commit_path(version)));
    let (Ok(bucket), Ok(key)) = (BucketName::new(&table.bucket), key) else {
        return Ok(false);
    };
    let unavailable = |error: ObjectError| StoreError::Unavailable { what: error.to_string() };
    let bucket = api.engine().bucket(&bucket).await.map_err(unavailable)?;
    let request = GetRequest::new(&bucket, key);
    let metadata = match api.engine().head(&request).await {
        Err(ObjectError::NoSuchKey { .. }) => return Ok(false),
        found => found.map_err(unavailable)?.info.user_metadata,
    };
    let mark = MIRROR_MARK.strip_prefix("x-amz-meta-");
    Ok(metadata.iter().any(|(name, _)| mark == Some(name.as_str())))
}

/// Compacts a table and writes a checkpoint. Returns `None` if this node already has a run with the id `name`.
pub(crate) async fn run_now(
    api: &CatalogApi,
    board: &Board,
    clock: ClusterClock,
    table: &TableRef,
    name: Uuid,
    target_bytes: Option<u64>,
) -> Result<Option<ScheduledRun>, StoreError> {
    let Some(_guard) = board.try_begin(JOB, name) else {
        return Ok(None);
    };
    let store = Arc::new(EngineTableStore::new(api.engine().clone()));
    let run = run_on_thread(store, Arc::new(clock), table.clone(), target_bytes).await?;
    observe::maintained(JOB, run.error.is_none());
    observe::delta_run(table, &run);
    Ok(Some(run))
}

/// The work blocks on local files, so it gets a thread. Dropping the call cancels it.
async fn run_on_thread(
    store: Arc<EngineTableStore>,
    clock: Arc<ClusterClock>,
    table: TableRef,
    target_bytes: Option<u64>,
) -> Result<ScheduledRun, StoreError> {
    let (_waiting, dropped) = oneshot::channel::<()>();
    let work = move || {
        Handle::current().block_on(async {
            tokio::select! {
                outcome = catch_panic(Box::pin(run(store, clock, table, target_bytes))) => outcome.ok(),
                _ = dropped => None,
            }
        })
    };
    let work = || lakeport_env::Priority::Background.sync_scope(work);
    let outcome = tokio::task::spawn_blocking(work).await.ok().flatten();
    outcome.unwrap_or_else(|| {
        let what = "the maintenance thread ended unexpectedly".to_owned();
        Err(StoreError::Unavailable { what })
    })
}

async fn run(
    store: Arc<EngineTableStore>,
    clock: Arc<ClusterClock>,
    table: TableRef,
    target_bytes: Option<u64>,
) -> Result<ScheduledRun, StoreError> {
    let folder = std::env::temp_dir();
    let prepared = LocalFile::anonymous(&folder).and_then(|_| {
        DeltaMaintenance::new(
            store.clone(),
            table.clone(),
            clock.clone(),
            folder,
            Handle::current(),
        )
    });
    match prepared {
        Ok(maintenance) => maintenance.run_scheduled(target_bytes).await,
        Err(error) => {
            let error = format!(
                "can't start: {error}; the servers need a writable temporary folder, which TMPDIR names"
            );
            let run = ScheduledRun::failed(&error, clock.wall());
            let source = SourceEncryption::default();
            run.write(&*store, &table, &source).await.map(|()| run)
        }
    }
}
