//! Why a node or a drive should not leave.

use super::leave_plan::{Departure, Who};
use super::strength::{Strength, is_up, majority};
use crate::error::AdminError;
use lakeport_admin_api::Obstacle;
use lakeport_metadata::control::{Drive, Node};
use lakeport_placement::Stuck;
use lakeport_proto::control::{DriveState, NodeState};
use lakeport_types::{DriveId, ErrorClass, NodeId};
use std::collections::BTreeSet;

/// Nodes below which no node may be lost without the metadata coming to a stop.
const VOTERS_WANTED: usize = 3;

/// Positions that would stay where they are.
pub(super) fn no_place(stuck: Stuck) -> Obstacle {
    let remedy = "add a node first; or pass --force and then run `lakeport admin cluster expand ALIAS --apply`, \
                      which creates placement groups for the remaining nodes and lets the old ones have more shards per node";
    Obstacle::new("NoPlace", stuck.to_string(), remedy)
}

/// The first that counts is the error.
pub(super) fn refuse(obstacles: &[Obstacle], force: bool) -> Result<(), AdminError> {
    let Some(first) = obstacles.iter().find(|obstacle| obstacle.blocks(force)) else {
        return Ok(());
    };
    let class = ErrorClass::PreconditionFailed;
    Err(AdminError::new(class, &first.code, &first.message).with_remedy(&first.remedy))
}

impl Departure {
    /// What is in the way, but for positions without a place. `left` is what stands when this is gone.
    pub(super) fn obstacles(
        &self,
        drives: &BTreeSet<DriveId>,
        left: &Strength<'_>,
        bytes: Option<u64>,
    ) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        obstacles.extend(self.wrong_state(drives));
        if let Who::Node(node) = self.who {
            obstacles.extend(self.too_few_nodes(node));
            obstacles.extend(self.no_majority());
        }
        match self.lost {
            true => obstacles.extend(data_lost(left)),
            false => {
                obstacles.extend(self.drive_down(drives));
                obstacles.extend(self.no_space(drives, bytes));
            }
        }
        obstacles
    }

    /// Only who does not answer is lost, and who does not answer gives nothing away.
    fn wrong_state(&self, drives: &BTreeSet<DriveId>) -> Option<Obstacle> {
        let name = match self.who {
            Who::Node(node) => format!("node {node}"),
            Who::Drive(drive) => format!("drive {drive}"),
        };
        let is_down = match self.who {
            Who::Node(node) => !is_up(node, &self.map),
            Who::Drive(_) => drives.iter().all(|drive| self.map.is_known_down(*drive)),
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

    /// What a drive has that is down can't move, and its node can't go without it.
    fn drive_down(&self, drives: &BTreeSet<DriveId>) -> Option<Obstacle> {
        let Who::Node(_) = self.who else {
            return None;
        };
        let mut drives = drives.iter().filter_map(|drive| self.map.drives.get(drive));
        let drive = drives.find(|drive| drive.state == DriveState::DriveDown)?;
        let (id, path) = (drive.id, &drive.label);
        let message = format!("its drive {path} is down, so the data on it can't be moved");
        let remedy = format!(
            "bring the drive back, or declare it lost: `lakeport admin drive lost ALIAS {id}`"
        );
        Some(Obstacle::new("DriveDown", message, &remedy))
    }

    /// Votes need nodes.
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
            // One that is lost votes for nothing already.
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

    /// A group without a majority decides nothing, not even on other voters.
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

fn data_lost(left: &Strength<'_>) -> Option<Obstacle> {
    let groups = left.unreadable_groups();
    let message = format!(
        "{groups} placement groups would have too few shards to be read: declaring this lost \
         may lose their data permanently"
    );
    let remedy = "bring it back, or other down nodes and drives; `lakeport admin cluster info ALIAS` shows \
                  what is still being rebuilt";
    (groups > 0).then(|| Obstacle::new("DataLost", message, remedy))
}
