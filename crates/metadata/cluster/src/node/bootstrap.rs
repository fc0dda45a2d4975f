//! Derives each node's identity and initial memberships from the bootstrap command.

use super::cluster_node::Bootstrap;
use super::identity::{Beginning, IdentityRow, NodeIdentity};
use crate::error::Error;
use crate::types::PeerNode;
use bytes::Bytes;
use lakeport_env::Clock;
use lakeport_kv::{Kv, MemKv};
use lakeport_metadata::control::ControlMachine;
use lakeport_metadata::{ApplyContext, Overlay, Plane, StateMachine};
use lakeport_placement::first_voters;
pub use lakeport_placement::n_voters;
use lakeport_proto::control::{
    Initialize, NodeState, Refused, command::Kind as Command, outcome::Kind as Outcome,
};
use lakeport_types::{ClusterId, IndexGroupId, NodeId, Zone};
use prost::Message;
use std::collections::BTreeMap;
use uuid::Uuid;

fn control_voters(command: &Initialize) -> Vec<u64> {
    let nodes = command.nodes.iter();
    let nodes = nodes.map(|n| (NodeId(n.node_id), n.zone.parse().unwrap_or_default()));
    let mut nodes: Vec<(NodeId, Zone)> = nodes.collect();
    nodes.sort_unstable();
    let voters = first_voters(&nodes, n_voters(nodes.len()));
    voters.into_iter().map(|node| node.0).collect()
}

pub(super) fn identity_of(bootstrap: &Bootstrap) -> Result<IdentityRow, Error> {
    let refused = |reason: &str| Error::BootstrapRefused { reason: reason.into() };
    let command = &bootstrap.command;
    let cluster = Uuid::from_slice(&command.cluster_id);
    let cluster = cluster.map_err(|_| refused("the cluster id is not a UUID"))?;
    let node = bootstrap.node;
    if node.0 == 0 || command.nodes.iter().all(|n| n.node_id != node.0) {
        return Err(refused("the bootstrapping node is not in the node list"));
    }
    let mut groups = vec![Plane::Control];
    for group in &command.index_groups {
        if group.voters.contains(&node.0) {
            groups.push(Plane::Index(IndexGroupId(group.index_group)));
        }
    }
    if command.index_groups.iter().all(|g| g.voters.is_empty()) {
        return Err(refused("there is no index group"));
    }
    Ok(IdentityRow {
        identity: NodeIdentity { cluster: ClusterId(cluster), node },
        groups,
        beginning: Beginning::Bootstrap(Bytes::from(command.encode_to_vec())),
    })
}

/// Builds the identity row of a node that joins an existing cluster. It starts with a control
/// replica only, and gets index replicas when it is made a voter.
pub(super) fn joined(identity: NodeIdentity, introduction: &Initialize) -> IdentityRow {
    IdentityRow {
        identity,
        groups: vec![Plane::Control],
        beginning: Beginning::Joining(Bytes::from(introduction.encode_to_vec())),
    }
}

/// Applies the bootstrap command to a throwaway store. A command that would be refused must not
/// leave behind a store that belongs to a cluster which will never exist.
pub(super) fn dry_run(command: Initialize, clock: &dyn Clock) -> Result<(), Error> {
    let rows = MemKv::new().rows(crate::keys::ROWS);
    let mut overlay = Overlay::new(&*rows);
    let context = ApplyContext { index: 0, term: 0, stamp: clock.wall() };
    let command = ControlMachine::encode(Command::Initialize(command));
    let outcome = ControlMachine.apply(&mut overlay, context, &command);
    match outcome.and_then(|outcome| ControlMachine::decode_outcome(&outcome)) {
        Ok(Outcome::Refused(refused)) => Err(bootstrap_refused(&refused)),
        Ok(_) => Ok(()),
        Err(e) => Err(Error::BootstrapRefused { reason: e.to_string() }),
    }
}

pub(super) fn bootstrap_refused(refused: &Refused) -> Error {
    Error::BootstrapRefused { reason: format!("{:?}: {}", refused.reason(), refused.detail) }
}

/// Returns the initial membership of a group, if `node` is one of its voters. Every voter writes
/// the same one, so the group starts as soon as any majority is up.
pub(super) fn first_members(
    plane: Plane,
    node: u64,
    command: &Initialize,
) -> Option<BTreeMap<u64, PeerNode>> {
    let ids = match plane {
        Plane::Control => control_voters(command),
        Plane::Index(group) => {
            let mut rows = command.index_groups.iter();
            let row = rows.find(|row| row.index_group == group.0)?;
            row.voters.clone()
        }
    };
    if !ids.contains(&node) {
        return None;
    }
    let addresses = addresses(command);
    let member = |id: u64| {
        let address = addresses.get(&NodeId(id)).cloned().unwrap_or_default();
        (id, PeerNode { address })
    };
    Some(ids.into_iter().map(member).collect())
}

pub(super) fn addresses(command: &Initialize) -> BTreeMap<NodeId, String> {
    let nodes = command.nodes.iter();
    let nodes = nodes.filter(|n| n.state() != NodeState::NodeRemoved);
    nodes.map(|n| (NodeId(n.node_id), n.cluster_address.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_voter_count_follows_the_cluster_size() {
        let n = |nodes| n_voters(nodes);
        assert_eq!([n(1), n(2), n(3), n(4), n(6)], [1, 2, 3, 3, 3]);
        assert_eq!([n(7), n(8), n(1000)], [5, 5, 5]);
    }
}
