//! Looks after the drives of this node: those that vanish are let go of, those that return are
//! opened, and the control plane is told how they are, when it is not what the map says.
//!
//! A drive that is not here, or does not answer, is *down*: its bytes are expected back, and writes
//! go on without it. One that failed is down too; only an operator gives bytes up.

use crate::cluster::Links;
use crate::drive_set::{DriveSet, Looked, Unserved, describe};
use crate::health::NodeHealth;
use lakeport_drive::DriveState;
use lakeport_env::DriveCall;
use lakeport_heal::Healer;
use lakeport_jobs::{Job, JobSet};
use lakeport_kv::MirroredKv;
use lakeport_metadata::control::limits::LABEL_BYTES_MAX;
use lakeport_metadata::control::{ClusterMap, Drive, basis_revision};
use lakeport_metadata::{Freshness, MetadataClient};
use lakeport_proto::control::{self, SetDriveState, command};
use lakeport_shard::{ClusterShards, ShardStore};
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the drives are compared with the map.
const EVERY: Duration = Duration::from_millis(500);
/// How often it is looked for drives that are new on the map, of any node. Nobody can write to one, or fill it,
/// who does not know which node has it.
const TELL_EVERY: Duration = Duration::from_millis(200);
/// A look at the paths that takes longer is not waited for: a drive hangs.
const LOOK_LIMIT: Duration = Duration::from_secs(2);
/// How often a drive that is being opened is checked for the result.
const OPEN_POLL: Duration = Duration::from_millis(20);
/// A drive that owes an answer for this long is down until it answers; before that it is slow. The
/// kernel gives a disk 30 s for one command.
const HANGS_AFTER: Duration = Duration::from_secs(30);
/// Rounds between two attempts to open what could not be opened.
const ROUNDS_PER_ATTEMPT: u64 = 4;
/// Rounds between two starts of a drive that must rebuild its extent map, which reads much of the drive.
const ROUNDS_PER_START: u64 = 40;

/// Drives that came back.
#[derive(Default)]
struct Returning {
    opening: BTreeMap<PathBuf, DriveCall<anyhow::Result<Unserved>>>,
    /// The error that was logged last for each path.
    logged: BTreeMap<PathBuf, String>,
}

/// What the watch looks at and whom it tells.
pub(crate) struct Watch {
    pub(crate) node: NodeId,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) health: Arc<NodeHealth>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) healer: Healer,
    /// In a cluster: who must know where drives are, and who is a member.
    pub(crate) cluster: Option<(Arc<Links>, Arc<ClusterShards>)>,
}

impl Watch {
    /// Starts the watch. Where drives are is told by a job of its own: it must not wait for one that is slow to say
    /// how it is.
    pub(crate) fn start(self, jobs: &mut JobSet) {
        let damage = crate::damage_watch::DamageWatch {
            kv: Arc::clone(&self.kv),
            shards: Arc::clone(self.drives.shards()),
            healer: self.healer.clone(),
            health: Arc::clone(&self.health),
        };
        damage.start(jobs);
        let watch = Arc::new(self);
        jobs.spawn("drive-watch", &watch, Self::keep_looking);
        jobs.spawn("drive-map", &watch, Self::keep_telling);
    }

