//! Converts a pool of the cluster map to the input of the planners in [`lakeport_placement`].

use lakeport_metadata::control::{ClusterMap, Drive, Node, PlacementGroup};
use lakeport_placement::{
    DriveLocation, Move, MovePlan, PlacedGroup, PlacedPosition, PoolDrive, plan_moves,
};
use lakeport_proto::control::DriveState;
use lakeport_types::{DriveId, NodeId, PoolId};
use std::collections::BTreeSet;

pub(super) struct Pool {
    drives: Vec<PoolDrive>,
    /// Sorted by id.
    groups: Vec<PlacedGroup>,
}

/// Whether the drive or its node is being drained or was declared lost.
pub(super) fn is_leaving(drive: &Drive, map: &ClusterMap) -> bool {
    let node_leaves = |node: &Node| node.leaving_since.is_some();
    let is_decommissioned =
        matches!(drive.state, DriveState::DriveDraining | DriveState::DriveFailed);
    is_decommissioned || map.nodes.get(&drive.node).is_some_and(node_leaves)
}

/// Whether moves off a leaving drive must wait, because it is down but expected to return.
pub(super) fn is_waited_for(drive: &Drive, map: &ClusterMap) -> bool {
    drive.state != DriveState::DriveFailed && map.is_known_down(drive.id)
}

/// Whether all positions of a group are on one node, so that `most_per_node` does not apply. This
/// must agree with the check in the control state machine.
pub(super) fn is_on_one_node(group: &PlacementGroup, map: &ClusterMap) -> bool {
    let drives = group.positions.iter().map(|p| map.drives.get(&p.drive));
    let nodes: BTreeSet<Option<NodeId>> = drives.map(|d| d.map(|d| d.node)).collect();
    nodes.len() == 1 && group.positions.len() > usize::from(group.most_per_node)
}

impl Pool {
    /// Returns every pool, treating `leaving` as decommissioned in addition to the drives that are.
    pub(super) fn all(map: &ClusterMap, leaving: &BTreeSet<DriveId>) -> Vec<Self> {
        let pools = map.pools.keys();
        pools.map(|pool| Self::of(map, *pool, leaving)).collect()
    }

    fn of(map: &ClusterMap, pool: PoolId, leaving: &BTreeSet<DriveId>) -> Self {
        let drives = map.drives.values();
        let drives = drives.filter(|drive| drive.pool == pool && !drive.is_gone());
        let drives = drives.map(|drive| {
            let node_takes = map.nodes.get(&drive.node).is_some_and(Node::may_take);
            PoolDrive {
                location: location_of(drive, map),
                may_take: node_takes && drive.state == DriveState::DriveOk,
                leaves: leaving.contains(&drive.id)
                    || (is_leaving(drive, map) && !is_waited_for(drive, map)),
            }
        });
        let loosened = map.loosened_groups();
        let groups = map.placement_groups.values();
        let groups = groups.filter(|group| group.pool == pool);
        let groups = groups.map(|group| PlacedGroup {
            at_worst: loosened.get(&group.id).copied(),
            ..placed(group, map)
        });
        Self { drives: drives.collect(), groups: groups.collect() }
    }

    pub(super) fn next_moves(&self) -> MovePlan {
        plan_moves(&self.drives, &self.groups, usize::MAX, true)
    }

    /// Simulates planning rounds until no more positions can leave, and returns all moves and the
    /// positions that are stuck. Moves in progress are treated as complete.
    pub(super) fn plan_to_completion(mut self) -> MovePlan {
        let positions = self.groups.iter_mut().flat_map(|g| &mut g.positions);
        positions.for_each(|position| position.is_moving = false);
        let mut all = MovePlan::default();
        loop {
            let next = plan_moves(&self.drives, &self.groups, usize::MAX, false);
            if next.moves.is_empty() {
                all.stuck = next.stuck;
                return all;
            }
            next.moves.iter().for_each(|planned_move| self.apply_move(planned_move));
            all.moves.extend(next.moves);
        }
    }

    fn apply_move(&mut self, planned_move: &Move) {
        let group = self.groups.binary_search_by_key(&planned_move.group, |g| g.group);
        let Some(group) = group.ok().and_then(|at| self.groups.get_mut(at)) else {
            return;
        };
        let node_of = |id| {
            let drive = self.drives.iter().find(|drive| drive.location.drive == id);
            drive.map(|drive| drive.location.node)
        };
        group.on_one_node =
            group.on_one_node && node_of(planned_move.from) == node_of(planned_move.to);
        if let Some(position) = group.positions.get_mut(usize::from(planned_move.position)) {
            position.drive = planned_move.to;
        }
    }
}

pub(super) fn location_of(drive: &Drive, map: &ClusterMap) -> DriveLocation {
    DriveLocation {
        drive: drive.id,
        node: drive.node,
        zone: map.zone_of(drive.node),
        capacity_bytes: drive.capacity_bytes,
    }
}

fn placed(group: &PlacementGroup, map: &ClusterMap) -> PlacedGroup {
    // A move to a failed drive never completes, so its position has to be planned again.
    let is_lost = |drive| {
        let drive = map.drives.get(&drive);
        drive.is_some_and(|drive| drive.state == DriveState::DriveFailed)
    };
    let positions = group.positions.iter().map(|position| PlacedPosition {
        drive: position.drive,
        is_moving: position.previous.is_some() && !is_lost(position.drive),
    });
    PlacedGroup {
        group: group.id,
        most_per_node: group.most_per_node,
        parity: group.geometry.parity,
        on_one_node: is_on_one_node(group, map),
        at_worst: None,
        positions: positions.collect(),
    }
}
