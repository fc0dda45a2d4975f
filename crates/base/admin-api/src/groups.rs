//! The Raft groups that hold the metadata.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List metadata groups with their leaders, voters and lagging replicas
    LIST_METADATA_GROUPS: Get "/cluster/groups", ServerInfo, () => MetadataGroups;
    /// Transfer leadership of a metadata group
    TRANSFER_LEADERSHIP: Post "/cluster/groups/{group}/leader", DriveAdmin, LeaderOrder => LeaderChosen;
    /// Move a metadata group's voter to another node
    MOVE_VOTER: Post "/cluster/groups/{group}/votes", DriveAdmin, VoteOrder => ();
}

/// A metadata group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetadataGroup {
    /// `control`, or a name like `index-3`.
    pub group: String,
    /// Node number of its leader; null if it has none.
    #[schema(required)]
    pub leader: Option<u64>,
    /// Node numbers of its voters.
    pub voters: Vec<u64>,
    /// Voters that lag behind the leader.
    pub behind: Vec<u64>,
    /// Previous voters that have yet to give up their replica.
    pub former_voters: Vec<u64>,
}

/// All metadata groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MetadataGroups {
    /// The control group first.
    pub groups: Vec<MetadataGroup>,
}

/// The leader to give a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LeaderOrder {
    /// Node number; it must be a voter of the group.
    pub node: u64,
}

/// The result of transferring leadership.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LeaderChosen {
    /// Group name.
    pub group: String,
    /// Node number of the new leader.
    pub leader: u64,
    /// False if rebalancing will move the leadership back.
    pub lasts: bool,
}

/// A voter to move.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VoteOrder {
    /// Node number of the current voter.
    pub from: u64,
    /// Node number of the new voter.
    pub to: u64,
}
