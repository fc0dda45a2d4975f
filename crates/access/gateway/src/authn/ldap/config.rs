//! The configuration of the directory, and its search filters.

use super::error::LdapError;
use lakeport_metadata::control::limits::SEALED_BYTES_MAX;
use lakeport_metadata::control::normalize_dn;
use ldap3::{ldap_escape, parse_filter};
use serde::{Deserialize, Serialize};
use url::Url;

/// A sign-in waits for each of them when none answers.
const SERVERS_MAX: usize = 4;
/// Base DNs of users, and of groups. Each costs a search.
const BASES_MAX: usize = 32;
/// The filter parser is recursive, so this bounds its stack.
const PARENTHESES_MAX: usize = 64;
/// Leaves room for the nonce and the tag of the seal.
const JSON_BYTES_MAX: usize = SEALED_BYTES_MAX - 64;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LdapTransport {
    #[default]
    Ldaps,
    StartTls,
    /// Passwords cross the network unencrypted.
    Plain,
}

/// It is stored sealed, as JSON. It has no `Debug`, because it contains a password.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LdapConfig {
    pub enabled: bool,
    /// `HOST[:PORT]` of the replicas of one directory.
    pub servers: Vec<String>,
    pub transport: LdapTransport,
    pub tls_skip_verify: bool,
    /// Certificate authorities besides those of the system and of `--ca-file`.
    pub ca_pem: String,
    /// The lookup account; empty for anonymous searches.
    pub bind_dn: String,
    pub bind_password: String,
    pub user_base_dns: Vec<String>,
    /// `%s` stands for the name that a user signs in with.
    pub user_filter: String,
    pub group_base_dns: Vec<String>,
    /// `%d` stands for the user's DN, and `%s` for their name.
    pub group_filter: String,
    pub description: String,
}

/// A comparison `(ATTRIBUTE=PREFIX%sSUFFIX)` in the user filter.
pub(super) struct NameAttribute<'a> {
    pub(super) attribute: &'a str,
    pub(super) prefix: &'a str,
    pub(super) suffix: &'a str,
}

fn require(holds: bool, message: impl Into<String>) -> Result<(), LdapError> {
    if holds { Ok(()) } else { Err(LdapError::Config(message.into())) }
}

fn is_filter(text: &str) -> bool {
    text.matches('(').count() <= PARENTHESES_MAX && parse_filter(text).is_ok()
}

impl LdapConfig {
    /// Checks what can be checked without a server.
    pub fn validate(&self) -> Result<(), LdapError> {
        let fits = self.to_json().len() <= JSON_BYTES_MAX;
        require(fits, format!("it exceeds {JSON_BYTES_MAX} bytes: give only the root CA"))?;
        let has_servers = (1..=SERVERS_MAX).contains(&self.servers.len());
        require(has_servers, format!("server_addr must have 1 to {SERVERS_MAX} addresses"))?;
        for server in &self.servers {
            self.url(server)?;
        }
        // Servers treat a DN without a password as an anonymous bind.
        let is_complete = self.bind_dn.is_empty() == self.bind_password.is_empty();
        require(is_complete, "give lookup_bind_dn and lookup_bind_password together")?;
        require(!self.user_base_dns.is_empty(), "user_dn_search_base_dn is missing")?;
        for bases in [&self.user_base_dns, &self.group_base_dns] {
            require(bases.len() <= BASES_MAX, format!("give at most {BASES_MAX} base DNs"))?;
            for base in bases {
                require(normalize_dn(base).is_some(), format!("the base {base:?} is not a DN"))?;
            }
        }
        require(
            !self.name_attributes().is_empty()
                && !self.user_filter.contains("%d")
                && is_filter(&self.any_user_filter()),
            "user_dn_search_filter must be an LDAP filter that compares an attribute with %s, such as (uid=%s)",
        )?;
        let filter = &self.group_filter;
        let is_complete = filter.is_empty() == self.group_base_dns.is_empty();
        require(is_complete, "give group_search_filter and group_search_base_dn together")?;
        let names_user = filter.contains("%d") || filter.contains("%s");
        require(
            filter.is_empty() || (names_user && is_filter(filter)),
            "group_search_filter must be an LDAP filter with %d or %s, such as (member=%d)",
        )
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings and booleans are valid JSON")
    }

