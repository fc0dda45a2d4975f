//! Tables, whether or not they are shared: finding them, and reading a table's schema, history and first rows.

use crate::TableView;
use lakeport_diagnostics::{Diagnostic, Warning};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Search a bucket for Delta tables, one page at a time
    FIND_TABLES: Post "/tables/find", ListBucket, TableSearch => FoundTables;
    /// Show a table's schema and size, and which sharing clients can read it
    DESCRIBE_TABLE: Post "/tables/describe", GetObject, TableView => TableDescription;
    /// Read the first 100 rows of a table, with the column list and filters of its options
    PREVIEW_TABLE: Post "/tables/preview", GetObject, TableView => TablePreview;
    /// Read the first 100 rows of a table as a recipient would get them with these options
    PREVIEW_TABLE_AS: Post "/recipients/{recipient}/preview", GetObject, TableView => TablePreview;
    /// List or search the tables and views that the caller may use, with their warehouses and namespaces, one page at a time
    LIST_INVENTORY: Post "/tables/inventory", ListBucket, InventoryQuery => Inventory;
    /// Show the rows, size and last commit of up to 50 tables
    GET_TABLE_STATISTICS: Post "/tables/statistics", GetObject, StatisticsQuery => StatisticsList;
    /// List a page of a table's commits, newest first
    GET_TABLE_HISTORY: Post "/tables/history", GetObject, TableHistoryQuery => TableHistory;
}

/// Where to search.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TableSearch {
    /// Bucket name.
    pub bucket: String,
    /// The `nextPageToken` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of a search. It can be empty and still have a next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct FoundTables {
    /// Paths of the folders that have a `_delta_log`.
    pub locations: Vec<String>,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// The latest version of a table, as Delta Sharing presents it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableDescription {
    /// The id in the table's metadata.
    #[serde(default)]
    pub id: String,
    /// `delta` or `iceberg`.
    #[serde(default)]
    pub format: String,
    /// The table's folder, as `s3://BUCKET/PATH`.
    #[serde(default)]
    pub location: String,
    /// Version number.
    pub version: u64,
    /// The schema in Delta's JSON form.
    pub schema_string: String,
    /// The table's comment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Its properties as a Delta table.
    #[serde(default)]
    pub properties: std::collections::BTreeMap<String, String>,
    /// Partition columns.
    pub partition_columns: Vec<String>,
    /// Number of data files; absent if there are too many to count.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Their size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Table features that clients of the parquet format can't read.
    pub features: Vec<String>,
    /// Whether clients of the parquet format can read it without a rewrite.
    pub parquet_clients: bool,
    /// Whether clients of the delta format can read it.
    pub delta_clients: bool,
    /// The result for each type of client, if it is shared as it is stored.
    #[serde(default)]
    pub clients: Vec<crate::ClientCheck>,
    /// What recipients may run into.
    pub warnings: Vec<Warning>,
    /// The causes of the warnings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<Diagnostic>,
}

/// The first rows of a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TablePreview {
    /// The version that was read.
    pub version: u64,
    /// Column names.
    pub columns: Vec<String>,
    /// Their types.
    #[serde(default)]
    pub types: Vec<String>,
    /// Values as text, cut after 1,000 bytes.
    pub rows: Vec<Vec<Option<String>>>,
    /// Whether these are all rows. Reading stops after 100 rows, 4 MiB or 10 seconds.
    pub complete: bool,
}

/// What to list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct InventoryQuery {
    /// Only this warehouse, and the Delta tables in this bucket, which is then searched to its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// Only the table of the catalog whose location is this folder of `bucket`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// Only this namespace of the warehouse `bucket`, by its levels. Its own item comes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespace: Vec<String>,
    /// Whether to leave out the namespaces inside `namespace`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shallow: bool,
    /// Only the table or view of `namespace` with exactly this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// Only the Delta tables at or below this folder of `bucket`, registered or not. Empty for the whole bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub folder: Option<String>,
    /// Only tables and views whose name contains this text, or matches it if it has `*` or `?`. Case is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Only tables and views with this column or nested field. It may have `*` and `?`, and case is ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub column: Option<String>,
    /// Whether to add each table's rows, size and last commit.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub statistics: bool,
    /// The `nextPageToken` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of the inventory: first the catalog, then unregistered Delta tables. It can be empty and still have a next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// What was found.
    pub items: Vec<InventoryItem>,
    /// Whether the caller's permissions cover only part of what was asked for. It does not say that anything else exists.
    pub denied: bool,
    /// The tables whose columns could not be read, and which may therefore have `column`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsearched: Vec<UnsearchedTable>,
    /// Buckets in which the search for Delta tables ended early, after about 500,000 objects outside tables.
    pub incomplete: Vec<String>,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// One entry of the inventory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct InventoryItem {
    /// `warehouse`, `namespace`, `iceberg`, `view` or `delta`.
    #[serde(rename = "type")]
    pub kind: String,
    /// Its warehouse, or the bucket of an unregistered Delta table.
    pub bucket: String,
    /// Its namespace's levels and its name, or the folders of an unregistered Delta table.
    pub path: Vec<String>,
    /// The UUID of a table or view in the catalog. Absent for an unregistered Delta table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The folder of a table or view, as `s3://BUCKET/PATH`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The first 20 columns that match the query's `column`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub columns: Vec<String>,
    /// Present for a table if the query asks for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub statistics: Option<TableStatistics>,
}

/// A table that a search by column could not read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UnsearchedTable {
    /// The table.
    pub item: InventoryItem,
    /// Why it can't be read.
    pub error: String,
}

/// The tables whose statistics are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct StatisticsQuery {
    /// At most 50. Their filters are not applied.
    pub tables: Vec<TableView>,
}

/// Statistics in the order of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct StatisticsList {
    /// One for each table.
    pub tables: Vec<TableStatistics>,
}

/// The size of a table's latest version. The counts are absent if listing its files takes more than 5 seconds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableStatistics {
    /// Without deleted rows; absent if a file has no statistics.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// Number of data files.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Their size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// Time of the last commit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub updated_at: Option<String>,
    /// Why it can't be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The table whose commits are wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TableHistoryQuery {
    /// The table.
    pub table: TableView,
    /// Most commits of the page, from 1 to 1,000 (default: 100). A page of large Delta commits has fewer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<u32>,
    /// The `nextPageToken` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of the commits that a table's log or metadata still has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableHistory {
    /// `delta` or `iceberg`.
    pub format: String,
    /// Newest first.
    pub commits: Vec<HistoryCommit>,
    /// Absent on the last page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_page_token: Option<String>,
}

/// A Delta version or an Iceberg snapshot. A count is absent if it is unknown. The rows of a rewritten file count as removed
/// and added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct HistoryCommit {
    /// The version number or snapshot ID, as text: JavaScript would round an ID.
    pub version: String,
    /// When it was committed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub committed_at: Option<String>,
    /// What its writer calls it, such as `WRITE` or `append`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<String>,
    /// The engine that wrote it, if the commit names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub engine: Option<String>,
    /// Rows that it added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_added: Option<u64>,
    /// Rows that it removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows_removed: Option<u64>,
    /// Data files that it added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_added: Option<u64>,
    /// Data files that it removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_removed: Option<u64>,
    /// The Iceberg branches and tags that point to it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refs: Vec<String>,
    /// Whether it is an Iceberg snapshot outside the history of `main`: staged, rolled back, or of another branch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outside_main: bool,
}
