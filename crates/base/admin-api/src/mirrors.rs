//! Table mirrors: what `lakeport table mirror` reports, and the states that the store derives from it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Report on a mirror into a bucket; also needs `s3:PutObject` on each table's folder
    REPORT_MIRROR: Post "/mirrors/{name}/report", GetObject, MirrorReport => MirrorReceipt;
    /// List the mirrored tables that the caller may read, one page at a time
    LIST_MIRRORED_TABLES: Post "/tables/mirrored", GetObject, MirrorQuery => MirroredTables;
    /// End the monitoring of a bucket's mirrored tables at or below a folder
    END_MIRRORS: Post "/mirrors/{name}/end", PutObject, MirrorFolder => MirrorsEnded;
}

/// Most tables in one [`MirrorReport`], which keeps its body below the limit of a request.
pub const MIRROR_REPORT_TABLES_MAX: usize = 500;

/// Longest pause between two reports of a running mirror. It reports every `intervalMs` if that is shorter.
pub const MIRROR_HEARTBEAT_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// A heartbeat of a mirror's process, with the tables whose progress has changed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MirrorReport {
    /// A random ID that the process keeps for its lifetime; at most 64 bytes.
    pub run: String,
    /// The machine on which it runs.
    #[serde(default)]
    pub host: String,
    /// Whether it is meant to keep running. Only then is its end a fault.
    pub follow: bool,
    /// The pause between two rounds of a table.
    pub interval_ms: u64,
    /// Whether the process exits after this report.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exiting: bool,
    /// At most 500. The other tables stay as they were reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<MirrorTableReport>,
}

open_enum! {
    /// How far a mirror has got with a table.
    MirrorProgress {
        /// Its last round copied all that the source had.
        Current = "current",
        /// Its first round is running, or a later one is overdue.
        Copying = "copying",
        /// Its last round failed. The next one may succeed.
        Failed = "failed",
        /// It can't be mirrored any further.
        Stopped = "stopped",
        /// It is no longer mirrored, so its monitoring ends.
        Finished = "finished",
    }
}

/// What a mirror says about one table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MirrorTableReport {
    /// The folder of the copy in the bucket; empty for the whole bucket.
    pub folder: String,
    /// `delta` or `iceberg`.
    pub format: String,
    /// Where it comes from, without credentials. Cut after 1,000 bytes.
    pub source: String,
    /// How far the mirror has got.
    pub progress: MirrorProgress,
    /// Whether this store has had a version of it. If so, its monitoring ends when it is no longer there.
    pub copied: bool,
    /// How long it has been behind its source, or may have been; absent if it is current or that is unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// The latest version of a Delta table's copy. After a single run, a later commit ends the table's monitoring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// Time since this process last deleted the files that the source has vacuumed; absent if it never has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vacuum_age_ms: Option<u64>,
    /// Why it failed or stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<MirrorError>,
}

/// An error in the mirror's own words.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorError {
    /// A stable name such as `SourceRebuilt`.
    pub code: String,
    /// What went wrong. Cut after 1,000 bytes.
    pub message: String,
    /// What to do about it; may be empty. Cut after 1,000 bytes.
    #[serde(default)]
    pub remedy: String,
}

/// The response to a report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirrorReceipt {
    /// Changes when the store needs all tables of the process again. It is 0 while the store has none of them.
    pub epoch: u64,
    /// The tables that were not accepted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedMirrorTable>,
}

/// A table whose report was not accepted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RefusedMirrorTable {
    /// Its folder, as in the report.
    pub folder: String,
    /// Why.
    pub reason: String,
}

/// Which mirrored tables to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct MirrorQuery {
    /// Only those in this bucket or warehouse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// Only those at or below this folder of `bucket`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// Whether to leave out those below `folder`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exact: bool,
    /// Whether to list only those that are `lagging`, `failing`, `stopped` or `gone`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The `nextPageToken` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of mirrored tables, by bucket and folder.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirroredTables {
    /// At most 1,000.
    pub tables: Vec<MirroredTable>,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

open_enum! {
    /// The state of a mirrored table.
    MirrorState {
        /// Its mirror runs, and its last round copied all that the source had.
        Current = "current",
        /// Its mirror is catching up.
        Copying = "copying",
        /// Its rounds have just begun to fail.
        Retrying = "retrying",
        /// A single run has copied it, and no mirror follows it.
        Idle = "idle",
        /// Its mirror has been catching up for too long.
        Lagging = "lagging",
        /// Its rounds keep failing, or a single run has failed.
        Failing = "failing",
        /// It can't be mirrored any further.
        Stopped = "stopped",
        /// The process that followed it has exited, or no longer reports.
        Gone = "gone",
    }
}

impl MirrorState {
    /// Whether the table needs an operator.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Lagging | Self::Failing | Self::Stopped | Self::Gone)
    }
}

/// A mirrored table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct MirroredTable {
    /// The bucket of the copy.
    pub bucket: String,
    /// Its folder.
    pub folder: String,
    /// Its name in the catalog as `WAREHOUSE/NAMESPACE/TABLE`, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// `delta` or `iceberg`.
    pub format: String,
    /// Where it comes from.
    pub source: String,
    /// Its state.
    pub state: MirrorState,
    /// How long it has been behind its source, or may have been; 0 while it is `current`, and absent if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_seconds: Option<u64>,
    /// The error of its last round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<MirrorError>,
    /// Time since a mirror last deleted the files that the source has vacuumed; absent if none has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vacuum_age_seconds: Option<u64>,
    /// The machine on which its mirror runs or ran.
    pub host: String,
    /// When its mirror last reported. RFC 3339, UTC.
    pub reported_at: String,
}

/// A folder with mirrored tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct MirrorFolder {
    /// Empty for the whole bucket.
    pub folder: String,
}

/// The result of ending the monitoring. A mirror that still runs reports its tables again, unless it has stopped them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct MirrorsEnded {
    /// Number of tables that are no longer monitored.
    pub tables: u64,
}
