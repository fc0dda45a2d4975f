//! `lakeport admin job`: what looks after the drives, on any node, and how far it is.

use super::{human_bytes, items, text};
use crate::api::Api;
use crate::target::{check_word, parse_alias};
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Between two looks at a job that is waited for.
const POLL_EVERY: Duration = Duration::from_secs(1);
/// Looks in a row that may fail to reach the store or the node that does the job: what lasts longer is better said.
const UNREACHED_MAX: u32 = 30;

/// Jobs that look after the drives
#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin job list here
  lakeport admin job watch here 7-3
  lakeport admin job stop here 7-3",
    after_help = "Iceberg maintenance jobs are shown by `lakeport table maintenance status`."
)]
pub(crate) struct JobArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:\n  lakeport admin job list here")]
    /// List running and recent jobs of all nodes
    #[command(visible_alias = "ls")]
    List {
        /// Alias of the store
        alias: String,
    },
    #[command(
        before_help = "Examples:\n  lakeport admin job get here 7-3\n  lakeport admin job get here 7-3 --wait"
    )]
    /// Show a job
    Get {
        /// Alias of the store
        alias: String,
        /// Job ID
        id: String,
        /// Wait for the job to finish
        #[arg(long)]
        wait: bool,
    },
    #[command(before_help = "Examples:\n  lakeport admin job watch here 7-3")]
    /// Show a job's progress until it finishes; exits non-zero unless it succeeds. Ctrl-C leaves it running
    Watch {
        /// Alias of the store
        alias: String,
        /// Job ID
        id: String,
    },
    #[command(before_help = "Examples:\n  lakeport admin job stop here 7-3")]
    /// Stop a manually started heal or verify job; completed work is kept
    Stop {
        /// Alias of the store
        alias: String,
        /// Job ID
        id: String,
    },
}

const HEADINGS: [&str; 11] = [
    "JOB", "NODE", "WORK", "STATE", "GROUPS", "WRITES", "HEALED", "LEFT", "LOST", "TO GO",
    "MESSAGE",
];

pub(super) async fn run(args: JobArgs, context: &Context) -> Result<(), ClientError> {
    let open = |alias: &str| context.api(&parse_alias(alias)?);
    match args.verb {
        Verb::List { alias } => {
            let jobs = all(&open(&alias)?, context).await?;
            context.out.list("Job", &jobs, &HEADINGS, row)
        }
        Verb::Get {
            alias,
            id,
            wait: false,
        } => show(&find(&open(&alias)?, &id).await?, context),
        Verb::Get {
            alias,
            id,
            wait: true,
        }
        | Verb::Watch { alias, id } => {
            let api = open(&alias)?;
            show(&wait(&api, &id, context).await?, context)
        }
        Verb::Stop { alias, id } => {
            check_word("job", &id)?;
            let route = ["jobs", &id, "stop"];
            let api = open(&alias)?;
            api.send_only(Method::POST, &route, &json!({})).await?;
            let done = format!("Job {id} is stopped.");
            context.out.done("JobStopped", &json!({ "id": id }), &done)
        }
    }
}

/// Starts a job by its route, and waits for it if asked to.
pub(super) async fn start(
    route: &str,
    name: &str,
    alias: &str,
    is_waited_for: bool,
    context: &Context,
) -> Result<(), ClientError> {
    let alias = parse_alias(alias)?;
    let api = context.api(&alias)?;
    let answer: Value = api.send_for(Method::POST, &[route], &json!({})).await?;
    let id = text(&answer, "job");
    if is_waited_for {
        context.out.note(&format!(
            "job {id} started; `lakeport admin job watch {alias} {id}` follows it, and `stop` stops it"
        ));
        return show(&wait(&api, &id, context).await?, context);
    }
    let text = format!("{name} started as job {id}.");
    context.out.done("JobStarted", &json!({ "id": id }), &text)
}

async fn all(api: &Api, context: &Context) -> Result<Vec<Value>, ClientError> {
    let answer: Value = api.get(&["jobs"]).await?;
    let silent = text(&answer, "silentNodes");
    if !silent.is_empty() {
        let silent = format!("nodes {silent} do not say what they do: their jobs are not shown");
        context.out.warning(&silent);
    }
    Ok(items(&answer, "jobs").into_iter().map(renamed).collect())
}

/// Jobs that are at work; none for who may not see them.
pub(super) async fn running(api: &Api, context: &Context) -> Result<Vec<Value>, ClientError> {
    let mut jobs = match all(api, context).await {
        Err(error) if error.code() == "AccessDenied" => Vec::new(),
        jobs => jobs?,
    };
    jobs.retain(|job| job["state"] == "running");
    Ok(jobs)
}

