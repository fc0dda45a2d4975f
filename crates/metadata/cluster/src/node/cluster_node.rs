use super::beginning::{RETRY, begin_log, end_beginning};
use super::boot;
use super::bootstrap::{addresses, dry_run, first_members, identity_of, joined};
use super::capacities::{self, Capacities};
use super::clock_watch::{self, ClockError};
use super::export::GroupExport;
use super::floor::outdated_nodes;
use super::freshness::ControlFreshness;
use super::groups::Groups;
use super::identity::{Beginning, IdentityRow, NodeIdentity};
use super::readiness::Readiness;
use super::routing::Hints;
use super::steering::LedGroup;
use super::stored::decode_beginning;
use super::{adding, copies, incarnations, reconciler, slow_log};
use crate::blocking::blocking;
use crate::error::Error;
use crate::fatal::FatalHook;
use crate::group::{GroupDeps, RaftGroup, Witnesses};
use crate::network::{NoPeers, PeerService, PeerTransport};
use crate::settings::Settings;
use crate::state::GroupState;
use crate::types::PeerNode;
use futures::future::BoxFuture;
use lakeport_env::Clock;
use lakeport_jobs::{Job, JobSet};
use lakeport_kv::Kv;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_metadata::{ClockGuard, MetadataClient, MetadataError, Plane, WriteIds};
use lakeport_proto::control::Initialize;
use lakeport_types::{ClusterId, IndexGroupId, NodeId};
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinError;

#[derive(Clone)]
pub struct Deps {
    /// The node's metadata store, opened with [`crate::FAMILIES`].
    pub kv: Arc<dyn Kv>,
    pub clock: Arc<dyn Clock>,
    /// The transport to other nodes, which is [`crate::NoPeers`] on a single node.
    pub transport: Arc<dyn PeerTransport>,
    /// The service that other nodes call. Each group is added to it when it starts.
    pub service: PeerService,
}

impl Deps {
    /// Returns the dependencies of a node without peers.
    pub fn alone(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>) -> Self {
        Self { kv, clock, transport: Arc::new(NoPeers), service: PeerService::default() }
    }
}

/// The parameters of a bootstrap. Every initial node is given the same command and does its own
/// part, and steps that several nodes repeat take effect only once.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// This node, which must be one of [`Initialize::nodes`].
    pub node: NodeId,
    /// The first command of the control plane, which lists the nodes, drives and groups.
    pub command: Initialize,
}

pub struct ClusterNode {
    identity: NodeIdentity,
    groups: Arc<Groups>,
    service: PeerService,
    write_ids: Arc<WriteIds>,
    jobs: JobSet,
}

