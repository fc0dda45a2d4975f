//! The audit log, and the activity of shares that is derived from it.

use crate::{AccessChange, SourceReader};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Search the audit records of all nodes, newest first
    SEARCH_AUDIT: Post "/audit/search", AuditRead, AuditQuery => AuditPage;
    /// Show who read tables, with a row for each reader and table
    LIST_AUDIT_READERS: Post "/audit/readers", AuditRead, AuditQuery => AuditReaders;
    /// Export the audit records of all nodes as CSV, newest first
    EXPORT_AUDIT: Post "/audit/export", AuditRead, AuditQuery => AuditExport;
    /// Show each node's stored, pending and dropped audit records
    GET_AUDIT_STATUS: Get "/audit", AuditRead, () => AuditStatus;
    /// Send audit records to a webhook
    PUT_AUDIT_WEBHOOK: Put "/audit/webhook", AuditUpdate, AuditWebhook => ();
    /// Stop sending audit records to the webhook
    DELETE_AUDIT_WEBHOOK: Delete "/audit/webhook", AuditUpdate, () => ();
    /// Show who accessed shares, over all nodes
    GET_SHARE_ACTIVITY: Post "/share-activity", DeltaSharingGetActivity, ActivityQuery => Activity;
}

/// Most records in one response.
pub const AUDIT_PAGE_MAX: u32 = 1_000;

open_enum! {
    /// What kind of request a record is about.
    AuditEvent {
        /// A change through the admin API, or of a bucket, a warehouse or an object's lock.
        Admin = "admin",
        /// A request for a token or temporary credentials, or an activation.
        Login = "login",
        /// A recipient's request for a table's files, changes or credentials.
        Query = "query",
        /// Any other request of a recipient: lists, versions, schemas.
        Metadata = "metadata",
        /// A download of a shared file.
        Read = "read",
        /// A user's read of a table. Repeats within the hour are not recorded.
        Table = "table",
        /// Any other request, recorded because it was denied or throttled.
        Access = "access",
        /// A deletion by a lifecycle rule.
        Lifecycle = "lifecycle",
    }
}

open_enum! {
    /// How a request ended.
    AuditOutcome {
        /// It succeeded, and the whole response was sent.
        Success = "success",
        /// Its credentials or permissions were refused.
        Denied = "denied",
        /// It exceeded a limit.
        Throttled = "throttled",
        /// It got another error, and changed nothing.
        Failed = "failed",
        /// The client left, or the response was cut off.
        Aborted = "aborted",
        /// An admin change that may or may not have taken effect.
        Unknown = "unknown",
    }
}

open_enum! {
    /// Why a request does not count as a recipient's query.
    AuditPurpose {
        /// The owner's `share doctor` made the request, which is no usage.
        Doctor = "doctor",
        /// The request asked for a preview, which is no usage.
        Preview = "preview",
        /// The request submitted or polled an asynchronous query, and got no files.
        Pending = "pending",
        /// The request got a page after the first, whose files count.
        NextPage = "nextPage",
    }
}

open_enum! {
    /// What a reader got of a column.
    ColumnExposure {
        /// The record can't tell.
        Unknown = "unknown",
        /// Its stored values, or those of some of its fields.
        Visible = "visible",
        /// Only masked values.
        Masked = "masked",
        /// Nothing.
        Withheld = "withheld",
    }
}

