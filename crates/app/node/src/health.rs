//! How this node is, for probes: from what it knows, asking nobody. Only whether it may be stopped is
//! asked of the others too.

use crate::cluster::{Leaders, not_ready};
use crate::drive_set::describe;
use crate::health_cache::{HealthCache, Known};
use crate::held::Held;
use crate::job_health::JobHealth;
use async_trait::async_trait;
use futures::FutureExt;
use lakeport_admin::rebuild::replacement_advice;
use lakeport_admin::{
    Behind, Disks, GroupStatuses, HealBacklog, HealthSummary, RecoveredVoters, StateSummary,
    Suspicion, against_stopping, against_stopping_zone,
};
use lakeport_cluster::{ClusterNode, Readiness};
use lakeport_diagnostics::Warning;
use lakeport_drive::DriveState;
use lakeport_gateway::{Health, HealthReport};
use lakeport_jobs::{Failure, Job, JobSet, Runner};
use lakeport_kms::Kms;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, WITNESS_POOL};
use lakeport_object::Engine;
use lakeport_proto::control;
use lakeport_rpc::Peers;
use lakeport_shard::{DriveStatus, ShardStore};
use lakeport_types::{DriveId, NodeId, Zone};
use parking_lot::{Mutex, RwLock};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a probe waits to hear whether this node may be stopped: as long as an election.
const STOPPING_LIMIT: Duration = Duration::from_secs(5);

/// How often it is asked how the groups of the metadata stand, and which writes lack shards, for so many nodes. Where
/// there are more they ask less often, so that nobody gets more than some questions a second.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// A node that starts learns in a moment whom to ask.
const MAP_EVERY: Duration = Duration::from_millis(50);
const LOOKED_AT: usize = 50;

pub(crate) struct NodeHealth {
    node: Arc<ClusterNode>,
    /// In a cluster: the other nodes.
    peers: Option<Arc<Peers>>,
    shards: Arc<dyn ShardStore>,
    map: RwLock<Option<Arc<ClusterMap>>>,
    /// Writes that lack shards.
    backlog: RwLock<Held<HealBacklog>>,
    leaders: Arc<Leaders>,
    /// Votes that don't count now.
    behind: RwLock<Held<Behind>>,
    recovered_voters: RwLock<RecoveredVoters>,
    health_cache: HealthCache,
    /// The states of the shared tables, with the revision of control state that they are from.
    table_states: Mutex<(u64, Arc<StateSummary>)>,
    draining: AtomicBool,
    pub(crate) jobs: JobHealth,
    pub(crate) rebuilds: crate::auto_rebuild::Notices,
    pub(crate) backup_notices: Arc<RwLock<Vec<String>>>,
    /// Set while the latest backup has failed.
    pub(crate) backup_problem: Arc<RwLock<Option<String>>>,
    pub(crate) mirror_problems: RwLock<Vec<String>>,
    pub(crate) layout_notices: Arc<RwLock<Vec<String>>>,
    suggestions: RwLock<Vec<Warning>>,
    pub(crate) window_notices: RwLock<Vec<String>>,
    pub(crate) space_notice: RwLock<Option<String>>,
    pub(crate) replication_notices: RwLock<Vec<String>>,
    kms: Arc<Kms>,
}

impl NodeHealth {
    pub(crate) fn new(
        node: Arc<ClusterNode>,
        peers: Option<Arc<Peers>>,
        shards: Arc<dyn ShardStore>,
        runner: Runner,
        kms: Arc<Kms>,
    ) -> Arc<Self> {
        let leaders = Leaders::new(Arc::clone(&node), peers.clone());
        Arc::new(Self {
            jobs: JobHealth::new(node.node(), runner),
            rebuilds: Default::default(),
            backup_notices: Arc::default(),
            backup_problem: Arc::default(),
            mirror_problems: RwLock::default(),
            layout_notices: Arc::default(),
            suggestions: RwLock::default(),
            window_notices: RwLock::default(),
            space_notice: RwLock::default(),
            replication_notices: RwLock::default(),
            kms,
            node,
            peers,
            shards,
            map: RwLock::new(None),
            backlog: RwLock::default(),
            leaders,
            behind: RwLock::default(),
            recovered_voters: RwLock::default(),
            health_cache: HealthCache::default(),
            table_states: Mutex::default(),
            draining: AtomicBool::new(false),
        })
    }

