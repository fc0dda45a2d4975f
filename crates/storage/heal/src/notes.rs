//! Heals the damage that reads and writes report, and works off the heal backlog.

use crate::healer::Shared;
use crate::job::{JobKind, Trigger, state_of};
use crate::pass::{Pass, Scope};
use lakeport_env::Backoff;
use lakeport_jobs::{Failure, Job as Task};
use lakeport_object::{Finding, HealNote};
use std::sync::Arc;
use std::time::Duration;

/// The delay between a drive's return and the backlog round, during which its state propagates.
const SETTLE: Duration = Duration::from_secs(2);
/// The pause after a failed heal, so that a lost drive does not cause a retry storm.
const BACK_OFF: Duration = Duration::from_secs(1);

impl Shared {
    /// Heals the reported writes one at a time.
    pub(crate) async fn heal_notes(self: Arc<Self>, task: Task) {
        let notes = &self.recorded_notes;
        loop {
            let note = task.idle(notes.next()).await;
            metrics::gauge!("lakeport_heal_objects_pending").set(notes.len() as f64);
            task.round(async {
                let healed = self.heal_note(&note).await;
                if let Err(error) = &healed {
                    tracing::warn!(write = %note.write, %error, "could not heal a shard that a read found missing or corrupt");
                    tokio::time::sleep(BACK_OFF).await;
                }
                Ok(healed?)
            })
            .await;
        }
    }

    async fn heal_note(&self, note: &HealNote) -> Result<(), lakeport_object::Error> {
        let Some(write) = self.engine.reference(note.write, note.group).await? else {
            // The write was overwritten or deleted meanwhile.
            return Ok(());
        };
        if note.finding == Finding::Damaged {
            metrics::counter!("lakeport_bitrot_detected_total").increment(1);
        }
        let shards = write.backlog() | 1 << note.shard;
        self.engine.rebuild_write(&write, shards).await?;
        Ok(())
    }

    /// Finishes bucket operations that were interrupted, for example by a crash.
    async fn settle_buckets(&self) {
        if !self.duties.tends_cluster() {
            return;
        }
        if let Err(error) = self.engine.recover_buckets().await {
            tracing::warn!(%error, "could not finish pending bucket operations; will retry");
        }
    }

    /// Sends drives the placement epochs that they have missed.
    async fn tell_epochs(&self) {
        match self.engine.tell_epochs().await {
            Ok(drives) if drives.is_empty() => {}
            Ok(drives) => tracing::info!(?drives, "could not send placement epochs to some drives"),
            Err(error) => tracing::warn!(%error, "could not send placement epochs to drives"),
        }
    }

    /// Heals the degraded writes that no note covers, such as those of a crashed process.
    pub(crate) async fn heal_backlog(self: Arc<Self>, task: Task) {
        task.allow_long_rounds();
        self.settle_buckets().await;
        self.tell_epochs().await;
        let backoff = Backoff::doubling(self.settings.backlog_every, self.settings.backlog_again);
        let mut n_incomplete = 0;
        loop {
            let due = self.backlog_due.notified();
            if tokio::time::timeout(backoff.pause(n_incomplete), due).await.is_ok() {
                // Give all nodes time to see that the drive is back.
                tokio::time::sleep(SETTLE).await;
                self.tell_epochs().await;
            }
            task.round(self.backlog_round(&mut n_incomplete)).await;
        }
    }

    /// Counts the consecutive rounds that have left shards, which lengthen the pause.
    async fn backlog_round(&self, n_incomplete: &mut u32) -> Result<(), Failure> {
        // This runs every round, because an operation is left to its initiator until it is stale.
        self.settle_buckets().await;
        let map = self.map().await?;
        let homes = map.index_groups.keys().copied();
        let homes: Vec<_> = homes.filter(|home| self.duties.tends(*home)).collect();
        let pass = Pass { shared: self, scope: Scope::HealBacklog };
        // Most rounds find nothing, and are not shown.
        let now = self.clock.wall();
        let job = self.jobs.begin_as(Trigger::Quiet, JobKind::HealBacklog, now);
        self.heal_least_redundant(&map, &homes, &job).await;
        let passed = pass.run(&map, &homes, &job).await;
        let found = job.view();
        job.end(state_of(&passed), self.clock.wall());
        let is_left = found.as_ref().is_some_and(|view| view.shards_left > 0);
        *n_incomplete = if passed.is_ok() && !is_left { 0 } else { *n_incomplete + 1 };
        if let Some(view) = found {
            tracing::info!(
                writes = view.writes,
                healed = view.shards_healed,
                left = view.shards_left,
                "processed the heal backlog"
            );
        }
        Ok(passed?)
    }
}
