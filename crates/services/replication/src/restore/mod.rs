//! Restores a key, prefix, table or bucket as of a time, from this store, a standby or an off-site backup.
//!
//! A restore is a record in control state, and the control leader runs it. Its progress is the destination itself: a new
//! leader starts again, and skips what is there.
//!
//! **Invariants:** the source is only read. The last copy of a newer write is removed only with `overwrite`, and an object
//! that was written after the start never is.

mod bucket;
mod run;
mod source;
mod store;
mod tables;
mod undrop;
mod write;

pub(crate) use bucket::CopiedPolicies;
use run::{Area, Place, Run};
pub(crate) use source::{LATEST, Page, Source, inexact, time};

use crate::config::{ReplicaConfig, Stored, removal};
use crate::error::{Error, Result};
use crate::manage::as_bad_address;
use crate::node::Replication;
use crate::peers::Progress;
use crate::target::{Archive, Remote};
use futures::future::BoxFuture;
use lakeport_admin_api::{self as api, RestoreState};
use lakeport_env::Backoff;
use lakeport_gateway::Resource;
use lakeport_metadata::control::limits::SEALED_BYTES_MAX;
use lakeport_metadata::control::{ControlView, basis_absent, basis_revision};
use lakeport_types::{ErrorClass, HasClass};
use prost::Message;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Followed by its id, it names the record of a restore.
const RESTORE: &str = "restore.";
/// Each takes memory and bandwidth of the leader.
const RUNNING_MAX: usize = 4;
/// Records count towards the limit of sealed secrets.
const KEPT_MAX: usize = 12;
/// An error leaves room in a record, whatever its characters are.
const ERROR_CHARS_MAX: usize = 1_000;
/// Outlasts an election.
const RETRIES: Backoff =
    Backoff::doubling(Duration::from_millis(100), Duration::from_secs(3)).attempts(8);
const SAVE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// It holds secrets while it runs.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Record {
    spec: api::RestoreSpec,
    at_ms: u64,
    started_ms: u64,
    /// Up to when the replica was known to lack nothing.
    current_ms: u64,
    status: api::Restore,
}

impl Record {
    fn is_running(&self) -> bool {
        self.status.state == RestoreState::Running
    }

    /// With the leader's report, which is newer or longer.
    fn into_status(self, progress: Option<Progress>) -> api::Restore {
        let report = progress.and_then(|progress| progress.restore);
        api::Restore { report: report.unwrap_or(self.status.report), ..self.status }
    }
}

/// Repeats what may work later. Each step of a restore looks before it changes anything.
async fn retrying<'a, T>(attempt: impl Fn() -> BoxFuture<'a, Result<T>>) -> Result<T> {
    let mut retries = RETRIES.start();
    loop {
        let error = match attempt().await {
            Ok(done) => return Ok(done),
            Err(error) => error,
        };
        if !is_transient(error.class()) || !retries.wait().await {
            return Err(error);
        }
    }
}

fn is_transient(class: ErrorClass) -> bool {
    matches!(class, ErrorClass::Unavailable | ErrorClass::Throttled | ErrorClass::OutcomeUnknown)
}

/// Unlike the sender, a restore does not wait for a quota or a repair.
fn of_engine(error: lakeport_object::Error) -> Error {
    if is_transient(error.class()) { error.into() } else { Error::conflict(error, "") }
}

fn read_only() -> Error {
    Error::conflict("this store is read-only", "run the restore on the primary, with --from")
}

fn check_spec(spec: &api::RestoreSpec, at_ms: u64) -> Result<()> {
    let n_sources = usize::from(spec.from.is_some()) + usize::from(spec.copy.is_some());
    let problem = if spec.path.is_empty() {
        "name a bucket or warehouse, a prefix or a key"
    } else if n_sources > 1 {
        "name either a replica or an off-site backup"
    } else if spec.copy.as_ref().is_some_and(|copy| copy.location.is_none()) {
        "an off-site backup needs a location and a key, and a standby is named as a replica"
    } else if at_ms == LATEST && n_sources == 0 {
        "'latest' is what a replica has now: name one with --from, or a time"
    } else if spec.delete_newer && (at_ms == LATEST || spec.to.is_some() || spec.table.is_some()) {
        "--delete-newer can't be combined with --to, --table or 'latest'"
    } else {
        return Ok(());
    };
    Err(Error::invalid(problem))
}

