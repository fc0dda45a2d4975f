use super::shape::{RowShapeError, uuid, uuid_or_none};
use lakeport_proto::control::{
    ClusterRow, DriveRow, DriveState, IndexGroupRow, IndexGroupState, NodeRow, NodeState,
    PlacementGroupRow, PlacementGroupState, PoolRow,
};
use lakeport_types::{
    ClusterId, DriveId, Geometry, IndexGroupId, NodeId, PlacementGroupId, PoolId, TimestampMs, Zone,
};
use std::collections::BTreeMap;

/// The permanent identity of a cluster, and the feature level that all its nodes support.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClusterInfo {
    pub id: ClusterId,
    pub bootstrapped: TimestampMs,
    /// Commands above this level are not proposed.
    pub feature_level: u32,
}

/// A node, as committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub id: NodeId,
    /// `host:port` that other nodes call.
    pub cluster_address: String,
    /// Where clients reach it.
    pub api_address: String,
    pub state: NodeState,
    /// Number of its present incarnation; 0 before the first.
    pub incarnation: u64,
    /// Begin of its present incarnation; `TimestampMs(0)` before the first.
    pub started: TimestampMs,
    pub joined: TimestampMs,
    /// What its binary understands.
    pub feature_level: u32,
    /// Since when it gives its positions and votes away.
    pub leaving_since: Option<TimestampMs>,
    /// It leaves and never comes back.
    pub lost: bool,
    /// Where its metadata is; `None` until it has reported that since its start.
    pub metadata_copies: Option<MetadataCopies>,
    /// Its failure domain.
    pub zone: Zone,
    pub revision: u64,
}

/// The live copies of a node's metadata store. Copies on one device count once.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataCopies {
    /// The drives that hold one, ascending.
    pub drives: Vec<DriveId>,
    /// Devices that hold one and are not drives of the store.
    pub n_elsewhere: u32,
    /// The operator names the directories, so the node adds no copies.
    pub is_fixed: bool,
}

impl Node {
    /// Whether it may be given anything: it answers, and it stays.
    pub fn may_take(&self) -> bool {
        self.state == NodeState::NodeUp && self.leaving_since.is_none()
    }
}

/// A drive, as committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Drive {
    pub id: DriveId,
    /// The node it is plugged into.
    pub node: NodeId,
    pub pool: PoolId,
    /// Where it is mounted, for people.
    pub label: String,
    pub capacity_bytes: u64,
    pub state: DriveState,
    /// Hardware serial number, when known.
    pub serial: String,
    /// Why it is in this state, for people.
    pub reason: String,
    pub state_since: TimestampMs,
    /// The drive that took its place.
    pub replaced_by: Option<DriveId>,
    pub revision: u64,
}

impl Drive {
    /// Whether it is off the map for good: another one took its place, or it was emptied and removed.
    pub fn is_gone(&self) -> bool {
        matches!(self.state, DriveState::DriveReplaced | DriveState::DriveRemoved)
    }

    /// Whether an operator has given up what is on it. What it holds, should it come back, counts for
    /// nothing.
    pub fn is_given_up(&self) -> bool {
        self.is_gone() || self.state == DriveState::DriveFailed
    }
}

/// A set of drives that placement groups are made of.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pool {
    pub id: PoolId,
    pub name: String,
}

/// One position of a placement group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    /// Where its shards belong.
    pub drive: DriveId,
    /// Where they may still be while they move.
    pub previous: Option<DriveId>,
}

/// An ordered list of k+m positions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementGroup {
    pub id: PlacementGroupId,
    pub pool: PoolId,
    pub storage_class: String,
    /// The layout it was made with.
    pub layout_generation: u32,
    /// Rises with every change of its positions; drives refuse writes of an older one.
    pub epoch: u64,
    /// Whether it takes new writes.
    pub open: bool,
    pub geometry: Geometry,
    /// s: most shards of an object on one node.
    pub most_per_node: u8,
    /// Data shards first.
    pub positions: Vec<Position>,
    pub revision: u64,
}

impl PlacementGroup {
    /// W: shards that a write needs while so many positions are known to be down.
    pub fn write_quorum(&self, known_down: u8) -> u8 {
        let most_per_node = self.most_per_node.max(1);
        self.geometry.write_quorum(most_per_node, known_down)
    }
}

/// A Raft group that holds the records of whole buckets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexGroup {
    pub id: IndexGroupId,
    /// The nodes that are to vote in it.
    pub voters: Vec<NodeId>,
    /// Nodes that still have a copy, and are to give it up.
    pub former_voters: Vec<NodeId>,
    /// Whether it takes new buckets.
    pub open: bool,
    /// Whether there is such a group. One that was added is to be begun by its voters; without any it never will be.
    pub has_begun: bool,
    pub revision: u64,
}

