//! `lakeport table maintenance status`: how far jobs are, and what came of the last ones.

use super::maintenance::Subject;
use super::maintenance_args::LookArgs;
use super::names::{Namespace, parse, parse_entry};
use super::namespace::format_levels;
use crate::admin::{human_bytes, items, text};
use crate::local_time::local_ms;
use crate::table_path::is_location;
use crate::{ClientError, Context};
use lakeport_diagnostics::{Advice, Warning};
use serde_json::{Value, json};
use std::cmp::Reverse;

const FORM: &str = "table maintenance status ALIAS/WAREHOUSE[/NAMESPACE[/TABLE]]";

/// Jobs of many tables that are listed: more than anybody reads. The newest ones are.
const ROWS_MAX: usize = 1_000;

pub(super) async fn status(args: &LookArgs, context: &Context) -> Result<(), ClientError> {
    if is_location(&args.words) || parse_entry(&args.words, FORM).is_ok() {
        of_table(args, context).await
    } else {
        of_many(&parse(&args.words, FORM)?, &args.jobs(), context).await
    }
}

async fn of_table(args: &LookArgs, context: &Context) -> Result<(), ClientError> {
    let subject = Subject::table(&args.words, FORM, context).await?;
    let mut rows = Vec::new();
    for job in args.jobs() {
        rows.push(row(job, &subject.status_of(job).await?));
    }
    let headings = ["TYPE", "STATUS", "LAST RUN", "MESSAGE"];
    context.out.list("MaintenanceStatus", &rows, &headings, cells)
}

/// Lists what goes on in a warehouse or namespace, and what has gone wrong: the newest first.
async fn of_many(of: &Namespace, jobs: &[&str], context: &Context) -> Result<(), ClientError> {
    let catalog = context.catalog(&of.alias)?;
    let joined = catalog.joined(&of.warehouse, &of.levels).await?;
    let mut path = vec!["warehouses", of.warehouse.as_str()];
    if !of.levels.is_empty() {
        path.extend(["namespaces", &joined]);
    }
    path.extend(["maintenance", "status"]);
    let mut rows = Vec::new();
    let mut n_rows = 0;
    let mut n_tables = 0;
    let mut token = String::new();
    loop {
        let page = catalog.get(&path, &[("pageToken", token.as_str())]).await?;
        n_tables += page["tables-looked-at"].as_u64().unwrap_or(0);
        let found = items(&page, "tables");
        let mut found: Vec<Value> = found.iter().flat_map(|t| rows_of(t, jobs)).collect();
        found.extend(items(&page, "purges").iter().map(purge_row));
        n_rows += found.len();
        rows.extend(found);
        rows.sort_by_key(|row| Reverse(moment(row)));
        rows.truncate(ROWS_MAX);
        match page["next-page-token"].as_str() {
            Some(next) => next.clone_into(&mut token),
            None => break,
        }
    }
    if !rows.is_empty() {
        let headings = ["TABLE", "TYPE", "STATUS", "LAST RUN", "MESSAGE"];
        let list = |row: &Value| [vec![table(row)], cells(row)].concat();
        context.out.list("MaintenanceStatus", &rows, &headings, list)?;
    }
    let others = match n_rows.saturating_sub(ROWS_MAX) {
        0 => String::new(),
        n_more => format!(", and {n_more} older ones"),
    };
    context
        .out
        .note(&format!("{n_tables} tables: {n_rows} jobs are running or need attention{others}"));
    Ok(())
}

/// What an overview says of a table, job by job.
fn rows_of(table: &Value, jobs: &[&str]) -> Vec<Value> {
    let named = |mut row: Value| {
        row["namespace"] = table["namespace"].clone();
        row["name"] = table["name"].clone();
        row
    };
    if !table["message"].is_null() {
        let unknown = json!({ "status": "Unknown", "failureMessage": table["message"] });
        return vec![named(row("", &unknown))];
    }
    let jobs = jobs.iter().filter(|job| !table["status"][**job].is_null());
    jobs.map(|job| named(row(job, &table["status"][*job]))).collect()
}

/// A purge that has to wait, in the form of a job.
fn purge_row(purge: &Value) -> Value {
    let status = json!({
        "status": "Waiting",
        "lastRunTimestamp": purge["triedMs"].as_u64().map(|ms| ms / 1_000),
        "lastRun": { "startedMs": purge["triedMs"], "lockedFiles": purge["lockedFiles"] },
        "warningMessage": purge["message"].as_str().map(|why| Warning::new(Advice::FilesLeft, why)),
    });
    let mut row = row("purge", &status);
    for field in ["namespace", "name", "location"] {
        row[field] = purge[field].clone();
    }
    row
}

/// When something happened; what goes on comes first.
fn moment(row: &Value) -> u64 {
    if row["running"].is_null() {
        row["lastRun"]["startedMs"].as_u64().unwrap_or(0)
    } else {
        u64::MAX
    }
}

fn table(row: &Value) -> String {
    format!("{}.{}", format_levels(&row["namespace"]), text(row, "name"))
}

/// A job with its status.
fn row(job: &str, status: &Value) -> Value {
    json!({
        "type": job,
        "jobStatus": status["status"],
        "running": status["running"],
        "lastRunTimestamp": status["lastRunTimestamp"],
        "lastRun": status["lastRun"],
        "failureMessage": status["failureMessage"],
        "warningMessage": status["warningMessage"],
        "nearLimits": status["nearLimits"],
        "sinks": status["sinks"],
    })
}

