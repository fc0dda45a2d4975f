//! Scheduled compaction and checkpoints of the Delta tables that are shared with a maintenance
//! interval.

use crate::board::Board;
use crate::observe;
use lakeport_catalog::extension::CatalogApi;
use lakeport_env::Clock;
use lakeport_jobs::{Failure, Round, catch_panic};
use lakeport_metadata::control::{ControlView, ReadError, TableSource};
use lakeport_metadata::{ClockGuard, Freshness};
use lakeport_table_read::{At, Error, LocalFile, SourceEncryption, StoreError, TableRef};
use lakeport_table_store::EngineTableStore;
use lakeport_table_write::{DeltaMaintenance, GuardedClock, ScheduledRun};
use lakeport_types::TimestampMs;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// The job's name in metrics.
const JOB: &str = "deltaMaintenance";
/// A run that failed or was interrupted is repeated after this time, if the interval is longer.
const RETRY_MS: u64 = 3_600_000;
/// The retry delay for a table whose record can't be read or written.
const UNAVAILABLE_RETRY_MS: u64 = 60_000;
/// How often a node checks whether a table of another node has become its own.
const OTHER_NODE_MS: u64 = 10_000;

/// The cluster time. A run may take hours, so it asks again before each step that depends on it.
struct ClusterClock {
    guard: Arc<ClockGuard>,
    node: Arc<dyn Clock>,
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
    /// The sharing revision that `tables` was read from.
    revision: Option<u64>,
    tables: HashMap<TableRef, Entry>,
}

#[derive(Clone, Copy)]
struct Entry {
    interval_ms: u64,
    /// The highest generation among the shared tables at this location. A location that is shared
    /// again between two rounds may hold a different table.
    generation: u64,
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
        let mut round = Round::Pending;
        // The schedule is read again for each table, because a run may take long.
        while let Some((clock, view)) = self.refresh(api).await? {
            for (table, entry) in &mut self.tables {
                if entry.next_ms <= began_ms && !board.maintains(&view, table) {
                    (entry.next_ms, entry.has_failed) = (began_ms + OTHER_NODE_MS, false);
                }
            }
            // A view pins old rows, and a run may take long.
            drop(view);
            let due = self.tables.iter_mut().filter(|(_, entry)| entry.next_ms <= began_ms);
            let Some((table, entry)) = due.min_by_key(|(_, entry)| entry.next_ms) else {
                let has_failed = self.tables.values().any(|entry| entry.has_failed);
                return Ok(if has_failed { round } else { Round::Done });
            };
            let maintained = maintain(api, clock, table, entry.interval_ms).await;
            entry.has_failed = maintained.is_err();
            let next_ms = maintained.unwrap_or_else(|error| {
                round = Round::Failed(format!("{table}: {error}").into());
                observe::maintained(JOB, false);
                api.now().0 + UNAVAILABLE_RETRY_MS
            });
            entry.next_ms = next_ms.max(began_ms + 1);
        }
        Ok(Round::Done)
    }

    /// Updates the schedule, and returns the clock of a run if one may begin.
    async fn refresh(
        &mut self,
        api: &CatalogApi,
    ) -> Result<Option<(ClusterClock, ControlView)>, Failure> {
        let view = api.gateway().metadata().control(Freshness::Confirmed).await?;
        self.read(&view)?;
        // The time must be trusted, because commits timestamp the files that they remove and
        // checkpoints drop old tombstones.
        let may_run = !view.is_maintenance_suspended() && view.cluster_time().is_ok();
        let node = Arc::clone(api.gateway().clock());
        Ok(may_run.then(|| (ClusterClock { guard: view.clock(), node }, view)))
    }

    fn read(&mut self, view: &ControlView) -> Result<(), ReadError> {
        if self.revision == Some(view.shares_revision()) {
            return Ok(());
        }
        // A table in several shares gets the shortest interval.
        let mut intervals: HashMap<TableRef, (u64, u64)> = HashMap::new();
        view.for_each_shared_table(|_, table| {
            let ms = table.options.maintenance_interval_secs.saturating_mul(1_000);
            if let (TableSource::Delta { bucket, location }, 1..) = (table.source, ms) {
                let (shortest, generation) =
                    intervals.entry(TableRef::new(bucket, &location)).or_insert((ms, 0));
                *generation = table.generation.max(*generation);
                *shortest = ms.min(*shortest);
            }
        })?;
        let entries = intervals.into_iter().map(|(table, (interval_ms, generation))| {
            let known = self
                .tables
                .get(&table)
                .filter(|known| (known.interval_ms, known.generation) == (interval_ms, generation));
            let new = Entry { interval_ms, generation, next_ms: 0, has_failed: false };
            (table, known.copied().unwrap_or(new))
        });
        self.tables = entries.collect();
        self.revision = Some(view.shares_revision());
        Ok(())
    }
}

/// Runs maintenance if the table's record shows that it is due, and returns when to check again.
async fn maintain(
    api: &CatalogApi,
    clock: ClusterClock,
    table: &TableRef,
    interval_ms: u64,
) -> Result<u64, StoreError> {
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
    let store = Arc::new(EngineTableStore::new(api.engine().clone()));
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
        }
        // A deleted table's folder must not get a new record.
        Err(Error::NotATable { .. }) => true,
        Err(_) => false,
    };
    if is_idle {
        return Ok(now_ms.saturating_add(interval_ms));
    }
    let run = run_on_thread(store, Arc::new(clock), table.clone()).await?;
    observe::maintained(JOB, run.error.is_none());
    observe::delta_run(table, &run);
    Ok(due_ms(&run))
}

/// The work blocks on local files, so it gets a thread. Dropping the call cancels it.
async fn run_on_thread(
    store: Arc<EngineTableStore>,
    clock: Arc<ClusterClock>,
    table: TableRef,
) -> Result<ScheduledRun, StoreError> {
    let (_waiting, dropped) = oneshot::channel::<()>();
    let work = move || {
        observe::running(JOB, 1.0);
        let outcome = Handle::current().block_on(async {
            tokio::select! {
                outcome = catch_panic(Box::pin(run(store, clock, table))) => outcome.ok(),
                _ = dropped => None,
            }
        });
        observe::running(JOB, -1.0);
        outcome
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
        Ok(maintenance) => maintenance.run_scheduled().await,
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
