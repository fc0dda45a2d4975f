//! Makes hidden bytes give way to live writes, in the order of [`Holder::ALL`]. `shortage` decides when, and how many.
//!
//! What was released is garbage in the index until it is collected, so a new leader knows of it too.

use super::shortage::{self, Holdings, MetadataRoom, Quorum};
use super::{SAMPLED_ROWS, Space, scaled};
use lakeport_admin_api::Holder;
use lakeport_jobs::{Failure, Job};
use lakeport_kv::{Headroom, Kv};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::Retained;
use lakeport_proto::index::{GroupSpace, MeasureWindows, answer, query};
use lakeport_settings::{GARBAGE_GRACE, RECOVERY_MIN_FREE_PERCENT};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_secs(2);
/// A shortage must last this long. Meanwhile caches shrink, and drives start to reclaim collected garbage.
const DRIVES_SETTLE_WITHIN: Duration = Duration::from_secs(10);
/// The same for the metadata, whose deleted rows leave with the next compaction and the next truncation of the Raft logs.
const METADATA_SETTLES_WITHIN: Duration = Duration::from_secs(75);
/// Garbage is collected this long after its grace at the latest: the fence trails by two minutes.
const COLLECTED_WITHIN: Duration = Duration::from_secs(150);
/// To estimate what windows take in the index: the rows of a version, and the size up to which its body is in them.
const ROWS_BYTES: u64 = 512;
const SMALL_BYTES: u64 = 16 << 10;

/// What the control leader remembers of a shortage on the drives.
#[derive(Default)]
struct DriveWatch {
    /// Since when a release has been due.
    due_since: Option<Instant>,
    /// The size of the rewrite cache in the previous round.
    cached_bytes: u64,
    garbage: GarbageHistory,
}

/// Recent sizes of the garbage queues while a drive is absent. The queues then keep what the other drives have deleted.
#[derive(Default)]
struct GarbageHistory(VecDeque<(Instant, u64)>);

impl GarbageHistory {
    /// Records the size of the queues, and returns the part that was added within `period`.
    fn recent(&mut self, queued: u64, period: Duration, now: Instant) -> u64 {
        self.0.push_back((now, queued));
        self.0.iter_mut().for_each(|(_, bytes)| *bytes = queued.min(*bytes));
        let is_old = |entry: &&(Instant, u64)| now - entry.0 >= period;
        while self.0.get(1).filter(is_old).is_some() {
            self.0.pop_front();
        }
        queued - self.0.front().filter(is_old).map_or(0, |(_, bytes)| *bytes)
    }
}

impl Space {
    pub(super) async fn make_room(self, job: Job) {
        job.allow_long_rounds();
        metrics::counter!("lakeport_recovery_window_gave_way_bytes_total").increment(0);
        metrics::counter!("lakeport_retained_gave_way_bytes_total").increment(0);
        let mut drives = DriveWatch::default();
        let mut metadata_due_since = None;
        loop {
            let began = Instant::now();
            job.round(async {
                let for_data = self.room_for_data(&mut drives).await;
                for_data.and(self.room_for_metadata(&mut metadata_due_since).await)
            })
            .await;
            job.idle(job.pause(EVERY.max(began.elapsed()))).await;
        }
    }

