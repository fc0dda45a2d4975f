//! Makes hidden bytes give way to live writes, in the order of [`Holder::ALL`].

use super::Space;
use lakeport_admin_api::Holder;
use lakeport_jobs::{Failure, Job};
use lakeport_kv::{Headroom, Kv};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::Retained;
use lakeport_proto::index::{MeasureWindows, answer, query};
use lakeport_settings::RECOVERY_MIN_FREE_PERCENT;
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(2);
/// Below this percentage of free space, writes are refused or about to be.
const FULL_PERCENT: u64 = 3;
/// Streams and windows may hold the free space divided by this. Where other files fill a drive, releasing so little would not help.
const NEGLIGIBLE_PART: u64 = 10;
/// That does not apply if an operator asks for more free space than the default.
const STRICT_ABOVE_PERCENT: u64 = 10;
/// To estimate what windows take in the index: the rows of a version, and the size up to which its body is in them.
const ROWS_BYTES: u64 = 512;
const SMALL_BYTES: u64 = 16 << 10;
/// Releasing less makes no room there.
const NEGLIGIBLE_METADATA_BYTES: u64 = 8 << 20;
/// How long released bytes may take to become free space: the grace of garbage while space is short, and a compaction.
const FREED_WITHIN: Duration = Duration::from_mins(7);
const FREED_WHEN_FULL_WITHIN: Duration = Duration::from_secs(150);
/// How long a drive may take for that once the garbage is collected.
const RECLAIMED_WITHIN: Duration = Duration::from_secs(30);
const GARBAGE_SAMPLE_ROWS: u32 = 2_000;

/// What was released and is not free space yet. Without it, one shortage would empty all windows.
/// Free space itself does not tell, since it rises and falls with refused writes and compactions.
#[derive(Default)]
struct Pending {
    releases: Vec<(Instant, u64)>,
    /// Recent measurements of the bytes that wait for a replica or for garbage collection. No more than that can still come.
    waiting: Vec<(Instant, u64)>,
    reclaimed_within: Duration,
}

impl Pending {
    /// How much more to release for a shortage of `lacking` bytes.
    fn uncovered(&mut self, lacking: u64, patience: Duration, now: Instant) -> u64 {
        self.waiting.retain(|(at, _)| now - *at < self.reclaimed_within);
        let most = self.waiting.iter().map(|(_, bytes)| *bytes).max().unwrap_or(0);
        self.releases.retain(|(at, _)| most > 0 && now - *at < patience);
        lacking.saturating_sub(most.min(self.releases.iter().map(|(_, bytes)| bytes).sum()))
    }

    fn add(&mut self, bytes: u64, now: Instant) {
        self.releases.push((now, bytes));
        self.waiting.push((now, u64::MAX));
    }
}

impl Space {
    pub(super) async fn make_room(self, job: Job) {
        job.allow_long_rounds();
        metrics::counter!("lakeport_recovery_window_gave_way_bytes_total").increment(0);
        metrics::counter!("lakeport_retained_gave_way_bytes_total").increment(0);
        let reclaimed_within = RECLAIMED_WITHIN / self.timer_speedup;
        let mut data = Pending { reclaimed_within, ..Pending::default() };
        let mut metadata_at = None;
        loop {
            let began = Instant::now();
            job.round(async {
                self.room_for_data(&mut data).await?;
                self.room_for_metadata(&mut metadata_at).await
            })
            .await;
            // While space stays short, each round reads all that shares retain.
            job.idle(job.pause(EVERY.max(began.elapsed()))).await;
        }
    }

    async fn room_for_data(&self, pending: &mut Pending) -> Result<(), Failure> {
        if !self.is_leader() {
            return Ok(());
        }
        let engine = &self.engine;
        let view = self.metadata.control(Freshness::Confirmed).await?;
        // Until a restore is confirmed, nothing that is released becomes free space.
        let map = view.map()?.filter(|_| !view.is_restore_pending());
        let Some(free) = map.as_ref().and_then(|map| engine.least_free_percent(map)) else {
            return Ok(());
        };
        if let Some(map) = map.filter(|_| !pending.releases.is_empty()) {
            let bytes = self.waiting_bytes(&map).await?;
            pending.waiting.push((Instant::now(), bytes));
        }
        let least = RECOVERY_MIN_FREE_PERCENT.get(&view);
        // Nobody knows how much a refused writer still has to write.
        let (wanted, patience) = if free < FULL_PERCENT {
            (2 * least, FREED_WHEN_FULL_WITHIN)
        } else {
            (least, FREED_WITHIN)
        };
        let drives = engine.drive_space();
        let one_percent: u64 = drives.iter().map(|(_, total)| total / 100).sum();
        // Releasing an object also frees its parity, which is the margin until the next shortage.
        let lacking = wanted.saturating_sub(free).saturating_mul(one_percent);
        let mut bytes = pending.uncovered(lacking, patience, Instant::now());
        if bytes > 0 && least <= STRICT_ABOVE_PERCENT {
            let least_free = drives.iter().map(|(free, _)| *free).min().unwrap_or(0);
            let negligible = least_free / NEGLIGIBLE_PART * drives.len() as u64;
            bytes = bytes.min(self.held().await?.bytes.saturating_sub(negligible));
        }
        let released = self.give_way(bytes).await?;
        if released > 0 {
            pending.add(released, Instant::now());
        }
        Ok(())
    }

