//! The nodes of a cluster.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List nodes with their states
    LIST_NODES: Get "/nodes", ServerInfo, () => NodeList;
    /// Show a node
    GET_NODE: Get "/nodes/{id}", ServerInfo, () => Node;
    /// Set or remove the zone label of a node
    SET_NODE_ZONE: Put "/nodes/{id}/zone", DriveAdmin, NodeZone => ();
}

open_enum! {
    /// The state of a node.
    NodeState {
        /// It is up.
        Ok = "ok",
        /// The responding node can't reach it, but it is not marked as down.
        Suspect = "suspect",
        /// It is marked as down.
        Down = "down",
        /// It has left the cluster.
        Removed = "removed",
        /// No state is recorded.
        Unknown = "unknown",
    }
}

/// A node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Node {
    /// Node number.
    pub id: u64,
    /// URL at which clients reach it.
    #[serde(rename = "doorAddress")]
    pub api_address: String,
    /// Address at which other nodes reach it.
    pub cluster_address: String,
    /// Its failure domain; absent without a label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// Whether it only votes, and has no data drives; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub witness: bool,
    /// Its state.
    pub state: NodeState,
    /// RFC 3339, UTC; absent if it has never started.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_at: Option<String>,
    /// Changes with every start.
    pub incarnation: u64,
    /// Highest feature level that its version supports.
    pub feature_level: u32,
    /// Version of its binary. Only in `/info`; absent if the node could not be asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Commit of its binary, or `unknown`. Present with every `version`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// URL that its public listener is bound to, such as `https://[::]:9443/`. Only with `version`; absent if it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub public_listener: Option<String>,
    /// Number of its drives.
    pub drives: usize,
    /// Number of placement group positions on its drives.
    pub positions: usize,
    /// When it was drained or declared lost: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaving_since: Option<String>,
    /// Whether it was declared lost.
    pub lost: bool,
    /// Whether it is a voter of the control group.
    pub votes_in_control: bool,
    /// The index groups of which it is a voter.
    pub votes_in_index_groups: Vec<u32>,
}

/// The zone label of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeZone {
    /// At most 63 ASCII letters, digits, `-`, `_` and `.`; empty to remove the label.
    pub zone: String,
}

/// All nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeList {
    /// Includes removed ones.
    pub nodes: Vec<Node>,
}
