//! Storage jobs: heal, verify, scrub, rebalance and the like.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Rebuild missing and corrupt shards
    START_HEAL: Post "/heal", Heal, () => JobStarted;
    /// Verify every shard, and queue damaged ones for repair
    START_VERIFY: Post "/census", Heal, () => JobStarted;
    /// List the storage jobs of all nodes, with their progress
    LIST_JOBS: Get "/jobs", Heal, () => JobList;
    /// Show a job
    GET_JOB: Get "/jobs/{id}", Heal, () => Job;
    /// Stop a manually started heal or verify job
    STOP_JOB: Post "/jobs/{id}/stop", Heal, () => ();
}

open_enum! {
    /// What a job does.
    JobKind {
        /// Reads every shard and rebuilds those that are missing or corrupt.
        Heal = "heal",
        /// Writes the shards that a drive missed while it was down (`heal-backlog` in the CLI).
        HealBacklog = "debts",
        /// Finds shards left by failed uploads.
        Orphans = "orphans",
        /// Moves shards to drain or rebalance drives.
        Move = "move",
        /// Reads and repairs one placement group in the background.
        Scrub = "scrub",
        /// Reads every shard and queues damaged ones for repair (`verify` in the CLI).
        Verify = "census",
        /// Re-encodes objects with the current erasure coding.
        Restripe = "restripe",
    }
}

impl JobKind {
    /// The name that users see. JSON and metric labels keep the older names `debts` and `census`.
    pub fn display_name(&self) -> &str {
        match self {
            Self::HealBacklog => "heal-backlog",
            Self::Verify => "verify",
            other => other.as_str(),
        }
    }
}

open_enum! {
    /// The state of a job.
    JobState {
        /// It is in progress.
        Running = "running",
        /// It has finished, and left nothing unhealed. The findings of a verify job are in its census.
        Done = "done",
        /// It ended with an error, or left shards unhealed or objects lost. It can be started again.
        Failed = "failed",
        /// An operator stopped it.
        Stopped = "stopped",
    }
}

/// A job and its progress. A write is an object or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Job {
    /// Job ID, such as `7-3`.
    pub id: String,
    /// Number of the node that runs it.
    pub node: u64,
    /// What it does.
    pub kind: JobKind,
    /// Its state.
    pub state: JobState,
    /// Placement groups finished.
    pub groups_done: u64,
    /// Placement groups in total.
    pub groups_total: u64,
    /// Writes checked.
    pub writes: u64,
    /// Shards rebuilt.
    pub shards_healed: u64,
    /// Shards that could not be checked or rebuilt.
    pub shards_left: u64,
    /// Writes with too few shards to be rebuilt.
    pub writes_lost: u64,
    /// Bytes written, or read by a verify job.
    pub bytes: u64,
    /// Start time in milliseconds since the epoch.
    pub started_ms: u64,
    /// End time in milliseconds since the epoch; 0 while it runs.
    pub ended_ms: u64,
    /// Estimate of the remaining seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eta_s: Option<u64>,
    /// The last error.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The result of a verify job.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    pub census: Option<Census>,
}

/// The result of a verify job.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Census {
    /// Shards checked.
    pub shards: u64,
    /// Shards that are missing.
    pub missing: u64,
    /// Missing shards that are in the heal backlog.
    #[serde(rename = "owed")]
    pub backlogged: u64,
    /// Shards that are corrupt.
    pub damaged: u64,
    /// Shards on unreachable drives.
    pub unknown: u64,
    /// Intact shards that have yet to move to their new drive.
    pub on_previous: u64,
    /// Number of writes that tolerate the loss of 0, 1, 2, … more shards.
    pub margins: Vec<u64>,
    /// Writes that can't be read now.
    pub unreadable: u64,
    /// The smallest margin of any write; -1 if one can't be read, absent without writes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub least_margin: Option<i64>,
}

/// Running and recent jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobList {
    /// Oldest first.
    pub jobs: Vec<Job>,
    /// Nodes that are up but did not respond; their jobs are missing.
    pub silent_nodes: Vec<u64>,
}

/// A job that was started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct JobStarted {
    /// Job ID.
    pub job: String,
}
