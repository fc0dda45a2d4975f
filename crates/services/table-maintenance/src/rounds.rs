use crate::board::Board;
use crate::config::Config;
use crate::delta::DeltaSchedule;
use crate::observe;
use crate::runs::{Run, Runs};
use crate::work::Work;
use crate::{cluster_time, exemption};
use futures::future::BoxFuture;
use lakeport_catalog::extension::{
    CatalogApi, Error, Site, Warehouse, finish_purges, location_of, tables_of,
};
use lakeport_jobs::{Failure, Gauges, JobSet, catch_panic};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, is_future};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Job;
use lakeport_sharing_iceberg::ConvertedCleanup;
use lakeport_table_write::RewriteMode;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// The pause between rounds, which is shorter than any sensible job interval.
const ROUND_EVERY: Duration = Duration::from_secs(300);

/// The pause between checks of the Delta schedule, which is in memory.
const TICK: Duration = Duration::from_secs(1);

/// The number of warehouses that are read at a time.
const PAGE: usize = 1_000;

/// The scheduler. It repeatedly visits this node's share of the tables and runs the jobs that are
/// due, one table at a time to limit the effect on clients.
pub struct Maintenance {
    api: Arc<CatalogApi>,
    board: Arc<Board>,
    is_on_duty: Arc<dyn Fn() -> bool + Send + Sync>,
    next: HashMap<Uuid, Next>,
    converted: ConvertedCleanup,
}

#[derive(Clone, Copy, Debug)]
struct Next {
    at_ms: u64,
    /// The revisions of the table, its warehouse and the settings. A change to any of them
    /// invalidates `at_ms`.
    revisions: [u64; 3],
}