/// One request. Sinks receive the same fields.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditRecord {
    /// Unique in the store.
    pub id: String,
    /// When the request arrived: RFC 3339, UTC, with milliseconds.
    pub time: String,
    /// The node that served it.
    pub node: u64,
    /// What kind of request it was.
    pub event: AuditEvent,
    /// `admin`, `s3`, `sts`, `catalog`, `unity`, `sharing`, `iceberg-sharing` or `file`.
    pub api: String,
    /// The permission that it needs, or the kind of login.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// How it ended.
    pub outcome: AuditOutcome,
    /// Absent if there was no response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_status: Option<u16>,
    /// HTTP method.
    pub method: String,
    /// The path, percent-encoded as it was sent, without the query string and without secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The authenticated user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The ID of the access key that the request named, if that key exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_key: Option<String>,
    /// The user that an admin change is about, or whose access key it changes. Without `principal`, the owner of `accessKey`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The recipient's name, or `token:ID` for a token that has no named recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// The recipient's ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient_id: Option<String>,
    /// The ID of the recipient's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_id: Option<String>,
    /// The description of a token that has no named recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub token_description: Option<String>,
    /// Why it does not count as a recipient's query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub purpose: Option<AuditPurpose>,
    /// Share name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// The share's ID, if it existed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share_id: Option<String>,
    /// Schema name in the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// Table or volume name in the share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The table version that was queried; for a download, that of its query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<u64>,
    /// For a download, the `requestId` of the query that gave access to the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query_id: Option<String>,
    /// The `x-request-id` of the response, and of the server's log lines.
    pub request_id: String,
    /// Bytes of the response body that were handed to the connection.
    pub bytes: u64,
    /// File lines in the response; absent unless it lists files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_listed: Option<u64>,
    /// The sum of their sizes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_listed: Option<u64>,
    /// The sum of their rows, as far as their statistics have them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_listed: Option<u64>,
    /// File lines whose statistics have no number of rows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_without_row_count: Option<u64>,
    /// Time until the end of the response.
    pub latency_ms: f64,
    /// Time until the response headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_byte_ms: Option<f64>,
    /// The client's IP address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// The client's `User-Agent`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user_agent: Option<String>,
    /// The resource that a permission was missing for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// Why it was refused, or why its outcome is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// Further facts, such as what an admin change set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The table or folder that was read: its `WAREHOUSE/NAMESPACE/TABLE` at that time, or else `s3://BUCKET/PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The UUID of that table in the catalog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// The `s3://BUCKET/PATH` of that table, if `source` is a name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// How a user read the table: `load`, `credentials`, `preview` or `files`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub through: Option<String>,
    /// The columns that were visible, by their names in the source. A field of a struct is `column.field`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// The columns that were masked.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub masked_columns: Vec<String>,
    /// The columns that were not shared.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld_columns: Vec<String>,
    /// What holds for the columns that are in none of these lists; absent if that is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub other_columns: Option<ColumnExposure>,
    /// The revision of the configuration before the changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<u64>,
    /// Access before and after an admin change. A long list continues in further records with the same `requestId`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<AccessChange>,
}

/// Which records to find. Names match in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct AuditQuery {
    /// Earliest time: RFC 3339, a date in UTC, or a duration before now such as `7d`. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Records must be earlier than this; written as `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Any of these kinds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<AuditEvent>,
    /// Only this outcome.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub outcome: Option<AuditOutcome>,
    /// Only this action, such as `admin:CreateUser`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    /// A user name or access key ID.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// A recipient's name or ID, a token ID, or the description of a share's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// Share name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// A table as records name it: `[[SHARE.]SCHEMA.]TABLE` or `[[WAREHOUSE.]NAMESPACE.]TABLE`, also with slashes, or `s3://BUCKET/PATH`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// A table under any of its names, for users and in any share: `s3://BUCKET/PATH` or `WAREHOUSE/NAMESPACE/TABLE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Only reads in which this column was visible or masked, or may have been. It needs `source`, `table` or `share`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// A part of a record's `detail`, `changes`, `reason`, `action`, `path`, `resource`, `source` or `user`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The client's IP address.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub address: Option<String>,
    /// A request ID. That of a query also finds its downloads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Records in the response, 1 to 1000 (default: 100).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// `nextPageToken` of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

open_enum! {
    /// Why a result may be incomplete.
    AuditWarningKind {
        /// A node could not be asked.
        Unreachable = "unreachable",
        /// A node could not store some records.
        Dropped = "dropped",
        /// Records were deleted for their age or for space.
        Expired = "expired",
        /// A node crashed, and its last requests may be missing.
        Crashed = "crashed",
        /// Requests were not recorded during part of the period.
        NotRecorded = "notRecorded",
        /// Records are waiting to be written to a drive.
        Pending = "pending",
        /// Stored records can't be read.
        Unreadable = "unreadable",
        /// The search reached a limit of time or size.
        Truncated = "truncated",
    }
}

