//! Grants on tables and namespaces, and who has access to a table.

use crate::{Plan, SourceReader};
use lakeport_diagnostics::Warning;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// Grant a user or group access to a table or namespace
    GRANT_TABLE: Post "/table-access/grant", PutTablePolicy, TableGrantChange => TableGrantResult, planned;
    /// Revoke the grant of a user or group on a table or namespace
    REVOKE_TABLE: Post "/table-access/revoke", PutTablePolicy, TableGrantChange => TableGrantResult, planned;
    /// List everybody who can read or write a table, and why
    GET_TABLE_ACCESS: Post "/table-access", GetTablePolicy, TableTarget => TableAccess;
    /// Say how renaming a table or view would change access
    PLAN_TABLE_RENAME: Post "/table-access/plan-rename", RenameTable, NewTableName => Plan;
    /// Say how registering Delta tables would change access
    PLAN_TABLE_REGISTRATION: Post "/table-access/plan-registration", RegisterTable, NewTableNames => Plan;
}

/// The most tables of one [`NewTableNames`].
pub const NEW_TABLE_NAMES_MAX: usize = 100;

open_enum! {
    /// What a grant allows.
    GrantLevel {
        /// Load tables, and read their data.
        Read = "read",
        /// Also change them. In a namespace, also create, rename and drop them.
        Write = "write",
    }
}

open_enum! {
    /// What a [`TableTarget`] has turned out to be.
    TargetKind {
        /// An Iceberg table.
        Iceberg = "iceberg",
        /// A Delta table.
        Delta = "delta",
        /// An Iceberg view.
        View = "view",
        /// A namespace.
        Namespace = "namespace",
        /// A table or namespace that was dropped. Its grants have no effect unless it is restored.
        Dropped = "dropped",
    }
}

open_enum! {
    /// How much of a table somebody can read, or write.
    AccessExtent {
        /// All of it, with any request.
        Full = "full",
        /// Only under a condition, or only some of its files.
        Limited = "limited",
        /// Nothing.
        None = "none",
    }
}

open_enum! {
    /// An identity of the store's owner.
    IdentityKind {
        /// The root credentials.
        Root = "root",
        /// A local or directory user.
        User = "user",
        /// A group. As a reader: every member of a directory group, including those who have never signed in.
        Group = "group",
        /// An access key of the root, or one with its own policy.
        AccessKey = "accessKey",
        /// The holders of certain tokens of an OpenID provider.
        IdentityProvider = "identityProvider",
        /// Requests without credentials.
        Anonymous = "anonymous",
    }
}

open_enum! {
    /// What allows access.
    ReasonKind {
        /// The root needs no permission.
        Root = "root",
        /// A grant.
        Grant = "grant",
        /// A named policy.
        Policy = "policy",
        /// The policy of the table's bucket.
        BucketPolicy = "bucketPolicy",
        /// The policy of an access key.
        KeyPolicy = "keyPolicy",
    }
}

/// A table, view or namespace: by `path`, or else by the other fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TableTarget {
    /// `WAREHOUSE/NAMESPACE[/TABLE]`, or a table's location: `s3://BUCKET/PATH`. Ignored if there is a `warehouse`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Warehouse name.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub warehouse: String,
    /// The levels of the namespace, the outermost first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub namespace: Vec<String>,
    /// The name of the table or view; absent for the namespace itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub table: Option<String>,
    /// The table's UUID, which takes precedence over its name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

/// A grant to make or to revoke.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TableGrantChange {
    /// The table or namespace.
    pub target: TableTarget,
    /// `NAME`, `user:NAME` or `group:NAME`. The name of a directory user or group is `ldap:DN`, or `ldap:USERNAME`.
    pub grantee: String,
    /// Required for a grant, and replaces the level of an existing one. Revoking `write` leaves `read`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<GrantLevel>,
}

/// A grant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TableGrantView {
    /// `user` or `group`.
    pub grantee_kind: IdentityKind,
    /// The name of the user or group.
    pub grantee: String,
    /// What it is on, under its present name. A dropped table has the path `WAREHOUSE/UUID`.
    pub target: TableTarget,
    /// What that is.
    pub target_kind: TargetKind,
    /// What it allows.
    pub access: GrantLevel,
    /// Who made it.
    pub granted_by: String,
    /// RFC 3339, UTC.
    pub granted_at: String,
}

/// The result of granting or revoking.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TableGrantResult {
    /// `user` or `group`.
    pub grantee_kind: IdentityKind,
    /// The stored name of the user or group.
    pub grantee: String,
    /// The table or namespace.
    pub target: TableTarget,
    /// What that is.
    pub target_kind: TargetKind,
    /// What the grantee's grant on it allowed before; absent if there was none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_access: Option<GrantLevel>,
    /// What it allows now; absent if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<GrantLevel>,
    /// Why a grant has no effect, or why access remains after a revocation.
    pub warnings: Vec<Warning>,
}

/// One reason for somebody's access.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AccessReason {
    /// What allows it.
    pub kind: ReasonKind,
    /// The reason in words.
    pub text: String,
    /// The name of the policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The group that has the policy or the grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// The grant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub grant: Option<TableGrantView>,
}

/// What one identity can do with a table.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct IdentityAccess {
    /// What it is. Not `kind`, which the CLI's JSON lines use.
    pub identity_kind: IdentityKind,
    /// The name of the user, group or provider, or the ID of the key.
    pub name: String,
    /// The owner of the key, or which tokens of the provider.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Whether it can read the data.
    pub read: AccessExtent,
    /// Whether it can change the data.
    pub write: AccessExtent,
    /// Whether it can load the table from the catalog. If not, it reaches the files only by their location.
    pub through_catalog: bool,
    /// What allows it.
    pub reasons: Vec<AccessReason>,
    /// What `limited` depends on.
    pub limits: Vec<String>,
    /// Why it has no access at present, such as `disabled`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blocked: Option<String>,
}

/// Who has access to a table or view. For a namespace, only its grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct TableAccess {
    /// What was asked about. A Delta table that is not registered has only a `path`.
    pub target: TableTarget,
    /// What that is.
    pub target_kind: TargetKind,
    /// The owner's identities that can read or write it.
    pub identities: Vec<IdentityAccess>,
    /// The grants on it and on the namespaces around it. For a namespace, also those on what it contains.
    pub grants: Vec<TableGrantView>,
    /// The recipients of the shares that serve it.
    pub recipients: Vec<SourceReader>,
    /// Says so if the list is incomplete, as when the caller may not see one of those shares.
    pub warnings: Vec<Warning>,
}

/// A name that a table or view is to get.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTableName {
    /// The table or view to rename, or the `path` of the Delta table to register: `s3://BUCKET/PATH`.
    pub source: TableTarget,
    /// Its `warehouse`, `namespace` and `table` afterwards.
    pub destination: TableTarget,
}

/// Delta tables that are to be registered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NewTableNames {
    /// At most 100. Missing namespaces count as created.
    pub tables: Vec<NewTableName>,
}
