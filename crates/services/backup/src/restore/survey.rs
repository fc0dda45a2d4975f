//! What is on the drives of a stopped node.

use super::journal::Journal;
use lakeport_types::{ClusterId, DriveId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The drives of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Survey {
    pub cluster: ClusterId,
    /// When they were surveyed.
    pub taken_ms: u64,
    /// Whether the node still has a copy of its metadata.
    pub has_metadata: bool,
    /// The drives, by ascending ID.
    pub drives: Vec<SurveyedDrive>,
    /// The changes of access in the node's audit journal. A survey by an earlier release has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub journal: Option<Journal>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SurveyedDrive {
    /// The ID in its superblock.
    pub id: DriveId,
    /// Its absolute path.
    pub path: String,
    /// The size of its file system.
    pub capacity_bytes: u64,
    /// The placement groups that it has shards or an epoch of.
    pub groups: BTreeMap<u32, GroupOnDrive>,
}

/// What a drive has of a placement group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct GroupOnDrive {
    /// The latest epoch that the drive was told, or that a sampled shard was written in.
    pub epoch: u64,
    /// The number of shards of each position in a sample of its oldest ones.
    pub shards: BTreeMap<u8, u32>,
}
