use crate::drive::Drive;
use crate::error::Error;
use crate::reclaim::ReclaimState;
use crate::segment::Phase;
use futures::future::BoxFuture;
use lakeport_jobs::{Job, catch_panic};
use lakeport_types::{ErrorClass, HasClass};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

/// When space is tight, any dead extent is worth a punch, and any segment that is not mostly full a
/// copy.
const TIGHT_PUNCH_PERCENT: u64 = 0;
const TIGHT_COMPACT_PERCENT: u64 = 75;
/// How often the map is flushed when few bytes were appended. That costs a hard disk about ten seeks, and only shortens a start.
const ROUNDS_PER_MARK: u32 = 15;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MaintenanceRound {
    /// Bytes punched or copied: what the throttle goes by.
    pub moved_bytes: u64,
    /// Whether there may be more to do at once.
    pub is_unfinished: bool,
}

impl Drive {
    /// One round of maintenance: takes up what failed before, seals what is left unsealed, brings
    /// the map on disk up to date, and then at most one step each of the audit and of reclaiming
    /// space. It stops at the first error. What was done stays done, and the next call goes on from
    /// there.
    pub fn maintenance_once(self: &Arc<Self>) -> BoxFuture<'_, Result<MaintenanceRound, Error>> {
        self.maintenance_round(true)
    }

    fn maintenance_round(
        self: &Arc<Self>,
        is_mark_due: bool,
    ) -> BoxFuture<'_, Result<MaintenanceRound, Error>> {
        Box::pin(async move {
            self.health.check_writable()?;
            let mut state = self.reclaim.lock().await;
            self.look_after_failed_read().await?;
            self.space.refresh(&self.device).await?;
            if !self.has_durable_map().await? {
                return Ok(MaintenanceRound::default());
            }
            self.take_up(&mut state).await?;
            for segment in self.segments.unsealed() {
                if segment.phase() == Phase::Closed && segment.is_settled() {
                    self.seal(&segment).await?;
                }
            }
            if self.is_checkpoint_due(is_mark_due) {
                self.checkpoint().await?;
            }
            self.close_idle_files();
            // Neither may keep the other from running by failing again and again.
            let audited = self.audit_step().await;
            self.device.check_alive()?;
            let round = self.reclaim_step(&mut state).await;
            self.space.set_reclaiming(round.as_ref().is_ok_and(|round| round.is_unfinished));
            audited.and(round)
        })
    }

    /// Whether the result of the start is on disk. A drive that was full then only serves reads until there is room for it.
    async fn has_durable_map(&self) -> Result<bool, Error> {
        if self.map.check_space().is_ok() {
            return Ok(true);
        }
        match self.map.change(|map| map.write_deferred()).await {
            Ok(()) => Ok(true),
            Err(error) if error.class() == ErrorClass::OutOfSpace => Ok(false),
            Err(error) => {
                self.fail_until_reopened(error.to_string());
                Err(error)
            }
        }
    }

    /// After a read that failed: a bad sector, or a drive that gives nothing any more? Reads alone
    /// would never tell, as each of them may have met a bad sector.
    async fn look_after_failed_read(&self) -> Result<(), Error> {
        if !self.health.read_failed.swap(false, Ordering::Relaxed) {
            return Ok(());
        }
        let superblock = self.superblock.lock().await;
        let probed = superblock.probe(&self.device).await;
        if let Err(error) = &probed {
            self.health.fail(format!("the superblock is no longer readable: {error}"));
        }
        self.health.read_failed.store(false, Ordering::Relaxed);
        probed
    }

    async fn reclaim_step(
        self: &Arc<Self>,
        state: &mut ReclaimState,
    ) -> Result<MaintenanceRound, Error> {
        for used in self.map.take_ended() {
            state.forget(used);
        }
        let did = |moved_bytes| MaintenanceRound { moved_bytes, is_unfinished: true };
        let is_tight = self.space.is_tight();
        let now = (self.map.with_segments(|rows| rows.version()), is_tight);
        if state.idle_at == Some(now) {
            return Ok(MaintenanceRound::default());
        }
        let (punch, compact) = if is_tight {
            (TIGHT_PUNCH_PERCENT, TIGHT_COMPACT_PERCENT)
        } else {
            (
                u64::from(self.settings.punch_above_percent),
                u64::from(self.settings.compact_below_percent),
            )
        };
        // Compaction first: what it empties needs no punch.
        if let Some(bytes) = self.compact_step(state, compact).await? {
            return Ok(did(bytes));
        }
        if let Some(bytes) = self.punch_step(state, punch).await? {
            return Ok(did(bytes));
        }
        // Last, so that one that fails again and again holds up nothing else.
        if self.release_interrupted().await? {
            return Ok(did(0));
        }
        state.idle_at = Some(now);
        Ok(MaintenanceRound::default())
    }

    /// Runs maintenance for as long as somebody holds the drive.
    pub(crate) fn start_maintenance(self: &Arc<Self>, every: Duration) {
        let name = format!("drive-maintenance-{}", self.label());
        let state = (Arc::downgrade(self), self.maintenance_due.clone(), every);
        self.jobs.lock().spawn_finite(&name, &state, |(drive, due, every), job| {
            maintain(drive, due, every, job)
        });
    }
}

/// Returns when the drive is dropped, closed or has failed.
async fn maintain(drive: Weak<Drive>, due: Arc<Notify>, every: Duration, job: Job) {
    let mut wait = every;
    let mut is_over = false;
    let mut marked_at = Instant::now();
    while !is_over {
        tokio::select! {
            () = job.pause(wait) => {}
            () = due.notified(), if wait == every => {}
        }
        let Some(drive) = drive.upgrade() else { return };
        wait = every;
        let is_mark_due = marked_at.elapsed() >= every * ROUNDS_PER_MARK;
        if is_mark_due {
            marked_at = Instant::now();
        }
        job.round(async {
            // The segment table may be half changed, and reclaiming by it could free live data.
            let round = catch_panic(drive.maintenance_round(is_mark_due)).await;
            match round.inspect_err(|panic| drive.health.fail(format!("maintenance {panic}")))? {
                Ok(round) if round.is_unfinished => {
                    let rate = drive.settings.maintenance_bytes_per_s.max(1);
                    wait = Duration::from_millis(
                        (round.moved_bytes.saturating_mul(1000) / rate).max(1),
                    );
                }
                Ok(_) | Err(Error::NotReady) => {}
                Err(Error::Closed | Error::Failed { .. }) => is_over = true,
                Err(error) => return Err(error.into()),
            }
            Ok(())
        })
        .await;
    }
}