/// `kind` is what every JSON line calls its own kind, so what a job does goes as `work`.
fn renamed(mut job: Value) -> Value {
    if let Some(kind) = job.as_object_mut().and_then(|fields| fields.remove("kind")) {
        job["work"] = kind;
    }
    job
}

async fn find(api: &Api, id: &str) -> Result<Value, ClientError> {
    check_word("job", id)?;
    Ok(renamed(api.get(&["jobs", id]).await?))
}

/// Looks at a job until it ends. While the store or its node can't be reached it is asked again; a job that is gone with
/// the process that did it has failed.
async fn wait(api: &Api, id: &str, context: &Context) -> Result<Value, ClientError> {
    let mut said = String::new();
    let mut n_unreached = 0;
    loop {
        match find(api, id).await {
            Ok(job) if job["state"] == "running" => {
                n_unreached = 0;
                let line = progress(&job);
                if line != said {
                    context.out.note(&line);
                    said = line;
                }
            }
            Err(error) if error.exit_code() == 3 && n_unreached < UNREACHED_MAX => n_unreached += 1,
            Err(error) if error.code() == "NoSuchJob" && !said.is_empty() => {
                return Err(ClientError::JobFailed {
                    job: format!("job {id}"),
                    message: "its node was stopped before it came to its end; start it again"
                        .to_owned(),
                });
            }
            other => return other,
        }
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// `12/48 groups, 7 shards healed, about 5 min to go`.
pub(super) fn progress(job: &Value) -> String {
    let to_go = match to_go(job) {
        left if left.is_empty() => left,
        left => format!(", about {left} to go"),
    };
    let done = match text(job, "work").as_str() {
        "census" => format!("{} shards read", text(&job["census"], "shards")),
        "move" => format!(
            "{} moved",
            human_bytes(job["bytes"].as_u64().unwrap_or_default())
        ),
        "restripe" => format!(
            "{} written anew",
            human_bytes(job["bytes"].as_u64().unwrap_or_default())
        ),
        _ => format!("{} shards healed", text(job, "shardsHealed")),
    };
    format!("{} groups, {done}{to_go}", groups(job))
}

/// How long it will take, in the largest unit that says enough.
fn to_go(job: &Value) -> String {
    match job["etaS"].as_u64() {
        None => String::new(),
        Some(s) if s < 2 * 60 => format!("{s} s"),
        Some(s) if s < 2 * 3_600 => format!("{} min", s / 60),
        Some(s) if s < 2 * 86_400 => format!("{} h", s / 3_600),
        Some(s) => format!("{} days", s / 86_400),
    }
}

fn groups(job: &Value) -> String {
    format!("{}/{}", text(job, "groupsDone"), text(job, "groupsTotal"))
}

fn row(job: &Value) -> Vec<String> {
    let field = |name| text(job, name);
    vec![
        field("id"),
        field("node"),
        field("work"),
        field("state"),
        groups(job),
        field("writes"),
        field("shardsHealed"),
        field("shardsLeft"),
        field("writesLost"),
        to_go(job),
        field("message"),
    ]
}

/// Prints a job; one that did not end well is an error, after it was shown.
fn show(job: &Value, context: &Context) -> Result<(), ClientError> {
    context.out.result("Job", job, || job_text(job))?;
    shortfall(job).map_or(Ok(()), |message| {
        let job = format!("job {}", text(job, "id"));
        Err(ClientError::JobFailed { job, message })
    })
}

/// Why all is not well after a job, in words. One that runs says nothing yet.
fn shortfall(job: &Value) -> Option<String> {
    let count = |object: &Value, fields: &[(&str, &str)]| {
        let found = fields.iter().filter_map(|(field, what)| {
            let n = object[*field].as_u64().filter(|n| *n > 0)?;
            Some(format!("{n} {what}"))
        });
        let found: Vec<String> = found.collect();
        (!found.is_empty()).then(|| found.join(", "))
    };
    match job["state"].as_str() {
        Some("failed") => Some(text(job, "message")),
        Some("stopped") => Some("it was stopped before it came to its end".to_owned()),
        Some("done") if job["census"].is_object() => {
            let fields = ["missing", "damaged", "unknown"].map(|field| (field, field));
            let found = count(&job["census"], &fields)?;
            Some(format!("not every shard was found: {found}"))
        }
        Some("done") => {
            let fields = [
                ("writesLost", "writes that can't be made whole"),
                (
                    "shardsLeft",
                    "shards that could not be looked at or written",
                ),
            ];
            let found = count(job, &fields)?;
            Some(format!("not all is well: {found}"))
        }
        _ => None,
    }
}

fn job_text(job: &Value) -> String {
    let bytes = job["bytes"].as_u64().map(human_bytes).unwrap_or_default();
    let mut lines = vec![
        format!(
            "Job: {} ({}, on node {})",
            text(job, "id"),
            text(job, "work"),
            text(job, "node")
        ),
        format!("State: {}", text(job, "state")),
        format!("Groups: {}", groups(job)),
        format!("Writes looked at: {}", text(job, "writes")),
    ];
    if job["census"].is_object() {
        lines.extend(census_lines(&job["census"], &bytes));
    } else {
        lines.extend([
            format!("Shards healed: {} ({bytes})", text(job, "shardsHealed")),
            format!("Shards left: {}", text(job, "shardsLeft")),
            format!("Writes lost: {}", text(job, "writesLost")),
        ]);
    }
    for (name, value) in [("To go", to_go(job)), ("Message", text(job, "message"))] {
        if !value.is_empty() {
            lines.push(format!("{name}: {value}"));
        }
    }
    lines.join("\n")
}

fn census_lines(census: &Value, bytes: &str) -> Vec<String> {
    let mut lines = vec![format!("Shards read: {} ({bytes})", text(census, "shards"))];
    for (name, field) in [
        ("Missing", "missing"),
        ("Known to be missing", "owed"),
        ("Damaged", "damaged"),
        ("Unknown", "unknown"),
        ("On the drive they move away from", "onPrevious"),
        ("Writes that can't be read now", "unreadable"),
    ] {
        lines.push(format!("{name}: {}", text(census, field)));
    }
    let margins = items(census, "margins");
    let margins = margins.iter().enumerate().filter(|(_, n)| **n != 0);
    lines.extend(margins.map(|(margin, n)| format!("Writes that can lose {margin} more: {n}")));
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_census() {
        let mut job = renamed(json!({
            "id": "7-4", "node": 2, "kind": "census", "state": "done", "groupsDone": 8, "groupsTotal": 8,
            "writes": 100, "bytes": 4096, "census": {
                "shards": 400, "missing": 1, "owed": 1, "damaged": 0, "unknown": 2, "onPrevious": 0,
                "margins": [0, 3, 97], "unreadable": 0, "leastMargin": 1,
            },
        }));
        insta::assert_snapshot!(job_text(&job), @r"
        Job: 7-4 (census, on node 2)
        State: done
        Groups: 8/8
        Writes looked at: 100
        Shards read: 400 (4.0 KiB)
        Missing: 1
        Known to be missing: 1
        Damaged: 0
        Unknown: 2
        On the drive they move away from: 0
        Writes that can't be read now: 0
        Writes that can lose 1 more: 3
        Writes that can lose 2 more: 97
        ");
        let said = shortfall(&job);
        assert_eq!(
            said.as_deref(),
            Some("not every shard was found: 1 missing, 2 unknown")
        );
        job["census"]["missing"] = json!(0);
        job["census"]["unknown"] = json!(0);
        assert_eq!(shortfall(&job), None);
        // Half a census proves nothing.
        job["state"] = json!("stopped");
        assert!(shortfall(&job).is_some());
    }

    /// Scripts were told that all was well when shards were left, and when writes were lost.
    #[test]
    fn a_heal_that_leaves_something_has_not_succeeded() {
        let mut job = renamed(json!({
            "id": "7-3", "node": 1, "kind": "heal", "state": "running", "groupsDone": 2, "groupsTotal": 8,
            "writes": 100, "shardsHealed": 7, "shardsLeft": 0, "writesLost": 0, "bytes": 2048, "etaS": 7_300,
        }));
        assert_eq!(
            progress(&job),
            "2/8 groups, 7 shards healed, about 2 h to go"
        );
        (job["state"], job["etaS"]) = (json!("done"), Value::Null);
        insta::assert_snapshot!(job_text(&job), @r"
        Job: 7-3 (heal, on node 1)
        State: done
        Groups: 2/8
        Writes looked at: 100
        Shards healed: 7 (2.0 KiB)
        Shards left: 0
        Writes lost: 0
        ");
        assert!(job.get("kind").is_none());
        assert_eq!(shortfall(&job), None);
        job["shardsLeft"] = json!(3);
        let said = "not all is well: 3 shards that could not be looked at or written";
        assert_eq!(shortfall(&job).as_deref(), Some(said));
        job["writesLost"] = json!(1);
        assert!(shortfall(&job).is_some_and(|said| said.contains("1 writes")));
        job["state"] = json!("running");
        assert_eq!(shortfall(&job), None, "it is not over");
    }

    #[test]
    fn how_long_it_takes() {
        let check = |s: u64, expected: &str| assert_eq!(to_go(&json!({ "etaS": s })), expected);
        check(0, "0 s");
        check(119, "119 s");
        check(120, "2 min");
        check(7_200, "2 h");
        check(172_800, "2 days");
        assert_eq!(to_go(&json!({})), "");
    }
}
