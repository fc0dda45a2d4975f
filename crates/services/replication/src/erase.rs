//! Erasures of retained versions, in this store and on all its replicas.

use crate::config::{REPLICA, ReplicaConfig, Stored};
use crate::error::{Error, Result};
use crate::node::Replication;
use lakeport_admin_api::{self as api, Holder};
use lakeport_backup::print_time;
use lakeport_backup::restore::erasure_detail;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::audit;
use lakeport_metadata::control::ControlView;
use lakeport_proto::control::ErasureRow;
use lakeport_types::TimestampMs;
use std::time::Duration;

/// Finished erasures that stay recorded, for a replica that is rolled back or added again.
const FINISHED_KEPT: usize = 1_000;
/// Each round of a sender reads all records.
const RECORDS_MAX: usize = 10_000;
/// The status must come, and an erasure be recorded, even if an index group does not respond.
const WINDOWS_WAIT: Duration = Duration::from_secs(2);

/// Why a holder may still have bytes of an erasure.
fn remainder(holder: Holder, row: &ErasureRow, replicas: &[Stored<ReplicaConfig>]) -> Vec<String> {
    let purge = row.purge.clone().unwrap_or_default();
    let is_applied = row.applied_ms != 0;
    let (is_left, reason) = match holder {
        // An erasure covers only what is deleted. That of a table records what it has had to leave.
        Holder::Objects => return row.left.clone(),
        // Its request deals with these, and names a published version that stays among what it has left.
        Holder::RewriteCache | Holder::PublishedVersions | Holder::Streams => return Vec::new(),
        // They are not deleted yet.
        Holder::Uploads => return Vec::new(),
        Holder::RecoveryWindows => {
            (!is_applied, "recovery windows, until this store has done the erasure")
        }
        Holder::ReplicationBacklog => (
            purge.released_ms == 0 && !replicas.is_empty(),
            "deleted objects that wait for a replica, until it has caught up",
        ),
        Holder::Garbage => (
            !purge.is_collected,
            "shards on the drives, until garbage collection after garbage.grace and the next scheduled backup",
        ),
        // They are swept within the shortest grace of garbage.
        Holder::LocalCopies => return Vec::new(),
        // Each node purges its metadata together with its segments.
        Holder::Metadata => return Vec::new(),
        Holder::Segments => (
            !purge.is_done,
            "segment and metadata files, until the job erasure-purge has run on every node",
        ),
        Holder::Replicas => {
            let pending = replicas.iter().filter(|replica| !purge.replicas.contains(&replica.id));
            return pending
                .map(|replica| {
                    format!("replica {}, until it has erased and purged its drives", replica.name())
                })
                .collect();
        }
        // Only the admin API can list them.
        Holder::Backups => return Vec::new(),
    };
    Vec::from_iter(is_left.then(|| reason.to_owned()))
}

fn describe(row: &ErasureRow, replicas: &[Stored<ReplicaConfig>]) -> api::Erasure {
    let pending = replicas.iter().filter(|replica| !row.replicas.contains(&replica.id));
    let pending_replicas: Vec<_> = pending.map(|replica| replica.name().to_owned()).collect();
    let remains = Holder::ALL.iter().flat_map(|&holder| {
        remainder(holder, row, replicas)
            .into_iter()
            .map(move |reason| api::Remainder { holder, reason })
    });
    api::Erasure {
        remains: remains.collect(),
        id: row.id,
        bucket: row.bucket.clone(),
        key: row.is_key.then(|| row.prefix.clone()),
        prefix: (!row.is_key).then(|| row.prefix.clone()),
        only_deleted: row.only_deleted,
        at: print_time(TimestampMs(row.at_ms)),
        done_here: row.applied_ms != 0,
        complete: row.applied_ms != 0 && pending_replicas.is_empty(),
        pending_replicas,
        ..api::Erasure::default()
    }
}

impl Replication {
    /// Whether a standby or an off-site backup is configured.
    pub fn has_replicas(&self, view: &ControlView) -> Result<bool> {
        Ok(!self.all_stored::<ReplicaConfig>(view, REPLICA)?.is_empty())
    }

    /// Dates and records an erasure. From then on it will be done, also if [`Self::finish_erasure`] is never called.
    pub async fn begin_erasure(&self, mut row: ErasureRow) -> Result<ErasureRow> {
        let view = self.view().await?;
        if view.is_read_only() {
            return Err(Error::conflict(
                "this store is a read-only standby",
                "erase on its primary",
            ));
        }
        let orphans = tokio::time::timeout(WINDOWS_WAIT, self.deps.engine.orphaned_buckets()).await;
        let orphans = orphans.ok().and_then(|found| found.ok());
        let has_orphan = orphans.iter().flatten().any(|(_, one)| one.name == row.bucket);
        let takes_buckets = row.only_deleted && row.prefix.is_empty();
        if (has_orphan || orphans.is_none()) && !takes_buckets {
            let doubt =
                if has_orphan { "" } else { " if there is one (that could not be checked)" };
            row.left.push(format!(
                "an orphaned bucket of this name{doubt}, until you run `lakeport admin erase ALIAS/{} --deleted`",
                row.bucket
            ));
        }
        let is_known = view.bucket(&row.bucket)?.is_some() && !row.only_deleted
            || has_orphan
            || view
                .deleted_buckets()?
                .iter()
                .flat_map(|b| &b.deleted)
                .any(|b| b.name == row.bucket);
        // A replica may have a deleted bucket of which this store knows nothing.
        let has_replicas = self.has_replicas(&view)?;
        if !(is_known || has_replicas && row.only_deleted) {
            let (what, remedy) = match (row.only_deleted, has_replicas) {
                (true, _) => ("deleted bucket", ""),
                (false, true) => {
                    ("bucket", "if it was deleted, add --deleted to erase it from the replicas")
                }
                (false, false) => ("bucket", ""),
            };
            return Err(Error::new(
                "NoSuchBucket",
                format!("there is no {what} '{}'", row.bucket),
                remedy,
            ));
        }
        let all = self.erasures_in(&view)?;
        let finished = all.iter().rev().filter(|one| one.complete).skip(FINISHED_KEPT);
        let forget: Vec<u64> = finished.map(|one| one.id).collect();
        if all.len() - forget.len() >= RECORDS_MAX {
            return Err(Error::conflict(
                "too many erasures are waiting for a replica",
                "bring it back or remove it; see `lakeport admin replication status`",
            ));
        }
        self.deps.engine.date_erasure(&mut row).await?;
        row.id = self.deps.engine.record_erasure(row.clone(), forget).await?;
        audit::detail(&erasure_detail(&row));
        audit::before_change().await;
        Ok(row)
    }

