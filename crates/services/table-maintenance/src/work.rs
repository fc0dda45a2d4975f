use crate::board::{Board, RunGuard, RunState};
use crate::cluster_time;
use crate::compact::Compaction;
use crate::config::Config;
use crate::expire::expire;
use crate::observe;
use crate::runs::{Counts, Outcome, Run, Runs, StartedRun};
use crate::sweep::Sweep;
use crate::undone;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, Site, Warehouse, id_of};
use lakeport_metadata::is_future;
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Job;
use lakeport_table_write::RewriteMode;
use lakeport_types::TimestampMs;
use tokio::time::Instant;
use uuid::Uuid;

/// One execution of a job on a table.
pub(crate) struct Work<'a> {
    pub(crate) api: &'a CatalogApi,
    pub(crate) board: &'a Board,
    pub(crate) warehouse: &'a Warehouse,
    pub(crate) row: &'a EntryRow,
    pub(crate) site: Site<'a>,
    pub(crate) config: &'a Config,
    /// Used only by compaction.
    pub(crate) mode: RewriteMode,
}

impl Work<'_> {
    /// Runs the job, and records its start and its result in the table's location. Returns `None`
    /// if the job is already running. Fails if the table is gone, the record can't be written, or
    /// cluster time is paused.
    pub(crate) async fn run(&self, job: Job) -> Result<Option<Run>, Error> {
        // Compaction deletes nothing, so it needs no trusted time.
        let trusted = match job {
            Job::Compaction => None,
            Job::Snapshots | Job::Files => Some(cluster_time(self.api).await?),
        };
        let guard = self.board.begin(job, self.api.new_uuid());
        let Some(stamp) = self.begin(job, guard.name).await? else {
            return Ok(None);
        };
        let now = trusted.filter(|now| is_future(stamp.0, *now)).unwrap_or(stamp);
        let began = Instant::now();
        let done = self.work(job, now, &guard).await;
        observe::maintained(job.name(), done.is_ok());
        let (outcome, failure, warning) = match done {
            Ok(warning) => (Outcome::Successful, String::new(), warning),
            // No record may be written to the location of a dropped table.
            Err(error) if matches!(error.kind, Kind::NoSuchTable | Kind::NoSuchWarehouse) => {
                return Err(error);
            }
            Err(error) => {
                let table = &self.row.name;
                let job = job.name();
                tracing::warn!(%error, table, job, "maintenance failed");
                (Outcome::Failed, error.message, String::new())
            }
        };
        let ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let run = Run {
            outcome,
            began_ms: now.0,
            ended_ms: Some(now.0.saturating_add(ms)),
            counts: guard.progress.counts(),
            failure,
            warning,
        };
        // The run stays on the board until this is written, so a reader that no longer finds it
        // there finds its result in the record.
        let end = |runs: &mut Runs| {
            runs.end(job, guard.name, run.clone());
            true
        };
        self.site.update(Runs::NAME, end).await?;
        Ok(Some(run))
    }

    /// Records the start of a run, and returns the time by the clock that timestamps the files.
    /// Returns `None` if another run is in progress. If that run's node does not respond, both may
    /// run, which is harmless.
    async fn begin(&self, job: Job, name: Uuid) -> Result<Option<TimestampMs>, Error> {
        let board = self.board;
        let runs: Runs = self.site.read(Runs::NAME).await?;
        let before = runs.begun(job);
        if let Some(before) = before
            && let RunState::Running(_) = board.query(before).await
        {
            return Ok(None);
        }
        let begun = StartedRun { run: name, node: board.node(), began_ms: self.api.now().0 };
        let begin = |runs: &mut Runs| {
            // Another run may have started since the record was read.
            let is_free = runs.begun(job).is_none_or(|now| Some(now) == before);
            if is_free {
                runs.begin(job, begun);
            }
            is_free
        };
        self.site.update(Runs::NAME, begin).await
    }

    /// Executes the job and returns its warning, which may be empty.
    async fn work(&self, job: Job, now: TimestampMs, guard: &RunGuard) -> Result<String, Error> {
        let Self { api, warehouse, row, site, config, mode, .. } = *self;
        let table = id_of("entry", &row.uuid)?;
        let progress = &guard.progress;
        match job {
            Job::Compaction => {
                if mode == RewriteMode::Compact
                    && config.erasure.is_none()
                    && let Some(why) =
                        undone::pause(site, &api.latest_table(warehouse, row).await?.metadata)
                            .await?
                {
                    return Ok(why);
                }
                let compaction = Compaction { api, warehouse, table, site, config, mode, progress };
                Box::pin(compaction.run()).await
            }
            Job::Snapshots => {
                let n_expired = expire(api, warehouse, row, config, now).await?;
                observe::expired(&row.name, n_expired);
                progress.count(Counts { snapshots: Some(n_expired as u64), ..Counts::default() });
                Ok(String::new())
            }
            Job::Files => {
                let sweep = Sweep { api, warehouse, table, site, config, now, progress };
                let swept = Box::pin(sweep.run(row)).await;
                let Counts { files, bytes, .. } = progress.counts();
                observe::swept(&row.name, files.unwrap_or(0), bytes.unwrap_or(0));
                swept
            }
        }
    }
}
