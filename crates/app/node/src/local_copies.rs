//! The jobs that give this node's local copies their drives and their limit, and remove those of deleted objects.

use crate::drive_set::DriveSet;
use crate::setup::Store;
use lakeport_jobs::{Failure, JobSet};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_object::{Engine, LocalCopyDrive, LocalCopySweep};
use lakeport_settings::LOCAL_COPIES_SIZE;
use lakeport_settings::parse::SpaceLimit;
use lakeport_shard::ShardStore;
use lakeport_types::NodeId;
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

pub(crate) fn start(jobs: &mut JobSet, engine: &Engine, store: &Store) {
    let state = (engine.clone(), Arc::clone(&store.drives), store.node.client(), store.node.node());
    jobs.spawn("local-copies", &state, |(engine, drives, metadata, node), job| async move {
        let (mut limit, mut pause) = (None, EVERY);
        loop {
            // Without a quorum the last limit holds, since copies must still give way.
            limit = read_limit(&*metadata, node).await.or(limit);
            job.round(maintain(&engine, &drives, limit, &mut pause)).await;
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

async fn read_limit(metadata: &dyn MetadataClient, node: NodeId) -> Option<SpaceLimit> {
    let view = timeout(EVERY, metadata.control(Freshness::Confirmed)).await.ok()?.ok()?;
    let map = view.map().ok()??;
    // A single node has all shards already, and a witness has no drives for data.
    match map.nodes.len() == 1 || map.is_witness(node) {
        true => Some(SpaceLimit::Bytes(0)),
        false => LOCAL_COPIES_SIZE.try_get(&view).ok(),
    }
}

async fn maintain(
    engine: &Engine,
    set: &DriveSet,
    limit: Option<SpaceLimit>,
    pause: &mut Duration,
) -> Result<(), Failure> {
    let Some(limit) = limit else {
        return Ok(());
    };
    let (shards, mut drives) = (set.shards(), Vec::new());
    for (drive, layout) in set.open_drives() {
        if let Some(status) = shards.status(drive) {
            let (directory, capacity_bytes) = (layout.local_copies(), status.total_bytes);
            drives.push(LocalCopyDrive { drive, directory, capacity_bytes });
        }
    }
    let limit_bytes = limit.of(drives.iter().map(|drive| drive.capacity_bytes).sum());
    let used = engine.maintain_local_copies(&drives, limit_bytes).await?;
    *pause = EVERY;
    for (LocalCopyDrive { drive, .. }, bytes) in drives.into_iter().zip(used) {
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
