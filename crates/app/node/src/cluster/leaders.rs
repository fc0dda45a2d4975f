//! Reaches the nodes that lead groups of the metadata: for what they see, and for what operators decide.

use super::node_service::{exchange_vote_at, hand_on_at, led_by};
use async_trait::async_trait;
use lakeport_admin::{GroupBoard, GroupStatus};
use lakeport_cluster::{ClusterNode, LedGroup};
use lakeport_metadata::Plane;
use lakeport_rpc::Peers;
use lakeport_types::NodeId;
use std::sync::Arc;

/// This node, and how it reaches the others.
pub(crate) struct Leaders {
    node: Arc<ClusterNode>,
    /// In a cluster.
    peers: Option<Arc<Peers>>,
}

impl Leaders {
    pub(crate) fn new(node: Arc<ClusterNode>, peers: Option<Arc<Peers>>) -> Arc<Self> {
        Arc::new(Self { node, peers })
    }

    pub(super) async fn led_here(&self) -> Vec<GroupStatus> {
        let leader = self.node.node();
        let led = self.node.led_groups().await.into_iter();
        led.map(|group| group_status(&group, leader)).collect()
    }

    /// Has another node lead a group that this one leads; says why it does not.
    pub(super) async fn hand_on_here(
        &self,
        index_group: Option<u32>,
        to: NodeId,
    ) -> Result<(), String> {
        self.node.hand_on(Plane::of_number(index_group), to).await
    }

    /// Gives a vote in the control plane to another node; says why not.
    pub(super) async fn exchange_vote_here(&self, from: NodeId, to: NodeId) -> Result<(), String> {
        self.node.exchange_vote(from, to).await
    }

    /// The way to another node; none when it is this one.
    fn way_to(&self, node: NodeId) -> Result<Option<&Peers>, String> {
        if node == self.node.node() {
            return Ok(None);
        }
        let peers = self.peers.as_deref();
        peers.map(Some).ok_or_else(|| "this is a single-node store".to_owned())
    }
}

fn group_status(group: &LedGroup, leader: NodeId) -> GroupStatus {
    let numbers = |nodes: &[NodeId]| nodes.iter().map(|node| node.0).collect();
    GroupStatus {
        index_group: group.plane.number(),
        leader: leader.0,
        term: group.term,
        voters: numbers(&group.voters),
        behind: numbers(&group.behind),
    }
}

#[async_trait]
impl GroupBoard for Leaders {
    async fn led_by(&self, node: NodeId) -> Result<Vec<GroupStatus>, String> {
        match self.way_to(node)? {
            None => Ok(self.led_here().await),
            Some(peers) => led_by(peers, node).await,
        }
    }

    async fn hand_on(
        &self,
        leader: NodeId,
        group: Plane,
        to: NodeId,
    ) -> Result<Option<String>, String> {
        let group = group.number();
        match self.way_to(leader)? {
            None => Ok(self.hand_on_here(group, to).await.err()),
            Some(peers) => hand_on_at(peers, leader, group, to).await,
        }
    }

    async fn exchange_vote(
        &self,
        leader: NodeId,
        from: NodeId,
        to: NodeId,
    ) -> Result<Option<String>, String> {
        match self.way_to(leader)? {
            None => Ok(self.exchange_vote_here(from, to).await.err()),
            Some(peers) => exchange_vote_at(peers, leader, from, to).await,
        }
    }
}
