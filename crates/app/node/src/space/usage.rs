//! Explains the used space of the drives by holder, and warns before any holder has to give way.

use super::{Local, SAMPLED_ROWS, Space, scaled};
use crate::drive_set::DriveSet;
use crate::recovery_window::pause_after;
use futures::future::join_all;
use lakeport_admin_api::{HeldSpace, Holder, SpaceUsage};
use lakeport_jobs::{Failure, Gauges, Job};
use lakeport_metadata::{Freshness, Plane};
use lakeport_proto::control::NodeState;
use lakeport_proto::index::GroupSpace;
use lakeport_rpc::{Method, Refusal};
use lakeport_settings::RECOVERY_MIN_FREE_PERCENT;
use lakeport_types::{BucketName, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

pub(super) const MEASURE: Method<(), NodeSpace> = Method::new("space", "measure");
const MEASURE_WITHIN: Duration = Duration::from_secs(10);
const WATCH_EVERY: Duration = Duration::from_secs(30);
/// The warning comes this many percentage points of free space before the first eviction.
const WARNING_MARGIN_PERCENT: u64 = 10;
/// A holder with less than this part of the free space is not worth a warning.
const NOTABLE_PART: u64 = 10;

/// A hung drive must not take a further thread with each measurement.
static WALKING: Semaphore = Semaphore::const_new(1);

/// Bytes on the drives of one node.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct NodeSpace {
    shards: u64,
    segments: u64,
    local_copies: u64,
    metadata: u64,
    free: u64,
}

/// Files that vanish meanwhile count as empty.
fn allocated_bytes(directory: &Path, skipped: &[PathBuf]) -> u64 {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let size = |entry: std::fs::DirEntry| match entry.metadata() {
        Ok(found) if found.is_dir() => allocated_bytes(&entry.path(), &[]),
        found => found.map_or(0, |found| found.blocks() * 512),
    };
    entries.filter(|entry| !skipped.contains(&entry.path())).map(size).sum()
}

async fn measure_node(set: Arc<DriveSet>) -> Option<NodeSpace> {
    let permit = WALKING.acquire().await.ok()?;
    let measure = move || {
        let mut sum = NodeSpace::default();
        let mut devices = BTreeSet::new();
        for (id, layout) in set.open_drives() {
            let Some(drive) = set.shards().drive(id) else { continue };
            let space = drive.space();
            sum.shards += space.live_bytes;
            sum.segments += space.reclaimable_bytes + drive.preallocated_bytes();
            sum.local_copies += set.shards().disposable_bytes(id);
            sum.metadata +=
                allocated_bytes(&layout.home(), &[layout.data(), layout.local_copies()]);
            // Drives that are folders can share a file system.
            if std::fs::metadata(layout.home()).is_ok_and(|home| devices.insert(home.dev())) {
                sum.free += space.free_bytes;
            }
        }
        drop(permit);
        sum
    };
    tokio::task::spawn_blocking(measure).await.ok()
}

pub(super) async fn measure_for_peer(
    local: Local,
    _: NodeId,
    (): (),
) -> Result<NodeSpace, Refusal> {
    measure_node(local.drives)
        .await
        .ok_or_else(|| Refusal::NotUnderstood("the node is stopping".to_owned()))
}

impl Space {
    async fn of_node(&self, node: NodeId) -> Result<NodeSpace, NodeId> {
        match self.peers.as_ref().filter(|_| node != self.node.node()) {
            Some(peers) => MEASURE.call(peers, node, &(), MEASURE_WITHIN).await.map_err(|_| node),
            None => timeout(MEASURE_WITHIN, measure_node(Arc::clone(&self.drives)))
                .await
                .ok()
                .flatten()
                .ok_or(node),
        }
    }

    pub(super) async fn cached_bytes(&self) -> Result<u64, Failure> {
        match self.engine.bucket(&BucketName::stored(BucketName::REWRITE_CACHE)?).await {
            Err(lakeport_object::Error::NoSuchBucket { .. }) => Ok(0),
            bucket => Ok(self.engine.bucket_usage(&bucket?).await?.bytes),
        }
    }

