//! Tables, whether or not they are shared: finding Delta tables, and reading a table's schema and first rows.

use crate::TableView;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Search a bucket for Delta tables, one page at a time
    FIND_TABLES: Post "/tables/find", ListBucket, TableSearch => FoundTables;
    /// Show a table's schema and size, and which sharing clients can read it
    DESCRIBE_TABLE: Post "/tables/describe", GetObject, TableView => TableDescription;
    /// Read the first 100 rows of a table, with the column list and filters of its options
    PREVIEW_TABLE: Post "/tables/preview", GetObject, TableView => TablePreview;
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
    /// Version number.
    pub version: u64,
    /// The schema in Delta's JSON form.
    pub schema_string: String,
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
    pub warnings: Vec<String>,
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
