use super::shape::{RowShapeError, time_or_none};
use crate::control::{ldap_dn, normalize_dn};
use bytes::Bytes;
use lakeport_proto::control::{
    AccessKeyRow, GroupRow, LdapAccount, LdapGroup, LdapState, PolicyRow, Sealed, TableGrant,
    UserRow,
};
use lakeport_types::TimestampMs;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// Unique, with case.
    pub name: String,
    /// A disabled user's keys open nothing.
    pub enabled: bool,
    pub policies: Vec<String>,
    pub groups: Vec<String>,
    pub table_grants: Vec<TableGrant>,
    pub description: String,
    pub created: TimestampMs,
    pub updated: TimestampMs,
    pub revision: u64,
    /// The revision at which it was created or last enabled; 0 if unknown. Earlier sessions have ended.
    pub enabled_revision: u64,
    /// `None` for a local user.
    pub ldap: Option<LdapAccount>,
}

/// The normalised DN in a label, or else in a name.
fn current_dn(name: &str, label: Option<&String>) -> Option<String> {
    label.and_then(|dn| normalize_dn(dn)).or_else(|| ldap_dn(name).map(str::to_owned))
}

impl Group {
    /// Whether it has a policy or a grant.
    pub fn has_permissions(&self) -> bool {
        !self.policies.is_empty() || !self.table_grants.is_empty()
    }

    /// The DN at which a directory's group was last found.
    pub fn dn(&self) -> Option<String> {
        current_dn(&self.name, self.ldap.as_ref().map(|entry| &entry.dn))
    }

    pub fn is_missing(&self) -> bool {
        self.ldap.iter().any(|entry| entry.is_missing)
    }
}

impl User {
    /// Whether the user has a policy or a grant of their own.
    pub fn has_permissions(&self) -> bool {
        !self.policies.is_empty() || !self.table_grants.is_empty()
    }

    /// The DN at which a directory's user was last found.
    pub fn dn(&self) -> Option<String> {
        current_dn(&self.name, self.ldap.as_ref().map(|account| &account.dn))
    }

    pub fn is_missing(&self) -> bool {
        self.ldap.iter().any(|account| account.state() == LdapState::LdapMissing)
    }

    /// Whether neither an administrator nor the user's directory has disabled them.
    pub fn is_active(&self) -> bool {
        self.enabled && self.ldap.iter().all(|account| account.state() == LdapState::LdapActive)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Unique, with case.
    pub name: String,
    /// The policies of a disabled group count for nobody.
    pub enabled: bool,
    pub policies: Vec<String>,
    pub table_grants: Vec<TableGrant>,
    pub description: String,
    pub created: TimestampMs,
    pub updated: TimestampMs,
    pub revision: u64,
    /// `None` for a local group, and for a directory's until its entry has been looked up.
    pub ldap: Option<LdapGroup>,
}

/// An access key. Its secret is sealed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessKey {
    pub id: String,
    /// Its owner: a user or [`Self::ROOT`]. `None`: it is the root credentials.
    pub user: Option<String>,
    /// A policy document that limits the owner's permissions.
    pub policy: Option<String>,
    /// Name of the key that sealed the secret.
    pub sealed_by: String,
    pub sealed_secret: Bytes,
    /// A disabled key opens nothing.
    pub enabled: bool,
    pub description: String,
    pub created: TimestampMs,
    /// When it ends; `None`: never.
    pub expires: Option<TimestampMs>,
    pub revision: u64,
    /// As [`User::enabled_revision`].
    pub enabled_revision: u64,
}

impl AccessKey {
    /// The owner of the root's additional keys. No user can have this name.
    pub const ROOT: &str = "root";

