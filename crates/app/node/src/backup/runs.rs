//! Starts backups, on request and on schedule, and records their results.

use super::Backups;
use super::coverage::notices;
use super::freeze::Job;
use super::state::{Config, Run, Status};
use anyhow::Result;
use lakeport_admin::AdminError;
use lakeport_backup::{BackupId, Error, Recipient, print_time};
use lakeport_jobs::{Failure, Gauges, Round};
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, Plane, is_future};
use lakeport_types::{ErrorClass, TimestampMs, parse_duration};
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A scheduled backup that failed is tried again after this, or after its interval if that is shorter.
const RETRY_AFTER: Duration = Duration::from_mins(5);
/// Results are stored in control state.
const ERROR_CHARS_MAX: usize = 1_000;

impl Backups {
    /// Keeps the schedule and the metrics.
    pub(crate) async fn run(self, job: lakeport_jobs::Job) {
        // Without a quorum the age still has to grow.
        let mut last_good: Option<u64> = None;
        let mut reported = None;
        loop {
            self.exports.release_expired();
            job.round(self.round(&mut last_good, &mut reported)).await;
            if let Some(at) = last_good {
                let age_s = self.clock.wall().0.saturating_sub(at) / 1_000;
                let mut gauges = Gauges::default();
                gauges.set("lakeport_backup_age_seconds", &[], age_s as f64);
                gauges.set("lakeport_backup_failed", &[], self.problem.read().is_some());
                job.report(gauges);
            }
            job.pause(LOOK_EVERY).await;
        }
    }

    /// A failed backup is a failure of the job on the node that keeps the schedule. `reported` is the last such backup.
    async fn round(
        &self,
        last_good: &mut Option<u64>,
        reported: &mut Option<BackupId>,
    ) -> Result<Round, Failure> {
        let view = self.node.client().control(Freshness::Confirmed).await?;
        let config = self.read::<Option<Config>>(&view)?;
        let status = self.latest_runs(&view)?;
        let is_paused = view.is_restore_pending();
        metrics::gauge!("lakeport_restore_pending").set(f64::from(u8::from(is_paused)));
        let now = view.clock().running_time();
        let success = status.last_success.as_ref().map(|run| run.started_ms);
        let success = success.filter(|ms| !is_future(*ms, now));
        *last_good = success.or(view.cluster()?.map(|cluster| cluster.bootstrapped.0));
        let coverage = self.coverage(&view, config.as_ref(), &status)?;
        *self.notices.write() = notices(config.as_ref(), coverage);
        let is_latest =
            |run: &Run| Some(run.started_ms) > success && !is_future(run.started_ms, now);
        let failure = status.last_failure.clone().filter(is_latest);
        *self.problem.write() = failure.as_ref().filter(|_| config.is_some()).map(problem);
        let is_scheduler = !is_paused && self.node.runs_jobs_of(Plane::Control);
        let has_lapsed =
            is_scheduler && view.cluster_time().is_ok() && self.with_lapse(&view)?.is_some();
        drop(view);
        if has_lapsed {
            let lapsed =
                |view: &ControlView| self.with_lapse(view)?.map_or_else(|| self.read(view), Ok);
            self.update(lapsed).await?;
        }
        let due = config.and_then(|config| due(&config, &status, now));
        let due = due.filter(|_| is_scheduler);
        match &status.running {
            Some(run) if run.node == self.node.node() => {
                if let Ok(_guard) = self.guard.try_lock() {
                    self.record_loss(&run.id).await?;
                }
            }
            None if due.is_some_and(|due| due <= now) => {
                self.start().await?;
            }
            _ => {}
        }
        Ok(match failure.filter(|_| due.is_some()) {
            None => Round::Done,
            Some(run) if reported.as_ref() == Some(&run.id) => Round::Pending,
            Some(run) => {
                *reported = Some(run.id);
                Round::Failed(run.error.unwrap_or_default().into())
            }
        })
    }

    /// Starts a backup on this node, unless one is running anywhere.
    pub(super) async fn start(&self) -> Result<BackupId, AdminError> {
        let busy = || {
            let error = AdminError::new(
                ErrorClass::AlreadyExists,
                "BackupRunning",
                "another backup is running",
            );
            error.with_remedy("wait for it: `lakeport admin backup status ALIAS`")
        };
        let guard = self.guard.clone().try_lock_owned().map_err(|_| busy())?;
        let config = self.config().await?;
        // Names order the backups, so a wrong clock must not give one.
        let now = self.node.client().clock().running_time();
        let run = Run {
            id: BackupId::new(self.node.cluster(), now, self.random.as_ref()),
            started_ms: now.0,
            node: self.node.node(),
            incarnation: self.node.incarnation(),
            error: None,
            shards_until_ms: None,
        };
        self.update(|view| {
            let mut status = self.latest_runs(view)?;
            match status.running.replace(run.clone()) {
                Some(_) => Err(busy()),
                None => Ok(status),
            }
        })
        .await?;
        let backups = self.clone();
        let id = run.id.clone();
        tokio::spawn(async move {
            backups.complete(run, &config).await;
            drop(guard);
        });
        Ok(id)
    }

