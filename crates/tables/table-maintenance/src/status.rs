//! What clients learn of jobs on a table: how far one is that is under way, and what came of the last one. And how they
//! have one done now.

use crate::board::{Board, Sight};
use crate::config::Config;
use crate::progress::Reached;
use crate::routes::table;
use crate::runs::{Begun, Counts, Outcome, Run, Runs};
use crate::said::parse_job;
use crate::work::Work;
use crate::{exemption, exemption_from};
use axum::response::Response;
use lakeport_catalog::extension::{CatalogApi, CatalogRequest, Error, Kind, Site, json, place_of};
use lakeport_settings::maintenance::Job;
use lakeport_table_write::RewriteMode;
use lakeport_types::NodeId;
use serde::Serialize;
use serde_json::{Map, Value, json as object};
use std::sync::Arc;

/// What is said of a run whose node has stopped before it could note the end.
const CUT_OFF: &str = "the run was interrupted: its node stopped or could not record the result. Work that it had committed is kept";

/// What is said of one whose node can't be asked.
const UNCLEAR: &str =
    "its node is not responding: the job may still be running, or may have stopped";

/// Query parameters of a compaction run.
const REWRITE_ALL: &str = "rewriteAll";
const TRUNCATE_TIMESTAMPS: &str = "truncateTimestamps";

/// `GET …/tables/{table}/maintenance/{job}/status`
pub(crate) async fn status(board: Arc<Board>, req: CatalogRequest) -> Result<Response, Error> {
    let job = parse_job(req.param("job"))?;
    let api = &req.api;
    let view = api.view().await?;
    let (warehouse, row, table) = table(&req, &view).await?;
    let config = Config::of(job, &view, &warehouse.row, Some(&table.metadata))?;
    drop(view);
    let bucket = api.bucket(&warehouse).await?;
    let site = Site {
        engine: api.engine(),
        bucket: &bucket,
        place: &place_of(&row)?,
        owner: &warehouse.row.owner,
    };
    let runs: Runs = site.read(Runs::NAME).await?;
    let known = Known::of(api, &board, site, job, &runs).await?;
    let status = rendered(&known, &config, exemption(&table.metadata));
    Ok(json(&object!({"status": {job.name(): status}})))
}

/// `POST …/tables/{table}/maintenance/{job}/run`
///
/// Does it now, by the numbers that hold, whether or not it is done by itself. A client that is told that it takes
/// too long finds in the status how far it is, and what came of it: the work goes on.
pub(crate) async fn run(board: Arc<Board>, req: CatalogRequest) -> Result<Response, Error> {
    let job = parse_job(req.param("job"))?;
    let api = &req.api;
    let view = api.view().await?;
    let (warehouse, row, table) = table(&req, &view).await?;
    let mode = mode_of(&req, job)?;
    if view.is_read_only() {
        return Err(lakeport_metadata::MetadataError::ReadOnly.into());
    }
    if job != Job::Compaction && view.is_restore_pending() {
        let message = "a restore is waiting for confirmation: run `lakeport admin backup confirm ALIAS` first";
        return Err(Error::invalid(message));
    }
    if let Some(why) = exemption_from(mode, &table.metadata) {
        return Err(Error::invalid(why));
    }
    let config = Config::of(job, &view, &warehouse.row, Some(&table.metadata))?;
    // It keeps old rows alive, and a job may take long.
    drop(view);
    let Ok(_lock) = board.manual_run.try_acquire() else {
        let message = "this node is busy with another manually started maintenance job, try again";
        return Err(Error::new(Kind::NotNow, message));
    };
    let bucket = api.bucket(&warehouse).await?;
    let site = Site {
        engine: api.engine(),
        bucket: &bucket,
        place: &place_of(&row)?,
        owner: &warehouse.row.owner,
    };
    let work =
        Work { api, board: &board, warehouse: &warehouse, row: &row, site, config: &config, mode };
    let run = work.run(job).await?.ok_or_else(|| {
        let message = "this job is already running on the table: see its status for progress";
        Error::new(Kind::NotNow, message)
    })?;
    let mut response = object!({"status": {job.name(): Value::Object(ended(&run))}});
    if mode != RewriteMode::Compact {
        // Earlier versions ignore the parameter, so clients need to see that it was understood.
        response[REWRITE_ALL] = true.into();
    }
    Ok(json(&response))
}

