//! The job of automatic rebuilds. The control leader observes, decides and acts; the other nodes copy its notices for health.

use crate::cluster::{reached_by, reached_from_here, rebuild_notices_on};
use crate::health::NodeHealth;
use futures::future::join_all;
use lakeport_admin::DriveSpace;
use lakeport_admin::rebuild::{
    Decision, Facts, Probes, Rules, Timers, Wait, decide, given_up_notices,
};
use lakeport_audit::Audit;
use lakeport_cluster::ClusterNode;
use lakeport_drive::DriveState;
use lakeport_gateway::Gateway;
use lakeport_jobs::{Failure, Gauges, Job, JobSet};
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, Plane};
use lakeport_proto::control::{DriveState as MapState, NodeState};
use lakeport_rpc::Peers;
use lakeport_shard::ShardStore;
use lakeport_types::NodeId;
use parking_lot::RwLock;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The pause between two rounds.
const EVERY: Duration = Duration::from_secs(2);
/// After a decision, which may have planned rebuilds, the job also pauses for this many times as long as it took.
const REST_FACTOR: u32 = 10;
/// The longest such pause.
const REST_MAX: Duration = Duration::from_secs(20);

/// What health says of automatic rebuilds.
#[derive(Default)]
pub(crate) struct Notices {
    /// From this node's control state.
    local: RwLock<Vec<String>>,
    /// From the leader's last decision.
    pub(crate) outages: RwLock<Vec<String>>,
}

impl Notices {
    pub(crate) fn all(&self) -> Vec<String> {
        let mut all = self.local.read().clone();
        all.extend(self.outages.read().iter().cloned());
        all
    }
}

pub(crate) struct AutoRebuild {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) peers: Option<Arc<Peers>>,
    pub(crate) shards: Arc<dyn ShardStore>,
    pub(crate) health: Arc<NodeHealth>,
    pub(crate) gateway: Arc<Gateway>,
    pub(crate) audit: Audit,
}

/// What this node has observed since it became the leader.
#[derive(Default)]
struct Observed {
    timers: Timers,
    /// The end of the previous round's observation, unless that round failed before it.
    at: Option<Instant>,
    rest: Duration,
    /// The reasons of the last decision.
    waits: Vec<Wait>,
}

impl AutoRebuild {
    pub(crate) fn start(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.spawn("auto-rebuild", self, Self::run);
    }

    async fn run(self: Arc<Self>, job: Job) {
        let mut observed = Observed::default();
        loop {
            job.round(Box::pin(self.round(&mut observed))).await;
            let node = Arc::clone(&self.node);
            job.report_while(waiting(&observed.waits), move || node.leads(Plane::Control));
            job.pause(EVERY + std::mem::take(&mut observed.rest)).await;
        }
    }

    async fn round(&self, observed: &mut Observed) -> Result<(), Failure> {
        let previous = observed.at.take();
        let leads = self.node.leads(Plane::Control);
        if !leads {
            *observed = Observed::default();
        }
        let (rules, map) = self.read(Freshness::Confirmed).await?;
        *self.health.rebuilds.local.write() = [rules.notices(), given_up_notices(&map)].concat();
        metrics::gauge!("lakeport_auto_rebuild_enabled").set(f64::from(rules.is_on()));
        metrics::gauge!("lakeport_auto_rebuild_holds").set(rules.n_holds() as f64);
        let mut drives = map.drives.values();
        let is_calm = drives.all(|drive| {
            let is_ok = drive.state == MapState::DriveOk && !map.is_known_down(drive.id);
            let is_waited_for = rules.is_on() && !drive.is_given_up() && !is_ok;
            !is_waited_for && !drive.is_given_up_automatically()
        });
        let notices = if is_calm {
            *observed = Observed::default();
            Vec::new()
        } else if leads {
            self.lead(&map, observed, previous).await?
        } else {
            self.ask_leader().await
        };
        *self.health.rebuilds.outages.write() = notices;
        Ok(())
    }

