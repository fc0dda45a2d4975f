//! The cluster listener of this node and its connections to others.

use super::keyring::{Keyring, TRUSTED_AUTHORITIES};
use super::node_list::Others;
use super::rollback::EvidenceService;
use anyhow::{Context, Result, anyhow};
use arc_swap::{ArcSwap, ArcSwapOption};
use lakeport_cluster::{NodeIdentity, PeerService};
use lakeport_env::Clock;
use lakeport_jobs::{JobSet, Runner};
use lakeport_metadata::control::ClusterMap;
use lakeport_proto::control::NodeState;
use lakeport_rpc::{Admit, JoinSecret, Peers, Router, Server, ServerSettings, Services, Tls};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use tokio::runtime::Handle;
use tokio::sync::watch;

/// The cluster port is so many above the API's: 9010 beside 9000.
const PORT_OFFSET: u16 = 10;

/// Everything that nodes reach each other by.
pub(crate) struct Links {
    pub(crate) peers: Arc<Peers>,
    pub(crate) services: Services,
    pub(crate) raft: PeerService,
    /// Where it all runs, but for shards.
    pub(crate) quick: Handle,
    /// `host:port`, as others reach this node.
    pub(crate) address: String,
    /// Who this node is, once it is a member.
    pub(super) me: OnceLock<NodeIdentity>,
    pub(super) tls: Arc<Tls>,
    /// Whom this node trusts.
    pub(super) keyring: Arc<ArcSwap<Keyring>>,
    /// When this node certified itself last, by the wall clock.
    pub(super) certified_ms: AtomicU64,
    pub(super) secret: JoinSecret,
    /// Tells nodes apart that were given other root credentials.
    pub(super) root_mark: String,
    map: Arc<ArcSwapOption<ClusterMap>>,
    stop: watch::Sender<bool>,
    server: parking_lot::Mutex<Option<JobSet>>,
}

/// The secrets that all nodes of a cluster must have in common.
pub(crate) struct Secrets {
    pub(crate) join: JoinSecret,
    pub(crate) root_mark: String,
}

impl Links {
    /// Opens the cluster listener beside the API, or at the address that is given. Until this node is a member,
    /// only who knows the join secret gets through. All but shards is the business of the `quick` threads.
    pub(crate) async fn open(
        nodes: &Others,
        api: SocketAddr,
        address: Option<&str>,
        secrets: Secrets,
        clock: &dyn Clock,
        quick: &Handle,
        runner: &Runner,
    ) -> Result<Arc<Self>> {
        let Secrets { join: secret, root_mark } = secrets;
        let address = match address {
            Some(address) => super::super::address::parse(address)?,
            None => {
                let port = api.port().checked_add(PORT_OFFSET);
                let port = port.context(
                    "the port of --address plus 10 is out of range: set --cluster-address",
                )?;
                SocketAddr::new(api.ip(), port)
            }
        };
        let tls = Tls::new();
        tls.allow_joining(&secret, clock.wall())?;
        let services = Services::default();
        let map: Arc<ArcSwapOption<ClusterMap>> = Arc::default();
        let settings =
            ServerSettings { bulk: Some(Handle::current()), ..ServerSettings::default() };
        let server =
            Server::bind(address, settings, Arc::clone(&tls), services.clone(), admit(&map));
        let server = server.await.map_err(|error| {
            anyhow!(
                "can't listen on {address} for other nodes: {error}\n  fix: stop the process that uses this port, or \
                 choose another --cluster-address"
            )
        })?;
        let bound = server.address()?;
        let host = if bound.ip().is_unspecified() {
            nodes.own().host.clone()
        } else {
            address::host(bound)
        };
        let raft = PeerService::default();
        services.add(PeerService::NAME, Arc::new(raft.clone()));
        EvidenceService::new(&raft, &map).register(&services);
        let keyring: Arc<ArcSwap<Keyring>> = Arc::default();
        Router::new(Arc::clone(&keyring))
            .on(TRUSTED_AUTHORITIES, |keyring, _, ()| async move { Ok(keyring.load().names()) })
            .register(&services);
        let (stop, mut stopped) = watch::channel(false);
        let mut serving = runner.job_set();
        let on_quick = quick.enter();
        serving.spawn_essential("cluster-listener", |_| {
            server.serve(async move {
                let _ = stopped.wait_for(|stop| *stop).await;
            })
        });
        drop(on_quick);
        Ok(Arc::new(Self {
            peers: Peers::with_quick(Arc::clone(&tls), quick.clone()),
            quick: quick.clone(),
            services,
            raft,
            address: format!("{host}:{}", bound.port()),
            me: OnceLock::new(),
            tls,
            keyring,
            certified_ms: AtomicU64::default(),
            secret,
            root_mark,
            map,
            stop,
            server: parking_lot::Mutex::new(Some(serving)),
        }))
    }

    /// The newest map: nodes that were removed are not served any more.
    pub(crate) fn set_map(&self, map: Arc<ClusterMap>) {
        self.map.store(Some(map));
    }

    /// Ends the listener.
    pub(crate) async fn close(&self) {
        self.stop.send_replace(true);
        let server = self.server.lock().take();
        if let Some(server) = server {
            server.join().await;
        }
    }
}

/// A node that the map does not know has joined a moment ago; one that was removed is out.
fn admit(map: &Arc<ArcSwapOption<ClusterMap>>) -> Admit {
    let map = Arc::clone(map);
    Arc::new(move |node| {
        let map = map.load();
        let known = map.as_ref().and_then(|map| map.nodes.get(&node));
        known.is_none_or(|node| node.state != NodeState::NodeRemoved)
    })
}

mod address {
    use std::net::{IpAddr, SocketAddr};

    pub(super) fn host(address: SocketAddr) -> String {
        match address.ip() {
            IpAddr::V6(ip) => format!("[{ip}]"),
            IpAddr::V4(ip) => ip.to_string(),
        }
    }
}
