//! `lakeport admin job`: what looks after the drives, on any node, and how far it is.

use super::{UNREACHED_MAX, human_bytes, list_text};
use crate::api::Api;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::builder::{PossibleValue, PossibleValuesParser};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, Census, Job, JobKind, JobState, Route};
use lakeport_diagnostics::Advice;
use serde::{Serialize, Serializer};
use serde_json::json;
use std::time::Duration;

/// Between two looks at a job that is waited for.
const POLL_EVERY: Duration = Duration::from_secs(1);

/// Jobs that look after the drives
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin job list here
  lakeport admin job watch here/7-3
  lakeport admin job stop here/7-3",
    after_help = "Iceberg maintenance jobs are shown by `lakeport table maintenance status`."
)]
pub(crate) struct JobArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(
        before_help = "Examples:\n  lakeport admin job list here\n  lakeport admin job list here --work heal-backlog"
    )]
    /// List running and recent jobs of all nodes
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
        /// List only jobs of this kind. In JSON, heal-backlog is `debts` and verify is `census`; both names are accepted
        #[arg(long, value_name = "KIND", value_parser = work_parser())]
        work: Option<String>,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin job get here/7-3\n  lakeport admin job get here/7-3 --wait"
    )]
    /// Show a job
    Get {
        #[command(flatten)]
        job: JobArg,
        /// Wait for the job to finish
        #[arg(long)]
        wait: bool,
    },
    #[command(before_help = "Examples:\n  lakeport admin job watch here/7-3")]
    /// Show a job's progress until it finishes; exits non-zero unless it succeeds. Ctrl-C leaves it running
    Watch(JobArg),
    #[command(before_help = "Examples:\n  lakeport admin job stop here/7-3")]
    /// Stop a manually started heal or verify job; completed work is kept
    Stop(JobArg),
}

#[derive(Args)]
struct JobArg {
    /// Alias of the store
    alias: String,
    /// Job ID
    id: String,
}

fn work_parser() -> PossibleValuesParser {
    PossibleValuesParser::new([
        PossibleValue::new("heal"),
        PossibleValue::new("heal-backlog").alias("debts"),
        PossibleValue::new("move"),
        PossibleValue::new("orphans"),
        PossibleValue::new("restripe"),
        PossibleValue::new("scrub"),
        PossibleValue::new("verify").alias("census"),
    ])
}

/// A job in JSON output. Every line has a `kind` of its own, so the job's is called `work`.
pub(super) struct JobLine(pub(super) Job);

impl Serialize for JobLine {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut line = json!(self.0);
        if let Some(fields) = line.as_object_mut() {
            fields.remove("kind");
            fields.insert("work".to_owned(), json!(self.0.kind));
        }
        line.serialize(serializer)
    }
}

const HEADINGS: [&str; 11] = [
    "JOB", "NODE", "WORK", "STATE", "GROUPS", "WRITES", "HEALED", "LEFT", "LOST", "ETA", "MESSAGE",
];

pub(super) async fn run(args: JobArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::List { alias, work } => {
            let mut jobs = all(&context.api(&alias)?, context).await?;
            if let Some(work) = work {
                jobs.retain(|JobLine(job)| {
                    work == job.kind.display_name() || work == job.kind.as_str()
                });
            }
            context.out.list("Job", &jobs, &HEADINGS, row)
        }
        Verb::Get { job, wait: false } => {
            show(find(&context.api(&job.alias)?, &job.id).await?, context)
        }
        Verb::Get { job, wait: true } | Verb::Watch(job) => {
            show(wait(&context.api(&job.alias)?, &job.id, context).await?, context)
        }
        Verb::Stop(JobArg { alias, id }) => {
            let api = context.api_for(&alias, "job", &id)?;
            api.call(&api::STOP_JOB, [&id], &()).await?;
            let done = format!("Job {id} stopped.");
            context.out.done("JobStopped", &json!({ "id": id }), &done)
        }
    }
}

pub(super) async fn start(
    route: &Route<(), api::JobStarted, 0>,
    name: &str,
    alias: &str,
    is_waited_for: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let alias = parse_alias(alias)?;
    let api = context.api(&alias)?;
    let id = api.call(route, [], &()).await?.job;
    if is_waited_for {
        context.out.note(&format!(
            "job {id} started; stop it with `lakeport admin job stop {alias} {id}`"
        ));
        return show(wait(&api, &id, context).await?, context);
    }
    let text = format!("{name} started as job {id}.");
    context.out.done("JobStarted", &json!({ "id": id }), &text)
}

async fn all(api: &Api, context: &Context) -> Result<Vec<JobLine>, ClientError> {
    let list = api.get(&api::LIST_JOBS, []).await?;
    if !list.silent_nodes.is_empty() {
        let nodes = list_text(&list.silent_nodes);
        context.out.warn(
            Advice::PartialResult,
            format!("nodes {nodes} did not respond: their jobs are not listed"),
        );
    }
    Ok(list.jobs.into_iter().map(JobLine).collect())
}