    /// The newest cluster map, told by the drive watch.
    pub(crate) fn set_map(&self, map: Arc<ClusterMap>) {
        *self.map.write() = Some(map);
    }

    /// The confirmed map, or the drive watch's if that would take waiting. The watch polls, so it may not have seen what
    /// an operator has just changed through this node. `None` until its first round.
    pub(crate) fn current_map(&self) -> Option<Arc<ClusterMap>> {
        let watched = self.map.read().clone()?;
        let metadata = self.node.client();
        let view = metadata.control(Freshness::Confirmed).now_or_never();
        Some(view.and_then(|view| view.ok()?.map().ok()?).unwrap_or(watched))
    }

    /// The states of the shared tables. They are the last known ones while control state is not confirmed.
    pub(crate) fn table_states(&self) -> Arc<StateSummary> {
        let metadata = self.node.client();
        let view = metadata.control(Freshness::Confirmed).now_or_never().and_then(Result::ok);
        let mut known = self.table_states.lock();
        if let Some(view) = view.filter(|view| view.revision() > known.0)
            && let Ok(states) = StateSummary::of(&view)
        {
            *known = (view.revision(), Arc::new(states));
        }
        Arc::clone(&known.1)
    }

    pub(crate) fn leaders(&self) -> &Arc<Leaders> {
        &self.leaders
    }

    /// Starts the jobs that collect from other nodes what reports need.
    pub(crate) fn start(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.spawn("heal-backlog-watch", self, |health, job| async move {
            loop {
                job.round(health.watch_backlog()).await;
                job.pause(health.until_next_look()).await;
            }
        });
        jobs.spawn("suggestions", self, |health, job| async move {
            loop {
                job.round(health.update_suggestions()).await;
                job.pause(health.until_next_look()).await;
            }
        });
        jobs.spawn("voter-watch", self, Self::watch_votes);
        if let Some(peers) = &self.peers {
            let state = (Arc::clone(self), Arc::clone(peers));
            jobs.spawn("job-status", &state, |(health, peers), job| async move {
                loop {
                    let map = health.known_map().await;
                    job.round(health.jobs.collect(&peers, &map).map(Ok)).await;
                    job.pause(health.until_next_look()).await;
                }
            });
        }
    }

    fn notices(&self) -> Vec<String> {
        [
            self.rebuilds.all(),
            self.table_states().notices(),
            self.layout_notices.read().clone(),
            self.backup_notices.read().clone(),
            Vec::from_iter(self.space_notice.read().clone()),
            self.window_notices.read().clone(),
            self.replication_notices.read().clone(),
            self.suggestions.read().iter().map(Warning::to_string).collect(),
        ]
        .concat()
    }

    async fn update_suggestions(&self) -> Result<(), Failure> {
        let view = self.node.client().control(Freshness::Confirmed).await?;
        let mut suggestions = crate::suggestions::suggestions(&view)?;
        let mixed = view
            .map()?
            .and_then(|map| crate::hardware::mixed_media_notice(&self.shards.drives(), &map));
        if let Some(notice) =
            mixed.as_ref().filter(|notice| !self.suggestions.read().contains(notice))
        {
            tracing::warn!("{notice}");
        }
        suggestions.extend(mixed);
        *self.suggestions.write() = suggestions;
        Ok(())
    }

    /// Asks each index group which writes lack shards, so that health promises no more than these can lose.
    async fn watch_backlog(&self) -> Result<(), Failure> {
        let metadata = self.node.client();
        let backlog = async {
            let map = metadata.control(Freshness::Confirmed).await?.map()?;
            let map = map.ok_or("the cluster is not initialised yet")?;
            Ok::<_, Failure>(HealBacklog::ask(&*metadata, &map).await?)
        };
        let backlog = backlog.await;
        self.backlog.write().learn(backlog.as_ref().ok().cloned());
        backlog.map(drop)
    }