    /// Does a recorded erasure in this store. If that fails, the result says so, and a background job goes on.
    pub async fn finish_erasure(&self, mut row: ErasureRow) -> Result<api::Erasure> {
        let view = self.view().await?;
        let replicas = self.all_stored(&view, REPLICA)?;
        let mut report = match self.deps.engine.apply_erasure(&row).await {
            Ok(erased) => {
                row.applied_ms = self.now_ms();
                let erased_versions = Some(erased.objects);
                let erased_bytes = Some(erased.bytes);
                api::Erasure { erased_versions, erased_bytes, ..describe(&row, &replicas) }
            }
            Err(error) => {
                let text = format!("the erasure goes on in the background: {error}");
                let warnings = vec![Warning::new(Advice::WillRetry, text)];
                api::Erasure { warnings, ..describe(&row, &replicas) }
            }
        };
        self.add_waiting_events(&view, &[row], std::slice::from_mut(&mut report)).await?;
        Ok(report)
    }

    /// The recorded erasures, oldest first.
    pub async fn erasures(&self) -> Result<Vec<api::Erasure>> {
        let view = self.view().await?;
        let mut reports = self.erasures_in(&view)?;
        self.add_waiting_events(&view, &view.erasures(0)?, &mut reports).await?;
        Ok(reports)
    }

    /// The same as far as control state has them.
    fn erasures_in(&self, view: &ControlView) -> Result<Vec<api::Erasure>> {
        let replicas =
            if view.is_read_only() { Vec::new() } else { self.all_stored(view, REPLICA)? };
        Ok(view.erasures(0)?.iter().map(|row| describe(row, &replicas)).collect())
    }

    /// The record makes this store pass the erasure on after a promotion. Returns whether the drives are purged.
    pub(crate) async fn erase_as_standby(&self, row: ErasureRow) -> Result<bool> {
        let before = row.id.checked_sub(1).ok_or_else(|| Error::malformed("an erasure"))?;
        let known = self.view().await?.erasures(before)?;
        if !known.first().is_some_and(|known| known.id == row.id && known.applied_ms != 0) {
            self.deps.engine.record_erasure(row.clone(), Vec::new()).await?;
            self.deps.engine.apply_erasure(&row).await?;
        }
        let all = self.view().await?.erasures(0)?;
        let finished = all.iter().rev().filter(|one| one.applied_ms != 0).skip(RECORDS_MAX);
        let forget: Vec<u64> = finished.map(|one| one.id).collect();
        let is_purged =
            all.iter().any(|one| one.id == row.id && one.purge.iter().any(|purge| purge.is_done));
        if !forget.is_empty() {
            self.deps.engine.record_erasure(row, forget).await?;
        }
        Ok(is_purged)
    }

    /// A sentence for operators while recovery windows are shorter than their periods for lack of space.
    pub async fn shortened_windows(&self) -> Result<Option<String>> {
        let engine = &self.deps.engine;
        if !engine.has_shortened_window().await? {
            return Ok(None);
        }
        let mut all = self.deps.engine.recovery_windows().await?;
        all.retain(|(_, window)| window.gave_way.is_some());
        Ok(all.iter().map(|(_, window)| window.complete_from).max().map(|from| {
            format!(
                "recovery windows gave way for lack of space (buckets: {}), and the shortest begins at {}: add drives or \
                 shorten the windows; see `lakeport admin recovery-window info`",
                all.len(),
                print_time(from)
            )
        }))
    }

    /// What the status says of recovery windows and erasures.
    pub(crate) async fn recovery_notes(&self) -> Result<Vec<String>> {
        let shortened = tokio::time::timeout(WINDOWS_WAIT, self.shortened_windows()).await;
        let mut notes: Vec<_> = shortened.ok().and_then(Result::ok).flatten().into_iter().collect();
        let mut pending: Vec<_> = self
            .erasures_in(&self.view().await?)?
            .into_iter()
            .flat_map(|one| one.pending_replicas)
            .collect();
        pending.sort();
        notes.extend(pending.chunk_by(|a, b| a == b).map(|same| {
            format!(
                "replica {} still has erasures to do ({}); see `lakeport admin erase --list`",
                same[0],
                same.len()
            )
        }));
        Ok(notes)
    }
}
