use crate::board::{Board, Sight, UnderWay};
use crate::cluster_time;
use crate::compact::Compaction;
use crate::config::Config;
use crate::expire::expire;
use crate::observe;
use crate::runs::{Begun, Counts, Outcome, Run, Runs};
use crate::sweep::Sweep;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, Site, Warehouse, id_of};
use lakeport_metadata::is_future;
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Job;
use lakeport_table_write::RewriteMode;
use lakeport_types::TimestampMs;
use tokio::time::Instant;
use uuid::Uuid;

/// One job that is done to one table now.
pub(crate) struct Work<'a> {
    pub(crate) api: &'a CatalogApi,
    pub(crate) board: &'a Board,
    pub(crate) warehouse: &'a Warehouse,
    pub(crate) row: &'a EntryRow,
    pub(crate) site: Site<'a>,
    /// Of the job.
    pub(crate) config: &'a Config,
    /// Of compaction.
    pub(crate) mode: RewriteMode,
}

impl Work<'_> {
    /// Does it, and notes beside the table that it is done, and then what came of it. `None` if somebody is at it
    /// already.
    ///
    /// # Errors
    /// The table is gone, nothing can be noted there, or cluster time is paused.
    pub(crate) async fn run(&self, job: Job) -> Result<Option<Run>, Error> {
        // Compaction deletes nothing, whatever the time is.
        let trusted = match job {
            Job::Compaction => None,
            Job::Snapshots | Job::Files => Some(cluster_time(self.api).await?),
        };
        let under_way = self.board.begin(job, self.api.new_uuid());
        let Some(stamp) = self.begin(job, under_way.name).await? else {
            return Ok(None);
        };
        let now = trusted.filter(|now| is_future(stamp.0, *now)).unwrap_or(stamp);
        let began = Instant::now();
        let done = self.work(job, now, &under_way).await;
        observe::maintained(job.name(), done.is_ok());
        let (outcome, failure, warning) = match done {
            Ok(warning) => (Outcome::Successful, String::new(), warning),
            // Nothing is to be written where it was.
            Err(error) if matches!(error.kind, Kind::NoSuchTable | Kind::NoSuchWarehouse) => {
                return Err(error);
            }
            Err(error) => {
                let (table, job) = (&self.row.name, job.name());
                tracing::warn!(%error, table, job, "maintenance failed");
                (Outcome::Failed, error.message, String::new())
            }
        };
        let ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let run = Run {
            outcome,
            began_ms: now.0,
            ended_ms: Some(now.0.saturating_add(ms)),
            counts: under_way.progress.counts(),
            failure,
            warning,
        };
        // It is under way until this is written: who does not find it there any more finds its end here.
        let end = |runs: &mut Runs| {
            runs.end(job, under_way.name, run.clone());
            true
        };
        self.site.update(Runs::NAME, end).await?;
        Ok(Some(run))
    }

    /// Notes that a run begins, and returns the time by the clock that dated the files. `None` if another one is under
    /// way. Where its node does not answer, two may do the same, which does no harm.
    async fn begin(&self, job: Job, name: Uuid) -> Result<Option<TimestampMs>, Error> {
        let board = self.board;
        let runs: Runs = self.site.read(Runs::NAME).await?;
        let before = runs.begun(job);
        if let Some(before) = before
            && let Sight::UnderWay(_) = board.look(before).await
        {
            return Ok(None);
        }
        let begun = Begun { run: name, node: board.node(), began_ms: self.api.now().0 };
        let begin = |runs: &mut Runs| {
            // Others may have been faster.
            let is_free = runs.begun(job).is_none_or(|now| Some(now) == before);
            if is_free {
                runs.begin(job, begun);
            }
            is_free
        };
        self.site.update(Runs::NAME, begin).await
    }

    /// Returns what there is to say of it, if all is well.
    async fn work(
        &self,
        job: Job,
        now: TimestampMs,
        under_way: &UnderWay,
    ) -> Result<String, Error> {
        let Self { api, warehouse, row, site, config, mode, .. } = *self;
        let (table, progress) = (id_of("entry", &row.uuid)?, &under_way.progress);
        match job {
            Job::Compaction => {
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
