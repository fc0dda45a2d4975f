use super::beginning::{RETRY, begin_log, end_beginning};
use super::boot;
use super::bootstrap::{addresses, first_members, identity_of, joined, rehearse};
use super::capacities::{self, Capacities};
use super::clock_watch::{self, ClockError};
use super::export::GroupExport;
use super::freshness::ControlFreshness;
use super::groups::Groups;
use super::identity::{Beginning, IdentityRow, NodeIdentity};
use super::readiness::Readiness;
use super::routing::Hints;
use super::steering::LedGroup;
use super::stored::decode_beginning;
use super::{adding, copies, incarnations, keeper, slow_log};
use crate::blocking::blocking;
use crate::error::Error;
use crate::fatal::FatalHook;
use crate::group::{GroupDeps, RaftGroup};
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

/// What a node is given.
#[derive(Clone)]
pub struct Deps {
    /// The node's metadata store, opened with [`crate::FAMILIES`].
    pub kv: Arc<dyn Kv>,
    pub clock: Arc<dyn Clock>,
    /// How peers are reached; [`crate::NoPeers`] on a single node.
    pub transport: Arc<dyn PeerTransport>,
    /// What peers reach: it gets the groups as they start.
    pub service: PeerService,
}

impl Deps {
    /// Of a node that has no peers.
    pub fn alone(kv: Arc<dyn Kv>, clock: Arc<dyn Clock>) -> Self {
        Self { kv, clock, transport: Arc::new(NoPeers), service: PeerService::default() }
    }
}

/// A cluster to be bootstrapped. Every node of it is given the same command, and does its own part: what is
/// done twice is done once.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// This node, one of [`Found::nodes`].
    pub node: NodeId,
    /// The first command of the control plane: cluster, nodes, drives, groups.
    pub command: Initialize,
}

/// A node with its groups.
pub struct ClusterNode {
    identity: NodeIdentity,
    groups: Arc<Groups>,
    service: PeerService,
    write_ids: Arc<WriteIds>,
    jobs: JobSet,
}

impl ClusterNode {
    /// Bootstraps a cluster in an empty metadata store and starts this node of it. With several nodes it
    /// returns when enough of them do the same.
    ///
    /// A bootstrap that was broken off is finished by the next [`ClusterNode::start`].
    ///
    /// # Durability
    /// On `Ok` the cluster exists: its first command is committed.
    ///
    /// # Errors
    /// [`Error::AlreadyBootstrapped`] when the store belongs to somebody, [`Error::BootstrapRefused`] when
    /// the command makes no sense; and as [`ClusterNode::start`].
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

    /// Makes an empty metadata store that of a node of a cluster about to be: [`ClusterNode::start`] does
    /// the rest. Blocks.
    ///
    /// # Durability
    /// On `Ok` the store belongs to the node.
    ///
    /// # Errors
    /// [`Error::AlreadyBootstrapped`], [`Error::BootstrapRefused`].
    pub fn prepare(bootstrap: Bootstrap, kv: &dyn Kv, clock: &dyn Clock) -> Result<(), Error> {
        if let Some(row) = IdentityRow::load(kv)? {
            let NodeIdentity { cluster, node } = row.identity;
            return Err(Error::AlreadyBootstrapped { cluster, node });
        }
        let row = identity_of(&bootstrap)?;
        rehearse(bootstrap.command, clock)?;
        row.store(kv)
    }

    /// Makes an empty metadata store that of a node that a cluster has taken in. `introduction` names the
    /// cluster, its nodes and its sealed keys: what the node needs until it has a copy of control state.
    /// Blocks.
    ///
    /// # Durability
    /// On `Ok` the store belongs to the node.
    ///
    /// # Errors
    /// [`Error::AlreadyBootstrapped`].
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

