//! The positions that streaming sinks keep in snapshot summaries.
//!
//! A sink that resumes walks from the head of its branch through the parents until it finds its
//! last commit. If that snapshot or a later one has expired, it commits its last batch again.

use crate::error::Error;
use crate::expiry::Ancestry;
use crate::json::Json;
use crate::refs::MAIN;
use crate::snapshot::Snapshot;
use crate::table::TableMetadata;
use crate::update::TableUpdate;
use std::collections::{HashMap, HashSet};

/// The table property for how long a position is kept after its commit. 0 keeps none.
pub const SINK_RETENTION_HOURS: &str = "lakeport.sink-retention-hours";

/// A month outlasts a holiday or a change freeze.
const RETENTION_HOURS_DEFAULT: u32 = 30 * 24;

/// The most snapshots that are kept for one position. At a kilobyte each, they take a third of the
/// longest metadata file, so an abandoned sink can't make the commits of other writers fail.
pub const SINK_SNAPSHOTS_MAX: usize = 20_000;

/// How many checkpoints may lie between the last commit of a Flink job and the first one of the job
/// that resumes it. An idle sink commits at every tenth checkpoint.
const RESUME_GAP_MAX: i64 = 32;

const HOUR_MS: i64 = 3_600_000;

/// The identity by which a sink recognises its commits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
pub enum Sink<'a> {
    #[display("Flink job {job}")]
    Flink { job: &'a str, operator: &'a str },
    /// With the control topic and the consumer group.
    #[display("Kafka Connect sink {_0}")]
    KafkaConnect(&'a str),
    /// With the id of a Structured Streaming query.
    #[display("Spark query {_0}")]
    Spark(&'a str),
}

impl<'a> Sink<'a> {
    fn of(snapshot: &'a Snapshot) -> Option<Self> {
        if checkpoint(snapshot).is_some() {
            let text = |name| snapshot.summary(name).unwrap_or_default();
            return Some(Self::Flink {
                job: text("flink.job-id"),
                operator: text("flink.operator-id"),
            });
        }
        let mut summary = snapshot.json().get("summary").and_then(Json::as_object)?.iter();
        let connector = summary.find_map(|(name, _)| name.strip_prefix("kafka.connect.offsets."));
        let query = || snapshot.summary("spark.sql.streaming.queryId").map(Self::Spark);
        connector.map(Self::KafkaConnect).or_else(query)
    }
}

fn checkpoint(snapshot: &Snapshot) -> Option<i64> {
    snapshot.summary("flink.max-committed-checkpoint-id")?.parse().ok()
}

/// The last commit of a sink on a branch.
#[derive(Clone, Copy, Debug)]
pub struct SinkPosition<'a> {
    pub sink: Sink<'a>,
    pub branch: &'a str,
    pub snapshot: &'a Snapshot,
    /// When its retention ends, in milliseconds since the Unix epoch.
    pub until_ms: i64,
    /// The number of later snapshots on the branch.
    pub n_later: usize,
}

/// The positions that are within their retention, and the snapshots that they need.
#[derive(Debug, Default)]
pub struct SinkPositions<'a> {
    /// Those of `main` come first, and of each branch the newest.
    pub positions: Vec<SinkPosition<'a>>,
    pub(crate) snapshots: HashSet<i64>,
}

impl TableMetadata {
    /// Hides expired parents from engines, in a table that gets upserts and may have deletion vectors.
    ///
    /// Upsert sinks name no snapshot from which to validate. Before Iceberg for Java (1.12) commits their
    /// deletion vectors, it therefore walks all ancestors, and fails if the oldest one names a parent. Other
    /// tables keep that id, with which an incremental read can begin after the expired snapshot.
    pub(crate) fn hide_expired_parents(&mut self, exists: impl Fn(i64) -> bool) {
        let is_upsert = |one: &Snapshot| {
            one.summary("added-equality-deletes").is_some_and(|n_rows| n_rows != "0")
                || checkpoint(one).is_some()
        };
        let property = self.properties.get("write.upsert.enabled");
        let is_declared = property.is_some_and(|value| value.eq_ignore_ascii_case("true"));
        if self.format_version < 3 || !(is_declared || self.snapshots.iter().any(is_upsert)) {
            return;
        }
        for snapshot in &mut self.snapshots {
            if snapshot.parent_id.is_some_and(|parent| !exists(parent)) {
                snapshot.hide_parent();
            }
        }
    }

