//! The job that keeps the recorded states of all shared tables current.
//!
//! A pass compares each table with what its state was last derived from, and derives only those that differ. That reads
//! control state and the records of mirrors, and makes two lookups for a Delta table, whose commits control state does not show.

use super::audience::{Audience, Refusal};
use super::derive::{Cause, derive, of_absent, of_control};
use super::mirror::Fault;
use super::record::{Updates, can_record};
use crate::error::AdminError;
use crate::mirrors::{Mirrors, Snapshot};
use futures::future::join_all;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, Publishing, SharedTable, TableStateRow};
use lakeport_sharing_pipeline::{LogEnd, Pipeline};
use lakeport_sharing_policy::filter::PropertyUse;
use prost::Message;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use uuid::Uuid;

const REST_MIN: Duration = Duration::from_secs(2);
/// Keeps the alert for a closed table within a minute of the change.
const REST_MAX: Duration = Duration::from_secs(10);
/// The job rests this many times as long as its last pass took.
const REST_FACTOR: u32 = 10;
/// How often a state is derived that can change unannounced: an unknown one, an unreadable table, or a pending delay.
const UNSETTLED_EVERY: Duration = Duration::from_secs(3);
/// How often every other state is derived. This also ends the state `changed`.
const SETTLED_EVERY: Duration = Duration::from_hours(1);
/// Time for one table, after which its state counts as unknown.
const TABLE_TIME_MAX: Duration = Duration::from_secs(10);
/// Tables that are compared with one view of control state.
const PAGE: usize = 128;
const TABLES_AT_ONCE: usize = 8;

/// The inputs from which a table's state was last derived.
struct Seen {
    /// See [`basis_of`].
    basis: u64,
    log_end: Option<LogEnd>,
    property_use: Option<Arc<PropertyUse>>,
    refusals: Arc<Vec<Refusal>>,
    due: Instant,
}

struct Watched {
    audience: Audience,
    tables: BTreeMap<Uuid, Seen>,
    /// The revisions at the start of the last pass.
    revisions: Option<Revisions>,
    /// When a table needs a look although control state stays the same.
    due: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Revisions {
    control: u64,
    share: u64,
    /// See [`Snapshot::faults_hash`].
    mirrors: Option<u64>,
}

/// The records of mirrors that one pass uses.
struct MirrorsOfPass {
    snapshot: Option<Arc<Snapshot>>,
    /// The revision of control state before they were read. A request may have recorded a later state from newer ones.
    revision: u64,
}

/// A table whose state was derived again.
struct Outcome {
    seen: Seen,
    recorded: TableStateRow,
    row: Option<TableStateRow>,
}

/// Starts the job, which works whenever `is_leader` holds.
pub fn watch_table_states(
    jobs: &mut JobSet,
    sharing: &Arc<Pipeline>,
    mirrors: &Arc<Mirrors>,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
) {
    let state = (Arc::clone(sharing), Arc::clone(mirrors), is_leader);
    jobs.spawn("share-states", &state, |(sharing, mirrors, is_leader), job| async move {
        job.allow_long_rounds();
        let mut shares = BTreeMap::new();
        loop {
            let began = Instant::now();
            job.round(Box::pin(pass(&sharing, &mirrors, &mut shares, is_leader()))).await;
            job.pause((began.elapsed() * REST_FACTOR).clamp(REST_MIN, REST_MAX)).await;
        }
    });
}

async fn pass(
    sharing: &Pipeline,
    mirrors: &Mirrors,
    shares: &mut BTreeMap<Uuid, Watched>,
    is_leader: bool,
) -> Result<(), Failure> {
    if !is_leader {
        shares.clear();
        return Ok(());
    }
    let view = control(sharing).await?;
    let all = if can_record(&view)? { view.shares(None, usize::MAX)? } else { Vec::new() };
    let revision = view.revision();
    drop(view);
    let ids: BTreeSet<Uuid> = all.iter().map(|share| share.id).collect();
    shares.retain(|id, _| ids.contains(id));
    let snapshot = if all.is_empty() { None } else { mirrors.try_read().await };
    let faults = snapshot.as_deref().map(Snapshot::faults_hash);
    let mirrors = MirrorsOfPass { snapshot, revision };
    let mut failure = None;
    for share in all {
        let watched = shares.entry(share.id).or_insert_with(|| Watched {
            audience: Audience::of(share.id),
            tables: BTreeMap::new(),
            revisions: None,
            due: Instant::now(),
        });
        let revisions =
            Some(Revisions { control: revision, share: share.revision, mirrors: faults });
        if watched.revisions == revisions && Instant::now() < watched.due {
            continue;
        }
        let is_edited = watched.revisions.is_none_or(|seen| seen.share != share.revision);
        // A failure must not hold up the other shares.
        if let Err(error) = watched.follow(sharing, &mirrors, share.id, is_edited).await {
            watched.tables.clear();
            watched.revisions = None;
            if control(sharing).await?.share_by_id(share.id)?.is_some() {
                failure = Some(Failure(format!("share '{}': {error}", share.name)));
            }
        } else {
            watched.revisions = revisions;
        }
    }
    failure.map_or(Ok(()), Err)
}

async fn control(sharing: &Pipeline) -> Result<ControlView, AdminError> {
    Ok(sharing.gateway.metadata().control(Freshness::Confirmed).await?)
}

impl Watched {
    async fn follow(
        &mut self,
        sharing: &Pipeline,
        mirrors: &MirrorsOfPass,
        share: Uuid,
        is_edited: bool,
    ) -> Result<(), AdminError> {
        let mut earlier = std::mem::take(&mut self.tables);
        let mut last: Option<SharedTable> = None;
        self.due = Instant::now() + SETTLED_EVERY;
        loop {
            let view = control(sharing).await?;
            let after = last.as_ref().map(|table| (table.schema.as_str(), table.name.as_str()));
            let mut tables = view.tables(share, after, PAGE)?;
            let mut updates = Updates::of(share);
            for chunk in tables.chunks(TABLES_AT_ONCE) {
                let mut looks = Vec::new();
                for table in chunk {
                    let seen = earlier.get(&table.id);
                    looks.push(self.look(sharing, mirrors, &view, share, table, seen));
                }
                let outcomes = join_all(looks).await;
                for (table, outcome) in chunk.iter().zip(outcomes) {
                    let mut seen = earlier.remove(&table.id);
                    if let Some(outcome) = outcome? {
                        seen = Some(outcome.seen);
                        if let Some(row) = outcome.row {
                            updates.put(&outcome.recorded, row);
                        }
                    }
                    if let Some(seen) = seen {
                        let due = if table.source.is_delta() { Instant::now() } else { seen.due };
                        self.due = self.due.min(due);
                        self.tables.insert(table.id, seen);
                    }
                }
            }
            let is_last = tables.len() < PAGE;
            if is_last && is_edited {
                updates.follow_names(
                    &view,
                    &of_absent(&view, share)?,
                    &view.table_states(share)?,
                )?;
            }
            updates.propose(&sharing.gateway, &view).await?;
            if is_last {
                return Ok(());
            }
            last = tables.pop();
        }
    }

