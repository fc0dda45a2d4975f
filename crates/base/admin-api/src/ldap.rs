//! The LDAP directory whose users sign in with their passwords. Its parameters have the names that MinIO uses.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use utoipa::ToSchema;

routes! {
    /// Show the LDAP configuration, without its password
    GET_LDAP: Get "/ldap", ConfigGet, () => LdapDirectory;
    /// Set the LDAP configuration, after testing it against the directory
    PUT_LDAP: Put "/ldap", ConfigUpdate, LdapSpec => LdapDirectory, planned;
    /// Remove the LDAP configuration, which suspends all directory users
    DELETE_LDAP: Delete "/ldap", ConfigUpdate, () => (), planned;
    /// Look a user up in the directory, by user name or DN
    GET_LDAP_USER: Get "/ldap/users/{name}", GetUser, () => LdapUser;
    /// Attach policies to a user or group of the directory, or detach them
    CHANGE_LDAP_POLICIES: Post "/ldap/policies", AttachPolicy, LdapPolicyChange => LdapPolicies, planned;
    /// Check directory users for up to five seconds; the periodic check covers the rest
    SYNC_LDAP: Post "/ldap/sync", ConfigUpdate, () => ();
}

/// A directory to add, or all settings of the existing one.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LdapSpec {
    /// Values by parameter, as `admin idp ldap add` takes them. A parameter that is left out has its default, except that
    /// `lookup_bind_password` is kept while the address and the TLS parameters stay the same.
    pub parameters: BTreeMap<String, String>,
}

/// The LDAP configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LdapDirectory {
    /// Whether its users are accepted.
    pub enabled: bool,
    /// Values by parameter, without the password and empty values.
    pub parameters: BTreeMap<String, String>,
    /// Settings that expose passwords.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<lakeport_diagnostics::Warning>,
    /// For the `If-Match` header of an update.
    pub revision: u64,
}

/// A user as the directory has them now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LdapUser {
    /// The normalised DN.
    pub dn: String,
    /// Whether the account is enabled in the directory.
    pub enabled: bool,
    /// The DNs of all the user's groups.
    pub groups: Vec<String>,
    /// The policies of the user and of these groups.
    pub policies: Vec<String>,
}

/// Policies to attach to, or detach from, either a user or a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct LdapPolicyChange {
    /// User name or DN.
    pub user: String,
    /// DN of a group.
    pub group: String,
    /// Policies to attach.
    pub attach: Vec<String>,
    /// Policies to detach.
    pub detach: Vec<String>,
}

/// The policies of a user or group of the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase")]
pub struct LdapPolicies {
    /// Its name among users or groups: `ldap:` and its normalised DN.
    pub name: String,
    /// All policies that are attached to it.
    pub policies: Vec<String>,
}

impl LdapSpec {
    /// The one parameter that is secret.
    pub const PASSWORD: &str = "lookup_bind_password";

    /// Parses the value of a parameter that is on or off.
    pub fn switch(value: &str) -> Option<bool> {
        match value.to_ascii_lowercase().as_str() {
            "on" | "true" | "enabled" | "1" => Some(true),
            "off" | "false" | "disabled" | "0" => Some(false),
            _ => None,
        }
    }

    /// Parses `KEY=VALUE KEY=VALUE` as mc and MinIO write it. A value may contain spaces and `=` without being quoted,
    /// so it ends only before the next key. Returns `None` if the text does not begin with a key.
    pub fn from_minio(text: &str) -> Option<Self> {
        let mut spec = Self::default();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (key, tail) = split_key(rest)?;
            let ends = || {
                let spaces = tail.match_indices(' ').map(|(at, _)| at);
                spaces.filter(|at| split_key(&tail[at + 1..]).is_some()).chain([tail.len()])
            };
            let quoted =
                tail.chars().next().filter(|c| matches!(c, '"' | '\'')).and_then(|quote| {
                    ends().find_map(|end| Some((tail[1..end].trim_end().strip_suffix(quote)?, end)))
                });
            let (value, end) =
                quoted.or_else(|| ends().next().map(|end| (tail[..end].trim(), end)))?;
            spec.parameters.insert(key.to_owned(), value.to_owned());
            rest = tail[end..].trim_start();
        }
        Some(spec)
    }
}

/// LDAP attribute names have no underscore, which tells even a misspelt key from a part of a DN.
fn split_key(text: &str) -> Option<(&str, &str)> {
    let (key, tail) = text.split_at(text.find(|c: char| !c.is_ascii_lowercase() && c != '_')?);
    let value = tail.strip_prefix('=')?;
    (key.contains('_') || matches!(key, "enable" | "comment")).then_some((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_ends_before_the_next_key() {
        for (text, expected) in [
            ("enable=", vec![""]),
            ("a_a=cn=Jörg B, dc=x  b_b= comment=it's", vec!["cn=Jörg B, dc=x", "", "it's"]),
            (r#"a_a="p c_c=q" b_b=' r '"#, vec!["p c_c=q", " r "]),
            (r#"a_a=" b_b=x"#, vec!["\"", "x"]),
        ] {
            let parsed = LdapSpec::from_minio(text).unwrap().parameters;
            assert_eq!(Vec::from_iter(parsed.into_values()), expected, "{text}");
        }
        assert!(LdapSpec::from_minio("cn=x").is_none());
    }
}
