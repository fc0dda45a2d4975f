//! Tables, whether or not they are shared: finding Delta tables, and reading a table's schema and first rows.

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
    /// List a page of the warehouses, namespaces, tables, views and Delta tables; each needs the permission to list it
    LIST_INVENTORY: Post "/tables/inventory", ListBucket, InventoryQuery => Inventory;
    /// Show the rows, size and last commit of up to 50 tables
    GET_TABLE_STATISTICS: Post "/tables/statistics", GetObject, StatisticsQuery => StatisticsList;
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
    /// Only this bucket or warehouse, which is then searched to its end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bucket: Option<String>,
    /// Only the Iceberg table of `bucket` whose location is this folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub location: Option<String>,
    /// The `nextPageToken` of the previous page.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
}

/// A page of the inventory: first the catalog, then Delta tables. It can be empty and still have a next one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct Inventory {
    /// What was found.
    pub items: Vec<InventoryItem>,
    /// Whether something was left out for lack of a permission.
    pub denied: bool,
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
    /// Its bucket or warehouse.
    pub bucket: String,
    /// Its namespace's levels and its name, or the folders of a Delta table.
    pub path: Vec<String>,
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

/// Of a table's latest version. The counts are absent if listing its files takes more than 5 seconds.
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