/// The running jobs; none for a caller without the permission to list them.
pub(super) async fn running(api: &Api, context: &Context) -> Result<Vec<JobLine>, ClientError> {
    let mut jobs = match all(api, context).await {
        Err(error) if error.code() == "AccessDenied" => Vec::new(),
        jobs => jobs?,
    };
    jobs.retain(|JobLine(job)| job.state == JobState::Running);
    Ok(jobs)
}

async fn find(api: &Api, id: &str) -> Result<Job, ClientError> {
    check_word("job", id)?;
    api.get(&api::GET_JOB, [id]).await
}

/// Looks at a job until it ends. While the store or its node can't be reached it is asked again; a job that is gone with
/// the process that did it has failed.
async fn wait(api: &Api, id: &str, context: &Context) -> Result<Job, ClientError> {
    let mut last_printed = String::new();
    let mut n_unreached = 0;
    loop {
        match find(api, id).await {
            Ok(job) if job.state == JobState::Running => {
                n_unreached = 0;
                let line = progress(&job);
                if line != last_printed {
                    context.out.note(&line);
                    last_printed = line;
                }
            }
            Err(error) if error.exit_code() == 3 && n_unreached < UNREACHED_MAX => n_unreached += 1,
            Err(error) if error.code() == "NoSuchJob" && !last_printed.is_empty() => {
                let message = "its node restarted before it finished; start it again";
                return Err(ClientError::job_failed(format!("job {id}"), message));
            }
            other => return other,
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// `12/48 groups, 7 shards healed, about 5 min left`.
pub(super) fn progress(job: &Job) -> String {
    let eta = job.eta_s.map_or_else(String::new, |s| format!(", about {} left", duration_text(s)));
    let done = match job.kind {
        JobKind::Verify => format!("{} shards read", job.census.as_ref().map_or(0, |c| c.shards)),
        JobKind::Move => format!("{} moved", human_bytes(job.bytes)),
        JobKind::Restripe => format!("{} re-encoded", human_bytes(job.bytes)),
        _ => format!("{} shards healed", job.shards_healed),
    };
    format!("{} groups, {done}{eta}", groups(job))
}

/// Seconds in the largest unit that is precise enough.
fn duration_text(seconds: u64) -> String {
    match seconds {
        s if s < 2 * 60 => format!("{s} s"),
        s if s < 2 * 3_600 => format!("{} min", s / 60),
        s if s < 2 * 86_400 => format!("{} h", s / 3_600),
        s => format!("{} days", s / 86_400),
    }
}

fn groups(job: &Job) -> String {
    format!("{}/{}", job.groups_done, job.groups_total)
}

fn row(JobLine(job): &JobLine) -> Vec<String> {
    vec![
        job.id.clone(),
        job.node.to_string(),
        job.kind.display_name().to_owned(),
        job.state.to_string(),
        groups(job),
        job.writes.to_string(),
        job.shards_healed.to_string(),
        job.shards_left.to_string(),
        job.writes_lost.to_string(),
        job.eta_s.map(duration_text).unwrap_or_default(),
        job.message.clone(),
    ]
}

/// Prints a job, then fails if it did not succeed.
fn show(job: Job, context: &Context) -> Result<(), ClientError> {
    let line = JobLine(job);
    let job = &line.0;
    context.out.result("Job", &line, || job_text(job))?;
    shortfall(job)
        .map_or(Ok(()), |message| Err(ClientError::job_failed(format!("job {}", job.id), message)))
}

fn shortfall(job: &Job) -> Option<String> {
    let problems = |summary: &str, counts: &[(u64, &str)]| {
        let found = counts.iter().filter(|(n, _)| *n > 0);
        let found: Vec<String> = found.map(|(n, what)| format!("{n} {what}")).collect();
        (!found.is_empty()).then(|| format!("{summary}: {}", found.join(", ")))
    };
    let unhealed = problems(
        "problems remain",
        &[
            (job.writes_lost, "objects or parts can't be rebuilt"),
            (job.shards_left, "shards could not be checked or rebuilt"),
        ],
    );
    match (&job.state, &job.census) {
        (JobState::Failed, _) => unhealed.or_else(|| Some(job.message.clone())),
        (JobState::Stopped, _) => Some("it was stopped before it finished".to_owned()),
        (JobState::Done, Some(census)) => problems(
            "not all shards are intact",
            &[
                (census.missing, "missing"),
                (census.damaged, "corrupt"),
                (census.unknown, "unreachable"),
            ],
        ),
        (JobState::Done, None) => unhealed,
        (JobState::Running | JobState::Other(_), _) => None,
    }
}

fn job_text(job: &Job) -> String {
    let bytes = human_bytes(job.bytes);
    let mut lines = vec![
        format!("Job: {} ({}, on node {})", job.id, job.kind.display_name(), job.node),
        format!("State: {}", job.state),
        format!("Placement groups: {}", groups(job)),
        format!("Objects or parts checked: {}", job.writes),
    ];
    match &job.census {
        Some(census) => lines.extend(census_lines(census, &bytes)),
        None => lines.extend([
            format!("Shards healed: {} ({bytes})", job.shards_healed),
            format!("Shards not healed: {}", job.shards_left),
            format!("Objects or parts lost: {}", job.writes_lost),
        ]),
    }
    lines.extend(job.eta_s.map(|s| format!("Time left: {}", duration_text(s))));
    if !job.message.is_empty() {
        lines.push(format!("Message: {}", job.message));
    }
    lines.join("\n")
}

fn census_lines(census: &Census, bytes: &str) -> Vec<String> {
    let mut lines = vec![
        format!("Shards read: {} ({bytes})", census.shards),
        format!("Missing: {} ({} in the heal backlog)", census.missing, census.backlogged),
        format!("Corrupt: {}", census.damaged),
        format!("Unreachable: {}", census.unknown),
        format!("Waiting to move: {}", census.on_previous),
        format!("Unreadable objects or parts: {}", census.unreadable),
    ];
    let margins = census.margins.iter().enumerate().filter(|(_, n)| **n != 0);
    lines.extend(margins.map(|(margin, n)| {
        let failures = if margin == 1 { "failure" } else { "failures" };
        format!("Objects or parts that tolerate {margin} more drive {failures}: {n}")
    }));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_verify_job() {
        let census = Census {
            shards: 400,
            missing: 1,
            backlogged: 1,
            unknown: 2,
            margins: vec![0, 3, 97],
            ..Census::default()
        };
        let mut job = Job {
            id: "7-4".into(),
            node: 2,
            kind: JobKind::Verify,
            state: JobState::Done,
            groups_done: 8,
            groups_total: 8,
            writes: 100,
            bytes: 4096,
            census: Some(census),
            ..Job::default()
        };
        insta::assert_snapshot!(job_text(&job), @r"
        Job: 7-4 (verify, on node 2)
        State: done
        Placement groups: 8/8
        Objects or parts checked: 100
        Shards read: 400 (4.0 KiB)
        Missing: 1 (1 in the heal backlog)
        Corrupt: 0
        Unreachable: 2
        Waiting to move: 0
        Unreadable objects or parts: 0
        Objects or parts that tolerate 1 more drive failure: 3
        Objects or parts that tolerate 2 more drive failures: 97
        ");
        assert_eq!(
            shortfall(&job).as_deref(),
            Some("not all shards are intact: 1 missing, 2 unreachable")
        );
        job.census = Some(Census::default());
        assert_eq!(shortfall(&job), None);
        // A partial check proves nothing.
        job.state = JobState::Stopped;
        assert!(shortfall(&job).is_some());
    }

    #[test]
    fn a_heal_that_leaves_something_has_not_succeeded() {
        let mut job = Job {
            id: "7-3".into(),
            node: 1,
            kind: JobKind::Heal,
            state: JobState::Running,
            groups_done: 2,
            groups_total: 8,
            writes: 100,
            shards_healed: 7,
            bytes: 2048,
            eta_s: Some(7_300),
            ..Job::default()
        };
        assert_eq!(progress(&job), "2/8 groups, 7 shards healed, about 2 h left");
        (job.state, job.eta_s) = (JobState::Done, None);
        insta::assert_snapshot!(job_text(&job), @r"
        Job: 7-3 (heal, on node 1)
        State: done
        Placement groups: 2/8
        Objects or parts checked: 100
        Shards healed: 7 (2.0 KiB)
        Shards not healed: 0
        Objects or parts lost: 0
        ");
        assert_eq!(shortfall(&job), None);
        job.shards_left = 3;
        let message = "problems remain: 3 shards could not be checked or rebuilt";
        assert_eq!(shortfall(&job).as_deref(), Some(message));
        job.state = JobState::Failed;
        job.writes_lost = 1;
        assert!(shortfall(&job).is_some_and(|message| message.contains("1 objects")));
        job.state = JobState::Running;
        assert_eq!(shortfall(&job), None, "it is not over");
    }

    #[test]
    fn json_keeps_the_released_name_of_the_heal_backlog() {
        let line = JobLine(Job { kind: JobKind::HealBacklog, ..Job::default() });
        assert_eq!(row(&line)[2], "heal-backlog");
        assert_eq!(json!(line)["work"], "debts");
        assert!(json!(line).get("kind").is_none());
    }

    #[test]
    fn how_long_it_takes() {
        let texts = [0, 119, 120, 7_200, 172_800].map(duration_text);
        assert_eq!(texts, ["0 s", "119 s", "2 min", "2 h", "2 days"]);
    }
}
