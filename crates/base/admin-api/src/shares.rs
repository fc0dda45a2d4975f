//! Shares, which make tables available over Delta Sharing.

use crate::table_options::{present, present_map};
use crate::{TableChange, TableOptionsView, TablePreview, TableState, TableView};
use lakeport_diagnostics::{Diagnostic, Warning};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Create a share, after checking that its tables are readable
    CREATE_SHARE: Post "/shares", DeltaSharingCreateShare, ShareView => ShareView, planned;
    /// List shares
    LIST_SHARES: Get "/shares", DeltaSharingListShares, () => ShareList;
    /// List the shared tables and volumes that have files among some objects of a bucket
    LIST_SHARED_USES: Post "/buckets/{name}/shared-uses", DeltaSharingListShares, ObjectSelection => SharedUses;
    /// Show a share
    GET_SHARE: Get "/shares/{share}", DeltaSharingGetShare, () => ShareView;
    /// Add, remove or alter tables, volumes and sources, or change the description, atomically
    UPDATE_SHARE: Patch "/shares/{share}", DeltaSharingUpdateShare, ShareChange => ShareView, planned;
    /// Look for new and dropped tables in a share's namespaces and prefixes now
    SYNC_SHARE: Post "/shares/{share}/sync", DeltaSharingUpdateShare, () => ShareView, planned;
    /// Publish the latest version of every table of a manually published share, atomically
    PUBLISH_SHARE: Post "/shares/{share}/publish", DeltaSharingUpdateShare, () => ShareView, planned;
    /// Show the schema and the first rows of a shared table as a recipient gets them
    PREVIEW_SHARED_TABLE: Post "/shares/{share}/schemas/{schema}/tables/{table}/preview", DeltaSharingGetShare, PreviewRequest => TablePreview;
    /// Remove a share with its tokens
    DELETE_SHARE: Delete "/shares/{share}", DeltaSharingDeleteShare, () => (), planned;
    /// Delete the rewritten files of a table's source, for all its shares
    ERASE_COPIES: Delete "/shares/{share}/schemas/{schema}/tables/{table}/copies", DeltaSharingUpdateShare, () => ErasedCopies;
}

/// Some objects of a bucket, which need not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct ObjectSelection {
    /// Single keys.
    pub keys: Vec<String>,
    /// Also all keys that begin with this. An empty one selects the whole bucket.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefix: Option<String>,
}

/// The tables and volumes whose locations hold selected objects, in the shares that the caller may list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedUses {
    /// Ordered by share.
    pub uses: Vec<SharedUse>,
}

/// A table or volume in a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct SharedUse {
    /// Share name.
    pub share: String,
    /// Schema name.
    pub schema: String,
    /// The name that recipients see.
    pub name: String,
    /// Whether it is a volume instead of a table.
    pub is_volume: bool,
}

/// Whose view of a shared table to show.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct PreviewRequest {
    /// A recipient's name (default: a token of the share, which has no properties).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// The claims that its JWT would have.
    #[serde(
        deserialize_with = "crate::properties::deserialize",
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub claims: BTreeMap<String, Vec<String>>,
    /// How many rows, up to 100 (default: 10).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<usize>,
}

