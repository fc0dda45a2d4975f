//! The drives of a stopped node. While they are open, no server can start on them.

use crate::args::IoChoice;
use crate::expand::expand_all;
use crate::layout::{Layout, Occupancy};
use crate::new_store::capacity;
use crate::store::Opener;
use anyhow::{Context, Result, anyhow};
use lakeport_backup::Error;
use lakeport_backup::restore::{GroupOnDrive, Journal, StoppedNode, Survey, SurveyedDrive};
use lakeport_drive::Drive;
use lakeport_env::{Clock, SystemClock, SystemRandom};
use lakeport_types::{ClusterId, PlacementGroupId};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Shards of each placement group that show which of its positions a drive holds.
const SAMPLE: usize = 1_000;

pub(super) struct OpenNode {
    pub(super) opener: Opener,
    pub(super) cluster: ClusterId,
    pub(super) drives: Vec<(Layout, Arc<Drive>)>,
    pub(super) meta_dirs: Vec<PathBuf>,
}

impl OpenNode {
    /// Empty and missing paths are skipped, as by a server.
    pub(super) async fn open(node: &StoppedNode) -> Result<Self, Error> {
        crate::start::raise_file_limit();
        crate::private::restrict_new_files();
        let paths =
            expand_all(&node.drives).map_err(|error| Error::Invalid(format!("{error:#}")))?;
        let mut layouts = Vec::new();
        for path in paths {
            let layout = Layout::new(std::path::absolute(path).map_err(Error::failed)?);
            match layout.occupancy().map_err(|error| unusable(&layout, &error.into()))? {
                Occupancy::Ours => layouts.push(layout),
                _ => continue,
            }
        }
        let Some(first) = layouts.first() else {
            let message = format!("there is no drive of a store at {}", node.drives.join(" "));
            return Err(Error::refused(
                message,
                "mount this node's drives, and pass their local paths; if all drives of the store are lost, restore with --new-drives",
            ));
        };
        let opener = Opener::new(IoChoice::Auto, Arc::new(SystemRandom));
        let identity = opener.identify(first).await;
        let cluster = identity.map_err(|error| unusable(first, &error))?.cluster;
        let mut open =
            Self { opener, cluster, drives: Vec::new(), meta_dirs: node.meta_dirs.clone() };
        for layout in layouts {
            match open.opener.drive(&layout, cluster).await {
                Ok(drive) => open.drives.push((layout, drive)),
                Err(error) => {
                    open.close().await;
                    return Err(unusable(&layout, &error));
                }
            }
        }
        Ok(open)
    }

    pub(super) fn layouts(&self) -> impl Iterator<Item = &Layout> {
        self.drives.iter().map(|(layout, _)| layout)
    }

    pub(super) async fn survey(&self) -> Result<Survey, Error> {
        let mut drives = Vec::new();
        for (layout, drive) in &self.drives {
            drives
                .push(survey_drive(layout, drive).await.map_err(|error| unusable(layout, &error))?);
        }
        drives.sort_by_key(|drive| drive.id);
        let mut dirs = self.layouts().map(Layout::meta).chain(self.meta_dirs.iter().cloned());
        Ok(Survey {
            cluster: self.cluster,
            taken_ms: SystemClock::new().wall().0,
            has_metadata: dirs.any(|dir| may_hold_metadata(&dir)),
            drives,
            journal: None,
        })
    }

    /// The changes of access in the node's audit journal.
    pub(super) async fn journal(&self) -> Result<Journal, Error> {
        let homes: Vec<PathBuf> =
            self.layouts().map(Layout::home).chain(self.meta_dirs.clone()).collect();
        // All of it: revisions tell which changes a backup lacks, also if a clock was wrong.
        let read = tokio::task::spawn_blocking(move || lakeport_audit::read_changes(&homes, 0));
        let found = read.await.map_err(Error::failed)?;
        Ok(Journal::new(found.records, found.problems))
    }

    pub(super) async fn close(self) {
        for (_, drive) in self.drives {
            // The next start reads a little more then.
            let _ = drive.close().await;
        }
        let _ = tokio::task::spawn_blocking(crate::leave::close).await;
    }
}

async fn survey_drive(layout: &Layout, drive: &Drive) -> Result<SurveyedDrive> {
    drive.ready().await?;
    let mut groups: BTreeMap<u32, GroupOnDrive> = BTreeMap::new();
    for (group, epoch) in drive.epochs() {
        groups.entry(group.0).or_default().epoch = epoch;
    }
    for group in groups_with_shards(drive).await? {
        let found = groups.entry(group.0).or_default();
        let sample = drive.shards_of(group, None, SAMPLE).await;
        for (shard, stat) in sample.map_err(|answer| anyhow!("{answer}"))? {
            *found.shards.entry(shard.index).or_default() += 1;
            found.epoch = found.epoch.max(stat.place.group_epoch);
        }
    }
    let path = layout.mount.to_str().context("the path is not UTF-8")?;
    Ok(SurveyedDrive {
        id: drive.identity().drive,
        path: path.strip_suffix('/').unwrap_or(path).to_owned(),
        capacity_bytes: capacity(layout)?,
        groups,
    })
}

pub(super) async fn groups_with_shards(drive: &Drive) -> Result<Vec<PlacementGroupId>> {
    let mut groups = Vec::new();
    let mut from = Some(0);
    while let Some(first) = from {
        let found = drive.first_group(PlacementGroupId(first)).await;
        let found = found.map_err(|answer| anyhow!("{answer}"))?;
        groups.extend(found);
        from = found.and_then(|group| group.0.checked_add(1));
    }
    Ok(groups)
}

/// Also true for a folder that can't be read.
fn may_hold_metadata(dir: &Path) -> bool {
    let is_store =
        |entry: std::fs::DirEntry| entry.file_name().to_string_lossy().starts_with("store-");
    match std::fs::read_dir(dir) {
        Ok(mut entries) => entries.any(|entry| entry.map_or(true, is_store)),
        Err(error) => error.kind() != std::io::ErrorKind::NotFound,
    }
}

fn unusable(layout: &Layout, error: &anyhow::Error) -> Error {
    Error::refused(
        format!("{} can't be opened: {error:#}", layout.mount.display()),
        "stop the server and run this as its user; leave a broken drive out of the list",
    )
}
