//! The backup commands that a running store carries out.

use super::{KeyArgs, S3Args};
use crate::api::Api;
use crate::local_time::local;
use crate::{ClientError, Context};
use clap::Args;
use lakeport_admin_api as api;
use lakeport_diagnostics::Advice;
use lakeport_diagnostics::counted;
use serde_json::json;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(200);

#[derive(Args)]
#[command(
    before_help = "Examples:
  lakeport admin backup configure here /mnt/backup --key-file backup.key --every 30m --keep 48
  lakeport admin backup configure here s3://backups/lake --key-file backup.key --endpoint https://backup.example.net --access-key AKEXAMPLE --secret-file secret.txt",
    after_help = "Keep the key file outside the store: without it no backup can be restored. The store gets only the \
                  half of the key that encrypts."
)]
pub(super) struct ConfigureArgs {
    /// Alias of the store
    alias: String,
    /// Absolute path of a folder that all nodes share, or s3://BUCKET/PREFIX
    location: String,
    #[command(flatten)]
    key: KeyArgs,
    /// Accept another key than backups have used so far; earlier backups stay, and need their own key
    #[arg(long)]
    replace_key: bool,
    /// Interval of scheduled backups, or off (default: 1h)
    #[arg(long, value_name = "DURATION")]
    every: Option<String>,
    /// Number of backups to keep (default: 24)
    #[arg(long, value_name = "N")]
    keep: Option<u32>,
    #[command(flatten)]
    s3: S3Args,
}

pub(super) async fn configure(args: ConfigureArgs, context: &Context) -> Result<(), ClientError> {
    let api = context.api(&args.alias)?;
    let key = args.key.read()?;
    let s3 = args.s3.read()?;
    let spec = api::BackupSpec {
        location: args.location,
        recipient: key.recipient().encode().expose().clone(),
        replace_key: args.replace_key,
        every: args.every,
        keep: args.keep,
        endpoint: s3.endpoint,
        region: s3.region,
        access_key: s3.access_key,
        secret_key: s3.secret_key,
    };
    let status = api.call(&api::CONFIGURE_BACKUP, [], &spec).await?;
    warn(&status, context);
    context.out.done("BackupStatus", &status, &status_text(&status))
}

#[derive(Args)]
#[command(before_help = "Examples:\n  lakeport admin backup delete here --key-id 3f9a1c0b7d2e4a68")]
pub(super) struct DeleteArgs {
    /// Alias of the store
    alias: String,
    /// ID of the earlier key, as `backup list` shows it
    #[arg(long, value_name = "ID")]
    key_id: String,
}

pub(super) async fn delete(args: DeleteArgs, context: &Context) -> Result<(), ClientError> {
    let key_id = &args.key_id;
    let api = context.api_for(&args.alias, "key", key_id)?;
    let deleted = api.get(&api::DELETE_BACKUPS_OF_KEY, [key_id]).await?;
    let backups = counted(deleted.backups.len() as u64, "backup");
    context.out.done("BackupsDeleted", &deleted, &format!("Deleted {backups} of the key {key_id}."))
}

pub(super) async fn disable(api: &Api, context: &Context) -> Result<(), ClientError> {
    api.get(&api::DISABLE_BACKUP, []).await?;
    context.out.done("BackupDisabled", &json!({}), "Backups are disabled.")
}

pub(super) async fn status(api: &Api, context: &Context) -> Result<(), ClientError> {
    let status = api.get(&api::GET_BACKUP_STATUS, []).await?;
    warn(&status, context);
    context.out.result("BackupStatus", &status, || status_text(&status))
}

pub(super) fn warn(status: &api::BackupStatus, context: &Context) {
    for warning in status.coverage.iter().flat_map(|c| &c.warnings) {
        context.out.warning(warning);
    }
}

pub(super) fn coverage_lines(status: &api::BackupStatus) -> Vec<String> {
    let Some(coverage) = &status.coverage else {
        return Vec::new();
    };
    let mut lines = vec![format!("Covers: {}", coverage.contents)];
    lines.extend(coverage.shards_until.iter().map(|until| {
        format!("Shards of the newest backup: kept until {}, unless a later backup succeeds or drives fill up", local(until))
    }));
    lines
}

fn status_text(status: &api::BackupStatus) -> String {
    let mut lines = Vec::new();
    match &status.config {
        None => lines.push("Backups are not configured.".to_owned()),
        Some(config) => {
            let at = config.endpoint.as_ref().map(|endpoint| format!(" at {endpoint}"));
            let every =
                config.every.as_ref().map_or("off".to_owned(), |every| format!("every {every}"));
            lines.push(format!("Location: {}{}", config.location, at.unwrap_or_default()));
            lines.push(format!("Key ID: {}", config.key_id));
            lines.push(format!("Schedule: {every}, keeping {}", config.keep));
        }
    }
    lines.extend(status.next_at.as_deref().map(|at| format!("Next: {}", local(at))));
    for (label, run) in [
        ("Running", &status.running),
        ("Last success", &status.last_success),
        ("Last failure", &status.last_failure),
    ] {
        let Some(run) = run else { continue };
        let error = run.error.as_ref().map(|error| format!(": {error}"));
        let id = &run.id;
        let node = run.node;
        let error = error.unwrap_or_default();
        lines.push(format!("{label}: {id} on node {node}{error}"));
    }
    lines.extend(coverage_lines(status));
    lines.extend(status.pending_restore.iter().map(|restore| {
        let backup = &restore.backup;
        let at = local(&restore.restored_at);
        format!("! Restored from {backup} at {at}. No space is reclaimed and no backup is scheduled until `backup confirm`.")
    }));
    lines.join("\n")
}

