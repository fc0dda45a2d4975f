//! Health of a cluster, also served without authentication at [`HEALTH_PATH`].

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// Responds with [`Health`], or with [`StopCheck`] for `?maintenance=true`, whatever the status code. It needs no quorum.
pub const HEALTH_PATH: &str = "/_lakeport/health/cluster";

/// Availability and fault tolerance, as one node sees them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Health {
    /// Whether this node serves requests.
    pub ready: bool,
    /// Whether all data can be read and written.
    pub cluster_ok: bool,
    /// Current problems; empty if there are none.
    pub reasons: Vec<String>,
    /// Advice, and what automatic rebuilds wait for; absent if there is none. A notice is not a problem by itself.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notices: Vec<String>,
    /// Whether a doubtful clock has paused expiry and cleanup on this node; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub clock_paused: bool,
    /// Further drive failures that are tolerated; null if unknown.
    #[schema(required)]
    pub can_lose_drives: Option<u32>,
    /// Further failures of whole disks that are tolerated: fewer if drives share a disk; null if unknown.
    #[serde(default)]
    pub can_lose_disks: Option<u32>,
    /// Further node failures that are tolerated instead; null if unknown.
    #[schema(required)]
    pub can_lose_nodes: Option<u32>,
    /// Milliseconds since this node confirmed its control state; null before the first time.
    #[schema(required)]
    pub control_age_ms: Option<u64>,
    /// Absent unless a node has a zone label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub zones: Option<ZoneHealth>,
    /// The background jobs of all nodes. Only the health route has them, for `?jobs=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub background_jobs: Option<Vec<NodeJobs>>,
}

/// Whether the loss of any one zone is tolerated now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ZoneHealth {
    /// The labels in use.
    pub names: Vec<String>,
    /// Whether all data would stay readable; false if unknown.
    pub can_lose_for_reads: bool,
    /// Whether writes would continue too; false if unknown.
    pub can_lose_for_writes: bool,
    /// Why not, and what would help.
    pub reasons: Vec<String>,
}

/// The background jobs of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct NodeJobs {
    /// Node number.
    pub node: u64,
    /// Null if the node is down or does not respond.
    #[schema(required)]
    pub jobs: Option<Vec<BackgroundJob>>,
}

/// A supervised task of a node. Nodes send it to each other in this form.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct BackgroundJob {
    /// Its name, also in the log and in metrics.
    pub name: String,
    /// `ok`, `restarting`, `failing` or `stalled`.
    pub state: String,
    /// Milliseconds since it completed a round or had nothing to do; null before the first time.
    #[schema(required)]
    pub last_success_age_ms: Option<u64>,
    /// Rounds that failed or panicked since the node started.
    pub failures: u64,
    /// Restarts since the node started.
    pub restarts: u64,
}

/// Whether a node, or a zone, can be stopped with all data still readable and writable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StopCheck {
    /// Whether it can be stopped now.
    pub can_stop: bool,
    /// Why not.
    pub reasons: Vec<String>,
}
