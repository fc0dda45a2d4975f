//! The declarative form of shares and recipients, which `lakeport apply` reads and exports. It holds no secret.

use crate::blank_keys::or_default;
use crate::{RecipientSpec, ShareRuleView, SourceView, TableOptionsView};
use lakeport_diagnostics::Warning;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Export the shares and recipients that the caller may list
    EXPORT_SHARING: Get "/sharing/config", DeltaSharingListShares, () => SharingConfig;
    /// Make shares and recipients match a configuration; each change needs its own permission
    APPLY_SHARING: Post "/sharing/apply", DeltaSharingListShares, ApplyRequest => ApplyResult;
}

/// Shares and recipients as they should be. Each one that is listed gets exactly the listed tables, options and grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct SharingConfig {
    /// If omitted, no share is changed or pruned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shares: Option<Vec<ShareConfig>>,
    /// If omitted, no recipient is changed or pruned.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recipients: Option<Vec<RecipientSpec>>,
}

/// A share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ShareConfig {
    /// Share name.
    pub name: String,
    /// Free text.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// When recipients see commits: `immediate` (the default), `manual`, `delay:DURATION` or `ref:BRANCH_OR_TAG`.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub publish: Option<String>,
    /// As in a share. If it is absent, an existing share keeps its value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub prune_before_copy: Option<bool>,
    /// The restrictions of all its tables, including those that are added later.
    #[serde(
        default,
        deserialize_with = "crate::table_options::present",
        skip_serializing_if = "Option::is_none"
    )]
    pub rule: Option<ShareRuleView>,
    /// All of its schemas.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub schemas: Vec<SchemaConfig>,
}

/// A schema of a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SchemaConfig {
    /// Schema name.
    pub name: String,
    /// Free text.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// A namespace or prefix whose tables it shares.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<SourceView>,
    /// Its tables, besides those of the source. They take precedence over those.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub tables: Vec<TableConfig>,
    /// Its volumes.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeConfig>,
}

/// A shared table. It has `delta` or `iceberg`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TableConfig {
    /// The name that recipients see.
    pub name: String,
    /// `s3://BUCKET/PATH` of a Delta table that is shared by location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delta: Option<String>,
    /// A table of either format in the catalog, or a view.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iceberg: Option<IcebergTableRef>,
    /// Every omitted option has its default. History is off.
    #[serde(default, skip_serializing_if = "TableOptionsView::is_empty")]
    pub options: TableOptionsView,
}

/// A table of the Iceberg catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct IcebergTableRef {
    /// Warehouse name.
    pub warehouse: String,
    /// Namespace, its levels joined by dots.
    pub namespace: String,
    /// Its name in the catalog.
    pub table: String,
    /// Share it without the columns whose types recipients can't read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leave_out_columns: bool,
}

/// A shared folder of files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct VolumeConfig {
    /// The name that recipients see.
    pub name: String,
    /// `s3://BUCKET/PATH`.
    pub location: String,
}

/// A configuration to apply. All of it is validated before anything changes. The message of a validation error begins
/// with a path, such as `shares[0].schemas[1]: `.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ApplyRequest {
    /// The desired state.
    pub config: SharingConfig,
    /// Only validate it and report the changes.
    #[serde(default)]
    pub dry_run: bool,
    /// Also remove the shares and recipients that it does not list, with their tokens.
    #[serde(default)]
    pub prune: bool,
}

/// What was changed, or would be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ApplyResult {
    /// Whether nothing was changed because this was a dry run.
    pub dry_run: bool,
    /// The differences; empty if the store already matches.
    pub changes: Vec<ConfigChange>,
    /// What the added and altered tables expose, and what is not in the configuration.
    pub notes: Vec<String>,
    /// Problems that do not prevent applying it.
    pub warnings: Vec<Warning>,
    /// How the changes widen access.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub widens: Vec<String>,
    /// What needs a confirmation. A dry run lists it without asking.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub consequences: Vec<String>,
}

/// One difference between the store and a configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConfigChange {
    /// `create`, `update` or `remove`.
    pub action: String,
    /// `share`, `schema`, `table`, `volume`, `source`, `recipient` or `grant`.
    pub object: String,
    /// Its full name, such as `SHARE.SCHEMA.TABLE`.
    pub name: String,
    /// Its fields as `FIELD: VALUE`, or the changed ones as `FIELD: OLD -> NEW`.
    pub details: Vec<String>,
}