impl ClusterNode {
    /// Bootstraps a cluster in an empty metadata store and starts this node. With several nodes, it
    /// returns when enough of them have done the same.
    ///
    /// The next [`ClusterNode::start`] completes an interrupted bootstrap.
    ///
    /// # Durability
    /// On `Ok` the cluster's first command is committed.
    ///
    /// # Errors
    /// [`Error::AlreadyBootstrapped`] if the store belongs to a node, [`Error::BootstrapRefused`]
    /// if the command is invalid, and the errors of [`ClusterNode::start`].
    pub fn initialize(
        bootstrap: Bootstrap,
        settings: Settings,
        deps: Deps,
    ) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            Self::prepare(bootstrap, &*deps.kv, &*deps.clock)?;
            Self::start(settings, deps).await
        })
    }

    /// Assigns an empty metadata store to a node of a new cluster. [`ClusterNode::start`] completes
    /// the bootstrap. Blocks.
    ///
    /// # Durability
    /// On `Ok` the store belongs to the node.
    pub fn prepare(bootstrap: Bootstrap, kv: &dyn Kv, clock: &dyn Clock) -> Result<(), Error> {
        if let Some(row) = IdentityRow::load(kv)? {
            let NodeIdentity { cluster, node } = row.identity;
            return Err(Error::AlreadyBootstrapped { cluster, node });
        }
        let row = identity_of(&bootstrap)?;
        dry_run(bootstrap.command, clock)?;
        row.store(kv)
    }

    /// Assigns an empty metadata store to a node that a cluster has admitted. `introduction` holds
    /// the cluster's id, nodes and sealed keys, which the node needs until it has a replica of the
    /// control state. Blocks.
    ///
    /// # Durability
    /// On `Ok` the store belongs to the node.
    pub fn join(
        identity: NodeIdentity,
        introduction: &Initialize,
        kv: &dyn Kv,
    ) -> Result<(), Error> {
        if let Some(row) = IdentityRow::load(kv)? {
            let NodeIdentity { cluster, node } = row.identity;
            return Err(Error::AlreadyBootstrapped { cluster, node });
        }
        joined(identity, introduction).store(kv)
    }

    /// Starts the node that owns the metadata store. This opens and checks its groups, waits until
    /// they are usable, starts a new incarnation, and raises an older store to the oldest supported
    /// feature level.
    ///
    /// # Errors
    /// [`Error::NotBootstrapped`] for an empty store, and [`Error::StartTimeout`]. After
    /// [`Error::Amnesiac`], [`Error::Hole`] or [`Error::Damaged`], the node must not take part in
    /// the cluster.
    pub fn start(settings: Settings, deps: Deps) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            let Some(runtime) = settings.runtime.clone() else {
                return Self::start_here(settings, deps).await;
            };
            // The tasks that the start spawns stay on that runtime.
            let started = runtime.spawn(Self::start_here(settings, deps));
            match started.await.map_err(JoinError::try_into_panic) {
                Ok(started) => started,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime is shutting down, and so is the process.
                Err(Err(_)) => std::future::pending().await,
            }
        })
    }

    fn start_here(settings: Settings, deps: Deps) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            let row = IdentityRow::load(&*deps.kv)?.ok_or(Error::NotBootstrapped)?;
            let identity = row.identity;
            let fatal = FatalHook::new(settings.on_fatal.clone());
            let opened =
                blocking(|| boot::open(identity, &row.groups, &deps.kv, &settings, &fatal))?;
            let group_deps = GroupDeps {
                clock_guard: ClockGuard::new(deps.clock.clone(), opened.last_stamp()),
                node: identity.node,
                writer: opened.writer.clone(),
                transport: deps.transport.clone(),
                clock: deps.clock.clone(),
                fatal: fatal.clone(),
                settings: settings.clone(),
                started: settings.runner.origin(),
                witnesses: Witnesses::default(),
            };
            let beginning = decode_beginning(&row)?;
            let is_bootstrapper = matches!(row.beginning, Beginning::Bootstrap(_));
            let mut groups = HashMap::new();
            let mut map = None;
            // The control plane comes first, so the map is available for the index groups.
            for (log, state) in opened.groups {
                if log.plane() == Plane::Control {
                    map = local_map(&state).inspect(|map| group_deps.witnesses.update(map));
                    // This must precede the start of the groups, which send entries at once.
                    deps.transport
                        .set_outdated(map.as_deref().map(outdated_nodes).unwrap_or_default());
                }
                let bootstrap = beginning.as_ref().filter(|_| is_bootstrapper);
                let members =
                    members_to_begin(log.plane(), identity.node, bootstrap, map.as_deref());
                if let Some(members) = members {
                    begin_log(&log, &state, identity.node, members, &*deps.kv)?;
                }
                let group = Arc::new(RaftGroup::start(log, state, &group_deps).await?);
                deps.service.add(group.clone());
                groups.insert(group.plane(), group);
            }
            let control = groups.get(&Plane::Control).cloned();
            let control = control.ok_or(Error::NotBootstrapped)?;
            let known = known_addresses(&control, beginning.as_ref());
            let first_contacts = known.keys().copied().collect();
            deps.transport.set_addresses(known);
            let control = ControlFreshness::new(control, &group_deps);
            let groups = Arc::new(Groups {
                running: RwLock::new(groups),
                control,
                node: identity.node,
                read_timeout: settings.read_timeout,
                propose_timeout: settings.propose_timeout,
                transport: deps.transport.clone(),
                hints: Hints::default(),
                clock_error: ClockError::default(),
                capacities: Capacities::default(),
                first_contacts,
                hedges: tokio::sync::Semaphore::new(super::client::HEDGES_MAX),
                leader_lookups: tokio::sync::Semaphore::new(super::client::LEADER_LOOKUPS_MAX),
                n_spread_lookups: 0.into(),
                deps: group_deps,
                kv: deps.kv.clone(),
                service: deps.service.clone(),
                fatal,
            });
            if let Some(bootstrap) = beginning.filter(|_| is_bootstrapper) {
                groups.finish_bootstrap(&row, bootstrap, &settings).await?;
            }
            let level = map.map(|map| map.cluster.feature_level);
            let incarnation = groups.begin_incarnation(level, &settings).await?;
            if row.beginning != Beginning::Over {
                // A non-voter receives its replica later. If the join data were dropped before
                // that, a restart would leave the node without any peer's address.
                groups.get_control_state(&settings).await?;
                end_beginning(&row, &*deps.kv)?;
            }
            groups.reach_oldest_level(&settings).await?;
            tracing::debug!(
                cluster = %identity.cluster, node = %identity.node, incarnation, "node started"
            );
            let write_ids = WriteIds::new(groups.clone(), identity.node, incarnation);
            let jobs = start_jobs(&groups, &write_ids, &settings);
            Ok(Arc::new(Self { identity, groups, service: deps.service, write_ids, jobs }))
        })
    }

    /// Removes all entries that are committed by now from this node's Raft logs. A node that is down then needs snapshots.
    pub async fn purge_logs(&self) -> Result<(), String> {
        let groups = self.groups.all();
        let purges: Vec<_> = groups
            .iter()
            .map(|group| group.purge_log(std::time::Duration::from_secs(30)))
            .collect();
        if futures::future::try_join_all(purges)
            .await
            .map_err(|error| error.to_string())?
            .contains(&false)
        {
            Err("a node that is catching up still needs the Raft log".to_owned())
        } else {
            Ok(())
        }
    }

    pub fn cluster(&self) -> ClusterId {
        self.identity.cluster
    }

    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Returns this incarnation's number, which is unique across all nodes and starts.
    pub fn incarnation(&self) -> u64 {
        self.write_ids.incarnation()
    }

    pub fn write_ids(&self) -> Arc<WriteIds> {
        self.write_ids.clone()
    }

    pub fn client(&self) -> Arc<dyn MetadataClient> {
        self.groups.clone()
    }

    /// Whether this node leads the group. The answer may be outdated at once.
    pub fn leads(&self, plane: Plane) -> bool {
        self.groups.local(plane).is_some_and(|group| group.leads())
    }

    /// Whether this node runs the background jobs of the group's leader. A witness does not.
    pub fn runs_jobs_of(&self, plane: Plane) -> bool {
        self.job_runner(plane) == Some(self.node())
    }

    /// Returns the node that runs those jobs, for a group that has a replica on this node.
    pub fn job_runner(&self, plane: Plane) -> Option<NodeId> {
        self.groups.local(plane).and_then(|group| group.job_runner())
    }

    /// Returns the last known leader of a group that has a replica on this node.
    pub fn leader(&self, plane: Plane) -> Option<NodeId> {
        self.groups.local(plane).and_then(|group| group.leader())
    }

    /// Returns the voters of the control plane, as the local replica knows them.
    pub fn control_voters(&self) -> Vec<NodeId> {
        let control = self.groups.local(Plane::Control);
        control.map_or_else(Vec::new, |group| group.voters())
    }

    /// Returns the status of the groups that this node leads. Takes a second if a voter is behind.
    pub fn led_groups(&self) -> BoxFuture<'_, Vec<LedGroup>> {
        Box::pin(self.groups.led_groups())
    }

    /// Transfers the leadership of a group from this node to another voter. An error is a message
    /// for the operator, and means that nothing was changed.
    pub fn hand_on(&self, plane: Plane, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.groups.hand_on(plane, to))
    }

    /// Replaces the control plane's voter `from` with `to`. This node must be the leader. An error
    /// is a message for the operator.
    pub fn exchange_vote(&self, from: NodeId, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.groups.exchange_vote(from, to))
    }

    /// Transfers every group that this node leads to another voter, if it has one. Call this before
    /// a shutdown, so that no request has to wait for an election.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.groups.hand_over())
    }

    /// Tells the cluster that this node is about to stop, so that no write waits for it. Does
    /// nothing if it is already recorded as down or no other node is up. Times out after two
    /// seconds.
    pub fn announce_shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.groups.announce_shutdown())
    }

    /// Takes a snapshot of the local replica of a group, with everything acknowledged before the
    /// call. Returns `None` if this node has no such replica.
    pub fn export(
        &self,
        plane: Plane,
    ) -> BoxFuture<'_, Result<Option<GroupExport>, MetadataError>> {
        Box::pin(self.groups.export(plane))
    }

    /// Keeps new commands of the groups that this node leads in their queues, until
    /// [`Self::resume_writes`] or for at most `limit`. Returns when those in flight are applied. It is
    /// best effort, since leaders change: [`GroupExport::applied_index`] tells whether a group was at rest.
    pub fn pause_writes(&self, limit: std::time::Duration) -> BoxFuture<'_, ()> {
        Box::pin(self.groups.pause_writes(limit))
    }

    pub fn resume_writes(&self) {
        self.groups.resume_writes();
    }

    pub fn index_groups(&self) -> Vec<IndexGroupId> {
        self.groups.index_groups()
    }

    /// Returns this node's state for health checks, without contacting other nodes.
    pub fn readiness(&self) -> Readiness {
        self.groups.readiness()
    }

    /// Stops the groups and waits until everything is flushed. Proposals in flight end with an
    /// unknown outcome.
    ///
    /// # Durability
    /// Acknowledged writes are durable whether or not this is called.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.jobs.abort();
            // All groups are marked first, so that an error caused by another group's shutdown is
            // not reported as a failure.
            let running = self.groups.all();
            for group in &running {
                group.begin_shutdown();
            }
            let writer = &self.groups.deps.writer;
            writer.stop_waiting();
            self.service.clear();
            for group in running {
                group.shutdown().await;
            }
            if let Err(e) = writer.end().await {
                tracing::warn!(error = %e, "failed to flush the Raft log at shutdown");
            }
        })
    }
}