/// The whole map at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterMap {
    pub cluster: ClusterInfo,
    /// Revision of the last change of anything in here.
    pub revision: u64,
    /// Nodes, removed ones included.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Drives, replaced ones included.
    pub drives: BTreeMap<DriveId, Drive>,
    pub pools: BTreeMap<PoolId, Pool>,
    pub placement_groups: BTreeMap<PlacementGroupId, PlacementGroup>,
    /// Former placement groups, as they were when their last write left. They are never healed or
    /// moved, and count for nothing. Their drives may still hold garbage and orphans.
    pub retired_groups: BTreeMap<PlacementGroupId, PlacementGroup>,
    pub index_groups: BTreeMap<IndexGroupId, IndexGroup>,
    /// Index groups that were added and have not begun. They hold nothing, and nobody asks them anything.
    pub unbegun_groups: BTreeMap<IndexGroupId, IndexGroup>,
}

impl ClusterMap {
    /// Looks up a placement group that may be retired, in order to read or delete its shards.
    pub fn group_or_retired(&self, id: PlacementGroupId) -> Option<&PlacementGroup> {
        self.placement_groups.get(&id).or_else(|| self.retired_groups.get(&id))
    }

    /// All placement groups that may have shards on drives, retired ones included.
    pub fn groups_and_retired(&self) -> impl Iterator<Item = (&PlacementGroupId, &PlacementGroup)> {
        self.placement_groups.iter().chain(&self.retired_groups)
    }

    /// Whether committed state says that this drive doesn't answer now: it is down, failed or
    /// replaced, or its node is not up. An unknown drive is down.
    pub fn is_known_down(&self, drive: DriveId) -> bool {
        let Some(drive) = self.drives.get(&drive) else {
            return true;
        };
        let node_up = self.nodes.get(&drive.node).is_some_and(|n| n.state == NodeState::NodeUp);
        !node_up || !matches!(drive.state, DriveState::DriveOk | DriveState::DriveDraining)
    }

    /// Whether a node that was told to leave has nothing left: neither shards nor copies of index groups. It may still
    /// vote in the control plane.
    pub fn has_given_all(&self, id: NodeId) -> bool {
        let leaves = |node: &Node| node.leaving_since.is_some();
        if !self.nodes.get(&id).is_some_and(leaves) {
            return false;
        }
        let is_here = |drive| self.drives.get(&drive).is_some_and(|d| d.node == id);
        let mut positions = self.placement_groups.values().flat_map(|g| &g.positions);
        let mut index_groups = self.index_groups.values().chain(self.unbegun_groups.values());
        !positions.any(|p| is_here(p.drive) || p.previous.is_some_and(is_here))
            && !index_groups.any(|g| g.voters.contains(&id) || g.former_voters.contains(&id))
    }

    /// The drive that has all that a position should have: while the position moves, the one that it
    /// comes from. `None` where that one was given up, so that nobody has all of it for certain.
    pub fn source(&self, position: &Position) -> Option<&Drive> {
        let drive = position.previous.unwrap_or(position.drive);
        let drive = self.drives.get(&drive);
        drive.filter(|drive| !drive.is_given_up())
    }

    /// Groups that nobody will ever write to again, with the most positions that a node may have of each where drives
    /// can't be emptied otherwise: as many as the group can lose.
    pub fn loosened_groups(&self) -> BTreeMap<PlacementGroupId, u8> {
        self.superseded_groups()
            .into_iter()
            .map(|group| (group.id, group.geometry.parity))
            .collect()
    }

    /// The closed groups that a newer layout has replaced, by id.
    pub fn superseded_groups(&self) -> Vec<&PlacementGroup> {
        let mut newest: BTreeMap<(PoolId, &str), u32> = BTreeMap::new();
        for group in self.placement_groups.values().filter(|group| group.open) {
            let served = (group.pool, group.storage_class.as_str());
            let layout = newest.entry(served).or_default();
            *layout = group.layout_generation.max(*layout);
        }
        // Those of a newer layout are still to be opened.
        let is_over = |group: &&PlacementGroup| {
            let newest = newest.get(&(group.pool, group.storage_class.as_str()));
            !group.open && newest.is_some_and(|newest| group.layout_generation < *newest)
        };
        self.placement_groups.values().filter(is_over).collect()
    }

    /// d: positions of a group known down in committed state.
    pub fn known_down(&self, group: &PlacementGroup) -> u8 {
        let n = group.positions.iter();
        let n = n.filter(|p| self.is_known_down(p.drive)).count();
        u8::try_from(n).expect("a group has at most 16 positions")
    }

    /// How many more positions of a group may be down with all of it readable. Groups of less parity come to
    /// their end sooner.
    pub fn margin(&self, group: &PlacementGroup) -> u8 {
        group.geometry.parity.saturating_sub(self.known_down(group))
    }
}