    /// Starts the node that the metadata store belongs to: opens and checks its groups, waits until
    /// they can be used, and begins a new incarnation.
    ///
    /// # Errors
    /// [`Error::NotBootstrapped`] for an empty store; [`Error::Amnesiac`], [`Error::Hole`] and
    /// [`Error::Damaged`] when the node must not take part; [`Error::StartTimeout`].
    pub fn start(settings: Settings, deps: Deps) -> BoxFuture<'static, Result<Arc<Self>, Error>> {
        Box::pin(async move {
            let Some(runtime) = settings.runtime.clone() else {
                return Self::start_here(settings, deps).await;
            };
            // What it starts stays there.
            let started = runtime.spawn(Self::start_here(settings, deps));
            match started.await.map_err(JoinError::try_into_panic) {
                Ok(started) => started,
                Err(Ok(panic)) => std::panic::resume_unwind(panic),
                // The runtime was told to end, and the process with it.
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
                started: tokio::time::Instant::now(),
            };
            let beginning = decode_beginning(&row)?;
            let is_bootstrapper = matches!(row.beginning, Beginning::Bootstrap(_));
            let (mut groups, mut map) = (HashMap::new(), None);
            // The control plane is the first of them.
            for (log, state) in opened.groups {
                if log.plane() == Plane::Control {
                    map = local_map(&state);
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
                deps: group_deps,
                kv: deps.kv.clone(),
                service: deps.service.clone(),
                fatal,
            });
            match beginning {
                Some(bootstrap) if is_bootstrapper => {
                    groups.finish_bootstrap(&row, bootstrap, &settings).await?;
                }
                _ => groups.elect().await?,
            }
            let level = map.map(|map| map.cluster.feature_level);
            let incarnation = groups.begin_incarnation(level, &settings).await?;
            if row.beginning != Beginning::Over {
                // A node without a vote gets its copy later than that, and would have forgotten everybody.
                groups.get_control_state(&settings).await?;
                end_beginning(&row, &*deps.kv)?;
            }
            tracing::debug!(
                cluster = %identity.cluster, node = %identity.node, incarnation, "node started"
            );
            let write_ids = WriteIds::new(groups.clone(), identity.node, incarnation);
            let jobs = start_jobs(&groups, &write_ids, &settings);
            Ok(Arc::new(Self { identity, groups, service: deps.service, write_ids, jobs }))
        })
    }

    /// The cluster this node belongs to.
    pub fn cluster(&self) -> ClusterId {
        self.identity.cluster
    }

    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// The number of this incarnation of the node: no other incarnation of any node has it.
    pub fn incarnation(&self) -> u64 {
        self.write_ids.incarnation()
    }

    /// The write ids of this incarnation.
    pub fn write_ids(&self) -> Arc<WriteIds> {
        self.write_ids.clone()
    }

    /// What the layers above use.
    pub fn client(&self) -> Arc<dyn MetadataClient> {
        self.groups.clone()
    }

    /// Whether this node leads a group now. Another one may lead it a moment later.
    pub fn leads(&self, plane: Plane) -> bool {
        self.groups.local(plane).is_some_and(|group| group.leads())
    }

    /// Who leads a group with a copy here, as far as this node knows.
    pub fn leader(&self, plane: Plane) -> Option<NodeId> {
        self.groups.local(plane).and_then(|group| group.leader())
    }

    /// The nodes that vote in the control plane, as far as this one knows.
    pub fn control_voters(&self) -> Vec<NodeId> {
        let control = self.groups.local(Plane::Control);
        control.map_or_else(Vec::new, |group| group.voters())
    }

    /// The groups that this node leads, as it sees them. Takes a second where some voter is behind.
    pub fn led_groups(&self) -> BoxFuture<'_, Vec<LedGroup>> {
        Box::pin(self.groups.led_groups())
    }

    /// Has another voter lead a group that this node leads.
    ///
    /// # Errors
    /// Why not, for people; nothing was changed then.
    pub fn hand_on(&self, plane: Plane, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.groups.hand_on(plane, to))
    }

    /// Gives the vote that a node has in the control plane to another one. This node has to lead it.
    ///
    /// # Errors
    /// Why not, for people.
    pub fn exchange_vote(&self, from: NodeId, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.groups.exchange_vote(from, to))
    }

    /// Hands the groups led here to other nodes that vote in them, as far as there are any: before a
    /// stop, so that nobody waits for an election.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.groups.hand_over())
    }

    /// Tells the cluster that this node is about to stop, so that no write waits for it. Does nothing where
    /// that is known, or where no other node is up; gives up after two seconds.
    pub fn say_farewell(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.groups.say_farewell())
    }

    /// Freezes this node's copy of a group, with everything acknowledged before the call. `None` if it has no such copy.
    ///
    /// # Errors
    /// The group is unavailable, or can't be read.
    pub fn export(
        &self,
        plane: Plane,
    ) -> BoxFuture<'_, Result<Option<GroupExport>, MetadataError>> {
        Box::pin(self.groups.export(plane))
    }

    /// The index groups placed here.
    pub fn index_groups(&self) -> Vec<IndexGroupId> {
        self.groups.index_groups()
    }

    /// How this node is, for health checks. Asks nobody.
    pub fn readiness(&self) -> Readiness {
        self.groups.readiness()
    }

    /// Stops the groups and waits until everything is flushed. Proposals under way end with an
    /// unknown outcome.
    ///
    /// # Durability
    /// Nothing depends on it: what was acknowledged is durable all the time.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.jobs.abort();
            // All of them first: one that fails because another one has stopped is no failure.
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

