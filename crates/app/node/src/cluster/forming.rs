//! How nodes that were started with the same list become one store.
//!
//! Every node waits until somebody tells it what to do. The first one of the list bootstraps the store: only
//! when *every* node answers, has the same list, and has nothing on its drives that counts. It sends each
//! node what that needs, and each makes its drives; then it ends its own bootstrap, durably, and from that
//! moment the cluster exists. The others are told, or find out by asking. So a bootstrap that is cut off
//! anywhere before that moment is begun again, and one that is cut off behind it goes on; and there are
//! never two.

use super::super::bootstrap::Bootstrap;
use super::super::layout::Layout;
use super::super::new_store::{self, NewNode};
use super::super::setup::Setup;
use super::join::{
    Host, JOIN, JoinService, JoinStatus, Offer, Order, PREPARE, Package, PackageDrive, SERVICE,
    START, Welcome, Wish, encode,
};
use super::links::Links;
use super::neighbours::{ASK_TIMEOUT, ProbeResult};
use super::node_list::Others;
use anyhow::{Context, Result, bail};
use futures::future::join_all;
use lakeport_env::Backoff;
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_types::{ClusterId, DriveId};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::mpsc;
use uuid::Uuid;

/// How often the other nodes are asked how far they are.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// Making drives preallocates their first segments, and makes the metadata store.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(300);
/// A command to the control plane, and an election.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause before an interrupted bootstrap is repeated. Each formats the drives of all nodes.
const BOOTSTRAP_RETRIES: Backoff =
    Backoff::doubling(Duration::from_secs(2), Duration::from_secs(60));
/// Orders that may wait: there is one bootstrap node.
const ORDERS: usize = 4;

/// This node on its way into a cluster.
pub(crate) struct Forming<'a> {
    pub(crate) setup: &'a Setup<'a>,
    pub(crate) links: &'a Arc<Links>,
    pub(crate) nodes: &'a Others,
}

/// Answers those who come later: this node is a member.
pub(crate) struct Formed(Arc<JoinService>);

impl Formed {
    /// Says how far this node is.
    pub(crate) fn announce(&self, offer: Offer) {
        *self.0.offer.lock() = Some(offer);
    }

    /// Says who takes other nodes in.
    pub(super) fn set_host(&self, host: Arc<dyn Host>) {
        // It is set once, when everything behind it runs.
        let _ = self.0.host.set(host);
    }
}