impl TryFrom<ClusterRow> for ClusterInfo {
    type Error = RowShapeError;

    fn try_from(row: ClusterRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            id: ClusterId(uuid("cluster", &row.cluster_id)?),
            bootstrapped: TimestampMs(row.bootstrapped_ms),
            feature_level: row.feature_level,
        })
    }
}

impl TryFrom<NodeRow> for Node {
    type Error = RowShapeError;

    fn try_from(row: NodeRow) -> Result<Self, RowShapeError> {
        let copies = row.metadata_copies.as_ref().map(|copies| {
            let drives = copies.drive_ids.iter();
            let drives = drives.map(|id| uuid("node", id).map(DriveId));
            Ok::<_, RowShapeError>(MetadataCopies {
                drives: drives.collect::<Result<_, RowShapeError>>()?,
                n_elsewhere: copies.n_elsewhere,
                is_fixed: copies.is_fixed,
            })
        });
        Ok(Self {
            id: NodeId(row.node_id),
            state: known(row.state(), NodeState::Unspecified, "node")?,
            cluster_address: row.cluster_address,
            api_address: row.api_address,
            incarnation: row.incarnation,
            started: TimestampMs(row.started_ms),
            joined: TimestampMs(row.joined_ms),
            feature_level: row.feature_level,
            leaving_since: (row.leaving_since_ms != 0).then_some(TimestampMs(row.leaving_since_ms)),
            lost: row.lost,
            metadata_copies: copies.transpose()?,
            zone: row.zone.parse().map_err(|_| RowShapeError { what: "node" })?,
            revision: row.revision,
        })
    }
}

impl TryFrom<DriveRow> for Drive {
    type Error = RowShapeError;

    fn try_from(row: DriveRow) -> Result<Self, RowShapeError> {
        Ok(Self {
            id: DriveId(uuid("drive", &row.drive_id)?),
            node: NodeId(row.node_id),
            pool: PoolId(row.pool_id),
            state: known(row.state(), DriveState::Unspecified, "drive")?,
            replaced_by: uuid_or_none("drive", &row.replaced_by)?.map(DriveId),
            label: row.label,
            capacity_bytes: row.capacity_bytes,
            serial: row.serial,
            reason: row.reason,
            state_since: TimestampMs(row.state_since_ms),
            revision: row.revision,
        })
    }
}

impl From<PoolRow> for Pool {
    fn from(row: PoolRow) -> Self {
        Self { id: PoolId(row.pool_id), name: row.name }
    }
}

impl TryFrom<PlacementGroupRow> for PlacementGroup {
    type Error = RowShapeError;

    fn try_from(row: PlacementGroupRow) -> Result<Self, RowShapeError> {
        const WHAT: &str = "placement group";
        let bad = RowShapeError { what: WHAT };
        let small = |n: u32| u8::try_from(n).map_err(|_| bad);
        let geometry = Geometry::new(small(row.data)?, small(row.parity)?).ok_or(bad)?;
        if row.positions.len() != usize::from(geometry.width()) {
            return Err(bad);
        }
        let positions = row.positions.iter().map(|p| {
            Ok(Position {
                drive: DriveId(uuid(WHAT, &p.drive_id)?),
                previous: uuid_or_none(WHAT, &p.previous_drive_id)?.map(DriveId),
            })
        });
        let state = known(row.state(), PlacementGroupState::Unspecified, WHAT)?;
        Ok(Self {
            id: PlacementGroupId(row.placement_group),
            pool: PoolId(row.pool_id),
            layout_generation: row.layout_generation,
            epoch: row.epoch,
            open: state == PlacementGroupState::PlacementGroupOpen,
            geometry,
            most_per_node: small(row.most_per_node)?,
            positions: positions.collect::<Result<_, RowShapeError>>()?,
            revision: row.revision,
            storage_class: row.storage_class,
        })
    }
}

impl TryFrom<IndexGroupRow> for IndexGroup {
    type Error = RowShapeError;

    fn try_from(row: IndexGroupRow) -> Result<Self, RowShapeError> {
        let state = known(row.state(), IndexGroupState::Unspecified, "index group")?;
        Ok(Self {
            id: IndexGroupId(row.index_group),
            voters: row.voters.iter().copied().map(NodeId).collect(),
            former_voters: row.former_voters.iter().copied().map(NodeId).collect(),
            open: state == IndexGroupState::IndexGroupOpen,
            has_begun: matches!(
                state,
                IndexGroupState::IndexGroupOpen | IndexGroupState::IndexGroupClosed
            ),
            revision: row.revision,
        })
    }
}

/// A state that this version doesn't know must not be read as some other.
pub(super) fn known<T: PartialEq>(
    state: T,
    unspecified: T,
    what: &'static str,
) -> Result<T, RowShapeError> {
    if state == unspecified {
        return Err(RowShapeError { what });
    }
    Ok(state)
}
