//! `lakeport table maintenance run`: a job that somebody doesn't want to wait for.

use super::maintenance::Subject;
use super::maintenance_args::{Job, RunArgs};
use super::maintenance_status::{how_far, result};
use crate::admin::text;
use crate::{ClientError, Context, Output};
use indicatif::ProgressBar;
use lakeport_diagnostics::Warning;
use reqwest::Method;
use serde::Deserialize;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// Between two looks at a job that goes on.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Looks in a row at which nobody knows of a run or of its end until it counts as lost: its node may be gone, and a
/// restart is shorter.
const LOST_AFTER: u32 = 60;
/// Between two lines where there is no terminal.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

/// `lakeport table optimize` for an Iceberg table.
pub(crate) async fn compact(table: &str, context: &Context) -> Result<(), ClientError> {
    let args = RunArgs {
        words: vec![table.to_owned()],
        job: Some(Job::Compaction),
        rewrite_all: false,
        truncate_timestamps: false,
    };
    run_now(&args, context).await
}

pub(super) async fn run_now(args: &RunArgs, context: &Context) -> Result<(), ClientError> {
    let job = args.job.unwrap_or(Job::Compaction);
    if args.rewrite_all && job != Job::Compaction {
        let what = "--rewrite-all applies only to icebergCompaction";
        return Err(ClientError::usage(what, "leave out --type"));
    }
    let job = job.name();
    let form = "table maintenance run ALIAS/WAREHOUSE/NAMESPACE/TABLE --type TYPE";
    let subject = Subject::table(&args.words, form, context).await?;
    let flags =
        [("rewriteAll", args.rewrite_all), ("truncateTimestamps", args.truncate_timestamps)];
    let ended = run_to_end(&subject, job, &flags, context).await?;
    if let Ok(warning) = Warning::deserialize(&ended["warningMessage"]) {
        context.out.warning(&warning);
    }
    let object = json!({
        "type": job,
        "lastRunTimestamp": ended["lastRunTimestamp"],
        "lastRun": ended["lastRun"],
        "warningMessage": ended["warningMessage"],
    });
    let done = match result(&ended["lastRun"]) {
        done if done.is_empty() => String::new(),
        done => format!(": {done}"),
    };
    let text = format!("{}: {job} is done{done}.", subject.label);
    context.out.done("MaintenanceRun", &object, &text)
}

/// The steps of an erasure that the catalog does. Returns what they have left.
pub(crate) async fn erase_history(
    table: &str,
    takes_uncommitted: bool,
    context: &Context,
) -> Result<Vec<String>, ClientError> {
    let subject = Subject::table(
        &[table.to_owned()],
        "table erase-deleted ALIAS/WAREHOUSE/NAMESPACE/TABLE",
        context,
    )
    .await?;
    let flags = [("erase", true), ("uncommitted", takes_uncommitted)];
    let mut left = Vec::new();
    for job in [Job::Compaction, Job::Files] {
        let ended = run_to_end(&subject, job.name(), &flags, context).await?;
        let run = ended.get("lastRun").unwrap_or(&ended);
        context.out.note(&format!("{}: {}", job.name(), result(run)));
        left.extend(
            [text(&ended, "warningMessage"), text(run, "warningMessage")]
                .into_iter()
                .find(|warning| !warning.is_empty()),
        );
    }
    Ok(left)
}

/// Runs a job with the flags that are set, and returns its status at the end.
async fn run_to_end(
    subject: &Subject,
    job: &str,
    flags: &[(&str, bool)],
    context: &Context,
) -> Result<Value, ClientError> {
    let query: Vec<_> =
        flags.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name, "true")).collect();
    let mut before = subject.status_of(job).await?;
    let mut display = ProgressDisplay::new(context.out);
    // The run that is in progress may be an ordinary one.
    while !query.is_empty() && before["status"] == "Running" {
        context.out.note("waiting for the run in progress");
        before = end_of(subject, job, &before, &mut display).await?;
    }
    let ended = if before["status"] == "Running" {
        context.out.note("the job is already running");
        None
    } else {
        start(subject, job, &query, &mut display).await?
    };
    let ended = match ended {
        Some(ended) => ended,
        None => end_of(subject, job, &before, &mut display).await?,
    };
    drop(display);
    // The status of a job that is disabled otherwise says so, and not how its last run ended.
    let run = ended.get("lastRun").unwrap_or(&ended);
    if !run["failureMessage"].is_null() {
        return Err(ClientError::job_failed(job, text(run, "failureMessage")));
    }
    Ok(ended)
}

