//! What the other nodes of the list say of themselves.

use super::super::leave::{TakenOut, code_of, leave};
use super::join::{DESCRIBE, JoinStatus, Offer, SERVICE};
use super::links::Links;
use super::node_list::Others;
use anyhow::{Result, bail};
use futures::future::join_all;
use lakeport_cluster::ClusterNode;
use lakeport_http::{ClientBuilder, Destination};
use lakeport_jobs::{Job, JobSet};
use lakeport_rpc::{Error, Frame};
use lakeport_types::{ClusterId, root_cause};
use serde::Deserialize;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a node may take to say how far it is.
pub(super) const ASK_TIMEOUT: Duration = Duration::from_secs(3);
/// How often a node that starts looks where the others are now.
const FIND_EVERY: Duration = Duration::from_secs(2);
/// Who has heard nothing of the control plane for so long looks around, and says who is missing: an election takes
/// less.
const SILENT_FOR: Duration = Duration::from_secs(10);

/// Where a node can be reached by others; what its API says to everybody.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PeerInfo {
    cluster_address: String,
}

/// Why a node of the list does not say how far it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ProbeFailure {
    /// For people. It stays the same as long as the reason does.
    pub(super) why: String,
    /// It is up, so that waiting alone may not help.
    pub(super) is_unexpected: bool,
}

/// What another node says, with its index in the list.
pub(super) type ProbeResult = (usize, Result<Offer, ProbeFailure>);

/// What is wrong with the other nodes of the list, in an operator's words.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PeerProblems {
    /// Nodes that the store has to do without.
    pub(crate) missing: Vec<String>,
    /// Nodes that were given other root credentials.
    pub(crate) other_root: Vec<String>,
    /// Members that run a version below the oldest supported feature level.
    pub(crate) too_old: Vec<String>,
}

impl Links {
    /// How far the others are; the reason where one does not say.
    pub(super) async fn probe_peers(&self, nodes: &Others) -> Vec<ProbeResult> {
        let apis = ClientBuilder::new(Destination::Node)
            .timeout(ASK_TIMEOUT)
            // Who answers must still prove the join secret, so the API's certificate does not matter.
            .insecure(true)
            .build();
        let requested = nodes.others().map(|(index, node)| {
            let apis = apis.as_ref();
            async move {
                let address = match apis {
                    Ok(apis) => cluster_address(apis, &node.origin).await,
                    Err(error) => Err(error.to_string()),
                };
                let probed = match address {
                    Ok(address) => self.describe(&address).await,
                    Err(why) => Err(ProbeFailure { why, is_unexpected: false }),
                };
                (index, probed)
            }
        });
        join_all(requested).await
    }

    async fn describe(&self, address: &str) -> Result<Offer, ProbeFailure> {
        let odd = |why| ProbeFailure { why, is_unexpected: true };
        let requested =
            self.peers.call_joining(address, SERVICE, DESCRIBE, Frame::default(), ASK_TIMEOUT);
        let frame = requested.await.map_err(|error| match error {
            Error::Refused { reason, .. } => ProbeFailure { why: reason, is_unexpected: false },
            Error::Unreachable { .. } => odd(error.to_string()),
            // What exactly broke is another thing each time.
            Error::Lost { peer, .. } => odd(format!("{peer} closed the connection: check its log")),
        })?;
        serde_json::from_slice(&frame.head).map_err(|error| odd(error.to_string()))
    }