    /// Finds the sinks that may still resume at this time.
    pub fn sink_positions(&self, now_ms: i64) -> SinkPositions<'_> {
        let hours = self.properties.get(SINK_RETENTION_HOURS).and_then(|n| n.parse::<u32>().ok());
        let retention_ms = i64::from(hours.unwrap_or(RETENTION_HOURS_DEFAULT)) * HOUR_MS;
        let mut found = SinkPositions::default();
        if retention_ms == 0 {
            return found;
        }
        let ancestry = Ancestry::of(self);
        let mut visited = HashSet::new();
        let others = self.refs.iter().filter(|(name, target)| *name != MAIN && !target.is_tag);
        for (branch, head) in self.refs.get_key_value(MAIN).into_iter().chain(others) {
            // History that branches share is read once.
            let own = ancestry.ancestors(head.snapshot_id).take_while(|s| visited.insert(s.id));
            let mut chain: Vec<&Snapshot> = own.collect();
            chain.truncate(SINK_SNAPSHOTS_MAX);
            let fork = chain.last().and_then(|oldest| oldest.parent_id);
            let leads_to_position = fork.is_some_and(|id| found.snapshots.contains(&id));
            let mut n_kept = if leads_to_position { chain.len() } else { 0 };
            for (sink, n_later, n_needed) in last_commits(&chain) {
                let snapshot = chain[n_later];
                let until_ms = snapshot.timestamp_ms.saturating_add(retention_ms);
                if now_ms < until_ms {
                    found.positions.push(SinkPosition {
                        sink,
                        branch,
                        snapshot,
                        until_ms,
                        n_later,
                    });
                    n_kept = n_kept.max(n_needed);
                }
            }
            found.snapshots.extend(chain[..n_kept].iter().map(|s| s.id));
        }
        found
    }

    /// Refuses a client's snapshot expiry that would take the position of a sink.
    ///
    /// A refusal fails the client's whole expiry. So this applies only to a table that sets
    /// [`SINK_RETENTION_HOURS`] itself.
    pub fn check_sinks(&self, updates: &[TableUpdate], now_ms: i64) -> Result<(), Error> {
        let mut removed = HashSet::<i64>::new();
        let mut dropped = HashSet::new();
        for update in updates {
            match update {
                TableUpdate::RemoveSnapshots(ids) => removed.extend(ids),
                TableUpdate::RemoveSnapshotRef(name) | TableUpdate::SetSnapshotRef(name, _) => {
                    dropped.insert(name.as_str());
                }
                _ => {}
            }
        }
        if removed.is_empty() || !self.properties.contains_key(SINK_RETENTION_HOURS) {
            return Ok(());
        }
        let ancestry = Ancestry::of(self);
        let found = self.sink_positions(now_ms);
        for of_branch in found.positions.chunk_by(|a, b| a.branch == b.branch) {
            let position = &of_branch[of_branch.len() - 1];
            let head = self.refs[position.branch].snapshot_id;
            if dropped.contains(position.branch) || removed.contains(&head) {
                continue;
            }
            if ancestry.ancestors(head).take(position.n_later + 1).any(|s| removed.contains(&s.id))
            {
                let reason = format!(
                    "{} needs snapshot {} and all later ones to resume. Retain the last {} snapshots of branch {}, or set \
                     the table property {SINK_RETENTION_HOURS} to 0 if it will not resume",
                    position.sink,
                    position.snapshot.id,
                    position.n_later + 1,
                    position.branch,
                );
                return Err(Error::Refused { action: "remove-snapshots", reason });
            }
        }
        Ok(())
    }
}

/// Returns the sinks that may resume, each with the index of its last commit in `chain`, which has
/// the newest snapshot first, and with the number of snapshots to keep for it.
///
/// A resumed Flink job has a new job id, the same operator id, and continues the checkpoint numbers.
/// Its predecessor then needs no position. Copies of one job that run side by side look the same,
/// except that their commits alternate, so the snapshots that show this are kept too.
fn last_commits<'a>(chain: &[&'a Snapshot]) -> Vec<(Sink<'a>, usize, usize)> {
    let mut last = Vec::new();
    let mut seen = HashSet::new();
    let mut next_of_operator = HashMap::new();
    let mut alternates_at = HashMap::new();
    for (at, snapshot) in chain.iter().copied().enumerate() {
        let Some(sink) = Sink::of(snapshot) else {
            continue;
        };
        let is_last = seen.insert(sink);
        let mut is_continued = false;
        if let (Sink::Flink { job, operator }, Some(own)) = (sink, checkpoint(snapshot))
            && let Some((next_job, next)) = next_of_operator.insert(operator, (job, own))
            && next_job != job
        {
            is_continued = (1..=RESUME_GAP_MAX).contains(&next.saturating_sub(own));
            if !is_last {
                alternates_at.entry(operator).or_insert(at);
            }
        }
        // Flink commits the highest number at the end of a bounded input.
        if is_last && checkpoint(snapshot) != Some(i64::MAX) {
            last.push((sink, at, is_continued));
        }
    }
    let needed = |(sink, at, is_continued): (Sink<'a>, usize, bool)| {
        let alternation = match sink {
            Sink::Flink { operator, .. } => alternates_at.get(operator).copied(),
            Sink::KafkaConnect(_) | Sink::Spark(_) => None,
        };
        match alternation {
            Some(oldest) if is_continued => Some((sink, at, at.max(oldest) + 1)),
            None if is_continued => None,
            _ => Some((sink, at, at + 1)),
        }
    };
    last.into_iter().filter_map(needed).collect()
}

/// Refuses a retention that is not a number, which would silently mean the default.
pub(crate) fn check_retention(
    table: &TableMetadata,
    base: Option<&TableMetadata>,
) -> Result<(), Error> {
    let before = base.and_then(|base| base.properties.get(SINK_RETENTION_HOURS));
    match table.properties.get(SINK_RETENTION_HOURS) {
        Some(hours) if Some(hours) != before && hours.parse::<u32>().is_err() => Err(
            Error::invalid(SINK_RETENTION_HOURS, "expected a whole number of hours, such as 720"),
        ),
        _ => Ok(()),
    }
}