    async fn read(&self, freshness: Freshness) -> Result<(Rules, Arc<ClusterMap>), Failure> {
        let view = self.gateway.metadata().control(freshness).await?;
        let map = view.map()?.ok_or("the cluster is not bootstrapped yet")?;
        Ok((Rules::read(&view)?, map))
    }

    async fn ask_leader(&self) -> Vec<String> {
        let notices = match self.peers.as_ref().zip(self.node.leader(Plane::Control)) {
            Some((peers, leader)) => rebuild_notices_on(peers, leader).await.ok(),
            None => None,
        };
        let unknown = "the control leader has not reported on automatic rebuilds";
        notices.unwrap_or_else(|| vec![unknown.to_owned()])
    }

    /// Observes, decides and acts. Returns the notices.
    async fn lead(
        &self,
        earlier: &ClusterMap,
        observed: &mut Observed,
        previous: Option<Instant>,
    ) -> Result<Vec<String>, Failure> {
        let probes = self.probe(earlier).await;
        // After the probes, which take seconds: a hold or a return in that time counts.
        let (rules, map) = self.read(Freshness::Linearizable).await?;
        let responding = self.responding();
        let now = Instant::now();
        let step = previous.map_or(Duration::ZERO, |previous| now - previous);
        observed.timers.observe(&map, &responding, &probes, step);
        observed.at = Some(now);
        let backlog = self.health.heal_backlog();
        let timers = observed.timers.clone();
        let observed_map = Arc::clone(&map);
        let decision: Decision = tokio::task::spawn_blocking(move || {
            let facts = Facts {
                map: &observed_map,
                responding: &responding,
                timers: &timers,
                probes: &probes,
                backlog: backlog.as_ref(),
            };
            decide(&rules, &facts)
        })
        .await?;
        observed.rest = (now.elapsed() * REST_FACTOR).min(REST_MAX);
        observed.waits = decision.waits;
        for step in decision.steps {
            if self.node.leads(Plane::Control)
                && step.execute(&map, &self.gateway, &self.audit).await?
            {
                metrics::counter!("lakeport_auto_rebuild_actions_total", "action" => step.as_str())
                    .increment(1);
            }
        }
        Ok(decision.notices)
    }

    fn responding(&self) -> Vec<DriveSpace> {
        let drives = self.shards.drives().into_iter();
        let drives = drives.filter(|d| matches!(d.state, DriveState::Ok | DriveState::Full));
        drives.map(|d| crate::service::space_of(&d)).collect()
    }

    /// Asks every running node which of the nodes that are down it reaches.
    async fn probe(&self, map: &ClusterMap) -> Probes {
        let in_state = |state: NodeState| -> Vec<NodeId> {
            let nodes = map.nodes.values().filter(|n| n.state == state && !n.lost);
            nodes.map(|node| node.id).collect()
        };
        let down = &in_state(NodeState::NodeDown);
        let mut probes = Probes::default();
        let Some(peers) = self.peers.as_ref().filter(|_| !down.is_empty()) else {
            return probes;
        };
        let reports = in_state(NodeState::NodeUp).into_iter().map(|peer| async move {
            if peer == self.node.node() {
                (peer, Ok(reached_from_here(peers, down).await))
            } else {
                (peer, reached_by(peers, peer, down).await)
            }
        });
        for (peer, report) in join_all(reports).await {
            match report {
                Ok(nodes) => probes.reached.extend(nodes.into_iter().map(|n| (n, peer))),
                Err(_) => probes.unanswered.extend([peer]),
            }
        }
        probes
    }
}

fn waiting(waits: &[Wait]) -> Gauges {
    let mut gauges = Gauges::default();
    for (reason, name) in Wait::ALL {
        let count = waits.iter().filter(|wait| **wait == reason).count();
        gauges.set("lakeport_auto_rebuild_waiting", &[("reason", name)], count as f64);
    }
    gauges
}
