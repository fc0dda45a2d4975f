//! Groups of users.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

routes! {
    /// List groups of users
    LIST_USER_GROUPS: Get "/user-groups", ListGroups, () => UserGroupList;
    /// Show a group of users
    GET_USER_GROUP: Get "/user-groups/{name}", GetGroup, () => UserGroup;
    /// Create a group of users, or change the given fields
    PUT_USER_GROUP: Put "/user-groups/{name}", AddUserToGroup, UserGroupChange => UserGroup, planned;
    /// Remove a group without members
    DELETE_USER_GROUP: Delete "/user-groups/{name}", RemoveUserFromGroup, () => (), planned;
}

/// Changes of a group. What is omitted stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserGroupChange {
    /// Names of all attached policies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<String>>,
    /// Free text.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Whether its policies apply to its members (default: true).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Users to add.
    #[serde(default)]
    pub add_members: Vec<String>,
    /// Users to remove.
    #[serde(default)]
    pub remove_members: Vec<String>,
    /// The change is refused unless the group has exactly these members.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected_members: Option<Vec<String>>,
}

/// A group of users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserGroup {
    /// Group name.
    pub name: String,
    /// Whether its policies and grants apply to its members.
    pub enabled: bool,
    /// Names of the attached policies.
    pub policies: Vec<String>,
    /// Its grants on tables and namespaces.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub table_grants: Vec<crate::TableGrantView>,
    /// Of a directory group that was moved or renamed: its current DN.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap_dn: Option<String>,
    /// User names, sorted.
    pub members: Vec<String>,
    /// Free text.
    pub description: String,
    /// RFC 3339, UTC.
    pub updated_at: String,
    /// For the `If-Match` header of an update.
    pub revision: u64,
}

/// All groups of users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserGroupList {
    /// Sorted by name.
    pub groups: Vec<UserGroup>,
}