fn start_jobs(groups: &Arc<Groups>, write_ids: &Arc<WriteIds>, settings: &Settings) -> JobSet {
    let mut jobs = settings.runner.job_set();
    jobs.spawn("node-liveness", groups, reconciler::run);
    jobs.spawn("lost-node-cleanup", groups, incarnations::run);
    // Only a restart of the process cleans up a half-opened or half-removed replica.
    jobs.spawn_essential("index-replicas", |job| copies::run(groups.clone(), job));
    jobs.spawn("clock-check", groups, clock_watch::run);
    jobs.spawn("slow-log-check", groups, slow_log::run);
    jobs.spawn("metadata-capacity", groups, capacities::run);
    let epochs = (groups.clone(), write_ids.clone(), settings.renew_interval);
    jobs.spawn("write-epochs", &epochs, |(groups, write_ids, interval), job| {
        maintain_write_ids(groups, write_ids, interval, job)
    });
    jobs.spawn("control-refresh", &groups.control, ControlFreshness::run);
    jobs
}

/// Returns the initial membership that this node may have to write for a group, which comes from
/// the bootstrap or from the map row of an added group.
fn members_to_begin(
    plane: Plane,
    node: NodeId,
    bootstrap: Option<&Initialize>,
    map: Option<&ClusterMap>,
) -> Option<BTreeMap<u64, PeerNode>> {
    let bootstrapped = bootstrap.and_then(|bootstrap| first_members(plane, node.0, bootstrap));
    bootstrapped.or_else(|| adding::first_members(plane, node, map?))
}