    /// Asks again and again which votes count.
    async fn watch_votes(self: Arc<Self>, job: Job) {
        loop {
            let map = self.known_map().await;
            job.round(async {
                let statuses = self.look_at_votes(&map).await;
                // Where a leader says nothing, nobody knows whether another voter can be spared.
                let unknown = statuses.unknown(&map, &self.node.control_voters());
                let behind = unknown.is_empty().then(|| statuses.behind());
                self.behind.write().learn(behind);
                *self.recovered_voters.write() = statuses.recovered_voters(&map);
                Ok(())
            })
            .await;
            job.pause(self.until_next_look()).await;
        }
    }

    /// Waits until the drive watch has set a map.
    async fn known_map(&self) -> Arc<ClusterMap> {
        loop {
            let map = self.map.read().clone();
            match map {
                Some(map) => return map,
                None => tokio::time::sleep(MAP_EVERY).await,
            }
        }
    }

    /// How long to wait before other nodes are asked again.
    pub(crate) fn until_next_look(&self) -> Duration {
        let n_nodes = self.map.read().as_ref().map_or(0, |map| map.nodes.len());
        let rounds = u32::try_from(1 + n_nodes / LOOKED_AT).unwrap_or(u32::MAX);
        LOOK_EVERY.saturating_mul(rounds)
    }

    async fn look_at_votes(&self, map: &ClusterMap) -> GroupStatuses {
        let voters = self.node.control_voters();
        GroupStatuses::ask(&*self.leaders, map, &voters).await
    }

    /// The writes that lack shards, if that is known.
    pub(crate) fn heal_backlog(&self) -> Option<HealBacklog> {
        let backlog = self.backlog.read().get().cloned()?;
        Some(backlog.with_unchecked(unchecked(&self.shards.drives())))
    }

    /// From now on `ready` says no: balancers go elsewhere while open requests end.
    pub(crate) fn drain(&self) {
        self.draining.store(true, Ordering::Relaxed);
    }

    /// What works.
    fn summary(&self, map: &ClusterMap, drives: &[DriveStatus]) -> HealthSummary {
        let backlog = self.backlog.read().get().cloned();
        let known = Known {
            control_voters: self.node.control_voters(),
            behind: self.behind.read().get().cloned(),
            recovered_voters: self.recovered_voters.read().clone(),
            usable: usable(drives, map),
            backlog: backlog.map(|backlog| backlog.with_unchecked(unchecked(drives))),
            disks: disks(drives, map),
        };
        publish_drives(drives, &known, map);
        self.health_cache.of(map, known)
    }

    /// A warning if drives share a disk.
    pub(crate) fn disk_warning(&self) -> Option<Warning> {
        crate::hardware::sharing_warning(&self.shards.drives())
    }

    /// What says of a node whether it is suspect.
    pub(crate) fn suspicion(self: &Arc<Self>) -> Suspicion {
        let health = Arc::clone(self);
        Arc::new(move |node| health.is_suspect(node))
    }

    /// Whether nothing is heard of a node here that was asked something.
    fn is_suspect(&self, node: NodeId) -> bool {
        let peers = self.peers.as_ref();
        peers.is_some_and(|peers| peers.is_silent(node))
    }

    /// Nodes that are up by the map and say nothing to this one, in an operator's words.
    fn suspects(&self, map: &ClusterMap) -> Vec<String> {
        let up = map.nodes.values();
        let up = up.filter(|node| node.state == control::NodeState::NodeUp);
        let suspects = up.filter(|node| self.is_suspect(node.id));
        let suspects = suspects.map(|node| {
            let id = node.id;
            let address = &node.api_address;
            format!("node {id} ({address}) is suspect: it does not respond to this node")
        });
        suspects.collect()
    }

