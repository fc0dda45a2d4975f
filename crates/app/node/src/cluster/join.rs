//! What nodes say to each other before they are a cluster.

use super::super::new_store::DriveOffer;
use lakeport_metadata::control::OLDEST_FEATURE_LEVEL;
use lakeport_rpc::{Caller, Frame, Refusal, Service};
use lakeport_types::{ClusterId, DriveId, NodeId};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// The service, and what can be asked of it.
pub(super) const SERVICE: &str = "join";
pub(super) const DESCRIBE: &str = "describe";
pub(super) const PREPARE: &str = "prepare";
pub(super) const START: &str = "start";
pub(super) const JOIN: &str = "join";
pub(super) const REJOIN: &str = "rejoin";

/// How far a node has got in joining a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", tag = "is")]
pub(crate) enum JoinStatus {
    /// Its drives are empty.
    Blank,
    /// Its drives are made for a cluster that does not exist yet.
    Prepared { cluster: ClusterId },
    /// It belongs to a cluster.
    Member {
        cluster: ClusterId,
        /// And which node of it this is.
        node: NodeId,
    },
}

/// What a node brings along.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Offer {
    #[serde(rename = "standing")]
    pub(crate) status: JoinStatus,
    /// Digest of the list of nodes that it was started with.
    pub(crate) list: String,
    /// How long that list is, for people.
    #[serde(default)]
    pub(crate) listed: String,
    /// Tells nodes apart that were given other root credentials.
    #[serde(default)]
    pub(crate) root_mark: String,
    pub(crate) cluster_address: String,
    #[serde(rename = "doorAddress")]
    pub(crate) api_address: String,
    pub(crate) feature_level: u32,
    pub(crate) drives: Vec<DriveOffer>,
    /// Empty without a label.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) zone: String,
    /// Its drives are to get no shards.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_witness: bool,
    /// Nodes that were taken out of the cluster: who was off then learns it here, since no member speaks with
    /// it any more.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) removed: Vec<NodeId>,
}

impl Offer {
    /// Whether the node runs a version that can't be in one cluster with this one.
    pub(super) fn is_too_old(&self) -> bool {
        self.feature_level < OLDEST_FEATURE_LEVEL
    }

    /// Fails if this member is too old to admit a node of this version.
    pub(super) fn check_version(&self) -> anyhow::Result<()> {
        anyhow::ensure!(
            !self.is_too_old(),
            "{} runs a version of feature level {}, and this one needs {OLDEST_FEATURE_LEVEL} or higher\n  fix: stop \
             all nodes, and start them all on this version; or upgrade them to 0.3.0 first, one at a time",
            self.api_address,
            self.feature_level
        );
        Ok(())
    }
}

/// What a node needs to take part: sent over a connection that proved the join secret on both sides.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Package {
    pub(crate) cluster: ClusterId,
    pub(crate) node: NodeId,
    /// Hexadecimal.
    pub(crate) sealing_key: String,
    /// The first command of the control plane, encoded, in hexadecimal.
    pub(crate) command: String,
    /// The drives of that node.
    pub(crate) drives: Vec<PackageDrive>,
    /// The cluster exists, and `command` only introduces it.
    #[serde(default)]
    pub(crate) joins: bool,
}

/// A node without metadata that wants to belong to a cluster. The ids of its drives make it the same
/// wish when it is asked again.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Wish {
    pub(super) offer: Offer,
    pub(super) drives: Vec<PackageDrive>,
}

/// What a cluster answers.
#[derive(Clone, Serialize, Deserialize)]
pub(super) enum Welcome {
    Taken(Box<Package>),
    /// For people.
    Refused(String),
}

/// Takes nodes in, for a cluster.
#[async_trait::async_trait]
pub(super) trait Host: Send + Sync {
    /// An error says that nothing is known of the outcome; asking again is safe.
    async fn take_in(&self, wish: Wish) -> Result<Welcome, String>;

    /// Takes in a node that has drives of this store and no metadata. Errors as [`Host::take_in`].
    async fn take_back(&self, wish: Wish) -> Result<Welcome, String>;

    /// Nodes that were taken out, as far as this one knows now.
    async fn removed(&self) -> Vec<NodeId>;
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct PackageDrive {
    pub(crate) path: PathBuf,
    pub(crate) id: DriveId,
}

/// What the bootstrap node wants of this node.
pub(super) enum Order {
    Prepare(Box<Package>, oneshot::Sender<Result<(), String>>),
    Start(ClusterId, oneshot::Sender<Result<(), String>>),
}

/// Says how far this node is, and passes orders on to who forms the cluster. Nodes ask each other all
/// the time, so nobody is waited for to say it.
pub(super) struct JoinService {
    pub(super) orders: mpsc::Sender<Order>,
    pub(super) offer: parking_lot::Mutex<Option<Offer>>,
    /// Once this node is a member at work.
    pub(super) host: std::sync::OnceLock<Arc<dyn Host>>,
}

impl JoinService {
    async fn pass<T>(&self, order: impl FnOnce(oneshot::Sender<T>) -> Order) -> Result<T, Refusal> {
        let busy = || Refusal::NotNow("this node is not accepting bootstrap requests".to_owned());
        let (answer, answered) = oneshot::channel();
        let sent = self.orders.send(order(answer)).await;
        sent.map_err(|_| busy())?;
        answered.await.map_err(|_| busy())
    }
}

pub(super) fn encode(value: &impl Serialize) -> Frame {
    Frame::of(serde_json::to_vec(value).unwrap_or_default())
}

fn decode<T: for<'a> Deserialize<'a>>(frame: &Frame) -> Result<T, Refusal> {
    serde_json::from_slice(&frame.head).map_err(|e| Refusal::NotUnderstood(e.to_string()))
}

#[async_trait::async_trait]
impl Service for JoinService {
    fn admits_joining(&self) -> bool {
        true
    }

    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        if caller != Caller::Joining {
            return Err(Refusal::NotAllowed("the caller is already a member"));
        }
        let offer = self.offer.lock().clone();
        let mut offer = offer.ok_or_else(|| Refusal::NotNow("this node is starting".to_owned()))?;
        let is_member = matches!(offer.status, JoinStatus::Member { .. });
        match method {
            DESCRIBE => {
                if let Some(host) = self.host.get() {
                    offer.removed = host.removed().await;
                }
                Ok(encode(&offer))
            }
            JOIN | REJOIN => {
                let host = self.host.get();
                let host =
                    host.ok_or_else(|| Refusal::NotNow("this node is starting".to_owned()))?;
                let wish = decode::<Wish>(&request)?;
                let welcome = match method {
                    JOIN => host.take_in(wish).await,
                    _ => host.take_back(wish).await,
                };
                Ok(encode(&welcome.map_err(Refusal::NotNow)?))
            }
            _ if is_member => Err(Refusal::NotNow("this node is already in a cluster".to_owned())),
            PREPARE => {
                let package = Box::new(decode::<Package>(&request)?);
                let done = self.pass(|answer| Order::Prepare(package, answer)).await?;
                done.map(|()| Frame::default()).map_err(Refusal::NotNow)
            }
            START => {
                let cluster = decode::<ClusterId>(&request)?;
                let done = self.pass(|answer| Order::Start(cluster, answer)).await?;
                done.map(|()| Frame::default()).map_err(Refusal::NotNow)
            }
            _ => Err(Refusal::NotUnderstood(format!("no method {method}"))),
        }
    }
}