impl Maintenance {
    pub(crate) fn new(
        api: Arc<CatalogApi>,
        board: Arc<Board>,
        is_on_duty: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Self {
        Self {
            api,
            board,
            is_on_duty,
            next: HashMap::new(),
            converted: ConvertedCleanup::default(),
        }
    }

    /// Returns the function that derives the gauges of this node's tables at a scrape.
    pub fn gauges(&self) -> Box<dyn Fn(&ControlView) -> Gauges + Send + Sync> {
        let board = Arc::clone(&self.board);
        Box::new(move |view| {
            let n_tables = board.near_limit.count(|warehouse, table| {
                let is_dropped = matches!(view.entry_by_uuid(warehouse, table), Ok(None));
                !is_dropped && board.maintains(view, &table)
            });
            let mut gauges = Gauges::default();
            gauges.set("lakeport_catalog_tables_near_limit", &[], n_tables as f64);
            gauges
        })
    }

    /// Starts one job for Iceberg tables and one for Delta tables, so that neither waits for the
    /// other.
    pub fn start(self, jobs: &mut JobSet) {
        let state = (self.api, self.board, self.is_on_duty);
        jobs.spawn("iceberg-maintenance", &state, |(api, board, is_on_duty), job| async move {
            job.allow_long_rounds();
            let mut maintenance = Self::new(api, board, is_on_duty);
            loop {
                job.round_after(ROUND_EVERY, maintenance.round()).await;
            }
        });
        jobs.spawn("delta-maintenance", &state, |(api, board, _), job| async move {
            job.allow_long_rounds();
            let mut schedule = DeltaSchedule::default();
            loop {
                job.round_after(TICK, schedule.round(&api, &board)).await;
            }
        });
    }

    /// Visits every table once, finishes pending purges, and deletes stale Iceberg metadata of
    /// Delta tables. Fails with the last error that prevented a table from being visited. A failed
    /// run is recorded with its table instead.
    pub fn round(&mut self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            // A restored table lacks its later commits, and the operator may still choose another
            // backup. Without a trusted time, nothing is known to be due.
            let must_wait =
                |view: ControlView| view.is_maintenance_suspended() || view.cluster_time().is_err();
            if must_wait(self.api.view().await?) {
                self.next.clear();
                self.board.near_limit.retain(|_| false);
                return Ok(());
            }
            let mut next = HashMap::new();
            let mut result = Ok(());
            let mut after: Option<String> = None;
            loop {
                let warehouses = self.warehouses(after.as_deref()).await?;
                let Some(last) = warehouses.last() else {
                    break;
                };
                after = Some(last.name().to_owned());
                for warehouse in &warehouses {
                    let purged = if (self.is_on_duty)() {
                        finish_purges(&self.api, warehouse).await.map_err(Failure::from)
                    } else {
                        Ok(())
                    };
                    let maintained = self.maintain_warehouse(warehouse, &mut next).await;
                    if let Err(Failure(error)) = purged.and(maintained) {
                        result = Err(format!("warehouse {}: {error}", warehouse.name()).into());
                    }
                }
            }
            self.board.near_limit.retain(|table| next.contains_key(table));
            self.next = next;
            observe::tables_left(0);
            if (self.is_on_duty)() {
                self.converted.round(&self.api).await;
            }
            result
        })
    }

    async fn warehouses(&self, after: Option<&str>) -> Result<Vec<Warehouse>, Error> {
        let rows = self.api.view().await?.warehouses(after, PAGE)?;
        rows.into_iter().map(Warehouse::of).collect()
    }

    async fn maintain_warehouse(
        &self,
        warehouse: &Warehouse,
        next: &mut HashMap<Uuid, Next>,
    ) -> Result<(), Failure> {
        let mut result = Ok(());
        let tables = tables_of(&self.api.view().await?, warehouse.id)?;
        for (n_done, table) in tables.iter().enumerate() {
            observe::tables_left(tables.len() - n_done);
            let metadata = self.api.gateway().metadata();
            let view = metadata.control(Freshness::Confirmed).await?;
            if !self.board.maintains(&view, table) {
                continue;
            }
            let Some(row) = view.entry_by_uuid(warehouse.id, *table)? else {
                continue;
            };
            let revisions = [row.revision, warehouse.row.revision, view.settings_revision()];
            let now_ms = self.api.now().0;
            let known = self.next.get(table);
            let known = known.filter(|n| n.revisions == revisions && now_ms < n.at_ms);
            let at_ms = match known {
                Some(known) => known.at_ms,
                None => match catch_panic(self.maintain_table(view, warehouse, &row)).await {
                    Ok(Ok(at_ms)) => at_ms,
                    Err(panic) => {
                        result = Err(format!("table {}: {panic}", row.name).into());
                        continue;
                    }
                    Ok(Err(error)) => {
                        tracing::warn!(%error, table = row.name, "failed to maintain a table; maintenance will retry in the next round");
                        0
                    }
                },
            };
            next.insert(*table, Next { at_ms, revisions });
        }
        result
    }

    /// Runs the jobs that are due on a table, and returns when to check it again.
    async fn maintain_table(
        &self,
        view: ControlView,
        warehouse: &Warehouse,
        row: &EntryRow,
    ) -> Result<u64, Error> {
        let table = self.api.table_or_later(warehouse, row).await?;
        let mut wanted = Vec::new();
        for job in Job::ALL {
            let config = Config::of(job, &view, &warehouse.row, Some(&table.metadata))?;
            if config.is_enabled() && exemption(&table.metadata).is_none() {
                wanted.push((job, config));
            }
        }
        // A view pins old rows, and a job may take long.
        drop(view);
        let bucket = self.api.bucket(warehouse).await?;
        let location = location_of(row)?;
        let site = Site {
            engine: self.api.engine(),
            bucket: &bucket,
            location: &location,
            owner: &warehouse.row.owner,
        };
        self.board.near_limit.check(warehouse.id, site, &table, self.api.now()).await;
        if wanted.is_empty() {
            return Ok(u64::MAX);
        }
        let runs: Runs = site.read(Runs::NAME).await?;
        let now = cluster_time(&self.api).await?;
        let mut next_ms = u64::MAX;
        for (job, config) in &wanted {
            let last = runs.last(*job).filter(|run| !is_future(run.began_ms, now));
            let mut at_ms = due_ms(last, config);
            if at_ms <= now.0 {
                let work = Work {
                    api: &self.api,
                    board: &self.board,
                    warehouse,
                    row,
                    site,
                    config,
                    mode: RewriteMode::Compact,
                };
                // If the job is already running, the next round checks again.
                if let Some(run) = work.run(*job).await? {
                    at_ms = due_ms(Some(&run), config);
                }
            }
            next_ms = next_ms.min(at_ms);
        }
        Ok(next_ms)
    }
}

/// Returns when a job is next due. A job that has never run is due at once.
fn due_ms(last: Option<&Run>, config: &Config) -> u64 {
    last.map_or(0, |run| run.began_ms.saturating_add(config.interval_ms()))
}