    /// What stands against stopping a zone, or else this node.
    async fn against(&self, zone: Option<Zone>) -> Vec<String> {
        let Some(map) = self.current_map() else {
            return vec!["the cluster map is not loaded yet".to_owned()];
        };
        let looked = async {
            let (not_ready, statuses, _) = tokio::join!(
                self.others_not_ready(zone),
                self.look_at_votes(&map),
                self.shards.refresh()
            );
            if !not_ready.is_empty() {
                return not_ready;
            }
            let voters = self.node.control_voters();
            let metadata = self.node.client();
            let drives = self.shards.drives();
            let usable = &usable(&drives, &map) - &unchecked(&drives);
            let me = self.node.node();
            let behind = statuses.behind();
            let mut reasons = match zone {
                Some(zone) => {
                    against_stopping_zone(zone, metadata.as_ref(), &voters, behind, usable).await
                }
                None => against_stopping(me, metadata.as_ref(), &voters, behind, usable).await,
            };
            if reasons.is_empty() && self.needs_room_of(zone, &map, &drives) {
                reasons
                    .push("writes would fail, because too many other drives are full".to_owned());
            }
            let unknown = statuses.unknown(&map, &voters);
            if reasons.is_empty() && !unknown.is_empty() {
                let unknown: Vec<String> = unknown.iter().map(ToString::to_string).collect();
                reasons.push(format!("no leader reports the state of {}", unknown.join(", ")));
            }
            reasons
        };
        let looked = tokio::time::timeout(STOPPING_LIMIT, looked).await;
        looked.unwrap_or_else(|_| vec!["the other nodes did not respond in time".to_owned()])
    }

    /// Whether writes succeed now, but would fail for full drives without a zone, or else without this node.
    fn needs_room_of(&self, zone: Option<Zone>, map: &ClusterMap, drives: &[DriveStatus]) -> bool {
        let takes_writes = |map: &ClusterMap| Engine::has_drives_for_writes(map, &*self.shards);
        if !drives.iter().any(|d| matches!(d.state, DriveState::Full)) || !takes_writes(map) {
            return false;
        }
        let mut left = map.clone();
        for node in left.nodes.values_mut() {
            if zone.map_or(node.id == self.node.node(), |zone| node.zone == zone) {
                node.state = control::NodeState::NodeDown;
            }
        }
        !takes_writes(&left)
    }

    /// Nodes outside `zone` that should serve and do not. One that was just stopped is still up on the map.
    async fn others_not_ready(&self, zone: Option<Zone>) -> Vec<String> {
        let map = self.current_map();
        let (Some(peers), Some(map)) = (&self.peers, map) else {
            return Vec::new();
        };
        let others = map
            .nodes
            .values()
            .filter(|node| node.state == control::NodeState::NodeUp && node.id != self.node.node());
        let others = others.filter(|node| Some(node.zone) != zone);
        not_ready(peers, others.map(|node| node.id)).await
    }
}

/// Drives that answer, as the shard store sees them now. It may take seconds to see that a node has gone, and the map may
/// know that before.
fn usable(drives: &[DriveStatus], map: &ClusterMap) -> BTreeSet<DriveId> {
    let usable = drives.iter().filter(|d| {
        let answers =
            matches!(d.state, DriveState::Ok | DriveState::Full | DriveState::Slow { .. });
        answers && !map.is_known_down(d.drive)
    });
    usable.map(|drive| drive.drive).collect()
}

/// Drives that may have lost shards which the heal backlog does not list yet.
fn unchecked(drives: &[DriveStatus]) -> BTreeSet<DriveId> {
    let unchecked = drives.iter().filter(|drive| drive.unchecked);
    unchecked.map(|drive| drive.drive).collect()
}

/// What the drives and the metadata copies are stored on.
fn disks(drives: &[DriveStatus], map: &ClusterMap) -> Disks {
    let mut disks = Disks::default();
    for status in drives {
        let (Some(hardware), Some(drive)) = (&status.hardware, map.drives.get(&status.drive))
        else {
            continue;
        };
        disks.of_drives.insert(drive.id, hardware.disks.clone());
        if !hardware.metadata_disks.is_empty() {
            let copies = hardware.metadata_disks.clone();
            disks.of_metadata.insert(drive.node, copies);
        }
    }
    disks
}

