//! What recipients have used, by UTC day or month.

use crate::AuditWarning;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Show what each recipient has used, by day or month
    GET_SHARE_USAGE: Post "/share-usage", DeltaSharingGetActivity, UsageQuery => Usage;
    /// Export what each recipient has used as CSV
    EXPORT_SHARE_USAGE: Post "/share-usage/export", DeltaSharingGetActivity, UsageQuery => UsageExport;
}

open_enum! {
    /// The length of the periods of a usage report.
    UsageInterval {
        /// A day in UTC.
        Day = "day",
        /// A calendar month in UTC.
        Month = "month",
    }
}

/// Which usage to report. Names match in any case.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct UsageQuery {
    /// The first day or month, in UTC: `2026-01-31` or `2026-01` (default: this month).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The first day or month that is left out (default: tomorrow).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<String>,
    /// The period of a row (default: `month`).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval: Option<UsageInterval>,
    /// Share name (default: all shares that the caller may see).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// A recipient's name or ID, or the ID or description of a share's token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// Give each table of a recipient its own rows.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub by_table: bool,
}

/// What recipients have used. The owner's doctor and previews are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Usage {
    /// The first day.
    pub since: String,
    /// The first day that is left out.
    pub until: String,
    /// One row for each period and recipient that has usage.
    pub rows: Vec<UsageRow>,
    /// The total of each recipient.
    pub recipients: Vec<UsageRow>,
    /// The total of all recipients.
    pub total: UsageCounts,
    /// False if requests may be missing. The numbers are never too high.
    pub complete: bool,
    /// What may be missing, and why.
    pub warnings: Vec<AuditWarning>,
}

/// What one recipient has used.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageRow {
    /// The day or month, as `2026-01-31` or `2026-01`; absent in a total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub period: Option<String>,
    /// The recipient's ID. A later recipient with the same name has another.
    pub recipient_id: String,
    /// Its name, or `token:ID` for a token of a share.
    pub recipient: String,
    /// The description of that token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether the recipient, or the token of a share, has been removed.
    pub removed: bool,
    /// Share name, with `byTable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub share: Option<String>,
    /// Schema name, with `byTable`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// Table or volume name, with `byTable`; absent if it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The numbers.
    pub counts: UsageCounts,
}

/// Usage in numbers. Only responses with a status below 400 count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageCounts {
    /// Requests for a table's files, changes or credentials. Later pages and `pending` responses are no queries.
    pub queries: u64,
    /// File lines in all pages of those responses.
    pub files_listed: u64,
    /// The sum of their `size`.
    pub bytes_listed: u64,
    /// The sum of their `numRecords`, less the `cardinality` of their deletion vectors.
    pub rows_listed: u64,
    /// File lines without `numRecords`, whose rows are not in `rowsListed`.
    pub files_without_row_count: u64,
    /// Queries whose files are not in the listed numbers: Iceberg loads, credentials, and queries served by release 0.3.0.
    pub queries_without_listing: u64,
    /// Body bytes of the responses to file URLs and vended credentials, and of the portal's downloads.
    pub bytes_downloaded: u64,
}

impl std::ops::AddAssign for UsageCounts {
    /// Saturates, because a table's writer chooses its sizes and statistics.
    fn add_assign(&mut self, other: Self) {
        for (sum, more) in [
            (&mut self.queries, other.queries),
            (&mut self.files_listed, other.files_listed),
            (&mut self.bytes_listed, other.bytes_listed),
            (&mut self.rows_listed, other.rows_listed),
            (&mut self.files_without_row_count, other.files_without_row_count),
            (&mut self.queries_without_listing, other.queries_without_listing),
            (&mut self.bytes_downloaded, other.bytes_downloaded),
        ] {
            *sum = sum.saturating_add(more);
        }
    }
}

/// A usage report as CSV.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsageExport {
    /// Headings, the rows, the total of each recipient, and the total of all. The column `line` tells them apart.
    pub csv: String,
    /// False if requests may be missing.
    pub complete: bool,
    /// What may be missing, and why.
    pub warnings: Vec<AuditWarning>,
}
