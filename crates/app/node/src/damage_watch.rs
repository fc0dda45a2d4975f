//! Moves what the drives of this node know of their own damage into the heal backlog.

use crate::health::NodeHealth;
use lakeport_cluster::DriveStamp;
use lakeport_drive::{Drive, DriveState};
use lakeport_env::Mutant;
use lakeport_heal::Healer;
use lakeport_jobs::{Failure, JobSet};
use lakeport_kv::MirroredKv;
use lakeport_shard::{LocalShards, ShardStore};
use std::sync::Arc;
use std::time::Duration;

const EVERY: Duration = Duration::from_secs(1);
/// The pause after drives were stamped, which costs each two flushes.
const STAMP_EVERY: Duration = Duration::from_secs(10);
/// Wait after a check that could not be completed.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Rounds of the backlog watch for which a drive stays marked after its losses were recorded. Until a node has seen them
/// there, only the mark keeps its "Can lose" low.
const ROUNDS_HELD: u32 = 3;

pub(crate) struct DamageWatch {
    pub(crate) shards: Arc<LocalShards>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) healer: Healer,
    pub(crate) health: Arc<NodeHealth>,
}

impl DamageWatch {
    pub(crate) fn start(self, jobs: &mut JobSet) {
        let watch = Arc::new(self);
        jobs.spawn("damage-watch", &watch, |watch, job| async move {
            loop {
                job.round_after(EVERY, watch.collect_corrupt()).await;
            }
        });
        jobs.spawn("drive-check", &watch, |watch, job| async move {
            job.allow_long_rounds();
            loop {
                job.round_after(EVERY, watch.check_drives()).await;
            }
        });
        jobs.spawn("drive-stamps", &watch, |watch, job| async move {
            job.allow_long_rounds();
            loop {
                let mut due = watch.drives();
                due.retain(|drive| drive.needs_stamp());
                let pause = if due.is_empty() { EVERY } else { STAMP_EVERY };
                job.round(watch.stamp_drives(due)).await;
                job.idle(job.pause(pause)).await;
            }
        });
    }

    /// The record follows the drive, so a crash never makes a drive look rolled back.
    async fn stamp_drives(&self, drives: Vec<Arc<Drive>>) -> Result<(), Failure> {
        let mut stamping = Vec::new();
        for drive in drives {
            let kv = Arc::clone(&self.kv);
            let id = drive.identity().drive;
            let last = tokio::task::spawn_blocking(move || DriveStamp::read(&*kv, id)).await??;
            // A drive reports its own failure.
            stamping.push(async move {
                let stamp = DriveStamp(drive.stamp(last.0).await.ok()?);
                (stamp != last).then_some((id, stamp))
            });
        }
        let stamps: Vec<_> =
            futures::future::join_all(stamping).await.into_iter().flatten().collect();
        if !stamps.is_empty() {
            let kv = Arc::clone(&self.kv);
            tokio::task::spawn_blocking(move || DriveStamp::write(&*kv, &stamps)).await??;
        }
        Ok(())
    }

    /// The drives that can be read and written.
    fn drives(&self) -> Vec<Arc<Drive>> {
        let statuses = self.shards.drives().into_iter();
        let working = statuses.filter(|s| matches!(s.state, DriveState::Ok | DriveState::Full));
        working.filter_map(|s| self.shards.drive(s.drive)).collect()
    }

    async fn collect_corrupt(&self) -> Result<(), Failure> {
        for drive in self.drives() {
            let corrupt = drive.take_corrupt();
            if !corrupt.is_empty() {
                self.healer.report_corrupt(corrupt).await;
            }
        }
        Ok(())
    }

    async fn check_drives(&self) -> Result<(), Failure> {
        let mut checks = Vec::new();
        for drive in self.drives() {
            checks.push(self.check(drive));
        }
        let checked = futures::future::join_all(checks).await;
        if checked.contains(&false) {
            tokio::time::sleep(RETRY_AFTER).await;
            return Err("a drive that lost shards could not be checked".into());
        }
        Ok(())
    }

    /// Returns whether nothing is left to do for the drive.
    async fn check(&self, drive: Arc<Drive>) -> bool {
        let Some(marking) = drive.unchecked() else {
            return true;
        };
        if Mutant::UnrecordedLoss.is_on() {
            return drive.mark_checked(marking).await.is_ok();
        }
        let id = drive.identity().drive;
        let n_missing = match self.healer.check_drive(id).await {
            Ok(n_missing) => n_missing,
            Err(error) => {
                tracing::warn!(drive = %id, %error, "could not check a drive for lost shards; will retry");
                return false;
            }
        };
        tracing::info!(drive = %id, n_missing, "checked a drive for lost shards");
        if n_missing > 0 {
            tokio::time::sleep(self.health.until_next_look() * ROUNDS_HELD).await;
        }
        drive.mark_checked(marking).await.is_ok()
    }
}
