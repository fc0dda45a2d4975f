//! Initialises index groups that are added after the bootstrap.
//!
//! The map names the initial voters of such a group. As at bootstrap, each of them writes the same
//! initial membership, so the group starts as soon as any majority is up. Its leader then opens it,
//! and only an open group gets buckets or changes its voters. A voter that starts late therefore
//! writes a membership that a majority has already moved past, and it can't win an election.

use super::groups::Groups;
use crate::error::Error;
use crate::types::PeerNode;
use lakeport_metadata::control::{ClusterMap, IndexGroup, Node, basis_revision};
use lakeport_metadata::{MetadataClient, Plane};
use lakeport_proto::control::{
    IndexGroupState, NodeState, SetIndexGroupState, command::Kind as Command,
    outcome::Kind as Outcome,
};
use lakeport_types::NodeId;
use std::collections::BTreeMap;

/// Returns the initial membership of an added group, if `node` is one of its voters.
pub(super) fn first_members(
    plane: Plane,
    node: NodeId,
    map: &ClusterMap,
) -> Option<BTreeMap<u64, PeerNode>> {
    let Plane::Index(id) = plane else { return None };
    let row = map.unbegun_groups.get(&id)?;
    if !row.voters.contains(&node) {
        return None;
    }
    let member = |id: &NodeId| {
        let node = map.nodes.get(id);
        let address = node.map(|node| node.cluster_address.clone());
        (id.0, PeerNode { address: address.unwrap_or_default() })
    };
    Some(row.voters.iter().map(member).collect())
}

/// Advances the groups that are not open yet. This node initialises those in which it votes, opens
/// those that it leads, and removes its replicas of abandoned ones.
pub(super) async fn step(groups: &Groups, map: &ClusterMap) {
    for row in map.unbegun_groups.values() {
        let done = match first_members(Plane::Index(row.id), groups.node, map) {
            Some(members) => begin(groups, row, members).await,
            None => groups.close_copy(Plane::Index(row.id)).await,
        };
        if let Err(error) = done {
            tracing::warn!(group = %row.id, %error, "a new index group is not initialised yet");
        }
    }
}

async fn begin(
    groups: &Groups,
    row: &IndexGroup,
    members: BTreeMap<u64, PeerNode>,
) -> Result<(), Error> {
    let plane = Plane::Index(row.id);
    if groups.local(plane).is_none() {
        groups.open_copy(plane).await?;
    }
    let Some(group) = groups.local(plane) else {
        return Ok(());
    };
    group.initialize(members).await?;
    if group.leads() {
        set_state(groups, row, IndexGroupState::IndexGroupOpen).await;
    }
    Ok(())
}

/// Abandons unopened groups with an initial voter that is leaving or removed, because a group can't
/// change its voters before it is initialised.
pub(super) async fn abandon(groups: &Groups, map: &ClusterMap) {
    let stays = |node: &Node| node.state != NodeState::NodeRemoved && node.leaving_since.is_none();
    let stays = |id: &NodeId| map.nodes.get(id).is_some_and(stays);
    for row in map.unbegun_groups.values() {
        if !row.voters.iter().all(stays) {
            set_state(groups, row, IndexGroupState::IndexGroupAbandoned).await;
        }
    }
}

async fn set_state(groups: &Groups, row: &IndexGroup, state: IndexGroupState) {
    let change = Command::SetIndexGroupState(SetIndexGroupState {
        index_group: row.id.0,
        state: state.into(),
        based_on: basis_revision(row.revision),
    });
    match groups.propose_control(change).await {
        Ok(Outcome::Refused(why)) => {
            tracing::info!(group = %row.id, why = why.detail, "the state of a new index group was not changed");
        }
        Ok(_) => tracing::info!(group = %row.id, ?state, "changed the state of a new index group"),
        Err(error) => {
            tracing::warn!(group = %row.id, %error, "failed to change the state of a new index group; will retry")
        }
    }
}