/// Sets the gauges of capacity, which count each file system once, and of damage.
fn publish_drives(drives: &[DriveStatus], known: &Known, map: &ClusterMap) {
    let mut file_systems: BTreeMap<String, (u64, u64)> = BTreeMap::new();
    for status in drives.iter().filter(|s| known.usable.contains(&s.drive)) {
        let drive = map.drives.get(&status.drive);
        let Some(drive) = drive.filter(|drive| drive.pool != WITNESS_POOL) else {
            continue;
        };
        let raw = drive.capacity_bytes;
        let name = status.hardware.as_ref().map(|on| on.file_system.clone());
        let name = name.unwrap_or_else(|| status.drive.to_string());
        let space = file_systems.entry(name).or_default();
        *space = (space.0.max(raw), space.1.max(status.free_bytes));
    }
    let raw: u64 = file_systems.values().map(|space| space.0).sum();
    let free: u64 = file_systems.values().map(|space| space.1).sum();
    metrics::gauge!("lakeport_cluster_raw_bytes").set(raw as f64);
    metrics::gauge!("lakeport_cluster_free_bytes").set(free as f64);
    metrics::gauge!("lakeport_cluster_unchecked_drives").set(unchecked(drives).len() as f64);
    let n_groups = known.backlog.as_ref().map(HealBacklog::n_groups);
    metrics::gauge!("lakeport_heal_backlog_groups").set(n_groups.map_or(-1.0, |n| n as f64));
}

/// Nodes that are down, in an operator's words.
fn silent_nodes(map: &ClusterMap) -> impl Iterator<Item = String> {
    let nodes = map.nodes.values();
    let down = nodes.filter(|node| node.state == control::NodeState::NodeDown);
    down.map(|node| {
        let how = if node.lost { "was declared lost" } else { "is down" };
        format!("node {} ({}) {how}", node.id, node.api_address)
    })
}

/// Describes a drive that has a status other than ok. A failed one is also named by its node and path.
fn drive_problem(status: &DriveStatus, map: Option<&ClusterMap>) -> String {
    let id = status.drive;
    let text = format!("drive {id} is {}", describe(&status.state));
    match (&status.state, map.and_then(|map| map.drives.get(&id))) {
        (DriveState::Failed { .. }, Some(drive)) => {
            format!("{text} ({} of node {}); {}", drive.label, drive.node, replacement_advice(id))
        }
        _ => text,
    }
}

/// Drives that are down although their nodes are up, but for `known` ones: of a drive that its node has lost nobody else
/// tells.
fn lost_drives(map: &ClusterMap, known: &BTreeSet<DriveId>) -> Vec<String> {
    let is_up = |node| {
        let node = map.nodes.get(&node);
        node.is_some_and(|node| node.state == control::NodeState::NodeUp)
    };
    let drives = map.drives.values();
    let lost = drives.filter(|drive| {
        let is_down = drive.state == control::DriveState::DriveDown;
        is_down && is_up(drive.node) && !known.contains(&drive.id)
    });
    let lost = lost.map(|drive| {
        let text =
            format!("drive {} of node {} is down: {}", drive.label, drive.node, drive.reason);
        format!("{}; {}", text.trim_end_matches(": "), replacement_advice(drive.id))
    });
    lost.collect()
}