impl Replication {
    /// The oldest first.
    pub(crate) fn stored_restores(&self, view: &ControlView) -> Result<Vec<Stored<Record>>> {
        let mut all: Vec<Stored<Record>> = self.all_stored(view, RESTORE)?;
        all.sort_by_key(|stored| stored.value.started_ms);
        Ok(all)
    }

    async fn stored_restore(&self, id: &str) -> Result<Stored<Record>> {
        self.stored(&self.view().await?, &format!("{RESTORE}{id}"))?.ok_or_else(|| {
            let message = format!("this store has no restore '{id}'");
            Error::new("NoSuchRestore", message, "see `lakeport admin restore list`")
        })
    }

    async fn new_record(&self, spec: api::RestoreSpec, user: String) -> Result<Record> {
        let view = self.view().await?;
        let started_ms = self.now_ms();
        let at_ms = source::parse_time(&spec.at, started_ms)?;
        check_spec(&spec, at_ms)?;
        if let Some(copy) = &spec.copy {
            lakeport_http::check_new_s3_endpoint(&copy.endpoint).await.map_err(Error::invalid)?;
        }
        let mut current_ms = 0;
        if let Some(name) = spec.from.as_ref().filter(|_| !view.is_read_only()) {
            let id = self.replica(&view, name)?.id;
            current_ms = self.leader_progress().await?.get(&id).map_or(0, |known| known.as_of_ms);
        }
        let status = api::Restore {
            id: hex::encode(self.random::<6>()),
            state: RestoreState::Running,
            subject: match &spec.table {
                Some(table) => format!("table {table} in {}", spec.path),
                None => spec.path.clone(),
            },
            at: time(at_ms),
            started: time(started_ms),
            user,
            dry_run: spec.dry_run,
            ..api::Restore::default()
        };
        Ok(Record { spec, at_ms, started_ms, current_ms, status })
    }

    async fn run_of(self: &Arc<Self>, record: &Record) -> Result<Run> {
        let view = self.view().await?;
        let spec = record.spec.clone();
        if view.is_read_only() {
            return Err(read_only());
        }
        let config = match &spec.from {
            Some(name) => Some(self.replica(&view, name)?.value),
            None => spec.copy.as_ref().map(ReplicaConfig::of).transpose()?,
        };
        let node = Arc::clone(self);
        let current_ms = record.current_ms;
        let epoch = view.site()?.epoch;
        let source: Box<dyn Source> = match config {
            Some(copy) if copy.location.is_some() => Box::new(Archive::new(self, &copy, u64::MAX)?),
            config => {
                let standby = config.map(|config| Remote::new(self, &config, epoch).map(Arc::new));
                let standby = standby.transpose()?;
                Box::new(store::Store { node, standby, current_ms, checks_window: true })
            }
        };
        Ok(Run {
            node: Arc::clone(self),
            source,
            spec,
            at_ms: record.at_ms,
            owner: record.status.user.clone(),
            started_ms: record.started_ms,
            id: format!("{RESTORE}{}", record.status.id),
            undrop: None,
            warehouse: tokio::sync::OnceCell::new(),
        })
    }