/// What the query asks of a run.
fn mode_of(req: &CatalogRequest, job: Job) -> Result<RewriteMode, Error> {
    let truncates_timestamps = req.flag(TRUNCATE_TIMESTAMPS)?;
    match req.flag(REWRITE_ALL)? {
        true if job == Job::Compaction => Ok(RewriteMode::All { truncates_timestamps }),
        true => Err(Error::malformed(format!(
            "{REWRITE_ALL} applies only to {}",
            Job::Compaction.name()
        ))),
        false if truncates_timestamps => {
            Err(Error::malformed(format!("{TRUNCATE_TIMESTAMPS} requires {REWRITE_ALL}")))
        }
        false => Ok(RewriteMode::Compact),
    }
}

/// What is known of a job on a table now.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Known {
    pub(crate) running: Option<Running>,
    /// The last run that is over.
    pub(crate) last: Option<Run>,
}

/// A run that is under way, as clients get it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Running {
    started_ms: u64,
    /// Missing where there is one node alone.
    #[serde(skip_serializing_if = "Option::is_none")]
    node: Option<u64>,
    /// Missing if its node does not answer.
    #[serde(flatten)]
    reached: Option<Reached>,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<&'static str>,
}

impl Known {
    /// Asks the node of a run that has begun. `runs` were just read.
    ///
    /// # Errors
    /// They can't be read once more.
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
        let running = |reached, message| Running {
            started_ms: begun.began_ms,
            node: Some(begun.node).filter(|node| *node != 0),
            reached,
            message,
        };
        let mut sight = board.look(begun).await;
        let node = NodeId(begun.node);
        if sight == Sight::Unclear && api.view().await?.node(node)?.is_none() {
            // It has left the cluster.
            sight = Sight::Over;
        }
        let running = match sight {
            Sight::UnderWay(reached) => running(Some(reached), None),
            Sight::Unclear => running(None, Some(UNCLEAR)),
            // Its end is noted before it is over.
            Sight::Over => {
                let runs: Runs = site.read(Runs::NAME).await?;
                let last = match runs.begun(job) == Some(begun) {
                    true => Some(cut_off(begun)),
                    false => runs.last(job).cloned(),
                };
                return Ok(Self { running: None, last });
            }
        };
        Ok(Self { running: Some(running), last })
    }

    /// As clients get it.
    pub(crate) fn rendered(&self) -> Map<String, Value> {
        let mut status = self.last.as_ref().map(ended).unwrap_or_default();
        if let Some(running) = &self.running {
            status.insert("status".to_owned(), "Running".into());
            status.insert("running".to_owned(), value(running));
            // They are about the last run, which says them too.
            status.remove("failureMessage");
            status.remove("warningMessage");
        }
        status
    }
}

fn cut_off(begun: Begun) -> Run {
    Run {
        outcome: Outcome::Failed,
        began_ms: begun.began_ms,
        ended_ms: None,
        counts: Counts::default(),
        failure: CUT_OFF.to_owned(),
        warning: String::new(),
    }
}

/// What goes on, else the last run, which somebody may have asked for. A job that would not be done by itself says so
/// first, and why.
fn rendered(known: &Known, config: &Config, exemption: Option<&str>) -> Value {
    let mut status = known.rendered();
    let (word, why) = match exemption {
        _ if known.running.is_some() => return Value::Object(status),
        _ if !config.is_enabled() => ("Disabled", None),
        Some(why) => ("Disabled", Some(why)),
        None if known.last.is_none() => ("Not_Yet_Run", None),
        None => return Value::Object(status),
    };
    status.insert("status".to_owned(), word.into());
    if let Some(why) = why {
        status.insert("failureMessage".to_owned(), why.into());
    }
    Value::Object(status)
}

/// What came of a run: in the words of S3 Tables, and with all that is known of it in `lastRun`.
fn ended(run: &Run) -> Map<String, Value> {
    let word = match run.outcome {
        Outcome::Successful => "Successful",
        Outcome::Failed => "Failed",
    };
    let mut messages = Map::new();
    for (name, message) in [("failureMessage", &run.failure), ("warningMessage", &run.warning)] {
        if !message.is_empty() {
            messages.insert(name.to_owned(), message.as_str().into());
        }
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

/// Numbers and texts, which JSON can always hold.
fn value(of: &impl Serialize) -> Value {
    serde_json::to_value(of).unwrap_or_default()
}