    /// `u64::MAX` stands for an unknown amount.
    async fn waiting_bytes(&self, map: &ClusterMap) -> Result<u64, Failure> {
        let groups = self.engine.space_of_groups(GARBAGE_SAMPLE_ROWS).await?;
        let mut is_unknown = groups.iter().any(|group| group.is_releasing);
        if groups.is_empty() {
            for group in map.index_groups.keys() {
                is_unknown |= self.engine.garbage_queue(*group).await?.writes > 0;
            }
        }
        Ok(if is_unknown {
            u64::MAX
        } else {
            groups.iter().map(|group| group.garbage_bytes + group.backlog_bytes).sum()
        })
    }

    /// Small objects are stored in the index, whose drives only their own node watches. A quarter goes at a time.
    async fn room_for_metadata(&self, last: &mut Option<Instant>) -> Result<(), Failure> {
        if self.kv.headroom() < Headroom::Enough
            && last.is_none_or(|at| at.elapsed() >= FREED_WHEN_FULL_WITHIN)
        {
            *last = Some(Instant::now());
            let held = self.held().await?;
            let is_mostly_inline = held.bytes <= held.objects.saturating_mul(SMALL_BYTES);
            let in_index = held.objects.saturating_mul(ROWS_BYTES)
                + if is_mostly_inline { held.bytes } else { 0 };
            if in_index >= NEGLIGIBLE_METADATA_BYTES {
                self.give_way(held.bytes / 4 + 1).await?;
            }
        }
        Ok(())
    }

    /// It runs in every round while space is short, so it asks each group and not about each bucket.
    async fn held(&self) -> Result<Retained, Failure> {
        let metadata = &self.metadata;
        let mut held = self.engine.retained_total().await?;
        let view = metadata.control(Freshness::Confirmed).await?;
        let Some(map) = view.map()? else { return Ok(held) };
        for group in map.index_groups.keys() {
            let ask = query::Kind::MeasureWindows(MeasureWindows::default());
            if let answer::Kind::Windows(usage) = metadata.query_index(*group, ask).await? {
                usage.buckets.iter().for_each(|bucket| held += bucket.held.unwrap_or_default());
            }
        }
        Ok(held)
    }

    /// Returns the bytes that it has released. A holder that fails does not keep the next one from making room.
    async fn give_way(&self, bytes: u64) -> Result<u64, Failure> {
        let mut released = 0;
        let mut result = Ok(());
        for holder in Holder::ALL {
            let step = match holder {
                _ if released >= bytes => break,
                // These watch the free space themselves, and have given way by now.
                Holder::LocalCopies | Holder::RewriteCache | Holder::Garbage | Holder::Segments => {
                    continue;
                }
                Holder::Streams => self.shorten_streams(bytes - released).await,
                Holder::RecoveryWindows => self.shorten_windows(bytes - released).await,
                // Replication bounds its own backlog.
                Holder::ReplicationBacklog => continue,
                Holder::Objects
                | Holder::Uploads
                | Holder::PublishedVersions
                | Holder::Metadata
                | Holder::Replicas
                | Holder::Backups => continue,
            };
            result = result.and(step.map(|bytes| released += bytes));
        }
        if released > 0 { Ok(released) } else { result.map(|()| 0) }
    }

    /// What a recovery window holds too does not become free space, and is not counted.
    async fn shorten_streams(&self, bytes: u64) -> Result<u64, Failure> {
        let mut freed = 0;
        while freed < bytes && self.engine.retained_total().await?.objects > 0 {
            let before = self.only_in_windows().await?;
            let released = self.rewriter.give_way(bytes - freed).await?;
            if released.files == 0 {
                break;
            }
            tracing::warn!(
                files = released.files,
                bytes = released.bytes,
                "space is short, so deleted files that only streams need gave way, oldest first"
            );
            metrics::counter!("lakeport_retained_gave_way_bytes_total").increment(released.bytes);
            freed +=
                released.bytes.saturating_sub(self.only_in_windows().await?.saturating_sub(before));
        }
        Ok(freed)
    }

    async fn only_in_windows(&self) -> Result<u64, Failure> {
        Ok(self
            .engine
            .space_of_groups(super::SAMPLED_ROWS)
            .await?
            .iter()
            .map(|group| group.window_bytes)
            .sum())
    }

    async fn shorten_windows(&self, bytes: u64) -> Result<u64, Failure> {
        let Retained { objects, bytes } = self.engine.give_way(bytes).await?;
        if objects > 0 {
            tracing::warn!(
                versions = objects,
                bytes,
                "space is short, so recovery windows gave way, oldest first"
            );
            metrics::counter!("lakeport_recovery_window_gave_way_bytes_total").increment(bytes);
        }
        Ok(bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_is_covered_once_unless_the_space_does_not_come() {
        let mut pending = Pending { reclaimed_within: RECLAIMED_WITHIN, ..Pending::default() };
        let start = Instant::now();
        let flapping =
            [(0, 0, 50, 50), (2, 50, 10, 0), (4, 50, 50, 0), (6, 50, 70, 20), (400, 70, 70, 0)];
        let overdue = (421, 70, 70, 50);
        let being_reclaimed = (430, 1, 30, 0);
        let used_up = (460, 1, 30, 29);
        for (seconds, waiting, lacking, released) in
            flapping.into_iter().chain([overdue, being_reclaimed, used_up])
        {
            let now = start + Duration::from_secs(seconds);
            pending.waiting.push((now, waiting));
            assert_eq!(pending.uncovered(lacking, FREED_WITHIN, now), released, "at {seconds}");
            if released > 0 {
                pending.add(released, now);
            }
        }
    }
}