/// A reason why a result may be incomplete.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditWarning {
    /// The node that it is about.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// What kind of gap it is.
    pub kind: AuditWarningKind,
    /// The same in words, with the period and a remedy.
    pub message: String,
}

/// Records, newest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditPage {
    /// The records.
    pub records: Vec<AuditRecord>,
    /// Present if there are older ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Empty if no record of the period is known to be missing.
    pub warnings: Vec<AuditWarning>,
}

/// Records as CSV, newest first.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditExport {
    /// A line for each record. The first page begins with the headings, so the pages add up to one file.
    pub csv: String,
    /// The number of records in it.
    pub records: u64,
    /// Present if there are older ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Empty if no record of the period is known to be missing.
    pub warnings: Vec<AuditWarning>,
}

/// Who read tables. The query's `limit` and `pageToken` do not apply.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditReaders {
    /// By table and reader.
    pub readers: Vec<AuditReader>,
    /// Whether any of the records lists the query's `column`. If none does, its name may be misspelt.
    pub is_column_listed: bool,
    /// Empty if no record of the period is known to be missing.
    pub warnings: Vec<AuditWarning>,
}

/// One reader of one table. A reader who got a column in several forms has a row for each.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditReader {
    /// The name of the user or recipient, or `anonymous`.
    pub reader: String,
    /// `user`, `recipient`, `anonymous`, or `doctor` for the owner's checks as that recipient.
    pub reader_type: String,
    /// The table's name or location in the reader's last record.
    pub source: String,
    /// Its UUID in the catalog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// What the reader got of the query's `column`: `visible`, `masked` or `unknown`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<ColumnExposure>,
    /// Up to 8 ways: a user's `load`, `credentials`, `preview` and `files`, or a recipient's `SHARE.SCHEMA.TABLE`.
    pub through: Vec<String>,
    /// The number of records.
    pub records: u64,
    /// Time of the first one.
    pub first_at: String,
    /// Time of the last one.
    pub last_at: String,
    /// Up to 8 client addresses.
    pub addresses: Vec<String>,
}

/// Which accesses to shares to report. Names match in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ActivityQuery {
    /// Share name (default: all shares that the caller may see).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// `TABLE`, `SCHEMA.TABLE` or `SCHEMA/TABLE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// A source table, under any name in any share: `s3://BUCKET/PATH` or `WAREHOUSE/NAMESPACE/TABLE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// Only queries in which this column was visible or masked, or may have been. It needs `source`, `table` or `share`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// A recipient's name or ID, a token ID, or the description of a share's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// Earliest time: RFC 3339, a date in UTC, or a duration before now (default: `7d`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Requests must be earlier than this; written as `since`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// Splits the summary into periods of this length, such as `1h`, aligned to UTC.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<String>,
    /// Return the records instead of the summary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub records: bool,
    /// Records in the response, 1 to 1000 (default: 100).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// `nextPageToken` of the previous response.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// Accesses to shares.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Activity {
    /// Start of the period: RFC 3339, UTC.
    pub since: String,
    /// Its end.
    pub until: String,
    /// The recipients who can read the `source` of the query now. Users are not listed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readers: Vec<SourceReader>,
    /// One row for each table, recipient and interval; empty if records were asked for.
    pub summary: Vec<ActivityRow>,
    /// Newest first; empty unless they were asked for.
    pub records: Vec<AuditRecord>,
    /// Present if there are older records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
    /// Empty if no record of the period is known to be missing.
    pub warnings: Vec<AuditWarning>,
}