pub(super) async fn create(api: &Api, context: &Context) -> Result<(), ClientError> {
    let mut has_waited = false;
    let id = loop {
        match api.get(&api::CREATE_BACKUP, []).await {
            Err(error) if error.code() == "BackupRunning" => {}
            started => break started?.id,
        }
        if !std::mem::replace(&mut has_waited, true) {
            context.out.note("waiting for the backup that is running");
        }
        tokio::time::sleep(POLL_EVERY).await;
    };
    let status = loop {
        let status = api.get(&api::GET_BACKUP_STATUS, []).await?;
        if status.running.as_ref().is_none_or(|run| run.id != id) {
            break status;
        }
        tokio::time::sleep(POLL_EVERY).await;
    };
    warn(&status, context);
    let mut lines = coverage_lines(&status);
    let failed = |message: String| ClientError::job_failed(format!("backup {id}"), message);
    if let Some(run) = status.last_failure.filter(|run| run.id == id) {
        return Err(failed(run.error.unwrap_or_default()));
    }
    // A later one has all that this one has.
    let run = status.last_success.filter(|run| run.id >= id);
    let run = run.ok_or_else(|| failed("see `lakeport admin backup status`".to_owned()))?;
    if let Some(error) = &run.error {
        context.out.warn(Advice::CleanUpFailed, error);
    }
    lines.insert(0, format!("Backup {} created.", run.id));
    context.out.done("Backup", &run, &lines.join("\n"))
}

pub(super) async fn check(api: &Api, context: &Context) -> Result<(), ClientError> {
    let mut checked = 0;
    let mut degraded = 0;
    let mut lost = 0u64;
    let mut unavailable = 0u64;
    let mut without_key = 0u64;
    let mut tables = 0;
    let mut invalid = 0;
    let mut unchecked = 0;
    let mut request = api::ObjectCheck::default();
    let tables_complete = loop {
        let page = api.call(&api::CHECK_OBJECTS, [], &request).await?;
        checked += page.checked;
        degraded += page.degraded;
        for object in &page.unreadable {
            let (count, word) = if object.lost {
                (&mut lost, "lost")
            } else if object.without_key {
                (&mut without_key, "without key")
            } else {
                (&mut unavailable, "unavailable")
            };
            *count += 1;
            let bucket = &object.bucket;
            let version = &object.version_id;
            let text =
                || format!("{word}: {bucket}/{} (version {version})", object.key.escape_debug());
            context.out.result("UnreadableObject", object, text)?;
        }
        for object in &page.unreadable_retained {
            let bucket = &object.bucket;
            let key = object.key.escape_debug();
            context.out.warn(
                Advice::Unreadable,
                format!("a retained version of {bucket}/{key} can't be read"),
            );
        }
        tables += page.tables;
        invalid += page.invalid_tables.len();
        unchecked += page.unchecked_tables.len();
        for table in &page.invalid_tables {
            context.out.result("InvalidTable", table, || {
                format!("invalid table: {}", table_problem(table))
            })?;
        }
        for table in &page.unchecked_tables {
            context.out.warn(
                Advice::PartialResult,
                format!("table not checked: {}", table_problem(table)),
            );
        }
        request.cursor = page.cursor;
        if request.cursor.is_none() {
            break page.tables_complete;
        }
    };
    let totals = json!({ "checked": checked, "lost": lost, "unavailable": unavailable, "degraded": degraded, "withoutKey": without_key,
        "tables": tables, "invalidTables": invalid, "uncheckedTables": unchecked, "tablesComplete": tables_complete });
    context.out.result("ObjectCheck", &totals, || {
        format!("{checked} object versions: {lost} lost, {without_key} without their master key, {unavailable} on drives that are down, {degraded} with reduced redundancy.\n\
            {tables} tables: {invalid} invalid, {unchecked} not checked.")
    })?;
    match lost + unavailable + without_key {
        0 if invalid + unchecked == 0 => Ok(()),
        0 if invalid == 0 => Err(ClientError::JobFailed {
            job: "the check".to_owned(),
            message: format!(
                "{unchecked} tables could not be checked: remove the causes and repeat the command, or read those tables with an engine"
            ),
        }),
        0 => Err(ClientError::JobFailed {
            job: "the check".to_owned(),
            message: format!(
                "{invalid} tables are invalid: upload their files again, roll them back to a version that has all its files, or restore another backup"
            ),
        }),
        count => Err(ClientError::JobFailed {
            job: "the check".to_owned(),
            message: format!(
                "{count} object versions can't be read: bring missing drives and master keys (`lakeport admin kms list`) back, and upload or delete what is lost"
            ),
        }),
    }
}

/// Keys may contain control characters, which must not reach a terminal.
fn table_problem(table: &api::TableProblem) -> String {
    format!("{} ({}): {}", table.table, table.format, table.problem).replace(char::is_control, "?")
}

pub(super) async fn confirm_restore(api: &Api, context: &Context) -> Result<(), ClientError> {
    api.get(&api::CONFIRM_RESTORE, []).await?;
    let text =
        "Restore confirmed. Garbage collection, table maintenance and scheduled backups run again.";
    context.out.done("RestoreConfirmed", &json!({}), text)
}