#[async_trait]
impl Health for NodeHealth {
    fn report(&self) -> HealthReport {
        let readiness = self.node.readiness();
        let drives = self.shards.drives();
        let map = self.current_map();
        let summary = map.as_ref().map(|map| self.summary(map, &drives));
        let is_known = summary.is_some();
        let summary = summary.unwrap_or_default();
        // Nobody can read without it, and what was known of the others is old.
        let is_confirmed = readiness.control_age.is_some_and(|age| age < Readiness::AGE_MAX);
        let left = summary.left.filter(|_| is_confirmed);
        let disks_left = left.and(summary.disks_left);
        let draining = self.draining.load(Ordering::Relaxed);
        let me = self.node.node();
        let is_emptied = map.as_ref().is_some_and(|map| map.has_given_all(me));
        let mut reasons = Vec::new();
        if draining {
            reasons.push("the node is stopping".to_owned());
        }
        if is_emptied {
            reasons.push("the node is drained and about to be removed".to_owned());
        }
        if let Some(fatal) = &readiness.fatal {
            reasons.push(fatal.clone());
        } else if let Some(error) = readiness.clock_error {
            let seconds = error.as_secs();
            reasons.push(format!("this node's clock is off by {seconds} s"));
        } else if !readiness.ready {
            reasons.push("control state is not confirmed".to_owned());
        }
        if readiness.clock_error.is_none() {
            reasons.extend(readiness.clock_paused.map(|why| why.to_string()));
        }
        for drive in &drives {
            if !matches!(drive.state, DriveState::Ok) {
                reasons.push(drive_problem(drive, map.as_deref()));
            }
        }
        reasons.extend(map.iter().flat_map(|map| silent_nodes(map)));
        reasons.extend(map.iter().flat_map(|map| self.suspects(map)));
        let known: BTreeSet<DriveId> = drives.iter().map(|drive| drive.drive).collect();
        reasons.extend(map.iter().flat_map(|map| lost_drives(map, &known)));
        reasons.extend(summary.problems);
        reasons.extend(readiness.write_problems);
        let has_drives = |map: &ClusterMap| Engine::has_drives_for_writes(map, &*self.shards);
        let has_drives = map.as_deref().is_some_and(has_drives);
        if summary.is_available && !has_drives {
            reasons.push("writes fail: too many drives are full or do not respond".to_owned());
        }
        reasons.extend(self.kms.problems());
        reasons.extend(self.backup_problem.read().clone());
        reasons.extend(self.table_states().problems());
        reasons.extend(self.mirror_problems.read().clone());
        reasons.extend(self.jobs.problems());
        for (kind, n) in [
            ("drive", left.map(|t| t.drives)),
            ("disk", disks_left),
            ("node", left.map(|t| t.nodes)),
        ] {
            metrics::gauge!("lakeport_cluster_failures_tolerated", "kind" => kind, "mode" => "read")
                .set(n.map_or(-1.0, f64::from));
        }
        HealthReport {
            // What no node can read is no reason to ask none of them for the rest.
            ready: readiness.ready && !draining && !is_emptied && is_known && !summary.is_cut_off,
            cluster_ok: readiness.ready
                && summary.is_available
                && readiness.takes_writes
                && has_drives,
            reasons,
            notices: self.notices(),
            clock_paused: readiness.clock_paused.is_some(),
            can_lose_drives: left.map(|t| u32::from(t.drives)),
            can_lose_disks: disks_left.map(u32::from),
            can_lose_nodes: left.map(|t| u32::from(t.nodes)),
            zones: summary.zones.map(|zones| zones.if_known(left.is_some())),
            control_age_ms: readiness
                .control_age
                .and_then(|age| u64::try_from(age.as_millis()).ok()),
        }
    }

    fn background_jobs(&self) -> Value {
        json!(self.jobs.all())
    }

    async fn against_stopping(&self) -> Vec<String> {
        if self.draining.load(Ordering::Relaxed) {
            return vec!["the node is already stopping".to_owned()];
        }
        self.against(None).await
    }

    async fn against_stopping_zone(&self, name: &str) -> Vec<String> {
        let map = self.current_map();
        let is_used = |zone: &Zone| {
            !zone.is_none() && map.as_ref().is_none_or(|map| map.zones().contains_key(zone))
        };
        match name.parse::<Zone>().ok().filter(is_used) {
            Some(zone) => self.against(Some(zone)).await,
            None => vec![format!("no node is in zone '{name}'")],
        }
    }
}
