//! Shares, which make tables available over Delta Sharing.

use crate::{TableChange, TableView};
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Create a share, after checking that its tables are readable
    CREATE_SHARE: Post "/shares", DeltaSharingCreateShare, ShareView => ShareView;
    /// List shares
    LIST_SHARES: Get "/shares", DeltaSharingListShares, () => ShareList;
    /// Show a share
    GET_SHARE: Get "/shares/{share}", DeltaSharingGetShare, () => ShareView;
    /// Add or remove tables, or change the description, atomically
    UPDATE_SHARE: Patch "/shares/{share}", DeltaSharingUpdateShare, ShareChange => ShareView;
    /// Remove a share with its tokens
    DELETE_SHARE: Delete "/shares/{share}", DeltaSharingDeleteShare, () => ();
}

/// A share with its tables. A request needs only `name`, `description` and `schemas`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Share)]
pub struct ShareView {
    /// UUID.
    #[serde(default)]
    pub id: String,
    /// Share name.
    pub name: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Schemas with their tables.
    #[serde(default)]
    pub schemas: Vec<SchemaView>,
    /// RFC 3339, UTC.
    #[serde(default)]
    pub created_at: String,
    /// RFC 3339, UTC.
    #[serde(default)]
    pub updated_at: String,
    /// For `basedOn` of an update.
    #[serde(default)]
    pub revision: u64,
    /// The checks of the added tables; only in responses to changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub checks: Vec<TableCheckView>,
}

/// A schema of a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = ShareSchema)]
pub struct SchemaView {
    /// Schema name.
    pub name: String,
    /// Free text.
    #[serde(default)]
    pub description: String,
    /// Its tables.
    #[serde(default)]
    pub tables: Vec<TableView>,
}

/// The result of reading a table before sharing it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = TableCheck)]
pub struct TableCheckView {
    /// `SCHEMA.TABLE`.
    pub table: String,
    /// Latest version, as recipients see it.
    pub version: u64,
    /// Whether it is readable in the Parquet response format.
    pub parquet_clients: bool,
    /// Whether it is readable in the Delta response format.
    pub delta_clients: bool,
    /// Problems that do not prevent sharing it.
    pub warnings: Vec<String>,
}

/// All shares.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ShareList {
    /// Sorted by name.
    pub shares: Vec<ShareView>,
}

/// An atomic update of a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShareChange {
    /// Refuse the update unless the share still has this revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub based_on: Option<u64>,
    /// A new description; empty clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Tables to add.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<TableChange>,
    /// Tables to remove, as `SCHEMA/TABLE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
}