/// What a node does for its groups all the time.
fn start_jobs(groups: &Arc<Groups>, write_ids: &Arc<WriteIds>, settings: &Settings) -> JobSet {
    let mut jobs = settings.runner.job_set();
    jobs.spawn("node-liveness", groups, keeper::run);
    jobs.spawn("lost-node-cleanup", groups, incarnations::run);
    // Only a start of the process cleans up a replica that is half opened or half removed.
    jobs.spawn_essential("index-replicas", |job| copies::run(groups.clone(), job));
    jobs.spawn("clock-check", groups, clock_watch::run);
    jobs.spawn("slow-log-check", groups, slow_log::run);
    jobs.spawn("metadata-capacity", groups, capacities::run);
    let epochs = (groups.clone(), write_ids.clone(), settings.renew_interval);
    jobs.spawn("write-epochs", &epochs, keep_write_ids);
    jobs.spawn("control-refresh", &groups.control, ControlFreshness::run);
    jobs
}

/// The first membership of a group that the node may have to make: at the bootstrap, or when the group was added.
fn members_to_begin(
    plane: Plane,
    node: NodeId,
    bootstrap: Option<&Initialize>,
    map: Option<&ClusterMap>,
) -> Option<BTreeMap<u64, PeerNode>> {
    let bootstrapped = bootstrap.and_then(|bootstrap| first_members(plane, node.0, bootstrap));
    bootstrapped.or_else(|| adding::first_members(plane, node, map?))
}

/// The cluster map as this node last knew it.
fn local_map(control: &GroupState) -> Option<Arc<ClusterMap>> {
    let (rows, index) = control.indexed_view().ok()?;
    ControlView::new(rows, index).ok()?.map().ok()?
}

/// Where the other nodes were when this one last heard of them.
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

/// Ends what earlier lives of this node have left open, and renews the write epochs from time to
/// time.
async fn keep_write_ids(
    (groups, write_ids, interval): (Arc<Groups>, Arc<WriteIds>, Duration),
    job: Job,
) {
    // Also in groups without a copy here: this node writes to all of them.
    let mut pending = loop {
        match groups.all_index_groups().await {
            Ok(all) => break all,
            Err(e) => tracing::debug!(error = %e, "the index groups are not known yet"),
        }
        tokio::time::sleep(RETRY).await;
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
