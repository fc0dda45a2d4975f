//! The states of shared tables, with their causes and remedies.

use crate::ShareChange;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

open_enum! {
    /// What recipients get of a shared table.
    TableStateName {
        /// Recipients read it as its owner intends.
        Open = "open",
        /// All recipients or some are refused it.
        Closed = "closed",
        /// It is in the share, but not offered to recipients yet.
        Withheld = "withheld",
        /// Recipients get an older state of it than its owner intends.
        Stale = "stale",
        /// Recipients have gained or lost columns in the last seven days.
        Changed = "changed",
        /// It can't be read now, and no state is recorded.
        Unknown = "unknown",
    }
}

open_enum! {
    /// How a remedy is carried out.
    RemedyAction {
        /// Send `change` as an update of the share.
        Update = "update",
        /// Remove the table and add it again, with the same options.
        Reattach = "reattach",
        /// Publish the share.
        Publish = "publish",
        /// Give `recipient` a value for `property`.
        SetProperty = "setProperty",
        /// Do what `text` says.
        Manual = "manual",
    }
}

/// The state of a table in a share.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableState {
    /// Schema name.
    pub schema: String,
    /// The name that recipients see; `*` for the schema's namespace or prefix.
    pub table: String,
    /// That of its first condition.
    pub state: TableStateName,
    /// When the state was first recorded. RFC 3339, UTC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The gravest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<TableCondition>,
    /// The last changes of the columns that recipients get, the newest first; only in the details of a share.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub column_changes: Vec<ColumnChange>,
}

/// One reason for a table's state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableCondition {
    /// The state that it causes. With `open` it is only a note.
    pub state: TableStateName,
    /// A stable name such as `SchemaChanged` or `MissingProperty`. Newer servers may add causes.
    pub cause: String,
    /// The cause in words, for the share's owner.
    pub message: String,
    /// How many recipients it concerns, if not all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipients: Option<u64>,
    /// Ways to end it, the likeliest first; not in a list of shares.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<TableRemedy>,
}

/// A way to end a condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct TableRemedy {
    /// How it is carried out.
    pub action: RemedyAction,
    /// Its purpose, such as "To mask 'mobile' like 'phone'". Without a command, it says what to do.
    pub text: String,
    /// The command line, with `ALIAS` for the store's alias and `VALUE` for the value of a property.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The body of the update, for `update`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<ShareChange>,
    /// A recipient's name, for `setProperty`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recipient: Option<String>,
    /// A property's name, for `setProperty`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub property: Option<String>,
}

/// Columns that recipients gained or lost at one time. Nested fields have dotted names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct ColumnChange {
    /// When the store noticed it. RFC 3339, UTC.
    pub seen_at: String,
    /// Columns that they gained.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub added: Vec<String>,
    /// Columns that the source table no longer has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed: Vec<String>,
    /// Columns that the share no longer gives. Recipients are told only their number.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withheld: Vec<String>,
    /// How many further names these lists lack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub omitted: Option<u64>,
}

impl ColumnChange {
    /// The change in words, such as "added a, b; removed c".
    pub fn summary(&self) -> String {
        let lists =
            [("added", &self.added), ("removed", &self.removed), ("withheld", &self.withheld)];
        let lists = lists.into_iter().filter(|(_, names)| !names.is_empty());
        let parts = lists.map(|(verb, names)| format!("{verb} {}", names.join(", ")));
        Vec::from_iter(parts.chain(self.omitted.map(|n| format!("{n} more")))).join("; ")
    }
}
