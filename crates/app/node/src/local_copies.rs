//! The jobs that give this node's local copies their drives and their limit, and remove those of deleted objects.

use crate::drive_set::DriveSet;
use crate::setup::Store;
use anyhow::anyhow;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_object::{Engine, LocalCopyDrive, LocalCopySweep};
use lakeport_settings::LOCAL_COPIES_SIZE;
use lakeport_settings::parse::SpaceLimit;
use lakeport_shard::ShardStore;
use lakeport_types::NodeId;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// How often the setting and the free space are checked, and a sweep takes a step.
const EVERY: Duration = Duration::from_secs(1);
/// Uploads could use up a drive with less free space than this between two checks, so it is checked more often.
const LITTLE_SPACE_BYTES: u64 = 2 << 30;
const EVERY_WITH_LITTLE_SPACE: Duration = Duration::from_millis(200);
/// Between two sweeps. It is well below the shortest `garbage.grace`.
const SWEEP_PAUSE: Duration = Duration::from_secs(15);

/// The places of `--local-copies-dir`. Blocks.
pub(crate) fn directories(named: &[PathBuf]) -> anyhow::Result<Vec<LocalCopyDrive>> {
    let place = |dir: &PathBuf| {
        let space = rustix::fs::statvfs(dir.join(".")).map_err(|error| {
            anyhow!("--local-copies-dir {}: {error}\n  fix: mount or create that directory, or remove the option", dir.display())
        })?;
        let capacity_bytes = Some(space.f_blocks.saturating_mul(space.f_frsize));
        Ok(LocalCopyDrive { drive: None, directory: dir.join("local-copies"), capacity_bytes })
    };
    named.iter().collect::<BTreeSet<_>>().into_iter().map(place).collect()
}

pub(crate) fn start(jobs: &mut JobSet, engine: &Engine, store: &Store, named: Vec<LocalCopyDrive>) {
    let state =
        (engine.clone(), Arc::clone(&store.drives), named, store.node.client(), store.node.node());
    jobs.spawn("local-copies", &state, |(engine, drives, named, metadata, node), job| async move {
        let mut limit = None;
        let mut pause = EVERY;
        loop {
            // Without a quorum the last limit holds, since copies must still give way.
            limit = read_limit(&*metadata, node, !named.is_empty()).await.or(limit);
            job.round(maintain(&engine, &drives, &named, limit, &mut pause)).await;
            job.pause(pause).await;
        }
    });
    jobs.spawn("local-copy-sweep", engine, |engine, job| async move {
        let mut sweep = LocalCopySweep::default();
        loop {
            let pause = if sweep.is_at_start() { SWEEP_PAUSE } else { EVERY };
            job.round_after(pause, sweep_step(&engine, &mut sweep)).await;
        }
    });
}

async fn read_limit(
    metadata: &dyn MetadataClient,
    node: NodeId,
    has_flash: bool,
) -> Option<SpaceLimit> {
    let view = timeout(EVERY, metadata.control(Freshness::Confirmed)).await.ok()?.ok()?;
    let map = view.map().ok()??;
    // A single node has all shards already, and a witness has no drives for data.
    if map.nodes.len() == 1 && !has_flash || map.is_witness(node) {
        Some(SpaceLimit::Bytes(0))
    } else {
        LOCAL_COPIES_SIZE.try_get(&view).ok()
    }
}

async fn maintain(
    engine: &Engine,
    set: &DriveSet,
    named: &[LocalCopyDrive],
    limit: Option<SpaceLimit>,
    pause: &mut Duration,
) -> Result<(), Failure> {
    let Some(limit) = limit else {
        return Ok(());
    };
    let shards = set.shards();
    let mut drives = named.to_vec();
    let mut total_bytes = 0;
    for (drive, layout) in set.open_drives() {
        if let Some(status) = shards.status(drive) {
            total_bytes += status.total_bytes;
            let capacity_bytes = named.is_empty().then_some(status.total_bytes);
            drives.push(LocalCopyDrive {
                drive: Some(drive),
                directory: layout.local_copies(),
                capacity_bytes,
            });
        }
    }
    let used = engine.maintain_local_copies(&drives, limit.of(total_bytes)).await?;
    *pause = EVERY;
    for (drive, bytes) in drives.iter().zip(used).filter_map(|(at, bytes)| Some((at.drive?, bytes)))
    {
        shards.set_disposable_bytes(drive, bytes);
        let free = shards.drive(drive).map(|drive| drive.space().free_bytes);
        if bytes > 0 && free.is_some_and(|free| free < LITTLE_SPACE_BYTES) {
            *pause = EVERY_WITH_LITTLE_SPACE;
        }
    }
    Ok(())
}

async fn sweep_step(engine: &Engine, sweep: &mut LocalCopySweep) -> Result<(), Failure> {
    // An index group without a quorum is reported elsewhere, and the next sweep asks it again.
    if let Err(error) = engine.sweep_local_copies(sweep).await {
        tracing::debug!(%error, "can't check whether the objects of local copies still exist");
    }
    Ok(())
}
