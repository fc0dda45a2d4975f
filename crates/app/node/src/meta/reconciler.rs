//! Keeps as many metadata copies as the node needs, on drives that are healthy and stay, and reports them to the control
//! plane. The mirror does the copying and deleting.

use super::devices::devices_of;
use super::plan::{Held, Site, choose, needed, stays};
use super::store::{clear_metadata, sets_on};
use crate::drive_set::DriveSet;
use crate::layout::Layout;
use crate::setup::{Setup, Store};
use crate::store::Opener;
use anyhow::{Context, Result};
use bytes::Bytes;
use lakeport_drive::DriveState;
use lakeport_jobs::{Failure, JobSet, Runner};
use lakeport_kv::{CopyReport, CopyState, MirrorReport, MirroredKv};
use lakeport_kv_rocksdb::RocksKv;
use lakeport_metadata::control::{ClusterMap, MetadataCopies};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{self, SetMetadataCopies, command, outcome};
use lakeport_shard::ShardStore;
use lakeport_types::{DriveId, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const EVERY: Duration = Duration::from_millis(500);
/// How long a few file operations, or one command, are waited for. What takes longer is retried in a later round.
const STEP_LIMIT: Duration = Duration::from_secs(3);
/// A drive on which a copy has failed gets no new one for this long.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// Reconciles the metadata copies of one node with the cluster map.
pub(crate) struct MetaReconciler {
    node: NodeId,
    incarnation: u64,
    metadata: Arc<dyn MetadataClient>,
    kv: Arc<MirroredKv>,
    drives: Arc<DriveSet>,
    opener: Opener,
    /// `--meta-dir`: with any, no copy is put on the drives.
    named: Vec<PathBuf>,
    allow_folders: bool,
    /// Drives on the command line are preferred, because the next start finds only those.
    listed: Vec<PathBuf>,
    /// The last map known, and the copies needed under it. Copies are also rebuilt while there is no quorum.
    known: Option<(Arc<ClusterMap>, usize)>,
    /// Open drives that the mirror keeps a witness on.
    adopted: BTreeSet<DriveId>,
    failed_at: BTreeMap<DriveId, Instant>,
}

struct OwnDrive {
    id: DriveId,
    layout: Layout,
    stays: bool,
    is_healthy: bool,
    free_bytes: u64,
}

impl MetaReconciler {
    pub(crate) fn new(setup: &Setup<'_>, store: &Store) -> Self {
        let listed = store.drives.layouts().into_iter();
        Self {
            node: store.node.node(),
            incarnation: store.node.incarnation(),
            metadata: store.node.client(),
            kv: Arc::clone(&store.kv),
            drives: Arc::clone(&store.drives),
            opener: setup.opener.clone(),
            named: setup.args.meta_dir.clone(),
            allow_folders: setup.choices.allow_folders,
            listed: listed.map(|layout| layout.mount).collect(),
            known: None,
            adopted: BTreeSet::new(),
            failed_at: BTreeMap::new(),
        }
    }

    /// Runs one round, and then starts the job.
    pub(crate) async fn start(mut self, runner: &Runner) -> JobSet {
        // The job repeats a round that fails, and reports it.
        let _ = self.step(Freshness::Linearizable).await;
        // It outlives a restart: the map that it knows may be the only one while there is no quorum.
        let reconciler = Arc::new(tokio::sync::Mutex::new(self));
        let mut jobs = runner.job_set();
        jobs.every("metadata-copies", EVERY, &reconciler, |reconciler| async move {
            reconciler.lock().await.step(Freshness::Confirmed).await
        });
        jobs
    }

    async fn step(&mut self, freshness: Freshness) -> Result<(), Failure> {
        self.follow_map(freshness).await;
        let kv = Arc::clone(&self.kv);
        let report = tokio::task::spawn_blocking(move || kv.report()).await?;
        let (map, needed) = self.known.clone().ok_or("the cluster map is not known yet")?;
        let drives = self.own_drives(&map);
        self.adopt_all(&drives, &report).await;
        if self.named.is_empty() {
            self.keep_on_drives(&map, needed, drives, &report).await
        } else {
            self.report_named(&map, &report).await
        }
        Ok(())
    }

    async fn follow_map(&mut self, freshness: Freshness) {
        let view = tokio::time::timeout(STEP_LIMIT, self.metadata.control(freshness)).await;
        if let Ok(Ok(view)) = view
            && let Ok(Some(map)) = view.map()
            && (self.known.as_ref()).is_none_or(|(known, _)| known.revision != map.revision)
        {
            let needed = needed(&map, self.node);
            self.known = Some((map, needed));
        }
    }

    fn own_drives(&self, map: &ClusterMap) -> Vec<OwnDrive> {
        let statuses = self.drives.shards().drives();
        let open = self.drives.open_drives().into_iter();
        let own = open.filter_map(|(id, layout)| {
            let row = map.drives.get(&id).filter(|row| row.node == self.node)?;
            let status = statuses.iter().find(|status| status.drive == id)?;
            Some(OwnDrive {
                id,
                layout,
                stays: stays(row, map),
                is_healthy: matches!(status.state, DriveState::Ok),
                free_bytes: status.free_bytes,
            })
        });
        own.collect()
    }

    /// Introduces drives to the mirror that were added, attached or remounted.
    async fn adopt_all(&mut self, drives: &[OwnDrive], report: &MirrorReport) {
        self.adopted.retain(|id| drives.iter().any(|d| d.id == *id));
        for drive in drives {
            if !drive.is_healthy || self.adopted.contains(&drive.id) || self.has_failed(drive.id) {
                continue;
            }
            let kv = self.kv.clone();
            let layout = drive.layout.clone();
            let set = report.set.clone();
            let is_known = !self.named.is_empty() || copy_on(report, &layout).is_some();
            let location = self.opener.copy_location(layout.meta());
            let adopted = on_drive(move || {
                // The map gives the drive to this node, so another store on it is that of a former owner.
                if sets_on(&layout).any(|found| found != set) {
                    clear_metadata(&layout)?;
                }
                make_inside(&layout.witness())?;
                kv.add_witness(RocksKv::witness_location(layout.witness()))?;
                if !is_known && layout.meta().exists() {
                    kv.set_location(location, false)?;
                }
                Ok(())
            });
            match adopted.await {
                Ok(()) => {
                    self.adopted.insert(drive.id);
                }
                Err(error) => self.fail(drive, &error),
            }
        }
    }

    async fn keep_on_drives(
        &mut self,
        map: &ClusterMap,
        needed: usize,
        mut drives: Vec<OwnDrive>,
        report: &MirrorReport,
    ) {
        drives.sort_by_key(|drive| {
            let is_unlisted = !self.listed.contains(&drive.layout.mount);
            let failed_at = self.failed_at.get(&drive.id).copied();
            (failed_at, is_unlisted, Reverse(drive.free_bytes))
        });
        let copies = drives.iter().map(|drive| copy_on(report, &drive.layout));
        let mut copies: Vec<Option<&CopyReport>> = copies.collect();
        let both = drives.iter().zip(&copies);
        let mut sites: Vec<Site> = both.map(|(drive, copy)| self.site(drive, *copy)).collect();
        // Copies whose drives are not open come last.
        for copy in &report.copies {
            if !copies.contains(&Some(copy)) {
                copies.push(Some(copy));
                sites.push(Site {
                    held: held(Some(copy), false),
                    may_keep: false,
                    may_take: false,
                });
            }
        }
        let wanted = choose(needed, &sites);
        for (n, drive) in drives.iter().enumerate() {
            let is_new = matches!(sites[n].held, Held::Nothing | Held::Broken);
            if wanted[n] && is_new && sites[n].may_take {
                self.add_copy(drive).await;
            }
        }

        // A live copy is retired only once the control plane no longer counts on it.
        let kept = |n: &usize| wanted[*n] && sites[*n].held == Held::Live;
        let on_drives = (0..drives.len()).filter(kept).map(|n| drives[n].id);
        let on_drives: BTreeSet<DriveId> = on_drives.collect();
        let is_elsewhere = on_drives.is_empty() && (0..sites.len()).any(|n| kept(&n));
        let is_reported = self.report(map, on_drives, usize::from(is_elsewhere)).await;
        for (n, copy) in copies.into_iter().enumerate() {
            let is_surplus = !wanted[n] && (is_reported || sites[n].held != Held::Live);
            if let Some(copy) = copy.filter(|copy| copy.is_wanted && is_surplus) {
                let location = self.opener.copy_location(PathBuf::from(&copy.location));
                // The location is known, so this can't fail.
                let _ = self.kv.set_location(location, false);
            }
        }
    }

    fn site(&mut self, drive: &OwnDrive, copy: Option<&CopyReport>) -> Site {
        use CopyState::{Damaged, Lost, Refused};
        let state = copy.filter(|copy| copy.is_wanted).map(|copy| &copy.state);
        if matches!(state, Some(Lost { .. } | Damaged { .. } | Refused { .. })) {
            self.failed_at.insert(drive.id, Instant::now());
        }
        let is_ready = self.adopted.contains(&drive.id) && !self.has_failed(drive.id);
        Site {
            held: held(copy, drive.is_healthy),
            may_keep: drive.stays,
            may_take: drive.stays && drive.is_healthy && is_ready,
        }
    }

    async fn add_copy(&mut self, drive: &OwnDrive) {
        let kv = Arc::clone(&self.kv);
        let dir = drive.layout.meta();
        let location = self.opener.copy_location(dir.clone());
        let added = on_drive(move || {
            make_inside(&dir)?;
            Ok(kv.set_location(location, true)?)
        });
        if let Err(error) = added.await {
            self.fail(drive, &error);
        }
    }

    async fn report_named(&self, map: &ClusterMap, report: &MirrorReport) {
        // No drive watch covers these directories.
        self.kv.look_now();
        let live = report.copies.iter();
        let live = live.filter(|copy| held(Some(copy), true) == Held::Live);
        let dirs: Vec<PathBuf> = live.map(|copy| PathBuf::from(&copy.location)).collect();
        let drives = self.drives.open_drives();
        let allow_folders = self.allow_folders;
        let devices = on_drive(move || {
            let disks = crate::hardware::disks_of(&dirs);
            Ok((devices_of(&dirs, &drives, allow_folders), disks))
        });
        if let Ok(((on_drives, n_elsewhere), disks)) = devices.await {
            let shards = self.drives.shards();
            for drive in shards.drives().iter().filter_map(|s| shards.drive(s.drive)) {
                drive.set_metadata_disks(&disks);
            }
            self.report(map, on_drives, n_elsewhere).await;
        }
    }

    /// Tells the control plane where the copies are. Returns whether it counts on no others.
    async fn report(
        &self,
        map: &ClusterMap,
        drives: BTreeSet<DriveId>,
        n_elsewhere: usize,
    ) -> bool {
        let copies = MetadataCopies {
            drives: drives.into_iter().collect(),
            n_elsewhere: u32::try_from(n_elsewhere).unwrap_or(0),
            is_fixed: !self.named.is_empty(),
        };
        let node = map.nodes.get(&self.node);
        let reported = node.and_then(|node| node.metadata_copies.as_ref());
        if reported == Some(&copies) {
            return true;
        }
        let bytes = |drive: &DriveId| Bytes::copy_from_slice(drive.0.as_bytes());
        let command = command::Kind::SetMetadataCopies(SetMetadataCopies {
            node_id: self.node.0,
            incarnation: self.incarnation,
            copies: Some(control::MetadataCopies {
                drive_ids: copies.drives.iter().map(bytes).collect(),
                n_elsewhere: copies.n_elsewhere,
                is_fixed: copies.is_fixed,
            }),
        });
        let proposed = tokio::time::timeout(STEP_LIMIT, self.metadata.propose_control(command));
        matches!(proposed.await, Ok(Ok(outcome::Kind::Done(_))))
    }

    fn has_failed(&self, drive: DriveId) -> bool {
        let failed_at = self.failed_at.get(&drive);
        failed_at.is_some_and(|at| at.elapsed() < RETRY_AFTER)
    }

    fn fail(&mut self, drive: &OwnDrive, error: &anyhow::Error) {
        let path = drive.layout.mount.display();
        let error = format!("{error:#}");
        tracing::warn!(%path, error, "can't use this drive for metadata");
        self.failed_at.insert(drive.id, Instant::now());
    }
}

fn copy_on<'a>(report: &'a MirrorReport, layout: &Layout) -> Option<&'a CopyReport> {
    let dir = layout.meta().display().to_string();
    report.copies.iter().find(|copy| copy.location == dir)
}

fn held(copy: Option<&CopyReport>, is_healthy: bool) -> Held {
    let Some(copy) = copy.filter(|copy| copy.is_wanted) else {
        return Held::Nothing;
    };
    match &copy.state {
        state if state.is_live() && copy.is_in_place => Held::Live,
        CopyState::Blank | CopyState::Stale { .. } | CopyState::Filling if is_healthy => {
            Held::Building
        }
        _ => Held::Broken,
    }
}

/// Creates a directory on a drive, but never its parent: that is missing when the drive is unmounted.
fn make_inside(dir: &Path) -> std::io::Result<()> {
    match std::fs::create_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::AlreadyExists => Ok(()),
        made => made.and_then(|()| std::fs::File::open(dir.join(".."))?.sync_all()),
    }
}

/// Runs file operations on a drive that may hang.
async fn on_drive<T: Send + 'static>(
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let done = tokio::time::timeout(STEP_LIMIT, tokio::task::spawn_blocking(work)).await;
    done.context("the drive does not respond")??
}
