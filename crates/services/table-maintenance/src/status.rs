//! The handlers that report the progress and last result of a table's job, and that run it on
//! request.

use crate::board::{Board, RunState};
use crate::config::Config;
use crate::delta_entries::{self, ONLY_COMPACTION};
use crate::erase::Erasure;
use crate::health::Health;
use crate::job_config::parse_job;
use crate::progress::ProgressReport;
use crate::routes::table;
use crate::runs::{Counts, Outcome, Run, Runs, StartedRun};
use crate::work::Work;
use crate::{exemption, exemption_from};
use axum::response::Response;
use lakeport_catalog::extension::{
    CatalogApi, CatalogRequest, Error, Kind, Name, Site, Warehouse, json, location_of,
};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_iam::Action;
use lakeport_proto::control::{EntryKind, EntryRow};
use lakeport_settings::maintenance::Job;
use lakeport_table_write::RewriteMode;
use lakeport_types::NodeId;
use serde::Serialize;
use serde_json::{Map, Value, json as object};
use std::sync::Arc;

/// The failure message of a run whose node stopped before recording the result.
const INTERRUPTED: &str = "the run was interrupted: its node stopped or could not record the result. Work that it had committed is kept";

/// The message for a run whose node does not respond.
const UNREACHABLE: &str =
    "its node is not responding: the job may still be running, or may have stopped";

const BUSY: &str = "this node is busy with another manually started maintenance job, try again";
const ALREADY_RUNNING: &str =
    "this job is already running on the table: see its status for progress";

/// Query parameters of a compaction run.
const REWRITE_ALL: &str = "rewriteAll";
const TRUNCATE_TIMESTAMPS: &str = "truncateTimestamps";
/// Makes a run a step of an erasure.
const ERASE: &str = "erase";
const UNCOMMITTED: &str = "uncommitted";

/// `GET …/tables/{table}/maintenance/{job}/status`
pub(crate) async fn status(board: Arc<Board>, req: CatalogRequest) -> Result<Response, Error> {
    let job = parse_job(req.param("job"))?;
    let api = &req.api;
    let view = api.view().await?;
    let (warehouse, row) = table(&req, &view).await?;
    if row.kind() == EntryKind::EntryDelta {
        let status = if job == Job::Compaction {
            let config = Config::of_delta(&view, &warehouse.row, &row)?;
            drop(view);
            let known = delta_entries::status(api, &board, &row).await?;
            Value::Object(rendered(&known, &config, delta_entries::exemption(api, &row).await?))
        } else {
            object!({"status": "Disabled", "failureMessage": ONLY_COMPACTION})
        };
        return Ok(json(&object!({"status": {job.name(): status}})));
    }
    let table = api.table_or_later(&warehouse, &row).await?;
    let config = Config::of(job, &view, &warehouse.row, Some(&table.metadata))?;
    drop(view);
    let bucket = api.bucket(&warehouse).await?;
    let site = Site {
        engine: api.engine(),
        bucket: &bucket,
        location: &location_of(&row)?,
        owner: &warehouse.row.owner,
    };
    let runs: Runs = site.read(Runs::NAME).await?;
    let known = JobStatus::of(api, &board, site, job, &runs).await?;
    let health = board.near_limit.check(warehouse.id, site, &table, api.now()).await;
    let status = health.add_to(job, rendered(&known, &config, exemption(&table.metadata)));
    Ok(json(&object!({"status": {job.name(): status}})))
}

