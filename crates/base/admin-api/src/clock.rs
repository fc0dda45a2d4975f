//! The guarded cluster time.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show the cluster time, and whether a doubtful clock has paused expiry and cleanup
    GET_CLOCK: Get "/clock", ServerInfo, () => Clock;
    /// Accept the nodes' clocks after a jump or a long downtime
    CONFIRM_CLOCK: Post "/clock/confirm", ClockUpdate, ClockConfirmation => Clock;
    /// Re-date a page of the objects, uploads and garbage that are dated in the future
    REPAIR_CLOCK: Post "/clock/repair", ClockUpdate, ClockRepair => ClockRepairPage;
}

/// The time on the node that responds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Clock {
    /// Its clock: RFC 3339, UTC.
    pub node_time: String,
    /// The cluster time: RFC 3339, UTC.
    pub cluster_time: String,
    /// Whether expiry and cleanup are paused.
    pub paused: bool,
    /// Why.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// How much of past jumps and downtime the compliance retention of older versions has yet to count.
    pub compliance_delay_seconds: u64,
}

/// The time that an operator confirms.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClockConfirmation {
    /// RFC 3339. The request is refused unless the nodes' clocks are within five minutes of it.
    pub time: String,
}

/// A step of a repair.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ClockRepair {
    /// Only count.
    #[serde(default)]
    pub dry_run: bool,
    /// `next` of the page before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// What a step of a repair has re-dated, or would.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClockRepairPage {
    /// Object versions and delete markers.
    pub versions: u64,
    /// Of these, versions whose default retention starts again.
    pub retentions: u64,
    /// Incomplete multipart uploads.
    pub uploads: u64,
    /// Buckets, parts and garbage.
    pub others: u64,
    /// Absent on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
}

impl ClockRepairPage {
    /// Adds the counts of a later page, and takes over its cursor.
    pub fn add(&mut self, page: Self) {
        self.versions += page.versions;
        self.retentions += page.retentions;
        self.uploads += page.uploads;
        self.others += page.others;
        self.next = page.next;
    }
}
