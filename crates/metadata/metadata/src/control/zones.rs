//! Zones in the cluster map, and the write quorum that follows from them.

use super::model::{ClusterMap, Node, PlacementGroup};
use lakeport_proto::control::NodeState;
use lakeport_types::{DriveId, NodeId, PoolId, Zone};
use std::collections::BTreeMap;

/// The pool of the directories of witnesses. It has no placement groups, so they hold metadata and never shards.
pub const WITNESS_POOL: PoolId = PoolId(2);

impl ClusterMap {
    /// The zone of a node.
    pub fn zone_of(&self, node: NodeId) -> Zone {
        self.nodes.get(&node).map_or(Zone::NONE, |node| node.zone)
    }

    /// The zone of a drive's node.
    pub fn zone_of_drive(&self, drive: DriveId) -> Zone {
        let drive = self.drives.get(&drive);
        drive.map_or(Zone::NONE, |drive| self.zone_of(drive.node))
    }

    /// The nodes that are neither removed nor lost, by zone.
    pub fn zones(&self) -> BTreeMap<Zone, Vec<NodeId>> {
        let is_member = |node: &&Node| node.state != NodeState::NodeRemoved && !node.lost;
        let mut zones: BTreeMap<Zone, Vec<NodeId>> = BTreeMap::new();
        for node in self.nodes.values().filter(is_member) {
            zones.entry(node.zone).or_default().push(node.id);
        }
        zones
    }

    /// Whether a node only votes, and has no data drives.
    pub fn is_witness(&self, node: NodeId) -> bool {
        let drives = self.drives.values();
        let mut own = drives.filter(|d| d.node == node && !d.is_gone()).peekable();
        own.peek().is_some() && own.all(|drive| drive.pool == WITNESS_POOL)
    }

    /// Whether a node may be given work that reads or writes data: it is up, and it is not a witness.
    pub fn is_worker(&self, node: NodeId) -> bool {
        let row = self.nodes.get(&node);
        row.is_some_and(|row| row.state == NodeState::NodeUp && !row.lost) && !self.is_witness(node)
    }

    /// The [workers](Self::is_worker), ordered by id. Whatever distributes work chooses among these.
    pub fn workers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().filter(|node| self.is_worker(node.id))
    }

    /// W: the shards that a write needs. Positions that are known to be down lower it, and so do those in `full`, a bit
    /// for each. If the other positions can survive the loss of any zone, then so can any W of them.
    pub fn write_quorum(&self, group: &PlacementGroup, full: u32) -> u8 {
        let positions = group.positions.iter().enumerate();
        let writable = positions
            .filter(|(shard, p)| full & (1 << shard) == 0 && !self.is_known_down(p.drive))
            .map(|(_, position)| position.drive);
        let count = |n: usize| u8::try_from(n).expect("a group has at most 16 positions");
        let n_writable = count(writable.clone().count());
        let for_nodes = group.write_quorum(count(group.positions.len()) - n_writable);
        let zones = writable.map(|drive| Some(self.zone_of_drive(drive)).filter(|z| !z.is_none()));
        let Some(mut zones) = zones.collect::<Option<Vec<Zone>>>() else {
            return for_nodes;
        };
        zones.sort_unstable();
        let most = zones.chunk_by(|a, b| a == b).map(<[Zone]>::len).max();
        match group.geometry.data + count(most.unwrap_or(0)) {
            for_zones if for_zones <= n_writable => for_zones.max(for_nodes),
            _ => for_nodes,
        }
    }
}