/// Has it done, and shows how far it is. Returns what came of it; `None` if it takes longer than the store lets a
/// client wait: it goes on.
async fn start(
    subject: &Subject,
    job: &str,
    query: &[(&str, &str)],
    display: &mut ProgressDisplay,
) -> Result<Option<Value>, ClientError> {
    let path = subject.path(&[job, "run"]);
    let nothing = json!({});
    let requested = subject.catalog.attempt(Method::POST, &path, query, &nothing);
    tokio::pin!(requested);
    let answer = loop {
        tokio::select! {
            answer = &mut requested => break answer,
            () = tokio::time::sleep(LOOK_EVERY) => {
                // Who can't be told how far it is still waits for the answer.
                if let Ok(status) = subject.status_of(job).await {
                    display.look(&status);
                }
            }
        }
    };
    match answer {
        Ok(answer) => Ok(Some(answer["status"][job].clone())),
        Err(ClientError::Refused { status: 504, .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Waits for the end of a run that is not the last one of `before`.
async fn end_of(
    subject: &Subject,
    job: &str,
    before: &Value,
    display: &mut ProgressDisplay,
) -> Result<Value, ClientError> {
    let mut n_lost = 0;
    while n_lost < LOST_AFTER {
        n_lost += 1;
        match subject.status_of(job).await {
            Ok(now) if now["status"] == "Running" => {
                display.look(&now);
                if now["running"]["message"].is_null() {
                    n_lost = 0;
                }
            }
            Ok(now) if is_another(before, &now) => return Ok(now),
            // The node that was asked may be gone; another one answers the next time.
            Ok(_) | Err(ClientError::Network { .. }) => {}
            Err(error) => return Err(error),
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Err(ClientError::JobFailed {
        job: job.to_owned(),
        message: "the outcome is unknown: the node that runs the job does not respond. Check `lakeport table maintenance \
                  status` when it is back"
            .to_owned(),
    })
}

/// Whether another run has ended since. Those of one second differ in the second number.
fn is_another(before: &Value, now: &Value) -> bool {
    before["lastRunTimestamp"] != now["lastRunTimestamp"]
        || before["lastRun"]["startedMs"] != now["lastRun"]["startedMs"]
}

/// Shows how far a run is: a bar on a terminal, else a line now and then.
struct ProgressDisplay {
    out: Output,
    bar: Option<ProgressBar>,
    last_printed: Instant,
}

impl ProgressDisplay {
    fn new(out: Output) -> Self {
        let bar = out.bar("{bar:16} {wide_msg}", 1);
        Self { out, bar, last_printed: Instant::now() }
    }

    fn look(&mut self, status: &Value) {
        let running = &status["running"];
        if running.is_null() {
            return;
        }
        if let Some(bar) = &self.bar {
            // A bar of no length would look full.
            bar.set_length(running["bytesTotal"].as_u64().unwrap_or(0).max(1));
            bar.set_position(running["bytesDone"].as_u64().unwrap_or(0));
            bar.set_message(how_far(running));
        } else if self.last_printed.elapsed() >= PRINT_INTERVAL {
            self.last_printed = Instant::now();
            if self.out.json {
                // A closed output is reported when the result is printed.
                let _ = self.out.result("Progress", running, || how_far(running));
            } else {
                self.out.note(&how_far(running));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runs_of_one_second() {
        let status = |seconds: Value, ms: Value| json!({ "lastRunTimestamp": seconds, "lastRun": { "startedMs": ms } });
        let first = status(json!(7), json!(7_001));
        assert!(!is_another(&first, &first));
        assert!(is_another(&first, &status(json!(7), json!(7_002))));
        assert!(is_another(&json!({ "status": "Disabled" }), &first));
    }
}