    /// It always has a host and a port.
    pub(super) fn url(&self, server: &str) -> Result<Url, LdapError> {
        let (scheme, port) = match self.transport {
            LdapTransport::Ldaps => ("ldaps", 636),
            LdapTransport::StartTls | LdapTransport::Plain => ("ldap", 389),
        };
        let is_plain = server.chars().all(|c| c.is_ascii_alphanumeric() || ".-_:[]".contains(c));
        if let Ok(mut url) = Url::parse(&format!("{scheme}://{server}"))
            && is_plain
            && url.set_port(Some(url.port().unwrap_or(port))).is_ok()
        {
            return Ok(url);
        }
        // It is not quoted, because a URL may contain a password.
        Err(LdapError::Config("server_addr must be HOST or HOST:PORT, without a scheme".into()))
    }

    /// Matches everybody who can sign in.
    pub(super) fn any_user_filter(&self) -> String {
        self.user_filter.replace("%s", "*")
    }

    pub(super) fn name_attributes(&self) -> Vec<NameAttribute<'_>> {
        let comparisons = self.user_filter.split(['(', ')']).filter_map(|comparison| {
            let (attribute, value) = comparison.split_once('=')?;
            let (prefix, suffix) = value.split_once("%s")?;
            Some(NameAttribute { attribute, prefix, suffix })
        });
        comparisons.collect()
    }
}

/// Puts escaped values into a filter. A placeholder inside a value stays text.
pub(super) fn fill(filter: &str, name: &str, dn: &str) -> String {
    let name = ldap_escape(name);
    let dn = ldap_escape(dn);
    let pieces: Vec<String> = filter.split("%s").map(|piece| piece.replace("%d", &dn)).collect();
    pieces.join(&*name)
}

/// Whether a normalised DN is at or below one of the bases.
pub(super) fn is_below(dn: &str, bases: &[String]) -> bool {
    let mut bases = bases.iter().filter_map(|base| normalize_dn(base));
    bases.any(|base| dn == base || dn.ends_with(&format!(",{base}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_cannot_change_a_filter() {
        let filled = fill("(|(a=%s)(b=%d))", "*)(%d\0", r"cn=\,%s");
        assert_eq!(filled, r"(|(a=\2a\29\28%d\00)(b=cn=\5c,%s))");
    }

    #[test]
    fn a_base_is_matched_by_whole_rdns() {
        let bases = ["OU=Staff, DC=x".to_owned()];
        for (dn, expected) in [
            ("cn=a,ou=staff,dc=x", true),
            (r"cn=a\,ou=staff,dc=x", false),
            ("xou=staff,dc=x", false),
        ] {
            assert_eq!(is_below(&normalize_dn(dn).unwrap(), &bases), expected, "{dn}");
        }
    }

    #[test]
    fn the_stored_form_is_read_and_validated() {
        let stored = r#"{"enabled":true,"servers":["dc1.test"],"transport":"startTls","tlsSkipVerify":false,"caPem":"","bindDn":"lookup@corp.test","bindPassword":"p","userBaseDns":["dc=x"],"userFilter":"(&(sAMAccountName=%s)(!(userAccountControl:1.2.840.113556.1.4.803:=2)))","groupBaseDns":["dc=x"],"groupFilter":"(member:1.2.840.113556.1.4.1941:=%d)","description":""}"#;
        let valid: LdapConfig = serde_json::from_str(stored).unwrap();
        valid.validate().unwrap();
        assert_eq!(valid.to_json(), stored.as_bytes());
        assert_eq!(valid.url("dc1.test").unwrap().as_str(), "ldap://dc1.test:389");
        let mistakes: [fn(&mut LdapConfig); 8] = [
            |config| config.servers = vec!["ldaps://dc1.test".into()],
            |config| config.servers = vec![String::new()],
            |config| config.bind_password.clear(),
            |config| config.user_filter = "(uid=ana)".into(),
            |config| config.user_filter = "(uid=%s".into(),
            |config| {
                config.user_filter = format!("{}(a=%s){}", "(!".repeat(4_000), ")".repeat(4_000))
            },
            |config| config.group_filter = "(objectClass=group)".into(),
            |config| config.group_base_dns.clear(),
        ];
        for (n, mistake) in mistakes.iter().enumerate() {
            let mut config = valid.clone();
            mistake(&mut config);
            assert!(config.validate().is_err(), "mistake {n}");
        }
    }
}
