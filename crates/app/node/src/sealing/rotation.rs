//! Rotates the sealing key while the store runs.
//!
//! 1. Every node stores the new key beside the old one. It travels between nodes, never through control state, where
//!    the old key would open it.
//! 2. One command makes it current. A crash before leaves only an unused key.
//! 3. The secrets are resealed. The control leader finishes this if the node that began it is gone.
//! 4. Each node deletes the old key when it sees that the rotation is complete.

use super::files::KeyFiles;
use super::keys::{SealingKeys, decode_key, encode_key};
use super::reseal::reseal_all;
use crate::drive_set::DriveSet;
use crate::setup::{Setup, Store};
use anyhow::{Result, anyhow, bail};
use async_trait::async_trait;
use futures::future::join_all;
use lakeport_admin::{AdminError, SealingKeyRotation};
use lakeport_admin_api::SealingKeyRotated;
use lakeport_cluster::ClusterNode;
use lakeport_env::Randomness;
use lakeport_jobs::{Failure, JobSet};
use lakeport_kv::Kv;
use lakeport_metadata::control::ControlView;
use lakeport_metadata::{Freshness, Plane};
use lakeport_proto::control::{NodeState, ResealSecrets, SealingKeyRow, command, outcome};
use lakeport_rpc::{Caller, Frame, Lane, Peers, Refusal, Service};
use lakeport_types::{ErrorClass, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Stores a key that is not current yet.
const ADD: &str = "add";
/// Catches up with control state.
const FOLLOW: &str = "follow";
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// No request keeps a view of control state for longer before it opens a secret.
const OLD_VIEWS_LIVE: Duration = Duration::from_mins(2);
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A node's part in rotations.
pub(crate) struct KeyRotation {
    node: Arc<ClusterNode>,
    kv: Arc<dyn Kv>,
    drives: Arc<DriveSet>,
    keys: SealingKeys,
    peers: Option<Arc<Peers>>,
    random: Arc<dyn Randomness>,
    files: Mutex<KeyFiles>,
    /// The latest row that was followed: an older view must not bring an older key back.
    followed: Mutex<SealingKeyRow>,
}

impl KeyRotation {
    const SERVICE: &'static str = "sealing";

    /// Also lets other nodes hand this one a new key.
    pub(crate) fn new(setup: &Setup<'_>, store: &Store) -> Arc<Self> {
        let rotation = Arc::new(Self {
            node: Arc::clone(&store.node),
            kv: Arc::clone(&store.kv) as Arc<dyn Kv>,
            drives: Arc::clone(&store.drives),
            keys: store.sealing_key.clone(),
            peers: setup.cluster.map(|(_, links)| Arc::clone(&links.peers)),
            random: Arc::clone(setup.random),
            files: Mutex::default(),
            followed: Mutex::default(),
        });
        if let Some((_, links)) = setup.cluster {
            links.services.add(Self::SERVICE, rotation.clone());
        }
        rotation
    }

    /// Selects the current key, and drops those that are obsolete. Must have succeeded before requests are served.
    pub(crate) async fn follow(&self, view: &ControlView) -> Result<SealingKeyRow> {
        let mut row = self.followed.lock().await;
        let seen = view.sealing_key()?;
        if seen.revision >= row.revision {
            *row = seen;
        }
        self.keys.select(&row.key_id)?;
        if self.keys.has_obsolete(&row) {
            // After a power cut this node must not find secrets of the old key in its own rows.
            let kv = Arc::clone(&self.kv);
            tokio::task::spawn_blocking(move || kv.flush()).await??;
            self.keys.prune(&row);
            let keys = self.keys.clone();
            tokio::spawn(async move {
                tokio::time::sleep(OLD_VIEWS_LIVE).await;
                keys.forget_pruned();
            });
        }
        Ok(row.clone())
    }

    /// Starts the job that follows control state and keeps the key files current.
    pub(crate) fn start_job(self: &Arc<Self>, jobs: &mut JobSet) {
        jobs.every("sealing-key", LOOK_EVERY, self, Self::round);
    }

    async fn round(self: Arc<Self>) -> Result<(), Failure> {
        let view = self.node.client().control(Freshness::Confirmed).await?;
        let row = self.follow(&view).await?;
        drop(view);
        self.sync_files().await;
        if !row.is_complete && self.node.leads(Plane::Control) {
            self.reseal(&row.key_id).await?;
        }
        Ok(())
    }

    async fn reseal(&self, key_id: &str) -> Result<()> {
        reseal_all(self.node.client().as_ref(), self.keys.sealer(), key_id).await
    }

    async fn sync_files(&self) -> (usize, usize) {
        self.files.lock().await.sync(&self.keys, &self.drives).await
    }

    async fn handle(&self, method: &str, key: &str) -> Result<()> {
        match method {
            ADD => self.keys.add(decode_key(key)?),
            FOLLOW => {
                let view = self.node.client().control(Freshness::Linearizable).await?;
                self.follow(&view).await?;
            }
            _ => bail!("unknown method {method}"),
        }
        match self.sync_files().await {
            (good, bad) if bad == 0 || (method == ADD && good > bad) => Ok(()),
            (_, bad) => bail!("seal.key can't be written on {bad} of its drives"),
        }
    }

    /// Asks all of these nodes, and returns those that failed with the reason.
    async fn ask(&self, nodes: &[NodeId], method: &str, key: &str) -> Vec<(NodeId, String)> {
        let requested = nodes.iter().map(|node| async move {
            let done = match self.peers.as_ref().filter(|_| *node != self.node.node()) {
                None => self.handle(method, key).await,
                Some(peers) => {
                    let frame = Frame::of(key.to_owned());
                    let answer =
                        peers.call(*node, Lane::Calls, Self::SERVICE, method, frame, CALL_TIMEOUT);
                    answer.await.map(drop).map_err(|error| anyhow!(error))
                }
            };
            done.err().map(|error| (*node, format!("{error:#}")))
        });
        join_all(requested).await.into_iter().flatten().collect()
    }

    /// Steps 1 and 2. Returns the ID of the new key.
    async fn start(&self, nodes: &[NodeId], former_key_id: String) -> Result<String, AdminError> {
        let key = self.keys.next(self.random.as_ref());
        if let Some((node, why)) = self.ask(nodes, ADD, &encode_key(&key)).await.first() {
            let message = format!(
                "node {node} did not store the new key, so the old one stays current: {why}"
            );
            let remedy =
                "start the node, or give it up with `lakeport admin node lost`, and try again";
            return Err(refuse("NodeUnreachable", message).with_remedy(remedy));
        }
        let start = command::Kind::ResealSecrets(ResealSecrets {
            key_id: key.0.clone(),
            former_key_id,
            nodes: nodes.iter().map(|node| node.0).collect(),
            ..ResealSecrets::default()
        });
        match self.node.client().propose_control(start).await? {
            outcome::Kind::Refused(why) => {
                Err(refuse("Conflict", why.detail).with_remedy("try again"))
            }
            _ => Ok(key.0),
        }
    }
}

#[async_trait]
impl SealingKeyRotation for KeyRotation {
    async fn rotate(&self) -> Result<SealingKeyRotated, AdminError> {
        let view = self.node.client().control(Freshness::Linearizable).await?;
        let map = view.map()?.ok_or_else(|| {
            AdminError::new(
                ErrorClass::Unavailable,
                "Unavailable",
                "the store is not initialised yet",
            )
        })?;
        let members = map.nodes.values();
        let members = members.filter(|node| node.state != NodeState::NodeRemoved && !node.lost);
        let nodes: Vec<NodeId> = members.map(|node| node.id).collect();
        let key_id = match view.sealing_key()? {
            row if row.is_complete => self.start(&nodes, row.key_id).await?,
            row => row.key_id,
        };
        drop(view);
        let finish = async {
            // So that they seal with the new key at once. One that fails follows within a second.
            self.ask(&nodes, FOLLOW, "").await;
            self.follow(&self.node.client().control(Freshness::Linearizable).await?).await?;
            self.reseal(&key_id).await
        };
        finish.await.map_err(|error: anyhow::Error| {
            let message = format!(
                "the new key is current, and secrets are resealed in the background: {error:#}"
            );
            AdminError::new(ErrorClass::OutcomeUnknown, "OutcomeUnknown", message)
        })?;
        let behind = self.ask(&nodes, FOLLOW, "").await;
        tracing::info!(key_id, "rotated the sealing key");
        Ok(SealingKeyRotated {
            key_id,
            nodes_behind: behind.iter().map(|(node, _)| node.0).collect(),
        })
    }
}

#[async_trait]
impl Service for KeyRotation {
    async fn call(
        &self,
        _: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let done = self.handle(method, &String::from_utf8_lossy(&request.head)).await;
        done.map(|()| Frame::default()).map_err(|error| Refusal::NotNow(format!("{error:#}")))
    }
}

fn refuse(code: &str, message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, code, message)
}