/// The same for people.
fn cells(row: &Value) -> Vec<String> {
    let seconds = row["lastRunTimestamp"].as_i64();
    let ms = seconds.map(|seconds| seconds.saturating_mul(1_000));
    let running = &row["running"];
    let last = &row["lastRun"];
    let mut details = Vec::new();
    details.push(if running.is_null() {
        result(last)
    } else {
        let since = local_ms(&running["startedMs"]);
        format!("since {since}: {}", how_far(running))
    });
    details.extend(["failureMessage", "warningMessage"].map(|name| text(row, name)));
    details.extend(items(row, "sinks").iter().map(|sink| {
        format!(
            "keeps the position of {} until {}",
            text(sink, "sink"),
            local_ms(&sink["keptUntilMs"])
        )
    }));
    details.retain(|text| !text.is_empty());
    vec![text(row, "type"), text(row, "jobStatus"), local_ms(&json!(ms)), details.join("; ")]
}

pub(super) fn how_far(running: &Value) -> String {
    if !running["message"].is_null() {
        return text(running, "message");
    }
    let number = |name: &str| running[name].as_u64();
    let (Some(files), Some(bytes)) = (number("filesTotal"), number("bytesTotal")) else {
        return "planning".to_owned();
    };
    let more = if running["hasMore"] == true { " and more" } else { "" };
    let eta = number("etaS").map(|s| format!(", about {s} s to go"));
    format!(
        "{} of {files} files, {} of {}{more}{}",
        number("filesDone").unwrap_or(0),
        human_bytes(number("bytesDone").unwrap_or(0)),
        human_bytes(bytes),
        eta.unwrap_or_default(),
    )
}

/// What a run has done, by the numbers that it has; empty if it says none.
pub(super) fn result(run: &Value) -> String {
    let number = |name: &str| run[name].as_u64();
    let size = |name: &str| human_bytes(number(name).unwrap_or(0));
    let files = number("files").unwrap_or(0);
    if let Some(new_files) = number("newFiles") {
        let bytes = size("bytes");
        let new_bytes = size("newBytes");
        let new_deletes = number("newDeleteFiles").unwrap_or(0);
        let parts = [
            (files > 0)
                .then(|| format!("{files} files ({bytes}) became {new_files} ({new_bytes})")),
            number("repairedFiles").map(|n| format!("{n} repaired for older Parquet readers")),
            number("deleteFiles").map(|n| format!("{n} delete files became {new_deletes}")),
            number("manifests").map(|n| format!("{n} manifests merged")),
        ];
        let parts: Vec<String> = parts.into_iter().flatten().collect();
        return if parts.is_empty() { "no files to compact".to_owned() } else { parts.join(", ") };
    }
    if let Some(n_snapshots) = number("snapshots") {
        return format!("{n_snapshots} snapshots expired");
    }
    match number("markedFiles") {
        Some(n_marked) => format!(
            "{files} files ({}) deleted, {n_marked} more marked for later deletion",
            size("bytes")
        ),
        None => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const JOB: &str = "icebergCompaction";

    #[test]
    fn how_far_a_run_is() {
        let check = |running: &Value, expected: &str| assert_eq!(how_far(running), expected);
        check(&json!({ "filesDone": 0 }), "planning");
        let mut running = json!({
            "filesDone": 3, "filesTotal": 10, "bytesDone": 1024, "bytesTotal": 4096, "etaS": 40,
        });
        let expected = "3 of 10 files, 1.0 KiB of 4.0 KiB, about 40 s to go";
        check(&running, expected);
        running["hasMore"] = true.into();
        running["etaS"] = Value::Null;
        check(&running, "3 of 10 files, 1.0 KiB of 4.0 KiB and more");
        check(&json!({ "message": "it is silent" }), "it is silent");
    }

    #[test]
    fn what_a_run_has_done() {
        let check = |run: Value, expected: &str| assert_eq!(result(&run), expected);
        let compacted = json!({ "files": 3, "bytes": 3072, "newFiles": 1, "newBytes": 2048 });
        check(compacted, "3 files (3.0 KiB) became 1 (2.0 KiB)");
        let nothing = json!({ "files": 0, "newFiles": 0 });
        check(nothing, "no files to compact");
        let merged =
            json!({ "newFiles": 0, "deleteFiles": 9, "newDeleteFiles": 1, "manifests": 5 });
        check(merged, "9 delete files became 1, 5 manifests merged");
        check(json!({ "snapshots": 2 }), "2 snapshots expired");
        let swept = json!({ "files": 1, "bytes": 1024, "markedFiles": 7 });
        check(swept, "1 files (1.0 KiB) deleted, 7 more marked for later deletion");
        check(json!({ "status": "Successful" }), "");
        check(Value::Null, "");
    }

    #[test]
    fn rows_of_an_overview() {
        let last = json!({ "status": "Failed", "startedMs": 7_000, "failureMessage": "no luck" });
        let failed = json!({
            "status": "Failed", "lastRunTimestamp": 7, "lastRun": last, "failureMessage": "no luck",
        });
        let found = json!({ "namespace": ["a", "b"], "name": "t", "status": { JOB: failed } });
        let rows = rows_of(&found, &[JOB, "icebergSnapshotManagement"]);
        assert_eq!(rows.len(), 1);
        assert_eq!((table(&rows[0]), moment(&rows[0])), ("a.b.t".into(), 7_000));
        let first_row = cells(&rows[0]);
        assert_eq!([&first_row[0], &first_row[1], &first_row[3]], [JOB, "Failed", "no luck"]);
        assert!(rows_of(&found, &["icebergSnapshotManagement"]).is_empty());

        let unknown = json!({ "namespace": ["a"], "name": "t", "message": "not now" });
        let rows = rows_of(&unknown, &[JOB]);
        assert_eq!(cells(&rows[0])[3], "not now");
        let running = json!({ "running": { "startedMs": 1 } });
        assert_eq!(moment(&running), u64::MAX);
    }
}
