//! Reading around a drive that is much slower than others, and trying it out again.

use super::cell::{degraded, softened};
use super::rebuild::CellRange;
use super::target::Target;
use crate::engine::Engine;
use crate::error::Error;
use crate::task::Task;
use lakeport_env::AlignedBuf;
use lakeport_shard::Stopwatch;
use lakeport_types::DriveId;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

impl Engine {
    /// The drive of a shard, when it is so slow that the shard is better rebuilt, and enough others are
    /// not. While all are slow, each is asked for what it has.
    pub(super) fn slow_drive(&self, target: &Target, shard: u8) -> Option<DriveId> {
        let drive = target.group.only_drive_of(shard)?;
        if !self.slow_drives().is_shunned(drive) {
            return None;
        }
        let stripes = &target.stripes;
        let is_fast = |other: &u8| {
            let is_there = || stripes.is_flushed(*other) && !self.is_on_slow_drive(target, *other);
            *other != shard && (!stripes.has_bytes(*other) || is_there())
        };
        let geometry = stripes.layout.geometry;
        let n_fast = (0..geometry.width()).filter(is_fast).count();
        (n_fast >= geometry.k()).then_some(drive)
    }

    /// Whether the drive that is asked first for a shard is better not asked.
    pub(super) fn is_on_slow_drive(&self, target: &Target, shard: u8) -> bool {
        let drive = target.group.drives_of(shard).next();
        drive.is_some_and(|drive| self.slow_drives().is_shunned(drive))
    }

    pub(super) fn is_far(&self, target: &Target, shard: u8) -> bool {
        let drive = target.group.drives_of(shard).next();
        drive.is_some_and(|drive| !self.shards().is_here(drive))
    }

    /// Whole blocks of a cell on a slow drive, from others. Nobody waits for the drive unless they fail.
    pub(super) async fn read_around(
        &self,
        target: &Target,
        range: CellRange,
        drive: DriveId,
    ) -> Result<AlignedBuf, Error> {
        degraded("slow");
        let permit = self.slow_drives().try_out(drive);
        let trial = permit.map(|permit| self.try_out(target, range, permit));
        let rebuilt = self.rebuild(target, range).await;
        if rebuilt.is_ok()
            && let Some(trial) = trial
        {
            trial.await_verdict(self.clone(), drive);
        }
        match rebuilt {
            Ok(data) => Ok(data),
            Err(error) => {
                let direct = self.read_direct(target, range).await;
                direct.map_err(|miss| softened(error, miss))
            }
        }
    }

    fn try_out(&self, target: &Target, range: CellRange, permit: OwnedSemaphorePermit) -> Trial {
        let engine = self.clone();
        let target = target.clone();
        let read = async move {
            // Any answer will do: here it only matters when it comes.
            let _ = engine.read_direct(&target, range).await;
        };
        let watch = Stopwatch::start();
        Trial { began: Instant::now(), read: Task::spawn(watch.scope(read)), watch, permit }
    }

    /// The drive of a shard answered before others had its bytes, though those were given less time.
    pub(super) fn was_in_time(&self, target: &Target, shard: u8, began: Instant) {
        self.record_timing(target.group.only_drive_of(shard), began, false);
    }

    /// Others had the bytes of a shard before its drive, though they were asked later.
    pub(super) fn was_late(&self, target: &Target, shard: u8, began: Instant) {
        self.record_timing(target.group.only_drive_of(shard), began, true);
    }

    fn record_timing(&self, drive: Option<DriveId>, began: Instant, late: bool) {
        // Of a shard that is moving it is not known which of two drives was slow.
        if let Some(drive) = drive {
            let apart = self.hedge().bound();
            self.slow_drives().learn(drive, began, late, apart);
        }
    }
}

/// A read of a slow drive that nobody waits for.
struct Trial {
    began: Instant,
    read: Task<()>,
    watch: Stopwatch,
    permit: OwnedSemaphorePermit,
}

impl Trial {
    /// To be called when the others have the bytes: gives the drive the start that it has in a race with
    /// them.
    fn await_verdict(self, engine: Engine, drive: DriveId) {
        tokio::spawn(async move {
            let mut watched = vec![(drive, self.watch)];
            let late = tokio::select! {
                biased;
                _ = self.read => false,
                () = engine.next_late(&mut watched, engine.hedge().bound()) => true,
            };
            engine.record_timing(Some(drive), self.began, late);
            drop(self.permit);
        });
    }
}
