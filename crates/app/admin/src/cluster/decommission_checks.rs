//! The safety checks that can block the decommissioning of a node or a drive.

use super::decommission_plan::{Decommission, Target};
use super::redundancy::{Redundancy, is_up, majority};
use crate::error::AdminError;
use lakeport_admin_api::Obstacle;
use lakeport_metadata::control::{Drive, Node};
use lakeport_placement::Stuck;
use lakeport_proto::control::{DriveState, NodeState};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use std::collections::BTreeSet;

/// With fewer voters than this, the failure of one node stops the metadata groups.
const VOTERS_WANTED: usize = 3;

/// Reports positions that no other drive can take.
pub(super) fn no_place(stuck: Stuck) -> Obstacle {
    let remedy = "add a node first; or pass --force and then run `lakeport admin cluster expand ALIAS --apply`, \
                      which creates placement groups for the remaining nodes and lets the old ones have more shards per node";
    Obstacle::new("NoPlace", stuck.to_string(), remedy)
}

/// Fails with the first obstacle that `force` does not override.
pub(super) fn refuse(obstacles: &[Obstacle], force: bool) -> Result<(), AdminError> {
    let Some(first) = obstacles.iter().find(|obstacle| obstacle.blocks(force)) else {
        return Ok(());
    };
    let class = ErrorClass::PreconditionFailed;
    Err(AdminError::new(class, &first.code, &first.message).with_remedy(&first.remedy))
}

impl Decommission {
    /// Runs all checks except the one for stuck positions, which needs the move plan. `left` is the
    /// redundancy during the operation, which excludes the target's drives if they are lost.
    pub(super) fn obstacles(
        &self,
        drives: &BTreeSet<DriveId>,
        left: &Redundancy<'_>,
        bytes: Option<u64>,
    ) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        obstacles.extend(self.wrong_state(drives));
        if let Target::Node(node) = self.target {
            obstacles.extend(self.too_few_nodes(node));
            obstacles.extend(self.no_majority());
        }
        if self.lost {
            obstacles.extend(data_lost(left))
        } else {
            obstacles.extend(self.drive_down(drives));
            obstacles.extend(self.no_space(drives, bytes));
        }
        obstacles
    }

    /// Only an unreachable target can be declared lost, and only a reachable one can be drained.
    fn wrong_state(&self, drives: &BTreeSet<DriveId>) -> Option<Obstacle> {
        let name = match self.target {
            Target::Node(node) => format!("node {node}"),
            Target::Drive(drive) => format!("drive {drive}"),
        };
        let is_down = match self.target {
            Target::Node(node) => !is_up(node, &self.map),
            Target::Drive(_) => drives.iter().all(|drive| self.map.is_known_down(*drive)),
        };
        match (self.lost, is_down) {
            (true, false) => Some(Obstacle::never(
                "NotLost",
                format!("{name} is reachable, so it can't be declared lost"),
                "use `drain` to decommission it",
            )),
            (false, true) => Some(Obstacle::new(
                "NotAnswering",
                format!(
                    "{name} is unreachable, so its data could only be rebuilt from other shards"
                ),
                "bring it back first; if it is gone permanently, use `lost`",
            )),
            _ => None,
        }
    }

    /// A node cannot finish draining while one of its drives is down, because that data cannot
    /// move.
    fn drive_down(&self, drives: &BTreeSet<DriveId>) -> Option<Obstacle> {
        let Target::Node(_) = self.target else {
            return None;
        };
        let mut drives = drives.iter().filter_map(|drive| self.map.drives.get(drive));
        let drive = drives.find(|drive| drive.state == DriveState::DriveDown)?;
        let id = drive.id;
        let path = &drive.label;
        let message = format!("its drive {path} is down, so the data on it can't be moved");
        let remedy = format!(
            "bring the drive back, or declare it lost: `lakeport admin drive lost ALIAS {id}`"
        );
        Some(Obstacle::new("DriveDown", message, &remedy))
    }

    /// Checks that enough nodes remain to serve as voters.
    fn too_few_nodes(&self, leaving: NodeId) -> Option<Obstacle> {
        let stays = |node: &&Node| {
            let is_member = node.state != NodeState::NodeRemoved && node.leaving_since.is_none();
            is_member && node.id != leaving
        };
        let remedy = "add another node first";
        match self.map.nodes.values().filter(stays).count() {
            0 => {
                let message = format!("node {leaving} is the last remaining node");
                Some(Obstacle::never("LastNode", message, remedy))
            }
            // A lost node does not vote anyway, so removing it makes nothing worse.
            left if left < VOTERS_WANTED && !self.lost => {
                let nodes = if left == 1 { "node" } else { "nodes" };
                let message = format!(
                    "{left} {nodes} would remain as voters: one node failure would stop the cluster"
                );
                Some(Obstacle::new("TooFewNodes", message, remedy))
            }
            _ => None,
        }
    }

    /// A group without a quorum cannot commit anything, including a change of its voters.
    fn no_majority(&self) -> Option<Obstacle> {
        let groups = self.map.index_groups.values().filter(|group| {
            let up = group.voters.iter().filter(|node| is_up(**node, &self.map));
            up.count() < majority(&group.voters)
        });
        let groups: Vec<String> = groups.map(|group| group.id.to_string()).collect();
        let message = format!("index groups {} have no majority", groups.join(", "));
        let remedy = "bring the down nodes back first: voters can't be moved without a quorum";
        (!groups.is_empty()).then(|| Obstacle::new("NoMajority", message, remedy))
    }

    fn no_space(&self, drives: &BTreeSet<DriveId>, bytes: Option<u64>) -> Option<Obstacle> {
        let may_take = |drive: &Drive| {
            let node = self.map.nodes.get(&drive.node);
            drive.state == DriveState::DriveOk && node.is_some_and(Node::may_take)
        };
        let others = self.space.iter().filter(|space| {
            let drive = self.map.drives.get(&space.drive);
            !drives.contains(&space.drive) && drive.is_some_and(may_take)
        });
        let mut counted = BTreeSet::new();
        let others = others.filter(|space| {
            let name = space.file_system.as_ref();
            name.is_none_or(|name| counted.insert(name.clone()))
        });
        let free = others.fold(0u64, |sum, space| sum.saturating_add(space.free_bytes));
        let bytes = bytes.filter(|bytes| *bytes > free)?;
        let message = format!(
            "{} GiB would move, and the other drives have {} GiB free",
            bytes >> 30,
            free >> 30
        );
        Some(Obstacle::new("NoSpace", message, "add drives, or delete data"))
    }
}

fn data_lost(left: &Redundancy<'_>) -> Option<Obstacle> {
    let groups = left.unreadable_groups();
    let message = format!(
        "{groups} placement groups would have too few shards to be read: declaring this lost \
         may lose their data permanently"
    );
    let remedy = "bring it back, or other down nodes and drives; `lakeport admin cluster info ALIAS` shows \
                  what is still being rebuilt";
    (groups > 0).then(|| Obstacle::new("DataLost", message, remedy))
}