    async fn keep_looking(self: Arc<Self>, job: Job) {
        let mut returning = Returning::default();
        let mut down = BTreeSet::new();
        for round in 0..=u64::MAX {
            job.round(async {
                let drives = Arc::clone(&self.drives);
                let look = tokio::task::spawn_blocking(move || drives.look());
                let looked = match tokio::time::timeout(LOOK_LIMIT, look).await {
                    Ok(looked) => looked,
                    Err(_) => {
                        tracing::warn!(
                            "checking the drive paths timed out: a drive may be hanging"
                        );
                        Ok(Looked::default())
                    }
                };
                let nothing = Looked::default();
                let found = looked.as_ref().unwrap_or(&nothing);
                self.let_go(found);
                let view = self.metadata.control(Freshness::Confirmed).await?;
                if let Some(map) = view.map()? {
                    self.health.set_map(Arc::clone(&map));
                    self.tell(&map);
                    if has_returned(&map, &mut down) {
                        self.healer.drive_came_back();
                    }
                    if round.is_multiple_of(ROUNDS_PER_START) {
                        self.drives.let_go_to_reopen();
                    }
                    if round.is_multiple_of(ROUNDS_PER_ATTEMPT) {
                        self.look_at_all(&map);
                        self.open(found, &map, &mut returning).await;
                    }
                    self.let_go_of_strangers(&map).await;
                    self.compare(&map).await;
                }
                Ok(looked.map(drop)?)
            })
            .await;
            job.pause(EVERY).await;
        }
    }

    /// Says where drives are as soon as the map does.
    async fn keep_telling(self: Arc<Self>, job: Job) {
        let mut told = None;
        loop {
            job.round_after(TELL_EVERY, async {
                let view = self.metadata.control(Freshness::Confirmed).await?;
                if let Some(map) = view.map()?
                    && told.replace(map.revision) != Some(map.revision)
                {
                    self.tell(&map);
                }
                Ok(())
            })
            .await;
        }
    }

    fn tell(&self, map: &Arc<ClusterMap>) {
        let Some((links, shards)) = &self.cluster else {
            return;
        };
        links.set_map(Arc::clone(map));
        if shards.set_drive_nodes(places(map)) {
            // One that is new may have taken the place of a lost one: all nodes fill it together.
            self.healer.drive_was_replaced();
        }
    }

    /// From now on looks at the paths of all drives that this node should have: one that was added while it ran may not
    /// be named in its command line.
    fn look_at_all(&self, map: &ClusterMap) {
        let own = map.drives.values().filter(|d| d.node == self.node && !d.is_gone());
        self.drives.watch_recorded(&own.map(|d| (d.id, Path::new(&d.label))).collect());
    }

    fn let_go(&self, looked: &Looked) {
        for drive in &looked.gone {
            tracing::error!(
                %drive,
                "the drive's directory is missing or was replaced (unmounted?); the drive is offline until it \
                 returns"
            );
            self.drives.let_go(*drive);
        }
        if !looked.gone.is_empty() {
            // A copy of the metadata may have gone with it.
            self.kv.look_now();
        }
    }

    /// Opens drives that came back. One that takes long is left to a later round.
    async fn open(&self, looked: &Looked, map: &ClusterMap, returning: &mut Returning) {
        let Ok(_guard) = self.drives.guard.try_lock() else {
            return;
        };
        let Returning { opening, logged } = returning;
        for layout in &looked.found {
            let call = opening.entry(layout.mount.clone());
            call.or_insert_with(|| self.drives.start_opening(layout));
        }
        let until = Instant::now() + LOOK_LIMIT;
        while !opening.is_empty() && Instant::now() < until {
            tokio::time::sleep(OPEN_POLL).await;
            opening.retain(|mount, call| {
                let Some(opened) = call.poll() else {
                    return true;
                };
                let path = mount.display();
                let is_ours = |id: DriveId| is_served(id, self.node, map);
                let opened = opened.unwrap_or_else(|error| Err(error.into()));
                match opened.and_then(|opened| self.drives.serve_if(opened, is_ours)) {
                    Ok(Some(drive)) => {
                        tracing::info!(%drive, %path, "drive is back");
                        logged.remove(mount);
                        self.kv.look_now();
                        self.healer.drive_came_back();
                    }
                    Ok(None) => {
                        tracing::error!(%path, "ignoring a drive that does not belong to this node")
                    }
                    Err(error) => {
                        let text = format!("{error:#}");
                        if logged.insert(mount.clone(), text.clone()).as_ref() != Some(&text) {
                            tracing::error!(%path, error = text, "could not open the drive");
                        }
                    }
                }
                false
            });
        }
    }