/// `POST …/tables/{table}/maintenance/{job}/run`
///
/// Runs the job at once with its effective settings, even if it is disabled. The run continues if
/// the request times out, and the client finds its progress and result in the status.
pub(crate) async fn run(board: Arc<Board>, req: CatalogRequest) -> Result<Response, Error> {
    let job = parse_job(req.param("job"))?;
    let api = &req.api;
    let view = api.view().await?;
    let (warehouse, row) = table(&req, &view).await?;
    let mode = mode_of(&req, job)?;
    if view.is_read_only() {
        return Err(lakeport_metadata::MetadataError::ReadOnly.into());
    }
    if row.kind() == EntryKind::EntryDelta {
        delta_entries::check_job(job)?;
        drop(view);
        return Box::pin(run_delta(&board, &req, &warehouse, &row, mode)).await;
    }
    let table = api.table_or_later(&warehouse, &row).await?;
    if job != Job::Compaction && view.is_restore_pending() {
        let message = "a restore is waiting for confirmation: run `lakeport admin backup confirm ALIAS` first";
        return Err(Error::invalid(message));
    }
    if let Some(why) = exemption_from(mode, &table.metadata) {
        return Err(Error::invalid(why));
    }
    let mut config = Config::of(job, &view, &warehouse.row, Some(&table.metadata))?;
    if req.flag(ERASE)? {
        // It destroys history without any grace.
        let levels = req.levels(&view)?;
        req.entry(
            &view,
            &warehouse,
            &Name::table(&levels, req.param("table")),
            Action::DeleteTable,
        )
        .await?;
        config.erasure = Some(Erasure { takes_uncommitted: req.flag(UNCOMMITTED)? });
    }
    // A view pins old rows, and a job may take long.
    drop(view);
    let _lock = board.manual_run.try_acquire().map_err(|_| Error::new(Kind::NotNow, BUSY))?;
    let bucket = api.bucket(&warehouse).await?;
    let site = Site {
        engine: api.engine(),
        bucket: &bucket,
        location: &location_of(&row)?,
        owner: &warehouse.row.owner,
    };
    let work =
        Work { api, board: &board, warehouse: &warehouse, row: &row, site, config: &config, mode };
    let run = work.run(job).await?.ok_or_else(|| Error::new(Kind::NotNow, ALREADY_RUNNING))?;
    let health = match api.latest_table(&warehouse, &row).await {
        Ok(table) => board.near_limit.check(warehouse.id, site, &table, api.now()).await,
        // The run has ended, and its result must reach the client.
        Err(_) => Health::default(),
    };
    let mut response = object!({"status": {job.name(): health.add_to(job, render_run(&run))}});
    if mode != RewriteMode::Compact {
        // Earlier versions ignore the parameter, so clients need to see that it was understood.
        response[REWRITE_ALL] = true.into();
    }
    Ok(json(&response))
}

async fn run_delta(
    board: &Board,
    req: &CatalogRequest,
    warehouse: &Warehouse,
    row: &EntryRow,
    mode: RewriteMode,
) -> Result<Response, Error> {
    if mode != RewriteMode::Compact || req.flag(ERASE)? {
        return Err(Error::invalid(
            "the server rewrites all files, or erases, only in Iceberg tables: compact a Delta table without that option, \
             or run `lakeport table erase-deleted`",
        ));
    }
    let config = Config::of_delta(&req.api.view().await?, &warehouse.row, row)?;
    let _lock = board.manual_run.try_acquire().map_err(|_| Error::new(Kind::NotNow, BUSY))?;
    let run = delta_entries::run(&req.api, board, row, &config).await?;
    let run = run.ok_or_else(|| Error::new(Kind::NotNow, ALREADY_RUNNING))?;
    Ok(json(&object!({"status": {Job::Compaction.name(): render_run(&run)}})))
}

fn mode_of(req: &CatalogRequest, job: Job) -> Result<RewriteMode, Error> {
    let truncates_timestamps = req.flag(TRUNCATE_TIMESTAMPS)?;
    if req.flag(REWRITE_ALL)? {
        if job == Job::Compaction {
            Ok(RewriteMode::All { truncates_timestamps })
        } else {
            Err(Error::malformed(format!(
                "{REWRITE_ALL} applies only to {}",
                Job::Compaction.name()
            )))
        }
    } else if truncates_timestamps {
        Err(Error::malformed(format!("{TRUNCATE_TIMESTAMPS} requires {REWRITE_ALL}")))
    } else {
        Ok(RewriteMode::Compact)
    }
}

/// The current status of a job on a table.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct JobStatus {
    pub(crate) running: Option<Running>,
    pub(crate) last: Option<Run>,
}

/// A run in progress, as it is sent to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Running {
    started_ms: u64,
    /// Absent on a single node.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    /// Absent if the run's node does not respond.
    #[serde(flatten)]
    reached: Option<ProgressReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'static str>,
}

impl Running {
    /// Returns `None` for a run that has finished.
    pub(crate) fn of(begun: StartedRun, state: RunState) -> Option<Self> {
        let (reached, message) = match state {
            RunState::Running(reached) => (Some(reached), None),
            RunState::Unreachable => (None, Some(UNREACHABLE)),
            RunState::Finished => return None,
        };
        let node = Some(begun.node).filter(|node| *node != 0);
        Some(Self { started_ms: begun.began_ms, node, reached, message })
    }