    pub(super) async fn ask(
        &self,
        address: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, String> {
        let call = self.peers.call_joining(address, SERVICE, method, request, allowed);
        call.await.map_err(|e| e.to_string())
    }

    /// Keeps looking where the other members are: all of them may have moved while they were down, and
    /// then nobody is where control state says. Who answers there must still prove who it is. Says who is missing when
    /// the start takes long.
    pub(crate) async fn find_members(self: Arc<Self>, nodes: Others, job: Job) {
        let began = Instant::now();
        let mut logged = Vec::new();
        loop {
            job.round(async {
                let missing = self.probe_or_leave(&nodes).await.missing;
                if began.elapsed() > SILENT_FOR && missing != logged {
                    if !missing.is_empty() {
                        let missing = missing.join(", ");
                        tracing::warn!("waiting for other nodes: {missing}");
                    }
                    logged = missing;
                }
                Ok(())
            })
            .await;
            tokio::time::sleep(FIND_EVERY).await;
        }
    }

    /// Looks again whenever this node has heard nothing of the control plane for long. It may have been
    /// taken out while it was cut off: no member speaks to it then, and nobody else would tell it.
    pub(crate) fn find_members_again(
        self: Arc<Self>,
        jobs: &mut JobSet,
        nodes: Others,
        here: Arc<ClusterNode>,
    ) {
        let state = (self, Arc::new(nodes), here);
        jobs.every("peer-discovery", FIND_EVERY, &state, |(links, nodes, here)| async move {
            let age = here.readiness().control_age;
            let is_cut_off = age.is_none_or(|age| age > SILENT_FOR);
            // A node that has not recorded its new address may move again.
            if is_cut_off || links.peers.has_unrecorded_address() {
                links.probe_or_leave(&nodes).await;
            }
            Ok(())
        });
    }

    /// Waits until no member runs a version that is too old for this one. Until then this node stays out of
    /// their Raft groups, so they keep serving, and it can go back to their version.
    pub(crate) async fn wait_for_full_stop(&self, nodes: &Others) -> Result<()> {
        let mut logged = Vec::new();
        loop {
            let too_old = self.look_for_members(nodes).await?.too_old;
            if too_old.is_empty() {
                return Ok(());
            }
            if too_old != logged {
                tracing::error!(
                    "waiting to start: these nodes run a version older than 0.3.0: {}\n  fix: stop all nodes, and \
                     start them all on this version; or install 0.3.0 on this node, and finish a rolling upgrade to that \
                     release first",
                    too_old.join(", ")
                );
                logged = too_old;
            }
            tokio::time::sleep(FIND_EVERY).await;
        }
    }

    /// Ends the process when this node does not belong to the others.
    async fn probe_or_leave(&self, nodes: &Others) -> PeerProblems {
        match self.look_for_members(nodes).await {
            Ok(problems) => problems,
            Err(error) => {
                tracing::error!("{error:#}");
                leave(code_of(&error));
            }
        }
    }

    /// Learns where the other members are now. Fails if this node does not belong to them: it was
    /// taken out, or has drives of another store.
    pub(crate) async fn look_for_members(&self, nodes: &Others) -> Result<PeerProblems> {
        let mut problems = PeerProblems::default();
        let Some(me) = self.me.get() else {
            return Ok(problems);
        };
        let mut strangers = Vec::new();
        for (index, probed) in self.probe_peers(nodes).await {
            let name = &nodes.nodes[index].origin;
            let offer = match probed {
                Ok(offer) => offer,
                Err(silence) => {
                    problems.missing.push(format!("{name} ({})", silence.why));
                    continue;
                }
            };
            if offer.root_mark != self.root_mark {
                problems.other_root.push(name.clone());
            }
            match offer.status {
                JoinStatus::Member { cluster, node } if cluster == me.cluster => {
                    self.peers.discover(node, &offer.cluster_address);
                    if offer.is_too_old() {
                        problems
                            .too_old
                            .push(format!("{name} (feature level {})", offer.feature_level));
                    }
                    if offer.removed.contains(&me.node) {
                        return Err(TakenOut.into());
                    }
                }
                JoinStatus::Member { cluster, .. } => strangers.push((name, cluster)),
                JoinStatus::Blank | JoinStatus::Prepared { .. } => {
                    problems.missing.push(format!("{name} (its drives are empty)"));
                }
            }
        }
        let others = strangers.iter().map(|(_, cluster)| *cluster);
        check_store(me.cluster, others, nodes.nodes.len())?;
        let strangers = strangers.into_iter();
        let strangers =
            strangers.map(|(name, other)| format!("{name} (it has drives of store {other})"));
        problems.missing.extend(strangers);
        Ok(problems)
    }
}

/// Refuses drives that were put into the wrong machine, or come back from an earlier store. The few may be wrong and not
/// the many, so a store goes on beside a machine that has joined another one.
fn check_store(
    mine: ClusterId,
    strangers: impl Iterator<Item = ClusterId>,
    n_listed: usize,
) -> Result<()> {
    let strangers: Vec<ClusterId> = strangers.collect();
    let Some(other) = strangers.first().filter(|_| strangers.len() * 2 > n_listed) else {
        return Ok(());
    };
    bail!(
        "these drives belong to store {mine}, but the other nodes belong to store {other}\n  fix: put this node's \
         own drives back; or, if the data on these is not needed, empty them to join as a new node"
    )
}

/// Asks an API where its node's cluster listener is.
async fn cluster_address(apis: &reqwest::Client, origin: &str) -> Result<String, String> {
    let answer = apis.get(format!("{origin}/_lakeport/peer")).send().await;
    let answer = answer.map_err(|error| not_there(&error))?;
    let info = answer.json::<PeerInfo>().await;
    info.map(|info| info.cluster_address).map_err(|_| "not a Lakeport cluster node".to_owned())
}

/// Why an API does not answer, in an operator's words.
fn not_there(error: &reqwest::Error) -> String {
    if error.is_timeout() {
        return "timed out".to_owned();
    }
    let cause = root_cause(error);
    let io = cause.downcast_ref::<io::Error>();
    match io.map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => "not up".to_owned(),
        _ => cause.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn the_few_are_wrong_and_not_the_many() {
        let [mine, other] = [1, 2].map(|n| ClusterId(Uuid::from_u128(n)));
        let check = |n_strangers, n_listed| {
            let strangers = std::iter::repeat_n(other, n_strangers);
            check_store(mine, strangers, n_listed).is_ok()
        };
        assert!(check(0, 1) && check(1, 3) && check(1, 2) && check(2, 4));
        assert!(!check(2, 3) && !check(3, 4));
        let error = check_store(mine, [other; 2].into_iter(), 3).unwrap_err();
        assert!(error.to_string().contains("fix: "), "{error}");
    }

    #[tokio::test]
    async fn the_reason_for_an_unresponsive_api_is_explained() {
        let apis = ClientBuilder::new(Destination::Node).build().unwrap();
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let address = taken.local_addr().unwrap();
        drop(taken);
        let nobody = format!("http://{address}");
        let error = cluster_address(&apis, &nobody).await.unwrap_err();
        assert_eq!(error, "not up");
        // Too long for a name: no name service is asked.
        let nobody = format!("http://{}:9000", "x".repeat(64));
        let error = cluster_address(&apis, &nobody).await.unwrap_err();
        assert!(error.contains("lookup"), "{error}");
    }
}
