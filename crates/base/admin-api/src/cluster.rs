//! The cluster as a whole: status, expansion and key rotation.

use crate::{Health, LeaveOrder, Node, Obstacle};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show cluster status
    GET_CLUSTER: Get "/cluster", ServerInfo, () => Cluster;
    /// Plan new placement groups for the current drives
    PLAN_EXPANSION: Get "/cluster/expansion", ServerInfo, () => Expansion;
    /// Create the planned placement groups
    EXPAND_CLUSTER: Post "/cluster/expansion", DriveAdmin, LeaveOrder => Expansion;
    /// Rotate the certificate authority of the nodes
    ROTATE_AUTHORITY: Post "/cluster/authority", DriveAdmin, () => AuthorityRotated;
    /// Rotate the key that signs the URLs of shared files
    ROTATE_SIGNING_KEY: Post "/signing-key", ConfigUpdate, SigningKeyRotation => SigningKeyRotated;
}

/// Cluster status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Cluster {
    /// Cluster ID.
    pub cluster: String,
    /// The feature level in use.
    pub feature_level: u32,
    /// The level above which it does not rise until the operator releases the hold.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feature_level_hold: Option<u32>,
    /// All nodes, including removed ones.
    pub nodes: Vec<Node>,
    /// Availability and fault tolerance.
    pub health: Health,
    /// Data movement.
    pub positions: Positions,
    /// Number of index groups.
    pub index_groups: usize,
    /// The index groups whose voters are moving, or are about to.
    pub index_groups_moving: Vec<u32>,
    /// Sets of placement groups, oldest first.
    pub layouts: Vec<Layout>,
}

/// Positions of all placement groups. A position is one drive's place in a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Positions {
    /// Number of positions.
    pub total: usize,
    /// Positions that are moving to another drive.
    pub moving: usize,
    /// Positions on drained or lost drives that have not started to move.
    pub to_leave: usize,
    /// Positions that rebalancing moves next; more may follow.
    pub to_even_out: usize,
    /// Why some positions can't move.
    pub stuck: Vec<String>,
}

/// Placement groups that were created together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Layout {
    /// Increases with each expansion.
    pub generation: u32,
    /// The S3 storage class of their objects.
    pub storage_class: String,
    /// Data and parity shards, such as `4+2`.
    pub geometry: String,
    /// Number of placement groups.
    pub groups: usize,
    /// How many of them accept writes.
    pub open: usize,
}

/// A plan for new placement groups and index groups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Expansion {
    /// Number of nodes that are not leaving.
    pub nodes: usize,
    /// Number of drives that are not leaving.
    pub drives: usize,
    /// The S3 storage class that the plan is for.
    pub storage_class: String,
    /// Its current data and parity shards; empty if it has no placement groups of its own.
    pub geometry_now: String,
    /// Number of its placement groups that accept writes.
    pub groups_now: u32,
    /// The plan in words.
    pub summary: String,
    /// Data and parity shards of new objects.
    pub geometry: String,
    /// The failures that new objects tolerate, in words; `nothing` without redundancy.
    pub may_be_lost: String,
    /// Number of placement groups to add.
    pub new_groups: u32,
    /// Number of index groups to add.
    pub new_index_groups: usize,
    /// Whether existing placement groups stop accepting writes.
    pub closes_older: bool,
    /// Why the plan would be refused.
    pub obstacles: Vec<Obstacle>,
}

/// The result of rotating the certificate authority.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityRotated {
    /// Name of the new authority.
    pub authority: String,
}

/// Options for rotating the signing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SigningKeyRotation {
    /// Revoke all issued URLs now, for a compromised key.
    #[serde(default)]
    pub end_urls: bool,
}

/// The result of rotating the signing key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SigningKeyRotated {
    /// ID of the new key.
    pub signing_key: String,
    /// IDs of previous keys that are kept until their URLs expire.
    pub former_keys: Vec<String>,
}