    /// Whether its node has said that it runs.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.reached.is_some()
    }
}

impl JobStatus {
    /// Builds the status from freshly read `runs`, and asks the node of an unfinished run for its
    /// progress.
    pub(crate) async fn of(
        api: &CatalogApi,
        board: &Board,
        site: Site<'_>,
        job: Job,
        runs: &Runs,
    ) -> Result<Self, Error> {
        let last = runs.last(job).cloned();
        let Some(begun) = runs.begun(job) else {
            return Ok(Self { running: None, last });
        };
        let mut state = board.query(begun).await;
        let node = NodeId(begun.node);
        if state == RunState::Unreachable && api.view().await?.node(node)?.is_none() {
            // The node has left the cluster.
            state = RunState::Finished;
        }
        if let Some(running) = Running::of(begun, state) {
            return Ok(Self { running: Some(running), last });
        }
        // A run records its result before it unregisters, so read the record again.
        let runs: Runs = site.read(Runs::NAME).await?;
        let last = if runs.begun(job) == Some(begun) {
            Some(interrupted(begun.began_ms))
        } else {
            runs.last(job).cloned()
        };
        Ok(Self { running: None, last })
    }

    /// Whether a run is in progress, or the last one failed or left something undone.
    pub(crate) fn needs_attention(&self) -> bool {
        let has_trouble = |run: &Run| run.outcome == Outcome::Failed || !run.warning.is_empty();
        self.running.is_some() || self.last.as_ref().is_some_and(has_trouble)
    }

    pub(crate) fn rendered(&self) -> Map<String, Value> {
        let mut status = self.last.as_ref().map(render_run).unwrap_or_default();
        if let Some(running) = &self.running {
            status.insert("status".to_owned(), "Running".into());
            status.insert("running".to_owned(), value(running));
            // These describe the last run, and `lastRun` repeats them.
            status.remove("failureMessage");
            status.remove("warningMessage");
        }
        status
    }
}

pub(crate) fn interrupted(began_ms: u64) -> Run {
    Run {
        outcome: Outcome::Failed,
        began_ms,
        ended_ms: None,
        counts: Counts::default(),
        failure: INTERRUPTED.to_owned(),
        warning: String::new(),
    }
}

/// Renders a job's status. A run in progress takes precedence, then `Disabled` with the reason for
/// an exemption, then the result of the last run, which may have been a manual one.
fn rendered(known: &JobStatus, config: &Config, exemption: Option<&str>) -> Map<String, Value> {
    let mut status = known.rendered();
    let (word, why) = match exemption {
        _ if known.running.is_some() => return status,
        _ if !config.is_enabled() => ("Disabled", None),
        Some(why) => ("Disabled", Some(why)),
        None if known.last.is_none() => ("Not_Yet_Run", None),
        None => return status,
    };
    status.insert("status".to_owned(), word.into());
    if let Some(why) = why {
        status.insert("failureMessage".to_owned(), why.into());
    }
    status
}

/// Renders a finished run with the fields of S3 Tables, and adds the details under `lastRun`.
fn render_run(run: &Run) -> Map<String, Value> {
    let word = match run.outcome {
        Outcome::Successful => "Successful",
        Outcome::Failed => "Failed",
    };
    let mut messages = Map::new();
    if !run.failure.is_empty() {
        messages.insert("failureMessage".to_owned(), run.failure.as_str().into());
    }
    if !run.warning.is_empty() {
        let warning = Warning::new(Advice::FilesLeft, &run.warning);
        messages.insert("warningMessage".to_owned(), warning.to_string().into());
    }
    let mut last = match value(&run.counts) {
        Value::Object(counts) => counts,
        _ => Map::new(),
    };
    last.extend(messages.clone());
    last.insert("status".to_owned(), word.into());
    last.insert("startedMs".to_owned(), run.began_ms.into());
    last.extend(run.ended_ms.map(|ms| ("endedMs".to_owned(), ms.into())));

    let mut status = messages;
    status.insert("status".to_owned(), word.into());
    let seconds = run.began_ms / 1_000;
    status.insert("lastRunTimestamp".to_owned(), seconds.into());
    status.insert("lastRun".to_owned(), Value::Object(last));
    status
}

/// Serialisation can't fail, because the values hold only numbers and strings.
fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).unwrap_or_default()
}