    /// What a restore would read, and what it would write. A table's location depends on the time, which is then fixed.
    pub fn restore_resources<'a>(
        self: &'a Arc<Self>,
        spec: &'a mut api::RestoreSpec,
    ) -> BoxFuture<'a, Result<(Resource, Resource)>> {
        Box::pin(async move {
            let record = self.new_record(spec.clone(), String::new()).await?;
            let (from, to) = self.run_of(&record).await?.places().await?;
            if spec.table.is_some() {
                spec.at = record.status.at;
            }
            let resource = |place: Place| {
                if place.is_key() {
                    Resource::Object { bucket: place.bucket, key: place.prefix }
                } else {
                    Resource::Folder { bucket: place.bucket, prefix: place.prefix }
                }
            };
            Ok((resource(from), resource(to)))
        })
    }

    /// Checks that the source has the time, and starts a restore, which goes on without the caller. If the same one is
    /// running, it returns that.
    pub fn begin_restore(
        self: &Arc<Self>,
        spec: api::RestoreSpec,
        user: String,
    ) -> BoxFuture<'_, Result<api::Restore>> {
        Box::pin(async move {
            let record = self.new_record(spec, user).await?;
            let all = self.stored_restores(&self.view().await?)?;
            let n_excess = (all.len() + 1).saturating_sub(KEPT_MAX);
            let (running, mut ended): (Vec<_>, Vec<_>) =
                all.into_iter().partition(|stored| stored.value.is_running());
            if let Some(same) = running.iter().find(|stored| stored.value.spec == record.spec) {
                return Ok(same.value.status.clone());
            }
            if running.len() >= RUNNING_MAX {
                return Err(Error::conflict(
                    format!("{RUNNING_MAX} restores are running"),
                    "wait for one of `lakeport admin restore list`, or cancel it",
                ));
            }
            let run = self.run_of(&record).await?;
            let (from, _) = run.places().await?;
            match run.source.bucket(&from.bucket, run.at_ms).await {
                Err(error) if run.spec.copy.is_some() => return Err(as_bad_address(error)),
                bucket => bucket?,
            };
            ended.sort_by_key(|stored| stored.revision);
            for old in ended.into_iter().take(n_excess) {
                // Another request may have removed it.
                let _ = self.store(removal(&old.id), None).await;
            }
            self.store(self.sealed(&run.id, &record), basis_absent()).await?;
            Ok(record.status)
        })
    }

    pub fn restore_status<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<api::Restore>> {
        Box::pin(async move {
            let stored = self.stored_restore(id).await?;
            let progress = self.leader_progress().await.unwrap_or_default().remove(&stored.id);
            Ok(stored.value.into_status(progress))
        })
    }

    pub fn restores(&self) -> BoxFuture<'_, Result<Vec<api::Restore>>> {
        Box::pin(async move {
            let all = self.stored_restores(&self.view().await?)?;
            let mut progress = self.leader_progress().await.unwrap_or_default();
            Ok(all.into_iter().map(|one| one.value.into_status(progress.remove(&one.id))).collect())
        })
    }

    pub fn cancel_restore<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let stored = self.stored_restore(id).await?;
            let status = self.restore_status(id).await?;
            if status.state != RestoreState::Running {
                return Err(Error::conflict(
                    format!("the restore has ended: {}", status.state),
                    "",
                ));
            }
            self.end_restore(&stored, api::Restore { state: RestoreState::Cancelled, ..status })
                .await
        })
    }

    /// Stores the result, with as much of its lists as fits.
    async fn end_restore(&self, stored: &Stored<Record>, status: api::Restore) -> Result<()> {
        let mut record = Record { spec: api::RestoreSpec::default(), status, ..stored.value };
        loop {
            let put = self.sealed(&stored.id, &record);
            let report = &mut record.status.report;
            let is_shortened = put.encoded_len() > SEALED_BYTES_MAX
                && (halve(&mut report.items)
                    || halve(&mut report.failures)
                    || report.withheld.pop_first().is_some()
                    || halve(&mut report.notes));
            if !is_shortened {
                return self.store(put, basis_revision(stored.revision)).await;
            }
        }
    }

    /// The leader's work for one record. It is dropped when the record changes.
    pub(crate) async fn run_restore(self: Arc<Self>, stored: Stored<Record>) {
        if !stored.value.is_running() {
            return;
        }
        let result = match retrying(|| Box::pin(self.run_of(&stored.value))).await {
            Ok(run) => Box::pin(run.run()).await,
            Err(error) => Err(error),
        };
        let progress = self.progress.lock().get(&stored.id).cloned();
        let mut status = stored.value.clone().into_status(progress);
        status.state = match (&result, status.report.failed) {
            (Err(_), _) => RestoreState::Failed,
            (Ok(()), 0) => RestoreState::Done,
            (Ok(()), _) => RestoreState::Incomplete,
        };
        status.error =
            result.err().map(|why| why.to_string().chars().take(ERROR_CHARS_MAX).collect());
        let api::RestoreReport { restored, failed, .. } = status.report;
        tracing::info!(restore = stored.id, state = %status.state, restored, failed, "a restore has ended");
        while let Err(error) = self.end_restore(&stored, status.clone()).await {
            tracing::debug!(%error, "can't store the result of a restore; retrying");
            tokio::time::sleep(SAVE_AGAIN_AFTER).await;
        }
    }
}

/// Returns whether it removed anything.
fn halve<T>(list: &mut Vec<T>) -> bool {
    !list.split_off(list.len() / 2).is_empty()
}