/// The rewritten files of a table that were deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ErasedCopies {
    /// `SCHEMA.TABLE`
    pub table: String,
    /// Their number.
    pub erased_files: u64,
    /// Their bytes, before erasure coding.
    pub erased_bytes: u64,
    /// The erasures of the table's locations from recovery windows and replicas.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub erasures: Vec<crate::Erasure>,
    /// What was left.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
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
    /// Text that recipients see in the portal, of up to 4 KiB.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// When the notice was set, in RFC 3339 and UTC; only in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub notice_set_at: Option<String>,
    /// The tables that are not open, or have a note or column changes; only in responses. All others are open.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub table_states: Vec<TableState>,
    /// When recipients see commits: `immediate` (the default), `manual`, `delay:DURATION` or `ref:BRANCH_OR_TAG`.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub publish: Option<String>,
    /// The restrictions of all its tables, including those that are added later.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub rule: Option<ShareRuleView>,
    /// The properties that its filters need of each recipient; only in responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub required_properties: Vec<String>,
    /// Those of them that must have a single value, because a filter compares them without `IN`; only in responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub single_valued_properties: Vec<String>,
    /// The version that recipients see of each table that has one, by `SCHEMA.TABLE`; only in the details of a share
    /// that does not publish at once, and in responses to its changes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub published_versions: BTreeMap<String, u64>,
    /// The user who created or adopted it, if that is recorded; only in responses.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub owner: String,
    /// Whether a query's hints also use the bounds of withheld rows to skip files before they are copied, so that its duration can
    /// reveal those bounds. It is off by default, and hints then use only partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_before_copy: Option<bool>,
    /// The copies that are being written for long queries or in advance; only in the details of a share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub copying: Vec<CopyProgressView>,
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
    /// What the added and altered tables expose. The response to a GET has what the owner has confirmed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// What is not served, or not to every client; a list of shares has only the one about an owner who can no longer
    /// read the share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
    /// The causes of its warnings, and of closed and skipped tables; only in responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub diagnostics: Vec<Diagnostic>,
    /// How the change widens access; only in responses to changes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
}

/// One query that waits for the copies of a table, or one node that prepares its part of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = CopyProgress)]
pub struct CopyProgressView {
    /// `SCHEMA.TABLE`.
    pub table: String,
    /// Whether they are for Iceberg clients.
    pub iceberg: bool,
    /// Source files that are done.
    pub files_done: u64,
    /// Those of the whole table, if that is known. A query may need fewer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub files: Option<u64>,
    /// Since it began.
    pub seconds: u64,
}

/// Restrictions that every table of a share has besides its own, unless it is `exempt`. A table that they don't fit is
/// not shared. In responses, the options of tables include them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
#[schema(as = ShareRule)]
pub struct ShareRuleView {
    /// SQL condition that selects the rows to share; empty for all.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub row_filter: Option<String>,
    /// SQL condition on partition columns that selects the files to share; empty for all.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub partition_filter: Option<String>,
    /// Masks by column, as in the options of a table.
    #[serde(deserialize_with = "present_map", skip_serializing_if = "Option::is_none")]
    pub masks: Option<BTreeMap<String, String>>,
    /// Columns not to share; empty for none.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub exclude_columns: Option<Vec<String>>,
    /// Masked or excluded columns that a table may lack.
    #[serde(deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub absent_columns: Option<Vec<String>>,
}

impl ShareRuleView {
    /// The same restrictions as options of a table.
    pub fn options(&self) -> TableOptionsView {
        let Self { row_filter, partition_filter, masks, exclude_columns, absent_columns } =
            self.clone();
        TableOptionsView {
            row_filter,
            partition_filter,
            masks,
            exclude_columns,
            absent_columns,
            ..TableOptionsView::default()
        }
    }
}

impl TryFrom<TableOptionsView> for ShareRuleView {
    type Error = String;

    fn try_from(mut options: TableOptionsView) -> Result<Self, String> {
        let rule = Self {
            row_filter: options.row_filter.take(),
            partition_filter: options.partition_filter.take(),
            masks: options.masks.take(),
            exclude_columns: options.exclude_columns.take(),
            absent_columns: options.absent_columns.take(),
        };
        let refusal =
            "a share's rule can have only filters, masks, and excluded and absent columns";
        options.is_empty().then_some(rule).ok_or_else(|| refusal.to_owned())
    }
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
    /// Its volumes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeView>,
    /// The namespace or prefix whose tables it shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceView>,
    /// The options that were set on the source, if the share's rule adds to them; only in responses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_own_options: Option<TableOptionsView>,
    /// Tables and views of the source that are not shared, up to 100 of each; only in responses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedTableView>,
}