impl Forming<'_> {
    /// Registers the service by which nodes that are no members yet speak with this one.
    fn open(&self) -> (Formed, mpsc::Receiver<Order>) {
        let (orders, receiver) = mpsc::channel(ORDERS);
        let service = Arc::new(JoinService {
            orders,
            offer: parking_lot::Mutex::new(None),
            host: OnceLock::new(),
        });
        let registered = Arc::clone(&service) as Arc<dyn lakeport_rpc::Service>;
        self.links.services.add(SERVICE, registered);
        (Formed(service), receiver)
    }

    /// For a node that is a member already.
    pub(crate) fn member(&self) -> Formed {
        self.open().0
    }

    /// What this node says of itself.
    pub(crate) fn offer(&self, status: JoinStatus, layouts: &[Layout]) -> Result<Offer> {
        Ok(Offer {
            status,
            list: self.nodes.digest(),
            listed: self.nodes.summary(),
            root_mark: self.links.root_mark.clone(),
            cluster_address: self.links.address.clone(),
            api_address: self.nodes.own().origin.clone(),
            feature_level: FEATURE_LEVEL,
            drives: new_store::offers(layouts)?,
            zone: self.setup.args.zones.zone().to_string(),
            is_witness: self.setup.args.zones.witness,
            removed: Vec::new(),
        })
    }

    /// Waits until there is a cluster with this node in it: then its drives are made, and its
    /// metadata store says whose it is. Fails if the others belong to a cluster that does not know
    /// these drives.
    pub(crate) async fn form(
        &self,
        layouts: &[Layout],
        begun: Option<&Bootstrap>,
    ) -> Result<Formed> {
        let (formed, mut orders) = self.open();
        let status = match begun {
            Some(begun) if !begun.joins => JoinStatus::Prepared { cluster: begun.cluster },
            // Who was cut off while it joined begins again: nobody waits for it.
            _ => JoinStatus::Blank,
        };
        let mut offer = self.offer(status, layouts)?;
        formed.announce(offer.clone());
        let mut logged = None;
        let mut retries = BOOTSTRAP_RETRIES.start();
        let mut look = tokio::time::interval(LOOK_EVERY);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            // An order ends a look that is under way: who gives it waits.
            let looking = async {
                look.tick().await;
                self.links.probe_peers(self.nodes).await
            };
            tokio::select! {
                order = orders.recv() => {
                    let order = order.context("the cluster listener has stopped")?;
                    let is_formed = self.obey(order, layouts, &mut offer).await?;
                    formed.announce(offer.clone());
                    if is_formed {
                        return Ok(formed);
                    }
                }
                others = looking => {
                    if self.go_along(&others, layouts, &offer).await? {
                        return Ok(formed);
                    }
                    let waiting = waits_for(self.nodes, &others, &offer);
                    if waiting.is_none() && self.nodes.me == 0 {
                        if self.initialize(layouts, &others).await? {
                            return Ok(formed);
                        }
                        retries.wait().await;
                    }
                    if waiting != logged {
                        match &waiting {
                            None => tracing::info!("all nodes are up; the first one bootstraps the store"),
                            Some(Waiting { what, is_unexpected: false }) => tracing::info!("{what}"),
                            Some(Waiting { what, is_unexpected: true }) => tracing::error!("{what}"),
                        }
                        logged = waiting;
                    }
                }
            }
        }
    }

    /// Does what the bootstrap node says; tells whether the cluster exists.
    async fn obey(&self, order: Order, layouts: &[Layout], offer: &mut Offer) -> Result<bool> {
        // Who asked may have gone away meanwhile.
        match order {
            Order::Prepare(package, answer) => {
                let prepared = self.setup.prepare(&package, layouts).await;
                let reply = prepared.map_err(|e| format!("{e:#}"));
                match &reply {
                    Ok(()) => {
                        let cluster = package.cluster;
                        offer.status = JoinStatus::Prepared { cluster };
                        tracing::info!(%cluster, node = %package.node, "drives formatted");
                    }
                    Err(error) => {
                        offer.status = JoinStatus::Blank;
                        tracing::error!(%error, "could not format the drives");
                    }
                }
                let _ = answer.send(reply);
            }
            Order::Start(cluster, answer) => {
                let is_ours = offer.status == JoinStatus::Prepared { cluster };
                if !is_ours {
                    let _ = answer
                        .send(Err(format!("this node is not prepared for cluster {cluster}")));
                    return Ok(false);
                }
                Bootstrap::end(layouts)?;
                let _ = answer.send(Ok(()));
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether this node belongs to a cluster that exists: that for which its drives were made, or, when
    /// they are empty, one that takes it in.
    async fn go_along(
        &self,
        others: &[ProbeResult],
        layouts: &[Layout],
        offer: &Offer,
    ) -> Result<bool> {
        let offers = others.iter().filter_map(|(_, o)| o.as_ref().ok());
        let members: Vec<&Offer> =
            offers.filter(|o| matches!(o.status, JoinStatus::Member { .. })).collect();
        let clusters: BTreeSet<ClusterId> = members
            .iter()
            .filter_map(|o| match o.status {
                JoinStatus::Member { cluster, .. } => Some(cluster),
                _ => None,
            })
            .collect();
        let Some(formed) = clusters.first() else {
            return Ok(false);
        };
        if let JoinStatus::Prepared { cluster } = offer.status {
            if clusters.contains(&cluster) {
                Bootstrap::end(layouts)?;
                return Ok(true);
            }
            bail!(
                "the other nodes belong to cluster {formed}, but these drives were formatted for {cluster}\n  \
                 fix: empty them if they never held data"
            );
        }
        if clusters.len() > 1 {
            let clusters: Vec<String> = clusters.iter().map(ClusterId::to_string).collect();
            bail!(
                "the nodes listed belong to different stores: {}\n  fix: list the nodes of one store",
                clusters.join(", ")
            );
        }
        self.join(members.into_iter(), layouts).await
    }

    /// Asks the members of a cluster, one after the other, to take this node in; `false` when none of
    /// them can say now.
    async fn join(
        &self,
        members: impl Iterator<Item = &Offer>,
        layouts: &[Layout],
    ) -> Result<bool> {
        let offer = self.offer(JoinStatus::Blank, layouts)?;
        let drives = offer.drives.iter().map(|drive| PackageDrive {
            path: drive.path.clone(),
            id: DriveId(Uuid::from_bytes(self.setup.random.uuid_bytes())),
        });
        let drives = drives.collect();
        let wish = encode(&Wish { offer, drives });
        for member in members {
            let address = &member.cluster_address;
            member.check_version()?;
            let requested = self.links.ask(address, JOIN, wish.clone(), JOIN_TIMEOUT);
            let welcome = requested.await.and_then(|frame| {
                serde_json::from_slice::<Welcome>(&frame.head).map_err(|e| e.to_string())
            });
            match welcome {
                Ok(Welcome::Taken(package)) => {
                    let cluster = package.cluster;
                    let node = package.node;
                    self.setup.prepare(&package, layouts).await?;
                    Bootstrap::end(layouts)?;
                    tracing::info!(%cluster, %node, "this node joined the cluster");
                    return Ok(true);
                }
                Ok(Welcome::Refused(why)) => bail!("the cluster refused this node: {why}"),
                Err(error) => tracing::info!(%address, %error, "a member can't admit nodes yet"),
            }
        }
        Ok(false)
    }

    /// Bootstraps the store: everybody is there, and has nothing. `false` when another node could not make its drives:
    /// it may have been restarted meanwhile, and then everything is begun again.
    async fn initialize(&self, layouts: &[Layout], others: &[ProbeResult]) -> Result<bool> {
        let random = self.setup.random;
        let cluster = ClusterId(Uuid::from_bytes(random.uuid_bytes()));
        let own = self.offer(JoinStatus::Blank, layouts)?;
        let mut nodes = vec![NewNode::default(); self.nodes.nodes.len()];
        nodes[self.nodes.me] = new_node(&own);
        for (index, offer) in others {
            let Ok(offer) = offer else { return Ok(false) };
            nodes[*index] = new_node(offer);
        }
        let n_groups = self.setup.args.index_groups;
        let makes_root = self.setup.choices.makes_root;
        let new = new_store::plan(&nodes, n_groups, makes_root, cluster, random)?;
        tracing::info!(%cluster, n_nodes = nodes.len(), "bootstrapping a new store");
        let made = others.iter().map(|(index, _)| {
            let address = &nodes[*index].cluster_address;
            let package = new.package(*index);
            async move { self.send_package(address, &package).await }
        });
        let own_package = new.package(self.nodes.me);
        let (own_made, others_made) =
            tokio::join!(self.setup.prepare(&own_package, layouts), join_all(made));
        own_made?;
        let mut failures = others_made.into_iter().filter_map(Result::err);
        if let Some(error) = failures.next() {
            let error = format!("{error:#}");
            tracing::error!(%error, "bootstrap was interrupted; restarting it");
            return Ok(false);
        }
        new.show_root();
        // From here on the cluster exists.
        Bootstrap::end(layouts)?;
        tracing::info!(%cluster, promise = new.promise(&self.setup.args.meta_dir), "store created");
        let told = others.iter().map(|(index, _)| {
            let address = nodes[*index].cluster_address.clone();
            async move {
                let told = self.links.ask(&address, START, encode(&cluster), ASK_TIMEOUT);
                if let Err(error) = told.await {
                    tracing::info!(%address, %error, "could not tell a node that bootstrap is complete; it will ask");
                }
            }
        });
        // They ask this node while they are not told, so it must answer as a member soon: nobody is
        // waited for for long.
        join_all(told).await;
        Ok(true)
    }

    async fn send_package(&self, address: &str, package: &Package) -> Result<()> {
        let sent = self.links.ask(address, PREPARE, encode(package), PREPARE_TIMEOUT);
        let sent = sent.await.map_err(|e| anyhow::anyhow!("{e}"));
        sent.map(drop).with_context(|| format!("{address} could not format its drives"))
    }
}

/// What keeps a store from being bootstrapped.
#[derive(Debug, PartialEq, Eq)]
struct Waiting {
    what: String,
    /// Waiting alone may not help.
    is_unexpected: bool,
}

/// What still keeps the store from being bootstrapped, if anything does. A node that was started in another way than this
/// one is waited for like one that is not there: it may be the one that was wrong, and comes back right.
fn waits_for(nodes: &Others, others: &[ProbeResult], own: &Offer) -> Option<Waiting> {
    let mut silent = Vec::new();
    let mut wrong = Vec::new();
    let mut is_unexpected = false;
    for (index, other) in others {
        let name = &nodes.nodes[*index].origin;
        match other {
            Ok(other) => wrong.extend(difference(other, own).map(|how| format!("{name} {how}"))),
            Err(silence) => {
                is_unexpected |= silence.is_unexpected;
                silent.push(format!("{name} ({})", silence.why));
            }
        }
    }
    let mut what = Vec::new();
    if !silent.is_empty() {
        what.push(format!("waiting for other nodes: {}", silent.join(", ")));
    }
    if !wrong.is_empty() {
        is_unexpected = true;
        what.push(format!(
            "can't bootstrap the store: {}\n  fix: start all nodes with the same version, the same drive list in the \
             same order, and the same environment",
            wrong.join("; ")
        ));
    }
    let what = what.join("\n");
    (!what.is_empty()).then_some(Waiting { what, is_unexpected })
}

/// In what another node was not started as this one was.
fn difference(other: &Offer, own: &Offer) -> Option<String> {
    if other.feature_level != own.feature_level {
        let theirs = other.feature_level;
        let ours = own.feature_level;
        return Some(format!("runs another version (feature level {theirs}, here {ours})"));
    }
    if other.list != own.list {
        let theirs = &other.listed;
        let ours = &own.listed;
        return Some(if theirs == ours {
            format!("was started with another list of {ours}")
        } else {
            format!("was started with another list: {theirs}, here {ours}")
        });
    }
    if other.zone.is_empty() != own.zone.is_empty() {
        return Some(
            "and this node differ in whether --zone is set: set it on all nodes, or on none"
                .to_owned(),
        );
    }
    let has_other_root = other.root_mark != own.root_mark;
    has_other_root.then(|| "has other root credentials".to_owned())
}

fn new_node(offer: &Offer) -> NewNode {
    NewNode {
        cluster_address: offer.cluster_address.clone(),
        api_address: offer.api_address.clone(),
        drives: offer.drives.clone(),
        zone: offer.zone.parse().unwrap_or_default(),
        is_witness: offer.is_witness,
    }
}

#[cfg(test)]
mod tests {
    use super::super::neighbours::ProbeFailure;
    use super::super::node_list::NodeUrl;
    use super::*;

    fn nodes() -> Others {
        let node = |n: u16| NodeUrl {
            origin: format!("http://node{n}:9000"),
            host: format!("node{n}"),
            port: 9000,
            is_secure: false,
            drives: vec!["/mnt/d1".to_owned()],
        };
        Others { nodes: (1..=3).map(node).collect(), me: 0 }
    }

    fn offer() -> Offer {
        Offer {
            status: JoinStatus::Blank,
            list: "digest".to_owned(),
            listed: "3 nodes and 3 drives".to_owned(),
            root_mark: "mark".to_owned(),
            cluster_address: String::new(),
            api_address: String::new(),
            feature_level: FEATURE_LEVEL,
            drives: Vec::new(),
            zone: String::new(),
            is_witness: false,
            removed: Vec::new(),
        }
    }

    fn waiting(second: Result<Offer, ProbeFailure>) -> Option<Waiting> {
        let others = [(1, second), (2, Ok(offer()))];
        waits_for(&nodes(), &others, &offer())
    }

    #[test]
    fn who_was_started_in_another_way_is_named() {
        assert_eq!(waiting(Ok(offer())), None);
        type Change = fn(&mut Offer);
        let changes: [(&str, Change); 4] = [
            ("another version", |offer| offer.feature_level += 1),
            ("4 nodes and 3 drives, here 3 nodes and 3 drives", |offer| {
                offer.list = "other".to_owned();
                offer.listed = "4 nodes and 3 drives".to_owned();
            }),
            ("another list of 3 nodes", |offer| offer.list.push('x')),
            ("other root credentials", |offer| offer.root_mark.push('x')),
        ];
        for (expected, change) in changes {
            let mut other = offer();
            change(&mut other);
            let waiting = waiting(Ok(other)).unwrap();
            assert!(waiting.what.contains(expected), "{}", waiting.what);
            assert!(waiting.what.contains("http://node2:9000") && waiting.is_unexpected);
        }
    }

    #[test]
    fn who_is_silent_is_waited_for() {
        let silence = |is_unexpected| ProbeFailure { why: "not up".to_owned(), is_unexpected };
        for is_unexpected in [false, true] {
            let waiting = waiting(Err(silence(is_unexpected))).unwrap();
            let expected = "waiting for other nodes: http://node2:9000 (not up)";
            assert_eq!((waiting.what.as_str(), waiting.is_unexpected), (expected, is_unexpected));
        }
    }
}
