//! Takes nodes with empty drives into the cluster.

use super::super::new_store::{drive_row, pool_of};
use super::Formed;
use super::join::{Host, Package, Welcome, Wish};
use super::keyring::AUTHORITIES;
use crate::sealing::SealingKeys;
use async_trait::async_trait;
use bytes::Bytes;
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataClient, MetadataError};
use lakeport_proto::control::{
    AddNode, DriveRow, Initialize, NodeRow, NodeState, Reason, Sealed, SealedSecretRow, command,
    outcome,
};
use lakeport_types::{ClusterId, NodeId};
use prost::Message;
use std::sync::Arc;

/// Takes nodes in for the cluster that this node is a member of. Who asks has proved the join secret.
pub(crate) struct Admission {
    pub(crate) cluster: ClusterId,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) sealing_key: SealingKeys,
}

impl Admission {
    /// From now on nodes may ask.
    pub(crate) fn open(self, formed: &Formed) {
        formed.set_host(Arc::new(self));
    }

    async fn add(&self, wish: &Wish) -> Result<Result<NodeId, String>, MetadataError> {
        let offers = wish.offer.drives.iter().zip(&wish.drives);
        let drives = offers.map(|(offer, drive)| {
            let label = offer.path.display().to_string();
            DriveRow {
                pool_id: pool_of(wish.offer.is_witness),
                ..drive_row(NodeId(0), label, drive.id, offer.capacity_bytes)
            }
        });
        let add = command::Kind::AddNode(AddNode {
            node: Some(NodeRow {
                cluster_address: wish.offer.cluster_address.clone(),
                api_address: wish.offer.api_address.clone(),
                feature_level: wish.offer.feature_level,
                zone: wish.offer.zone.clone(),
                ..NodeRow::default()
            }),
            drives: drives.collect(),
        });
        Ok(match self.metadata.propose_control(add).await? {
            outcome::Kind::NodeAdded(added) => Ok(NodeId(added.node_id)),
            outcome::Kind::Refused(why) if why.reason() == Reason::AlreadyExists => Err(format!(
                "{}, and the drives here are empty\n  fix: if its drives are not mounted, mount them and \
                 start again; if what they held is lost for good, say so with `lakeport admin node lost`, \
                 and start this node once more",
                why.detail
            )),
            outcome::Kind::Refused(why) => Err(why.detail),
            other => Err(format!("unexpected response from the control plane: {other:?}")),
        })
    }

    async fn welcome(&self, node: NodeId, wish: Wish) -> Result<Welcome, String> {
        let introduction = self.introduction().await.map_err(|e| e.to_string())?;
        tracing::info!(%node, address = wish.offer.api_address, "admitting a node");
        Ok(Welcome::Taken(Box::new(Package {
            cluster: self.cluster,
            node,
            sealing_key: self.sealing_key.encode(),
            command: hex::encode(introduction.encode_to_vec()),
            drives: wish.drives,
            joins: true,
        })))
    }

    /// What a node has to know until it has a copy of control state.
    async fn introduction(&self) -> Result<Initialize, MetadataError> {
        let view = self.metadata.control(Freshness::Linearizable).await?;
        let map = view.map()?;
        let mut secrets = Vec::new();
        for name in AUTHORITIES {
            secrets.extend(view.sealed_secret(name)?.map(|secret| SealedSecretRow {
                name: secret.name,
                secret: Some(Sealed { key_id: secret.sealed_by, ciphertext: secret.sealed_secret }),
                ..SealedSecretRow::default()
            }));
        }
        Ok(Initialize {
            cluster_id: Bytes::copy_from_slice(self.cluster.0.as_bytes()),
            nodes: map.map_or_else(Vec::new, |map| nodes(&map)),
            sealed_secrets: secrets,
            ..Initialize::default()
        })
    }
}

fn nodes(map: &ClusterMap) -> Vec<NodeRow> {
    let there = map.nodes.values();
    let there = there.filter(|node| node.state != NodeState::NodeRemoved);
    let rows = there.map(|node| NodeRow {
        node_id: node.id.0,
        cluster_address: node.cluster_address.clone(),
        api_address: node.api_address.clone(),
        state: node.state.into(),
        ..NodeRow::default()
    });
    rows.collect()
}

#[async_trait]
impl Host for Admission {
    async fn removed(&self) -> Vec<NodeId> {
        let view = self.metadata.control(Freshness::Confirmed).await.ok();
        let map = view.and_then(|view| view.map().ok().flatten());
        let nodes = map.iter().flat_map(|map| map.nodes.values());
        let removed = nodes.filter(|node| node.state == NodeState::NodeRemoved);
        removed.map(|node| node.id).collect()
    }

    async fn take_in(&self, wish: Wish) -> Result<Welcome, String> {
        if wish.drives.len() != wish.offer.drives.len() {
            return Ok(Welcome::Refused("a drive has no id".to_owned()));
        }
        let added = self.add(&wish).await.map_err(|e| e.to_string())?;
        let node = match added {
            Ok(node) => node,
            Err(why) => return Ok(Welcome::Refused(why)),
        };
        self.welcome(node, wish).await
    }

    async fn take_back(&self, mut wish: Wish) -> Result<Welcome, String> {
        match self.readmit(&wish).await.map_err(|e| e.to_string())? {
            Ok((node, drives)) => {
                wish.drives = drives;
                self.welcome(node, wish).await
            }
            Err(why) => Ok(Welcome::Refused(why)),
        }
    }
}