/// A shared folder of files. Recipients get temporary credentials to list and read all of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = Volume)]
pub struct VolumeView {
    /// UUID, assigned by the server.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The name that recipients see.
    pub name: String,
    /// Bucket name.
    pub bucket: String,
    /// Path in the bucket.
    pub location: String,
}

/// A namespace or prefix whose tables are all shared, including those created later. It has `delta` or `iceberg`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
#[schema(as = SchemaSource)]
pub struct SourceView {
    /// `s3://BUCKET/PREFIX`: the Delta tables in the folders directly under it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<String>,
    /// The Iceberg tables directly in a namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iceberg: Option<NamespaceRef>,
    /// Names of tables not to share, with the wildcards `*` and `?`, ignoring case.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// Options of each table. History is off by default.
    #[serde(default, skip_serializing_if = "TableOptionsView::is_empty")]
    pub options: TableOptionsView,
}

/// A namespace of the Iceberg catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NamespaceRef {
    /// Warehouse name.
    pub warehouse: String,
    /// Namespace, its levels joined by dots.
    pub namespace: String,
}

/// A table of a namespace or prefix that can't be shared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
#[schema(as = SkippedTable)]
pub struct SkippedTableView {
    /// Its name in the namespace, or its folder; `*` if the reason applies to the whole source.
    pub name: String,
    /// Why it is not shared.
    pub reason: String,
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
    /// The result for each type of client.
    #[serde(default)]
    pub clients: Vec<crate::ClientCheck>,
    /// Problems that do not prevent sharing it.
    pub warnings: Vec<Warning>,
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
    /// Refuse the update if the share was edited since this revision, like `If-Match`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub based_on: Option<u64>,
    /// A new description; empty clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// A new notice for recipients; empty clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notice: Option<String>,
    /// When recipients see commits: `immediate`, `manual`, `delay:DURATION` or `ref:BRANCH_OR_TAG`.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub publish: Option<String>,
    /// A change of the share's rule. What is omitted stays.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub rule: Option<ShareRuleView>,
    /// Remove the share's rule, or replace it with `rule`. Tables keep their own options.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub remove_rule: bool,
    /// Make the caller the share's owner.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopt: bool,
    /// As in a share.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_before_copy: Option<bool>,
    /// Let the response omit the tables that did not change, with their warnings and required properties. This is
    /// faster for a large share.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub brief: bool,
    /// Tables to add.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<TableChange>,
    /// Tables and volumes to remove, as `SCHEMA/NAME`. A table of a schema's source is also excluded from it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove: Vec<String>,
    /// Changes of options, for existing and added tables. Later ones take precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alter: Vec<Alteration>,
    /// Views to approve, as `SCHEMA/NAME@VERSION` with the version that was reviewed, or as `SCHEMA/NAME` for whichever is
    /// current. They keep their options.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub approve_views: Vec<String>,
    /// Volumes to add.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add_volumes: Vec<VolumeChange>,
    /// Namespaces and prefixes to share. A schema can have one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add_sources: Vec<SourceChange>,
    /// Schemas whose source to remove, with the tables discovered in it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove_sources: Vec<String>,
    /// Empty schemas to remove.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remove_schemas: Vec<String>,
}

/// A change of the options of one table, or of all tables and sources of a schema or share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct Alteration {
    /// Schema name; omit it for the whole share.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schema: Option<String>,
    /// Table name; omit it for the whole schema. A discovered table that is named here no longer follows its source.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// The options that change.
    pub options: TableOptionsView,
    /// Patterns to add to the exclusions of sources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub exclude: Vec<String>,
    /// Patterns to remove from the exclusions of sources.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unexclude: Vec<String>,
}

/// A volume to add to a schema, which is created if necessary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumeChange {
    /// Schema name.
    pub schema: String,
    /// The name that recipients see.
    pub name: String,
    /// Bucket name.
    pub bucket: String,
    /// Path in the bucket.
    pub location: String,
}

/// A source for a schema, which is created if necessary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SourceChange {
    /// Schema name.
    pub schema: String,
    /// The namespace or prefix.
    pub source: SourceView,
}