    async fn complete(&self, run: Run, config: &Config) {
        let (error, is_good) = match self.make(&run, config).await {
            Ok(warning) => (warning, true),
            Err(error) => (Some(format!("{error:#}")), false),
        };
        let backup = run.id.to_string();
        let result = if is_good { "ok" } else { "failed" };
        metrics::counter!("lakeport_backups_total", "result" => result).increment(1);
        match (&error, is_good) {
            (None, _) => tracing::info!(backup, "backup complete"),
            (Some(error), true) => tracing::warn!(backup, error, "backup complete"),
            (Some(error), false) => tracing::error!(backup, error, "backup failed"),
        }
        let error = error.map(|error| error.chars().take(ERROR_CHARS_MAX).collect());
        let run = Run { error, ..run };
        let recorded = self.update(|view| {
            let mut status: Status = self.read(view)?;
            for slot in [&mut status.running, &mut status.last_failure] {
                slot.take_if(|other| other.id == run.id);
            }
            if is_good {
                status.last_success = Some(run.clone());
            } else {
                status.last_failure = Some(run.clone());
            }
            Ok(status)
        });
        if let Err(error) = recorded.await {
            tracing::warn!(
                backup,
                error = error.body().message,
                "the result of the backup was not recorded"
            );
        }
    }

    /// Returns a warning if the backup is good, but old ones were not deleted.
    async fn make(&self, run: &Run, config: &Config) -> Result<Option<String>> {
        // A link or a host name may lead elsewhere than when it was configured. If that can't be told, a backup is
        // better than none.
        let refusal = |checked: Result<(), Error>| match checked {
            Err(error @ Error::Refused { .. }) => {
                Err(anyhow::anyhow!("{error}: {}", error.remedy()))
            }
            _ => Ok(()),
        };
        let map = self.view().await?.map()?;
        if let Some(map) = map {
            refusal(self.check_folder(&config.location, &map, false).await)?;
        }
        let repository = self.open(&config.location).await?;
        let recipient = Recipient::parse(&config.recipient)?;
        let written = async {
            let summary = Job::new(self, run).write(&repository, &recipient).await?;
            refusal(self.check_written(&repository, &config.location, &run.id).await)?;
            anyhow::Ok(summary)
        };
        let summary = match written.await {
            Ok(summary) => summary,
            Err(error) => {
                // Retention deletes what this leaves.
                let _ = repository.remove(&run.id).await;
                return Err(error);
            }
        };
        // The operator may still want to restore another one, or the clock is in doubt.
        if self
            .view()
            .await
            .ok()
            .is_none_or(|view| view.is_restore_pending() || view.cluster_time().is_err())
        {
            return Ok(None);
        }
        let retained = repository.retain(&summary, config.keep as usize).await;
        Ok(retained.err().map(|error| format!("old backups were not deleted: {error}")))
    }

    /// Ends a run of this node whose result did not reach control state, or whose start was not confirmed.
    async fn record_loss(&self, id: &BackupId) -> Result<(), AdminError> {
        self.update(|view| {
            let mut status: Status = self.read(view)?;
            if let Some(run) = status.running.take_if(|run| run.id == *id) {
                let error =
                    Some("its result could not be recorded: see the log of its node".to_owned());
                status.last_failure = Some(Run { error, ..run });
            }
            Ok(status)
        })
        .await
    }
}

/// The health reason for a failed backup. It omits the error, because health is served without authentication.
fn problem(run: &Run) -> String {
    format!(
        "the latest metadata backup failed ({}): `lakeport admin backup status ALIAS` has the cause; fix it, and run \
         `lakeport admin backup create ALIAS`",
        print_time(TimestampMs(run.started_ms))
    )
}

/// When the next scheduled backup starts. A time that a wrong clock has recorded in the future delays nothing.
pub(super) fn due(config: &Config, status: &Status, now: TimestampMs) -> Option<TimestampMs> {
    let every = parse_duration(config.every.as_deref()?).ok()?;
    let started = |run: &Option<Run>| run.as_ref().map(|run| TimestampMs(run.started_ms));
    let last = started(&status.last_success).unwrap_or(TimestampMs(config.configured_ms));
    let next = if is_future(last.0, now) { now } else { last.plus(every) };
    let failed = started(&status.last_failure).filter(|at| !is_future(at.0, now));
    Some(next).max(failed.map(|at| at.plus(every.min(RETRY_AFTER))))
}