    /// Whether it is enabled and has not ended at `now` ([`super::super::ControlView::now`]). The
    /// user must be enabled too.
    pub fn is_valid(&self, now: TimestampMs) -> bool {
        self.enabled && self.expires.is_none_or(|end| now < end)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyDocument {
    pub name: String,
    /// JSON; `lakeport_iam` parses it.
    pub document: String,
    /// Comes with Lakeport and can't be changed.
    pub built_in: bool,
    /// When it was made; `TimestampMs(0)` for a built-in one.
    pub created: TimestampMs,
    /// When it was changed last; `TimestampMs(0)` for a built-in one.
    pub updated: TimestampMs,
    /// Revision of the last change; 0 for a built-in one.
    pub revision: u64,
}

impl From<UserRow> for User {
    fn from(row: UserRow) -> Self {
        Self {
            name: row.name,
            enabled: row.enabled,
            policies: row.policies,
            enabled_revision: row.enabled_revision,
            groups: row.groups,
            table_grants: row.table_grants,
            ldap: row.ldap,
            description: row.description,
            created: TimestampMs(row.created_ms),
            updated: TimestampMs(row.updated_ms),
            revision: row.revision,
        }
    }
}

impl From<User> for UserRow {
    fn from(user: User) -> Self {
        Self {
            name: user.name,
            enabled: user.enabled,
            policies: user.policies,
            enabled_revision: user.enabled_revision,
            groups: user.groups,
            table_grants: user.table_grants,
            ldap: user.ldap,
            description: user.description,
            created_ms: user.created.0,
            updated_ms: user.updated.0,
            revision: user.revision,
        }
    }
}

impl From<GroupRow> for Group {
    fn from(row: GroupRow) -> Self {
        Self {
            name: row.name,
            enabled: row.enabled,
            policies: row.policies,
            table_grants: row.table_grants,
            ldap: row.ldap,
            description: row.description,
            created: TimestampMs(row.created_ms),
            updated: TimestampMs(row.updated_ms),
            revision: row.revision,
        }
    }
}

impl From<Group> for GroupRow {
    fn from(group: Group) -> Self {
        let Group {
            name,
            enabled,
            policies,
            table_grants,
            description,
            created,
            updated,
            revision,
            ldap,
        } = group;
        Self {
            name,
            enabled,
            policies,
            table_grants,
            description,
            created_ms: created.0,
            updated_ms: updated.0,
            revision,
            ldap,
        }
    }
}

impl TryFrom<AccessKeyRow> for AccessKey {
    type Error = RowShapeError;

    fn try_from(row: AccessKeyRow) -> Result<Self, RowShapeError> {
        let what = "access key";
        let secret = row.secret.ok_or(RowShapeError { what })?;
        Ok(Self {
            id: row.access_key_id,
            user: (!row.user.is_empty()).then_some(row.user),
            policy: (!row.policy.is_empty()).then_some(row.policy),
            sealed_by: secret.key_id,
            sealed_secret: secret.ciphertext,
            enabled: row.enabled,
            description: row.description,
            created: TimestampMs(row.created_ms),
            enabled_revision: row.enabled_revision,
            expires: time_or_none(row.expires_ms),
            revision: row.revision,
        })
    }
}

impl From<AccessKey> for AccessKeyRow {
    fn from(key: AccessKey) -> Self {
        Self {
            access_key_id: key.id,
            user: key.user.unwrap_or_default(),
            policy: key.policy.unwrap_or_default(),
            secret: Some(Sealed { key_id: key.sealed_by, ciphertext: key.sealed_secret }),
            enabled: key.enabled,
            description: key.description,
            enabled_revision: key.enabled_revision,
            created_ms: key.created.0,
            expires_ms: key.expires.map_or(0, |at| at.0),
            revision: key.revision,
        }
    }
}

impl From<PolicyRow> for PolicyDocument {
    fn from(row: PolicyRow) -> Self {
        Self {
            name: row.name,
            document: row.document,
            built_in: false,
            created: TimestampMs(row.created_ms),
            updated: TimestampMs(row.updated_ms),
            revision: row.revision,
        }
    }
}
