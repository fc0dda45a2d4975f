//! `lakeport admin restore`: objects, tables and buckets as of a time.

use super::replication::AddressArgs;
use super::{UNREACHED_MAX, human_bytes, yes_no};
use crate::api::Api;
use crate::target::AliasArg;
use crate::{ClientError, Context};
use clap::{Args, Subcommand};
use lakeport_admin_api::{self as api, RestoreState};
use serde_json::json;
use std::time::Duration;

const POLL_FIRST: Duration = Duration::from_millis(50);
const POLL_MAX: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(before_help = "Examples:
  lakeport admin restore run here/lake/reports/ --at 10m --dry-run
  lakeport admin restore list here")]
pub(crate) struct RestoreArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    #[command(before_help = "Examples:
  lakeport admin restore run here/lake/reports/q3.pdf --at 10m
  lakeport admin restore run here/lake/reports/ --at 2026-01-31T09:00:00Z --to lake/restored/
  lakeport admin restore run here/analytics --table sales/orders --at 10m
  lakeport admin restore run here/lake --at 1h --from standby --dry-run")]
    /// Restore a key, prefix, table or bucket, and wait for the result
    Run(Box<RunArgs>),
    #[command(before_help = "Examples:\n  lakeport admin restore list here")]
    /// List the running restores and the latest finished ones
    List(AliasArg),
    #[command(before_help = "Examples:\n  lakeport admin restore status here 3f9c01d27ab4")]
    /// Show the progress or the result of a restore
    Status(Named),
    #[command(before_help = "Examples:\n  lakeport admin restore cancel here 3f9c01d27ab4")]
    /// Cancel a restore; what it has restored stays
    Cancel(Named),
}

#[derive(Args)]
struct Named {
    /// Alias of the store
    alias: String,
    /// ID of the restore
    id: String,
}

#[derive(Args)]
struct RunArgs {
    /// Alias of the store to restore into
    alias: String,
    /// BUCKET, BUCKET/PREFIX/ or BUCKET/KEY
    #[arg(value_name = "PATH")]
    key_or_prefix: String,
    /// A table in that warehouse or bucket: its NAMESPACE/TABLE of that time, or a Delta table's folder
    #[arg(long, value_name = "NAME")]
    table: Option<String>,
    /// A time such as 2026-01-31T09:00:00Z, a duration before now such as 10m, or `latest` for what a replica has now
    #[arg(long, value_name = "TIME")]
    at: String,
    /// Name of a replica, or ALIAS/BUCKET/PREFIX of an off-site backup with --key-file (default: the store's recovery window)
    #[arg(long, value_name = "SOURCE")]
    from: Option<String>,
    /// Restore to another place
    #[arg(long, value_name = "BUCKET[/PATH]")]
    to: Option<String>,
    /// Print what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Replace or delete newer objects even if the bucket keeps no copy of them
    #[arg(long)]
    overwrite: bool,
    /// Delete the keys that were created after the time, except in tables
    #[arg(long)]
    delete_newer: bool,
    /// Accept lifecycle rules that expire restored objects, and give them to a bucket that is created again
    #[arg(long)]
    with_lifecycle: bool,
    /// Restore rows and files even if they were deleted before a share gave access to them
    #[arg(long)]
    widen_shares: bool,
    #[command(flatten)]
    address: AddressArgs,
}

pub(super) async fn run(args: RestoreArgs, context: &Context) -> Result<(), ClientError> {
    match args.verb {
        Verb::Run(args) => start(*args, context).await,
        Verb::List(AliasArg { alias }) => {
            let all = context.api(&alias)?.get(&api::LIST_RESTORES, []).await?.restores;
            let headings = ["ID", "STATE", "SUBJECT", "AS OF", "DRY RUN", "RESTORED", "FAILED"];
            context.out.list("Restore", &all, &headings, |one| {
                vec![
                    one.id.clone(),
                    one.state.to_string(),
                    one.subject.clone(),
                    one.at.clone(),
                    yes_no(one.dry_run),
                    one.report.restored.to_string(),
                    one.report.failed.to_string(),
                ]
            })
        }
        Verb::Status(Named { alias, id }) => {
            let client = context.api_for(&alias, "restore", &id)?;
            show(&client.get(&api::GET_RESTORE, [&id]).await?, true, context)
        }
        Verb::Cancel(Named { alias, id }) => {
            context.api_for(&alias, "restore", &id)?.call(&api::CANCEL_RESTORE, [&id], &()).await?;
            let text = format!("Restore {id} is cancelled. What it has restored stays.");
            context.out.done("RestoreCancelled", &json!({ "id": id }), &text)
        }
    }
}

