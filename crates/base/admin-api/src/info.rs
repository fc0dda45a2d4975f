//! A summary of the store.

use crate::{Drive, Health, Node};
use serde::{Deserialize, Deserializer, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show nodes, drives and health
    GET_INFO: Get "/info", ServerInfo, () => Info;
}

/// A summary of the store. Before bootstrap it has only `founded`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Info {
    /// Whether the cluster has been bootstrapped.
    #[serde(rename = "founded")]
    pub bootstrapped: bool,
    /// Cluster ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// Version of the responding node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Time of bootstrap: RFC 3339, UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(rename = "foundedAt")]
    pub bootstrapped_at: Option<String>,
    /// Data and parity shards of new objects, such as `4+2`; null if no placement group accepts writes.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>)]
    pub geometry: Option<Option<String>>,
    /// Number of placement groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement_groups: Option<usize>,
    /// Number of index groups.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub index_groups: Option<usize>,
    /// All nodes, including removed ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub nodes: Option<Vec<Node>>,
    /// All drives, including removed and replaced ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drives: Option<Vec<Drive>>,
    /// Availability and fault tolerance.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub health: Option<Health>,
    /// What the store contains.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub counts: Option<Counts>,
}

/// What a store contains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Counts {
    /// Number of buckets.
    pub buckets: u64,
    /// Number of shares.
    pub shares: u64,
    /// Number of tables in all shares.
    pub shared_tables: u64,
    /// Number of recipients' tokens.
    pub tokens: u64,
    /// Number of users.
    pub users: u64,
}

/// Tells a null from an absent field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}
