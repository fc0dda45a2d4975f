//! The commits of a table: the versions in a Delta log, or the snapshots in Iceberg metadata.

use super::{commit_time, entry_named, format_of, readable};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::table_check::Source;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api::{HistoryCommit, TableHistory, TableHistoryQuery};
use lakeport_gateway::Caller;
use lakeport_iceberg_format::{Snapshot, TableMetadata};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::TableSource;
use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

const COMMITS_DEFAULT: u32 = 100;
const COMMITS_MAX: u32 = 1_000;

struct Page {
    commits: Vec<HistoryCommit>,
    has_older: bool,
}

/// A page token is the version of the previous page's last commit.
pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<TableHistoryQuery>,
) -> Result<Json<TableHistory>, AdminError> {
    let query = body.parse()?;
    let limit = query.limit.unwrap_or(COMMITS_DEFAULT);
    if !(1..=COMMITS_MAX).contains(&limit) {
        return Err(AdminError::invalid(format!("limit must be from 1 to {COMMITS_MAX}")));
    }
    let after = query.page_token.map(|token| token.parse().map_err(|_| wrong_token()));
    let after: Option<i64> = after.transpose()?;
    let view = admin.control(Freshness::Linearizable).await?;
    let (source, options) = readable(&admin, &caller, &view, &query.table).await?;
    if options.view.is_some() {
        return Err(AdminError::invalid(format!(
            "'{}' is a view, which has no commits",
            query.table.name
        ))
        .with_remedy("ask for the history of its table"));
    }
    let page = match &source.table {
        TableSource::Delta { .. } => of_delta(&admin, &source, after, limit).await?,
        TableSource::Uniform(name) => {
            let missing = || AdminError::no_such("NoSuchTable", "table", &name.to_string());
            let (warehouse, entry) = entry_named(&view, name)?.ok_or_else(missing)?;
            let loaded = admin.discovery.metadata.table(&warehouse, &entry).await;
            of_iceberg(&loaded.map_err(unreadable_metadata)?.metadata, after, limit)?
        }
    };
    let last = page.commits.last().filter(|_| page.has_older);
    Ok(Json(TableHistory {
        format: format_of(&source.table),
        next_page_token: last.map(|commit| commit.version.clone()),
        commits: page.commits,
    }))
}

fn unreadable_metadata(error: impl std::fmt::Display) -> AdminError {
    AdminError::unavailable(format!("the table's metadata file can't be read: {error}"))
}

fn wrong_token() -> AdminError {
    AdminError::invalid("pageToken names no commit that this table has now")
        .with_remedy("start again without a pageToken")
}

async fn of_delta(
    admin: &Admin,
    source: &Source,
    after: Option<i64>,
    limit: u32,
) -> Result<Page, AdminError> {
    let latest = source.snapshot(&admin.tables).await?;
    let last = match after {
        None => latest.version,
        Some(after) => {
            let after = u64::try_from(after).ok().filter(|after| *after <= latest.version);
            after.and_then(|after| after.checked_sub(1)).ok_or_else(wrong_token)?
        }
    };
    let page = admin.tables.commit_page(&latest, last, limit).await;
    let page = page.map_err(|error| source.unreadable(&error))?;
    let commits = page.commits.into_iter().map(|commit| HistoryCommit {
        version: commit.version.to_string(),
        committed_at: commit_time(commit.timestamp),
        operation: commit.operation,
        engine: commit.engine,
        rows_added: commit.added.n_rows,
        rows_removed: commit.removed.n_rows,
        files_added: Some(commit.added.n_files),
        files_removed: Some(commit.removed.n_files),
        ..HistoryCommit::default()
    });
    Ok(Page { commits: commits.collect(), has_older: page.has_older })
}

fn of_iceberg(table: &TableMetadata, after: Option<i64>, limit: u32) -> Result<Page, AdminError> {
    // Format version 1 has no sequence numbers. Of snapshots with one time, the later in the list stays first.
    let mut snapshots: Vec<&Snapshot> = table.snapshots().iter().rev().collect();
    snapshots.sort_by_key(|snapshot| Reverse((snapshot.sequence_number, snapshot.timestamp_ms)));
    let start = match after {
        None => 0,
        Some(id) => snapshots.iter().position(|one| one.id == id).ok_or_else(wrong_token)? + 1,
    };
    let end = snapshots.len().min(start + limit as usize);
    let main = main_history(table);
    let commits = snapshots[start..end].iter().map(|snapshot| {
        let refs = table.refs().iter().filter(|(_, target)| target.snapshot_id == snapshot.id);
        HistoryCommit {
            refs: refs.map(|(name, _)| name.clone()).collect(),
            outside_main: !main.contains(&snapshot.id),
            ..commit_of(snapshot)
        }
    });
    Ok(Page { commits: commits.collect(), has_older: end < snapshots.len() })
}

/// The current snapshot and its ancestors. Where expiry has broken their chain, all older snapshots count as ancestors.
fn main_history(table: &TableMetadata) -> HashSet<i64> {
    let by_id: HashMap<i64, &Snapshot> =
        table.snapshots().iter().map(|one| (one.id, one)).collect();
    let mut history = HashSet::new();
    let mut next = table.current_snapshot();
    while let Some(snapshot) = next.filter(|snapshot| history.insert(snapshot.id)) {
        next = snapshot.parent_id.and_then(|parent| by_id.get(&parent).copied());
        if next.is_none() && snapshot.parent_id.is_some() {
            let older = by_id.values().filter(|one| one.timestamp_ms < snapshot.timestamp_ms);
            history.extend(older.map(|one| one.id));
        }
    }
    history
}

/// Reads the summary that the writer has left.
fn commit_of(snapshot: &Snapshot) -> HistoryCommit {
    // Writers omit a counter that is zero, and some omit all.
    let has_counters = ["total-records", "added-records", "deleted-records", "added-delete-files"]
        .into_iter()
        .any(|name| snapshot.summary(name).is_some());
    let count = |name: &str| match snapshot.summary(name) {
        Some(text) => text.parse::<u64>().ok(),
        None => has_counters.then_some(0),
    };
    let rows_removed = || {
        // An equality delete may match any number of rows.
        count("added-equality-deletes").filter(|n| *n == 0)?;
        let deleted = count("deleted-records")?.checked_add(count("added-position-deletes")?)?;
        Some(deleted.saturating_sub(count("removed-position-deletes")?))
    };
    let engine = ["engine-name", "engine-version"].map(|name| snapshot.summary(name));
    let engine = Vec::from_iter(engine.into_iter().flatten()).join(" ");
    HistoryCommit {
        version: snapshot.id.to_string(),
        committed_at: commit_time(snapshot.timestamp_ms),
        operation: snapshot.operation().map(str::to_owned),
        engine: Some(engine).filter(|engine| !engine.is_empty()),
        rows_added: count("added-records"),
        rows_removed: rows_removed(),
        files_added: count("added-data-files"),
        files_removed: count("deleted-data-files"),
        ..HistoryCommit::default()
    }
}