    /// Derives a table's state, unless all that it was last derived from is the same.
    async fn look(
        &self,
        sharing: &Pipeline,
        mirrors: &MirrorsOfPass,
        view: &ControlView,
        share: Uuid,
        table: &SharedTable,
        seen: Option<&Seen>,
    ) -> Result<Option<Outcome>, AdminError> {
        let recorded = view.table_state(share, &table.schema, &table.name)?.unwrap_or_default();
        let entry = view.entry_behind(&table.source)?;
        let entry = entry.map(|(_, entry)| (entry.revision, entry.delta_version));
        let snapshot = mirrors.snapshot.as_deref();
        let snapshot = snapshot.filter(|_| recorded.revision <= mirrors.revision);
        let fault = Fault::of(snapshot, view, table, &recorded)?;
        let basis = basis_of(view, table, recorded.revision, entry, fault)?;
        if let Some(seen) = seen.filter(|seen| seen.basis == basis && Instant::now() < seen.due)
            && self.is_same(sharing, view, table, seen).await?
        {
            return Ok(None);
        }
        let due = Instant::now() + UNSETTLED_EVERY;
        let mut seen =
            Seen { basis, log_end: None, property_use: None, refusals: Arc::default(), due };
        let read = async {
            // The end of the log comes first, so that a commit during the read is noticed in the next pass.
            let log_end = sharing.validator.log_end(table).await;
            (log_end, derive(sharing, view, table, &recorded, &self.audience, fault).await)
        };
        let Ok((log_end, derived)) = timeout(TABLE_TIME_MAX, Box::pin(read)).await else {
            return Ok(Some(Outcome { seen, recorded, row: None }));
        };
        let derived = derived?;
        let latest = if table.source.is_delta() {
            log_end.map(|end| end.version)
        } else {
            Some(entry.map_or(0, |(_, version)| version))
        };
        let served = derived.served.as_ref().map(|served| served.version);
        let is_waiting = matches!(table.publishing, Publishing::Delayed(_)) && served != latest;
        let is_unreadable = derived.conditions.iter().any(|one| one.cause == Cause::Unreadable);
        if derived.row.is_some() && latest.is_some() && !is_waiting && !is_unreadable {
            seen.due = Instant::now() + SETTLED_EVERY;
        }
        seen.log_end = log_end;
        seen.property_use = derived.served.and_then(|served| served.property_use);
        seen.refusals = derived.refusals;
        Ok(Some(Outcome { seen, recorded, row: derived.row }))
    }

    /// Compares what [`basis_of`] leaves out: the refused recipients, and a Delta table's log.
    async fn is_same(
        &self,
        sharing: &Pipeline,
        view: &ControlView,
        table: &SharedTable,
        seen: &Seen,
    ) -> Result<bool, AdminError> {
        if let Some(used) = &seen.property_use
            && self.audience.refusals(view, used).await? != seen.refusals
        {
            return Ok(false);
        }
        Ok(match seen.log_end {
            Some(end) => sharing.validator.still_ends_at(table, end).await,
            None => true,
        })
    }
}

/// Hashes what a table's state depends on besides its files. `entry` has the revision and version of its catalog entry.
fn basis_of(
    view: &ControlView,
    table: &SharedTable,
    record_revision: u64,
    entry: Option<(u64, u64)>,
    fault: Option<Fault>,
) -> Result<u64, AdminError> {
    let mut hasher = DefaultHasher::new();
    (table.data_revision(), table.options.encode_to_vec(), table.publishing.text())
        .hash(&mut hasher);
    (record_revision, entry, fault).hash(&mut hasher);
    for condition in of_control(view, table)? {
        (condition.state, condition.message).hash(&mut hasher);
    }
    Ok(hasher.finish())
}