async fn start(args: RunArgs, context: &Context) -> Result<(), ClientError> {
    let (from, copy) = match args.from {
        Some(from) if from.contains('/') => (None, Some(args.address.resolve(&from)?.1)),
        _ if args.address != AddressArgs::default() => {
            return Err(ClientError::usage(
                "--key-file, --endpoint, --region and --allow-http need --from ALIAS/BUCKET/PREFIX",
                "leave them out for a replica of this store",
            ));
        }
        from => (from, None),
    };
    let spec = api::RestoreSpec {
        path: args.key_or_prefix,
        table: args.table,
        at: args.at,
        from,
        copy,
        to: args.to,
        dry_run: args.dry_run,
        overwrite: args.overwrite,
        delete_newer: args.delete_newer,
        with_lifecycle: args.with_lifecycle,
        widen_shares: args.widen_shares,
    };
    let client = context.api(&args.alias)?;
    let id = client.call(&api::START_RESTORE, [], &spec).await?.id;
    context
        .out
        .note(&format!("Restore {id} is running, and goes on if this command is interrupted."));
    let restore = follow(&client, &id, context).await?;
    show(&restore, restore.dry_run && restore.error.is_none(), context)?;
    let again = format!("remove the cause, and repeat the command with --at {}", restore.at);
    let (code, message, remedy) = match (&restore.state, restore.error) {
        (RestoreState::Done, _) => return Ok(()),
        (_, Some(error)) => {
            ("RestoreFailed", error, "what was restored stays; a new restore skips it".to_owned())
        }
        (RestoreState::Cancelled, _) => (
            "RestoreCancelled",
            "the restore was cancelled".to_owned(),
            format!("to continue, repeat the command with --at {}", restore.at),
        ),
        (state, None) => ("RestoreIncomplete", format!("the restore is {state}"), again),
    };
    Err(ClientError::refused(409, code, &message).with_remedy(&remedy))
}

/// Prints notes as they come, because one may be urgent.
async fn follow(client: &Api, id: &str, context: &Context) -> Result<api::Restore, ClientError> {
    let bar = context.out.bar("{spinner} {human_pos} objects", 0);
    let mut pause = POLL_FIRST;
    let mut n_failed = 0;
    let mut n_notes = 0;
    loop {
        tokio::time::sleep(pause).await;
        pause = POLL_MAX.min(pause + POLL_FIRST);
        let restore = match client.get(&api::GET_RESTORE, [id]).await {
            Ok(restore) => restore,
            Err(error) if n_failed >= UNREACHED_MAX => return Err(error),
            Err(_) => {
                (n_failed, pause) = (n_failed + 1, POLL_MAX);
                continue;
            }
        };
        if restore.state != RestoreState::Running {
            bar.iter().for_each(indicatif::ProgressBar::finish_and_clear);
            return Ok(restore);
        }
        let report = restore.report;
        if pause == POLL_MAX {
            report.notes.iter().skip(n_notes).for_each(|note| context.out.note(note));
            n_notes = n_notes.max(report.notes.len());
        }
        n_failed = 0;
        let n_seen = report.restored + report.unchanged + report.failed;
        bar.iter().for_each(|bar| bar.set_position(n_seen));
    }
}

fn show(restore: &api::Restore, with_objects: bool, context: &Context) -> Result<(), ClientError> {
    let report = &restore.report;
    let mut lines = Vec::new();
    for item in &report.items {
        if with_objects || !["restore", "replace", "delete"].contains(&item.action.as_str()) {
            lines.push(format!("{:<8} {}", item.action, item.name));
        }
    }
    if with_objects && report.restored + report.deleted > report.items.len() as u64 {
        lines.push("Further changes are not listed.".to_owned());
    }
    lines.extend(report.failures.iter().map(|one| format!("failed   {}: {}", one.name, one.error)));
    if report.failed > report.failures.len() as u64 {
        lines.push("The log of the control leader names the other failures.".to_owned());
    }
    lines.extend(report.notes.iter().cloned());
    for (name, text) in &report.withheld {
        lines.push(format!("Former {name}: {}", text.replace(['\n', '\r', '\t'], " ")));
    }
    if report.newer > 0 {
        let n = report.newer;
        lines
            .push(format!("Keys that were created later stay ({n}); --delete-newer deletes them."));
    }
    if report.replaced + report.deleted > 0 && !restore.dry_run {
        lines.push(format!(
            "With versioning or a recovery window, the bucket keeps the objects that it had at {}.",
            restore.started
        ));
    }
    lines.extend(restore.error.clone().filter(|_| with_objects));
    lines.push(format!(
        "{} of {} as of {}: {}. {} {} ({}; {} replacing others), {} unchanged, {} deleted, {} failed.",
        if restore.dry_run { "Dry run" } else { "Restore" },
        restore.subject,
        restore.at,
        restore.state,
        report.restored,
        if restore.dry_run { "to restore" } else { "restored" },
        human_bytes(report.bytes),
        report.replaced,
        report.unchanged,
        report.deleted,
        report.failed,
    ));
    let text = || lines.join("\n");
    context.out.result("Restore", restore, text)
}
