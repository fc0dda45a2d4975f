//! What a table's present state adds to the status of its jobs, whether or not they are enabled:
//! the limits that it is near, and the positions of its sinks.

use lakeport_catalog::extension::{Loaded, MANIFESTS_MAX, Site};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_iceberg_format::{
    SINK_RETENTION_HOURS, SINK_SNAPSHOTS_MAX, SinkPosition, TableLimit, TableMetadata,
};
use lakeport_settings::maintenance::Job;
use lakeport_table_read::DELETE_FILES_MAX;
use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use std::collections::HashMap;
use uuid::Uuid;

/// A table that grows steadily then has as much time left as it took to get there.
const WARN_AT_PERCENT: usize = 50;

/// The most sinks that a status lists, the oldest first.
const SINKS_LISTED_MAX: usize = 20;

const COMPACT: &str =
    "run `lakeport table maintenance run TABLE --type compaction`, and enable that job";
const MANIFESTS: TableLimit =
    TableLimit { name: "manifests", unit: "manifests", max: MANIFESTS_MAX, remedy: COMPACT };
const DELETE_FILES: TableLimit = TableLimit {
    name: "deleteFiles",
    unit: "delete files",
    max: DELETE_FILES_MAX,
    remedy: COMPACT,
};

#[derive(Default)]
pub(crate) struct Health {
    /// The limits that the table is near, each with the job that reports it and the amount in use.
    limits: Vec<(Job, TableLimit, usize)>,
    sinks: Vec<Value>,
    sink_warning: Option<Warning>,
}

impl Health {
    async fn of(site: Site<'_>, table: &Loaded<TableMetadata>, now: TimestampMs) -> Self {
        let usage = table.metadata.usage(table.n_bytes()).into_iter();
        let mut limits: Vec<_> = usage.map(|(limit, used)| (Job::Snapshots, limit, used)).collect();
        if let Some(snapshot) = table.metadata.current_snapshot() {
            let n_deletes = snapshot.summary("total-delete-files").and_then(|n| n.parse().ok());
            limits.extend(n_deletes.map(|n| (Job::Compaction, DELETE_FILES, n)));
            // The jobs themselves report a manifest list that they can't read.
            let n_manifests = site.count_manifests(snapshot).await.ok();
            limits.extend(n_manifests.map(|n| (Job::Compaction, MANIFESTS, n)));
        }
        limits.retain(|(_, limit, used)| percent(limit, *used) >= WARN_AT_PERCENT);
        let now_ms = now.0.cast_signed();
        let mut positions = table.metadata.sink_positions(now_ms).positions;
        positions.sort_by_key(|position| position.until_ms);
        let sinks = positions.iter().take(SINKS_LISTED_MAX).map(|position| {
            json!({
                "sink": position.sink.to_string(),
                "branch": position.branch,
                "committedMs": position.snapshot.timestamp_ms,
                "keptUntilMs": position.until_ms,
                "laterSnapshots": position.n_later,
            })
        });
        let sink_warning = positions.iter().find_map(|position| sink_warning(position, now_ms));
        Self { limits, sinks: sinks.collect(), sink_warning }
    }

    pub(crate) fn warnings(&self, job: Job) -> Vec<Warning> {
        let limits = self.limits_of(job).map(|(limit, used)| {
            let TableLimit { unit, max, remedy, .. } = limit;
            let percent = percent(&limit, used);
            let text =
                format!("the table has {used} {unit}, {percent}% of the limit of {max}: {remedy}");
            Warning::new(Advice::TableNearLimit, text)
        });
        limits.chain(self.sink_warning.clone().filter(|_| job == Job::Snapshots)).collect()
    }

    fn limits_of(&self, job: Job) -> impl Iterator<Item = (TableLimit, usize)> {
        let own = self.limits.iter().filter(move |(of, ..)| *of == job);
        own.map(|(_, limit, used)| (*limit, *used))
    }

    /// Adds to the status of a job. Its warnings join those of the last run, where all clients show them.
    pub(crate) fn add_to(&self, job: Job, mut status: Map<String, Value>) -> Value {
        let mut warnings: Vec<String> = self.warnings(job).iter().map(Warning::to_string).collect();
        warnings.extend(status.get("warningMessage").and_then(Value::as_str).map(str::to_owned));
        if !warnings.is_empty() {
            status.insert("warningMessage".to_owned(), warnings.join("; ").into());
        }
        let limits = self.limits_of(job).map(|(limit, used)| {
            json!({"name": limit.name, "used": used, "limit": limit.max, "remedy": limit.remedy})
        });
        let limits: Vec<Value> = limits.collect();
        if !limits.is_empty() {
            status.insert("nearLimits".to_owned(), limits.into());
        }
        if job == Job::Snapshots && !self.sinks.is_empty() {
            status.insert("sinks".to_owned(), self.sinks.clone().into());
        }
        status.into()
    }
}

fn percent(limit: &TableLimit, used: usize) -> usize {
    used.saturating_mul(100) / limit.max
}

/// Warns in the last quarter of a position's retention. The head of a branch does not expire.
fn sink_warning(position: &SinkPosition<'_>, now_ms: i64) -> Option<Warning> {
    let SinkPosition { sink, snapshot, until_ms, n_later, .. } = *position;
    let left_ms = until_ms.saturating_sub(now_ms);
    let n_left = SINK_SNAPSHOTS_MAX - n_later;
    let when = if n_left <= SINK_SNAPSHOTS_MAX / 4 {
        format!("after {n_left} more commits: resume it, or raise minSnapshotsToKeep")
    } else if n_later > 0 && left_ms <= until_ms.saturating_sub(snapshot.timestamp_ms) / 4 {
        let hours = left_ms / 3_600_000;
        format!("in {hours} hours: resume it, or raise the table property {SINK_RETENTION_HOURS}")
    } else {
        return None;
    };
    Some(Warning::new(Advice::SinkIdle, format!("the position of {sink} can expire {when}")))
}

/// The tables that were near a limit when this node last looked at them, each with its warehouse.
#[derive(Default)]
pub(crate) struct NearLimit(Mutex<HashMap<Uuid, Uuid>>);

impl NearLimit {
    pub(crate) async fn check(
        &self,
        warehouse: Uuid,
        site: Site<'_>,
        table: &Loaded<TableMetadata>,
        now: TimestampMs,
    ) -> Health {
        let health = Box::pin(Health::of(site, table, now)).await;
        let id = table.metadata.uuid().unwrap_or_default();
        let mut near = self.0.lock();
        if health.limits.is_empty() {
            near.remove(&id);
        } else if near.insert(id, warehouse).is_none() {
            let location = site.location.url();
            let limit = health.limits[0].1.name;
            let text = "a table is near a limit: see `lakeport table maintenance status`";
            tracing::warn!(location, limit, "{}", Warning::new(Advice::TableNearLimit, text));
        }
        health
    }

    /// Forgets the tables that were dropped, or that another node watches.
    pub(crate) fn retain(&self, is_watched: impl Fn(&Uuid) -> bool) {
        self.0.lock().retain(|table, _| is_watched(table));
    }

    /// Counts those for which `is_current(warehouse, table)` holds.
    pub(crate) fn count(&self, is_current: impl Fn(Uuid, Uuid) -> bool) -> usize {
        let near = self.0.lock().clone();
        near.into_iter().filter(|(table, warehouse)| is_current(*warehouse, *table)).count()
    }
}