/// What one recipient did with one table. The owner's doctor is left out.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ActivityRow {
    /// Start of the interval, if one was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start: Option<String>,
    /// Share name.
    pub share: String,
    /// Schema name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// Table or volume name; absent for refused requests that name none, or that have no recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// What it shared at the time of the last request, as in a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source: Option<String>,
    /// The UUID of that table in the catalog.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub source_id: Option<String>,
    /// What the recipient got of the query's `column`: `visible`, `masked` or `unknown`. Each has its own row.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<ColumnExposure>,
    /// As in a record; absent for requests without valid credentials.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// The recipient's ID. A later recipient with the same name has another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient_id: Option<String>,
    /// Whether the recipient, or the token that has no named recipient, has been removed.
    #[serde(default)]
    pub recipient_removed: bool,
    /// The description of a token that has no named recipient.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// What the recipient should change, if its requests show a known defect of a client. Absent with an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub advice: Option<String>,
    /// Queries that were answered, as usage counts them.
    pub queries: u64,
    /// File requests that were answered, whole or in part.
    pub reads: u64,
    /// Different files among them: exact up to 255, and an estimate above that. Absent with an interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Other requests that were answered: versions, schemas, previews, later pages and polls.
    pub metadata_requests: u64,
    /// Requests that were denied.
    pub denied: u64,
    /// Requests that exceeded a limit.
    pub throttled: u64,
    /// Requests that got another error, or no response.
    pub failed: u64,
    /// Bytes of files that were sent.
    pub bytes: u64,
    /// Lowest table version that was queried or read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_version: Option<u64>,
    /// Highest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_version: Option<u64>,
    /// Time of the first request.
    pub first_at: String,
    /// Time of the last one.
    pub last_at: String,
    /// Up to 8 client addresses.
    pub addresses: Vec<String>,
    /// Of the queries.
    pub query_latency: Latency,
    /// Of the file requests.
    pub read_latency: Latency,
    /// With an interval: how many queries took up to so many microseconds, and longer than the entry before.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub query_histogram: BTreeMap<String, u64>,
    /// The same for file requests.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub read_histogram: BTreeMap<String, u64>,
}

/// Times until the end of responses; zero if there were none. Percentiles are up to 19 % too high.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Latency {
    /// Mean.
    pub mean_ms: f64,
    /// Median.
    pub p50_ms: f64,
    /// 99th percentile.
    pub p99_ms: f64,
    /// Maximum.
    pub max_ms: f64,
}

/// The state of the audit log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditStatus {
    /// The setting `audit.enabled`.
    pub enabled: bool,
    /// The setting `audit.retention`.
    pub retention_seconds: u64,
    /// The setting `audit.max_size`.
    pub max_bytes: u64,
    /// The setting `audit.file`, unless it is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<String>,
    /// The scheme, host and port of the webhook, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub webhook: Option<String>,
    /// The setting `audit.table`, unless it is off.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The nodes that responded.
    pub nodes: Vec<AuditNode>,
    /// Nodes that did not, and known gaps in the records.
    pub warnings: Vec<AuditWarning>,
    /// For the `If-Match` header of an update of the webhook; 0 if it was never set.
    #[serde(default)]
    pub revision: u64,
}

/// The audit log of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditNode {
    /// Node ID.
    pub node: u64,
    /// Records on its drives.
    pub records: u64,
    /// Their size on disk.
    pub bytes: u64,
    /// Time of the oldest one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<String>,
    /// `local`, which is the node's own storage, and each sink that is configured or has dropped records.
    pub sinks: Vec<AuditSink>,
}

/// A destination of one node's records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuditSink {
    /// `local`, `file`, `webhook` or `table`.
    pub name: String,
    /// Records that it has not received yet.
    pub pending: u64,
    /// Records that it will never receive, since the node's log began.
    pub dropped: u64,
    /// Why the last attempt failed, if it did.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// Where to send audit records. It is stored encrypted.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditWebhook {
    /// An `http` or `https` URL that accepts a POST of JSON lines.
    pub url: String,
    /// Sent as `Authorization: Bearer TOKEN`; a value with a space is sent as the whole header.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
}