    /// The current map, unless a restore awaits its confirmation: until then, nothing that is released becomes free space.
    async fn map_for_release(&self) -> Result<Option<Arc<ClusterMap>>, Failure> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        Ok(view.map()?.filter(|_| !view.is_restore_pending()))
    }

    async fn room_for_data(&self, watch: &mut DriveWatch) -> Result<(), Failure> {
        let due_since = watch.due_since.take();
        if !self.is_leader() {
            *watch = DriveWatch::default();
            return Ok(());
        }
        let Some(map) = self.map_for_release().await? else { return Ok(()) };
        let view = self.metadata.control(Freshness::Confirmed).await?;
        let min_free_percent = RECOVERY_MIN_FREE_PERCENT.get(&view);
        let usual_grace = GARBAGE_GRACE.get(&view);
        let is_standby = view.is_read_only();
        drop(view);
        if min_free_percent == 100 {
            return self.give_way(u64::MAX).await;
        }
        let percent = self.engine.writable_percent(&map);
        if percent.is_none_or(|percent| percent >= min_free_percent) {
            return Ok(());
        }
        let short_grace = lakeport_heal::shortened_grace(percent, usual_grace);
        // While the cluster time is paused, no garbage is collected.
        if self.metadata.clock().now_for_age(short_grace.unwrap_or(usual_grace)).is_err() {
            return Ok(());
        }
        let groups = self.engine.space_of_groups(SAMPLED_ROWS).await?;
        if groups.iter().any(|group| group.is_releasing) {
            // Some garbage is not counted yet.
            watch.due_since = due_since;
            return Ok(());
        }
        let drives = self.rooms(&map).await.drives(&map);
        let sum = |of: fn(&GroupSpace) -> u64| groups.iter().map(of).sum::<u64>();
        let mut pending = sum(|group| group.garbage_bytes);
        match short_grace.filter(|_| drives.has_absent) {
            Some(grace) => {
                pending = watch.garbage.recent(pending, grace + COLLECTED_WITHIN, Instant::now());
            }
            None => watch.garbage = GarbageHistory::default(),
        }
        let stored = scaled(
            drives.shard_bytes,
            sum(|group| group.sampled_bytes),
            sum(|group| group.sampled_shard_bytes),
        );
        // A standby follows its primary's releases for shares.
        let retained = if is_standby { 0 } else { sum(|group| group.retained_bytes) };
        let needed = |published: u64| {
            let hidden = retained.saturating_sub(published) + sum(|group| group.window_bytes);
            // What a replica still needs does not become free space.
            let releasable = hidden.saturating_sub(sum(|group| group.backlog_bytes));
            let holdings = Holdings { stored, pending, releasable };
            shortage::release_for_drives(&drives.quorums, holdings, min_free_percent)
        };
        // Measuring the published files reads all that shares retain, so that waits until a release may be due.
        if needed(0) == 0 {
            return Ok(());
        }
        let cached_bytes = self.cached_bytes().await?;
        let is_cache_shrinking =
            cached_bytes < std::mem::replace(&mut watch.cached_bytes, cached_bytes);
        let due_since = due_since.filter(|_| !is_cache_shrinking).unwrap_or_else(Instant::now);
        if due_since.elapsed() < DRIVES_SETTLE_WITHIN / self.timer_speedup {
            watch.due_since = Some(due_since);
            return Ok(());
        }
        let published = self.sharing.history.retention.retained_bytes(None).await?.published;
        self.give_way(needed(published)).await
    }

    /// Small objects are stored in the index. Of the nodes whose metadata is full, the one with the lowest number decides.
    async fn room_for_metadata(&self, due_since: &mut Option<Instant>) -> Result<(), Failure> {
        let since = due_since.take().unwrap_or_else(Instant::now);
        if self.kv.headroom() >= Headroom::Enough {
            return Ok(());
        }
        if since.elapsed() < METADATA_SETTLES_WITHIN / self.timer_speedup {
            *due_since = Some(since);
            return Ok(());
        }
        let Some(map) = self.map_for_release().await? else { return Ok(()) };
        let rooms = self.rooms(&map).await;
        if rooms.first_full_node() != Some(self.node.node()) {
            return Ok(());
        }
        let held = self.releasable(&map).await?;
        let is_mostly_inline = held.bytes <= held.objects.saturating_mul(SMALL_BYTES);
        let in_index =
            held.objects.saturating_mul(ROWS_BYTES) + if is_mostly_inline { held.bytes } else { 0 };
        let groups = map.index_groups.values();
        let room_of = |node| {
            let n_hosted = groups.clone().filter(|group| group.voters.contains(node)).count();
            let releasable = scaled(in_index, n_hosted as u64, groups.len() as u64);
            Some(MetadataRoom { deficit: rooms.metadata_deficit(*node)?, releasable })
        };
        let majorities: Vec<_> = groups
            .clone()
            .map(|group| Quorum {
                size: group.voters.len() / 2 + 1,
                members: group.voters.iter().map(room_of).collect(),
            })
            .collect();
        self.give_way(shortage::release_for_metadata(&majorities, held.bytes)).await
    }

    /// The objects of streams and windows. One that both hold has two rows, and counts twice.
    async fn releasable(&self, map: &ClusterMap) -> Result<Retained, Failure> {
        let retained = self.engine.retained_total().await?;
        let published = self.sharing.history.retention.retained_bytes(None).await?.published;
        let bytes = retained.bytes.saturating_sub(published);
        let mut held = Retained { bytes, objects: scaled(retained.objects, bytes, retained.bytes) };
        for group in map.index_groups.keys() {
            let ask = query::Kind::MeasureWindows(MeasureWindows::default());
            if let answer::Kind::Windows(usage) = self.metadata.query_index(*group, ask).await? {
                usage.buckets.iter().for_each(|bucket| held += bucket.held.unwrap_or_default());
            }
        }
        Ok(held)
    }

    /// Releases at most about `bytes` of each holder. A holder that fails does not keep the next one from making room.
    async fn give_way(&self, bytes: u64) -> Result<(), Failure> {
        let mut freed = 0;
        let mut result = Ok(());
        for holder in Holder::ALL {
            let step = match holder {
                _ if freed >= bytes => break,
                // These watch the free space themselves, and have given way by now.
                Holder::LocalCopies | Holder::RewriteCache | Holder::Garbage | Holder::Segments => {
                    continue;
                }
                Holder::Streams => self.shorten_streams(bytes - freed).await,
                Holder::RecoveryWindows => self.shorten_windows(bytes - freed).await,
                // Replication bounds its own backlog.
                Holder::ReplicationBacklog => continue,
                Holder::Objects
                | Holder::Uploads
                | Holder::PublishedVersions
                | Holder::Metadata
                | Holder::Replicas
                | Holder::Backups => continue,
            };
            result = result.and(step.map(|bytes| freed += bytes));
        }
        result
    }

    /// Returns the bytes that become free space. A file that a recovery window holds too does not.
    async fn shorten_streams(&self, bytes: u64) -> Result<u64, Failure> {
        if self.engine.retained_total().await?.objects == 0 {
            return Ok(0);
        }
        let before = self.only_in_windows().await?;
        let released = self.sharing.history.retention.give_way(bytes).await?;
        if released.files > 0 {
            tracing::warn!(
                files = released.files,
                bytes = released.bytes,
                "space is short, so deleted files that only streams need gave way, oldest first"
            );
            metrics::counter!("lakeport_retained_gave_way_bytes_total").increment(released.bytes);
        }
        Ok(released.bytes.saturating_sub(self.only_in_windows().await?.saturating_sub(before)))
    }

    async fn only_in_windows(&self) -> Result<u64, Failure> {
        let groups = self.engine.space_of_groups(SAMPLED_ROWS).await?;
        Ok(groups.iter().map(|group| group.window_bytes).sum())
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
    fn garbage_that_waits_for_an_absent_drive_stops_counting_as_future_space() {
        let mut history = GarbageHistory::default();
        let start = Instant::now();
        let mut recent = |seconds, queued| {
            history.recent(queued, Duration::from_secs(100), start + Duration::from_secs(seconds))
        };
        assert_eq!(recent(0, 50), 50);
        assert_eq!(recent(60, 80), 80);
        assert_eq!(recent(100, 80), 30);
        assert_eq!(recent(160, 80), 0);
        // Garbage that was collected after all is not subtracted from later garbage.
        assert_eq!(recent(170, 10), 0);
        assert_eq!(recent(180, 40), 30);
    }
}