    /// Drives that were opened before the map was known, and are not on it: formatted by a
    /// replacement that was cut off, or replaced by others and brought back.
    async fn let_go_of_strangers(&self, map: &ClusterMap) {
        let Ok(_guard) = self.drives.guard.try_lock() else {
            return;
        };
        let strangers = |map: &ClusterMap| {
            let here = self.drives.shards().drives().into_iter();
            let here = here.map(|status| status.drive);
            here.filter(|drive| !is_served(*drive, self.node, map)).collect::<Vec<_>>()
        };
        if strangers(map).is_empty() {
            return;
        }
        // One that was just made part of the store is not on the map of a moment ago.
        let Ok(view) = self.metadata.control(Freshness::Linearizable).await else {
            return;
        };
        let Ok(Some(map)) = view.map() else { return };
        for drive in strangers(&map) {
            tracing::error!(%drive, "ignoring a drive that does not belong to this node");
            self.drives.let_go(drive);
        }
    }

    async fn compare(&self, map: &ClusterMap) {
        let here = self.drives.shards().drives();
        for drive in map.drives.values().filter(|d| d.node == self.node) {
            let found = here.iter().find(|s| s.drive == drive.id).map(|s| &s.state);
            let why_closed = || self.drives.why_closed(Path::new(&drive.label));
            let Some((state, mut reason)) = wanted(drive, found, why_closed) else {
                continue;
            };
            reason.truncate(reason.floor_char_boundary(LABEL_BYTES_MAX));
            tracing::warn!(drive = %drive.id, path = %drive.label, ?state, %reason, "drive state changed");
            let change = command::Kind::SetDriveState(SetDriveState {
                drive_id: bytes::Bytes::copy_from_slice(drive.id.0.as_bytes()),
                state: state.into(),
                reason,
                based_on: basis_revision(drive.revision),
            });
            if let Err(error) = self.metadata.propose_control(change).await {
                tracing::warn!(%error, "could not record the drive's state");
            }
        }
    }
}

/// Whether a drive of any node is back since the last look, which left in `down` those that were not there. What
/// it missed is owed by the index groups, and each of them is looked after by another node.
fn has_returned(map: &ClusterMap, down: &mut BTreeSet<DriveId>) -> bool {
    let drives = map.drives.keys().copied();
    let now = drives.filter(|drive| map.is_known_down(*drive)).collect();
    let before = std::mem::replace(down, now);
    before.iter().any(|drive| !map.is_known_down(*drive))
}

/// Which node has each drive.
pub(crate) fn places(map: &ClusterMap) -> HashMap<DriveId, NodeId> {
    let drives = map.drives.values();
    let drives = drives.filter(|d| !d.is_gone());
    drives.map(|d| (d.id, d.node)).collect()
}

/// Whether the map gives a drive to this node.
fn is_served(id: DriveId, node: NodeId, map: &ClusterMap) -> bool {
    let drive = map.drives.get(&id);
    drive.is_some_and(|d| d.node == node && !d.is_gone())
}

/// The state the map should show, when it shows another.
fn wanted(
    drive: &Drive,
    found: Option<&DriveState>,
    why_closed: impl FnOnce() -> String,
) -> Option<(control::DriveState, String)> {
    use control::DriveState as DriveStateRow;
    // What an operator decided stays.
    if !matches!(drive.state, DriveStateRow::DriveOk | DriveStateRow::DriveDown) {
        return None;
    }
    let (state, reason) = match found {
        Some(DriveState::Ok | DriveState::Full) => (DriveStateRow::DriveOk, String::new()),
        Some(DriveState::Starting) => return None,
        Some(DriveState::Slow { waiting }) if *waiting < HANGS_AFTER => return None,
        Some(other) => (DriveStateRow::DriveDown, describe(other)),
        None => (DriveStateRow::DriveDown, why_closed()),
    };
    (state != drive.state).then_some((state, reason))
}