    pub(crate) async fn usage(self) -> Result<SpaceUsage, Failure> {
        let map = self
            .metadata
            .control(Freshness::Confirmed)
            .await?
            .map()?
            .ok_or("the cluster is not initialised yet")?;
        let members = map.nodes.values().filter(|node| node.state != NodeState::NodeRemoved);
        let asked: Vec<_> = members.map(|node| self.of_node(node.id)).collect();
        let nodes = join_all(asked).await;
        let cached = self.cached_bytes().await?;
        let published = self.sharing.history.retention.retained_bytes(None).await?.published;
        let groups = self.engine.space_of_groups(SAMPLED_ROWS).await?;
        let on_nodes = |of: fn(&NodeSpace) -> u64| nodes.iter().flatten().map(of).sum::<u64>();
        let in_groups = |of: fn(&GroupSpace) -> u64| groups.iter().map(of).sum::<u64>();
        // Small objects are in the metadata, so the holders of objects may claim more than all shards take.
        let claimed = in_groups(|g| {
            g.version_bytes
                + g.upload_bytes
                + g.retained_bytes
                + g.window_bytes
                + g.backlog_bytes
                + g.garbage_bytes
        });
        let numerator = in_groups(|group| group.sampled_shard_bytes);
        let denominator = in_groups(|group| group.sampled_bytes);
        let in_shards = scaled(claimed, numerator, denominator).min(on_nodes(|node| node.shards));
        let with_parity = |bytes| scaled(bytes, in_shards, claimed);
        let held = |holder: &Holder| {
            let bytes = match holder {
                Holder::Objects => {
                    with_parity(in_groups(|group| group.version_bytes).saturating_sub(cached))
                }
                Holder::Uploads => with_parity(in_groups(|group| group.upload_bytes)),
                Holder::PublishedVersions => with_parity(published),
                Holder::ReplicationBacklog => with_parity(in_groups(|group| group.backlog_bytes)),
                Holder::LocalCopies => on_nodes(|node| node.local_copies),
                Holder::RewriteCache => with_parity(cached),
                Holder::Streams => {
                    with_parity(in_groups(|group| group.retained_bytes).saturating_sub(published))
                }
                Holder::RecoveryWindows => with_parity(in_groups(|group| group.window_bytes)),
                Holder::Garbage => with_parity(in_groups(|group| group.garbage_bytes)),
                Holder::Segments => on_nodes(|node| node.segments),
                Holder::Metadata => on_nodes(|node| node.metadata),
                // They are stored elsewhere.
                Holder::Replicas | Holder::Backups => return None,
            };
            Some(HeldSpace { holder: *holder, label: holder.label().to_owned(), bytes })
        };
        let holders: Vec<_> = Holder::ALL.iter().filter_map(held).collect();
        let used_bytes =
            on_nodes(|node| node.shards + node.segments + node.local_copies + node.metadata);
        Ok(SpaceUsage {
            used_bytes,
            free_bytes: on_nodes(|node| node.free),
            other_bytes: used_bytes.saturating_sub(holders.iter().map(|held| held.bytes).sum()),
            missing_nodes: nodes.iter().filter_map(|node| Some(node.as_ref().err()?.0)).collect(),
            holders,
        })
    }

    pub(super) async fn watch(self, job: Job) {
        job.allow_long_rounds();
        loop {
            let began = Instant::now();
            job.round(async {
                // Health reports an index group that does not respond anyway. The last figures stay meanwhile.
                if let Err(error) = self.report(&job).await {
                    tracing::debug!(error = error.0, "the drives' space can't be measured");
                }
                Ok::<_, Failure>(())
            })
            .await;
            job.idle(job.pause(pause_after(began).max(WATCH_EVERY))).await;
        }
    }

    async fn report(&self, job: &Job) -> Result<(), Failure> {
        let view = self.metadata.control(Freshness::Confirmed).await?;
        let least = RECOVERY_MIN_FREE_PERCENT.get(&view);
        let is_leader = self.is_leader();
        let free = view.map()?.and_then(|map| self.engine.writable_percent(&map));
        let short = free.filter(|free| *free < least + WARNING_MARGIN_PERCENT);
        let is_wanted = is_leader || short.is_some();
        drop(view);
        let usage = if is_wanted { self.clone().usage().await? } else { SpaceUsage::default() };
        // Only the leader reports them, so that a sum over the nodes is right.
        let gauges = if is_leader { gauges(&usage) } else { Gauges::default() };
        let node = Arc::clone(&self.node);
        job.report_while(gauges, move || node.runs_jobs_of(Plane::Control));
        let hidden = usage.holders.iter().filter_map(|held| Some((held, held.holder.remedy()?)));
        let largest = hidden
            .max_by_key(|(held, _)| held.bytes)
            .filter(|(held, _)| held.bytes > usage.free_bytes / NOTABLE_PART);
        *self.health.space_notice.write() = short.zip(largest).map(|(free, (held, remedy))| {
            format!(
                "the drives have {free} % free for writes, and below {least} % caches, streams' files and recovery windows give way. \
                 Besides objects, most space is taken by: {}. To free it, {remedy}; see `lakeport admin usage ALIAS`",
                held.label.to_lowercase()
            )
        });
        Ok(())
    }
}

fn gauges(usage: &SpaceUsage) -> Gauges {
    let mut gauges = Gauges::default();
    for holder in Holder::ALL {
        let held = usage.holders.iter().find(|held| held.holder == *holder);
        let bytes = held.map_or(0, |held| held.bytes);
        gauges.set("lakeport_space_bytes", &[("holder", holder.key())], bytes as f64);
    }
    gauges.set("lakeport_space_bytes", &[("holder", "other")], usage.other_bytes as f64);
    gauges
}
