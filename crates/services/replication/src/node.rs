//! What all parts share on one node.

use crate::error::{Error, Result};
use crate::peers::Progress;
use crate::sender::{Link, Saturation};
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use lakeport_change_log::Logs;
use lakeport_gateway::{Gateway, Sealer};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_object::Engine;
use lakeport_proto::control::{Reason, SiteCommand, command, outcome, site_command};
use lakeport_rpc::Peers;
use lakeport_types::{NodeId, Secret};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

pub struct Deps {
    /// Metadata, the clock and the sealing key.
    pub gateway: Arc<Gateway>,
    pub engine: Engine,
    pub node: NodeId,
    /// The other nodes, if there are any.
    pub peers: Option<Arc<Peers>>,
    /// The control leader, as far as this node knows.
    pub leader: Box<dyn Fn() -> Option<NodeId> + Send + Sync>,
    /// Further CA certificates for replicas and webhooks.
    pub ca_file: Option<PathBuf>,
    /// The region that events name.
    pub region: String,
}

/// Carries the requests between sites in the deterministic simulation.
pub trait SimulatedNetwork: Send + Sync {
    /// Only builds requests.
    fn client(&self) -> reqwest::Client;
    fn send(
        &self,
        request: reqwest::Request,
    ) -> BoxFuture<'static, std::io::Result<reqwest::Response>>;
}

pub struct Replication {
    pub(crate) deps: Deps,
    pub(crate) logs: Logs,
    /// On the leader: of each replica, webhook and rebuild, by the name of its configuration.
    pub(crate) progress: Mutex<BTreeMap<String, Progress>>,
    /// The connections to each replica.
    pub(crate) links: Mutex<BTreeMap<String, Arc<Link>>>,
    pub(crate) saturation: Saturation,
    pub(crate) catalog: OnceLock<Arc<dyn lakeport_table_write::restore::Catalog>>,
    pub(crate) own_runs: crate::timeline::OwnRuns,
    pub(crate) simulated_network: OnceLock<Arc<dyn SimulatedNetwork>>,
}

impl Replication {
    /// Starts nothing by itself.
    pub fn new(deps: Deps) -> Arc<Self> {
        let logs = Logs(Arc::clone(deps.gateway.metadata()));
        Arc::new(Self {
            deps,
            logs,
            progress: Mutex::default(),
            links: Mutex::default(),
            saturation: Saturation::default(),
            own_runs: crate::timeline::OwnRuns::default(),
            catalog: OnceLock::new(),
            simulated_network: OnceLock::new(),
        })
    }

    /// Replaces the network. Only the first call has an effect.
    pub fn simulate_network(&self, network: Arc<dyn SimulatedNetwork>) {
        self.simulated_network.get_or_init(|| network);
    }

    pub(crate) async fn view(&self) -> Result<ControlView> {
        Ok(self.logs.0.control(Freshness::Linearizable).await?)
    }

    pub(crate) async fn recent_view(&self) -> Result<ControlView> {
        Ok(self.logs.0.control(Freshness::Confirmed).await?)
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.deps.gateway.clock().wall().0
    }

    pub(crate) fn is_leader(&self) -> bool {
        (self.deps.leader)() == Some(self.deps.node)
    }

    pub(crate) fn random<const N: usize>(&self) -> [u8; N] {
        let mut bytes = [0; N];
        self.deps.gateway.random().fill(&mut bytes);
        bytes
    }

    /// The sealer of a link's key.
    pub(crate) fn sealer_of(&self, key: &str) -> Result<Sealer> {
        let mut bytes = [0; 32];
        hex::decode_to_slice(key.trim(), &mut bytes).map_err(|_| {
            Error::new(
                "InvalidArgument",
                "the key is not 64 hexadecimal digits",
                "create one with `openssl rand -hex 32`",
            )
        })?;
        Ok(Sealer::new(&Secret::new(bytes), Arc::clone(self.deps.gateway.random())))
    }

    /// Proposes a command. A refusal is an error.
    pub(crate) async fn propose(&self, command: command::Kind) -> Result<outcome::Kind> {
        match self.logs.0.propose_control(command).await? {
            outcome::Kind::Refused(refused) if refused.reason() == Reason::NotEmpty => {
                Err(Error::conflict(
                    format!("the store is not empty ({})", refused.detail),
                    "start a new store on empty drives",
                ))
            }
            outcome::Kind::Refused(refused) => Err(Error::conflict(refused.detail, "")),
            outcome => Ok(outcome),
        }
    }

    /// Returns the outcome's revision.
    pub(crate) async fn change_site(&self, kind: site_command::Kind) -> Result<u64> {
        match self.propose(command::Kind::Site(SiteCommand { kind: Some(kind) })).await? {
            outcome::Kind::Done(done) => Ok(done.revision),
            _ => Ok(0),
        }
    }
}

pub(crate) fn map_of(view: &ControlView) -> Result<Arc<ClusterMap>> {
    view.map()?.ok_or_else(|| Error::failed("the cluster has not been bootstrapped yet"))
}

/// Runs so many at once, and returns their results in their order. The first error ends all.
pub(crate) async fn run_all<T>(
    at_once: usize,
    work: Vec<BoxFuture<'_, Result<T>>>,
) -> Result<Vec<T>> {
    let mut running = FuturesUnordered::new();
    let mut done = BTreeMap::new();
    for (at, one) in work.into_iter().enumerate() {
        if running.len() >= at_once {
            done.extend(running.next().await.transpose()?);
        }
        running.push(async move { one.await.map(|result| (at, result)) });
    }
    while let Some(result) = running.next().await {
        done.extend([result?]);
    }
    Ok(done.into_values().collect())
}

/// Spreads items over lanes, so that those with the same key keep their order.
pub(crate) fn lanes<T>(n_lanes: usize, items: Vec<T>, key: impl Fn(&T) -> &str) -> Vec<Vec<T>> {
    let mut lanes: BTreeMap<usize, Vec<T>> = BTreeMap::new();
    for item in items {
        let hash = blake3::hash(key(&item).as_bytes()).as_bytes()[0];
        lanes.entry(usize::from(hash) % n_lanes).or_default().push(item);
    }
    lanes.into_values().collect()
}