/// Returns the cluster map of the local replica, which may be stale.
pub(super) fn local_map(control: &GroupState) -> Option<Arc<ClusterMap>> {
    let (rows, index) = control.indexed_view().ok()?;
    ControlView::new(rows, index).ok()?.map().ok()?
}

/// Returns the last known addresses of the nodes.
fn known_addresses(
    control: &RaftGroup,
    beginning: Option<&Initialize>,
) -> BTreeMap<NodeId, String> {
    let mut known = beginning.map(addresses).unwrap_or_default();
    let view = control.indexed_view().ok();
    let view = view.and_then(|(rows, index)| ControlView::new(rows, index).ok());
    if let Some(Ok(Some(map))) = view.map(|view| view.map()) {
        let nodes = map.nodes.values();
        known.extend(nodes.map(|node| (node.id, node.cluster_address.clone())));
    }
    known
}

/// Closes this node's earlier incarnations, and periodically renews the write epochs.
async fn maintain_write_ids(
    groups: Arc<Groups>,
    write_ids: Arc<WriteIds>,
    interval: Duration,
    job: Job,
) {
    // This includes groups without a local replica, because this node writes to all of them.
    let mut retries = RETRY.start();
    let mut pending = loop {
        match groups.all_index_groups().await {
            Ok(all) => break all,
            Err(e) => tracing::debug!(error = %e, "the index groups are not known yet"),
        }
        retries.wait().await;
    };
    loop {
        let mut left = Vec::new();
        for group in pending {
            if let Err(e) = write_ids.end_earlier_incarnations(group).await {
                tracing::warn!(%group, error = %e, "failed to close this node's earlier incarnations");
                left.push(group);
            }
        }
        pending = left;
        job.round_after(interval, async { Ok(write_ids.renew_all().await?) }).await;
    }
}
