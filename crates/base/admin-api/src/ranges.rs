//! The key ranges by which a bucket is spread over index groups.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List a bucket's key ranges with their index groups
    LIST_RANGES: Get "/buckets/{name}/ranges", ServerInfo, () => BucketRanges;
    /// Start to move keys of a bucket to another index group, splitting their range if needed
    MOVE_RANGE: Post "/buckets/{name}/ranges/move", DriveAdmin, RangeMoveSpec => BucketRanges;
    /// Cancel a bucket's move, unless the target already serves the keys
    CANCEL_RANGE_MOVE: Delete "/buckets/{name}/ranges/move", DriveAdmin, () => ();
}

/// Which keys to move: exactly one of `from`, `prefix` and `rangeOf`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct RangeMoveSpec {
    /// The keys from this one to the end of its range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// The keys with this prefix, which must all be in one range.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
    /// The whole range that has this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub range_of: Option<String>,
    /// The target index group (default: the least loaded other one).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
}

/// Consecutive keys in one index group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRange {
    /// The first key; empty in the first range.
    pub start: String,
    /// The key behind the last; empty in the last range.
    pub end: String,
    /// The index group.
    pub group: u32,
}

/// A move in progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeyRangeMove {
    /// The first key.
    pub start: String,
    /// The key behind the last; empty if unbounded.
    pub end: String,
    /// The index group that the keys leave.
    pub source: u32,
    /// The index group that they go to.
    pub target: u32,
    /// `copying`, `switched` (the target serves the keys) or `cancelled`.
    pub phase: String,
    /// RFC 3339, UTC.
    pub started_at: String,
}

/// The key ranges of a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct BucketRanges {
    /// Bucket name.
    pub bucket: String,
    /// The index group with the bucket's settings.
    pub home_group: u32,
    /// Rises with each change; 0 if no keys were ever moved.
    pub epoch: u64,
    /// In key order.
    pub ranges: Vec<KeyRange>,
    /// A bucket has one move at a time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub moving: Option<KeyRangeMove>,
}
