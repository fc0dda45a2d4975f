//! After a confirmed restore, deletes the shards of groups that were created after the backup. The search for orphans
//! finds all other shards without an owner, but looks only at groups on the map.

use super::drives::groups_with_shards;
use super::marker::Marker;
use crate::drive_set::DriveSet;
use crate::layout::Layout;
use crate::setup::Store;
use anyhow::{Result, anyhow};
use lakeport_backup::restore::latest_restore;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_drive::Drive;
use lakeport_jobs::{Job, JobSet};
use lakeport_metadata::{Freshness, MetadataClient};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_secs(10);
const SHARDS_PER_STEP: usize = 512;

pub(crate) fn sweep_after_restore(jobs: &mut JobSet, store: &Store) {
    let state = (store.node.client(), Arc::clone(&store.drives));
    jobs.spawn("restore-sweep", &state, |(metadata, drives), job| watch(metadata, drives, job));
}

async fn watch(metadata: Arc<dyn MetadataClient>, drives: Arc<DriveSet>, job: Job) {
    job.allow_long_rounds();
    let mut done = BTreeSet::new();
    let mut has_warned = false;
    loop {
        job.round_after(LOOK_EVERY, async {
            let view = metadata.control(Freshness::Confirmed).await?;
            if view.is_restore_pending() && !std::mem::replace(&mut has_warned, true) {
                let text = "this store was restored from a backup: no space is reclaimed and no backup is scheduled until \
                            `lakeport admin backup confirm`";
                tracing::warn!("{}", Warning::new(Advice::RestoreUnconfirmed, text));
            }
            let confirmed = latest_restore(&view).filter(|_| !view.is_restore_pending());
            let Some(restore) = confirmed else {
                return Ok(());
            };
            drop(view);
            let mut result = Ok(());
            for (id, layout) in drives.open_drives() {
                let Some(drive) = drives.shards().drive(id).filter(|_| !done.contains(&id)) else {
                    continue;
                };
                match sweep(&drive, layout, &restore.plan).await {
                    Ok(()) => done.extend([id]),
                    Err(error) => result = Err(format!("drive {id}: {error:#}").into()),
                }
            }
            result
        })
        .await;
    }
}

async fn sweep(drive: &Arc<Drive>, layout: Layout, plan: &str) -> Result<()> {
    let read = layout.clone();
    let marker = tokio::task::spawn_blocking(move || Marker::read(&read)).await?;
    // The marker of another restore says nothing about what is in use now.
    let Some(mut marker) = marker.filter(|marker| marker.plan == plan && !marker.is_swept) else {
        return Ok(());
    };
    for group in groups_with_shards(drive).await? {
        let mut after = None;
        loop {
            let listed = drive.shards_of(group, after, SHARDS_PER_STEP).await;
            let listed = listed.map_err(|answer| anyhow!("{answer}"))?;
            let Some((last, _)) = listed.last() else {
                break;
            };
            after = Some(last.write);
            let shards = listed.iter().map(|(shard, _)| *shard);
            let stray: Vec<_> =
                shards.filter(|shard| marker.is_stray(group, shard.write)).collect();
            if !stray.is_empty() {
                drive.delete(&stray).await?;
            }
        }
    }
    marker.is_swept = true;
    tokio::task::spawn_blocking(move || marker.write(&layout)).await?
}
