//! The names of users and groups that come from an LDAP directory: `ldap:` and a normalised DN.
//!
//! A row belongs to the entry whose ID it records, and keeps its name when that entry moves.

use super::limits::DN_BYTES_MAX;
use super::names::{NameProblem, check_identity_name, is_cased_after_unicode_17};

/// The sealed secret that holds the directory's configuration.
pub const LDAP_CONFIG: &str = "ldap-directory";
/// No local user or group has a colon in its name.
const PREFIX: &str = "ldap:";

/// The name of the user or group with a normalised DN.
pub fn ldap_name(dn: &str) -> String {
    format!("{PREFIX}{dn}")
}

/// The name for an entry whose DN is in the name of another entry's row: that DN with one more RDN, as far as it fits.
pub fn ldap_name_of_namesake(dn: &str, entry_id: &[u8]) -> String {
    let own = format!("id={}", &blake3::hash(entry_id).to_hex()[..16]);
    ldap_name(&normalize_dn(&format!("{own},{dn}")).unwrap_or(own))
}

/// The DN in the name of a directory's user or group; `None` for a local one.
pub fn ldap_dn(name: &str) -> Option<&str> {
    name.strip_prefix(PREFIX)
}

/// Checks the name of a local or a directory's user or group, before it is proposed.
pub fn check_holder_name(name: &str) -> Result<(), NameProblem> {
    match ldap_dn(name) {
        Some(dn) if normalize_dn(dn).as_deref() == Some(dn) => Ok(()),
        _ => check_identity_name(name),
    }
}

/// The check in `apply`, which must not depend on the version of Unicode.
pub(super) fn check_stored_name(name: &str) -> Result<(), NameProblem> {
    match ldap_dn(name) {
        Some(dn) if (1..=DN_BYTES_MAX).contains(&dn.len()) && !dn.contains('\0') => Ok(()),
        _ => check_identity_name(name),
    }
}

/// The one spelling of a distinguished name (RFC 4514): lower case, no spaces around separators, sorted
/// multi-valued RDNs, and hexadecimal escapes, so that every comma separates two RDNs. A slash is
/// escaped too, because names appear in paths.
/// Returns `None` if `text` is not a DN, or is too long.
pub fn normalize_dn(text: &str) -> Option<String> {
    let mut rdns = Vec::new();
    for rdn in split_unescaped(text, ',') {
        let pairs = split_unescaped(rdn, '+').map(normalize_pair);
        let mut pairs = pairs.collect::<Option<Vec<_>>>()?;
        pairs.sort();
        rdns.push(pairs.join("+"));
    }
    Some(rdns.join(",")).filter(|dn| dn.len() <= DN_BYTES_MAX)
}

fn split_unescaped(text: &str, separator: char) -> impl Iterator<Item = &str> {
    let mut is_escaped = false;
    text.split(move |c: char| {
        let splits = c == separator && !is_escaped;
        is_escaped = c == '\\' && !is_escaped;
        splits
    })
}

fn normalize_pair(pair: &str) -> Option<String> {
    let (attribute, value) = pair.split_once('=')?;
    let attribute = attribute.trim_matches(' ');
    let value = value.trim_start_matches(' ');
    let is_name = attribute.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
    // A value after `#` is encoded in BER.
    if attribute.is_empty() || !is_name || value.is_empty() || value.starts_with('#') {
        return None;
    }
    let value = unescape(value)?;
    let mut text = attribute.to_ascii_lowercase() + "=";
    for (at, c) in value.char_indices() {
        let is_edge = (at == 0 && " #".contains(c)) || (at + 1 == value.len() && c == ' ');
        if is_edge || c.is_ascii_control() || "\"+,/;<=>\\".contains(c) {
            text.push_str(&format!("\\{:02x}", u32::from(c)));
        } else {
            text.push(lower_case(c));
        }
    }
    Some(text)
}

/// Also drops the unescaped spaces at the end.
fn unescape(value: &str) -> Option<String> {
    let digit = |byte: u8| u8::try_from(char::from(byte).to_digit(16)?).ok();
    let mut input = value.bytes();
    let mut output = Vec::new();
    let mut len = 0;
    while let Some(byte) = input.next() {
        output.push(match byte {
            b'\\' => match input.next()? {
                high if high.is_ascii_hexdigit() => digit(high)? * 16 + digit(input.next()?)?,
                other => other,
            },
            b'"' | b';' => return None,
            _ => byte,
        });
        if byte != b' ' {
            len = output.len();
        }
    }
    output.truncate(len);
    String::from_utf8(output).ok()
}

/// Only where the mapping is reversible. Otherwise a name with a Kelvin sign would get the policies of one with a K.
fn lower_case(c: char) -> char {
    if is_cased_after_unicode_17(c) {
        return c;
    }
    c.to_lowercase().next().filter(|lower| lower.to_uppercase().eq([c])).unwrap_or(c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_dn_become_one() {
        for (text, expected) in [
            ("UID = Ana , DC=Example", "uid=ana,dc=example"),
            (r"CN=Doe\, Jo,DC=x", r"cn=doe\2c jo,dc=x"),
            (r"cn=Doe\2C Jo,dc=x", r"cn=doe\2c jo,dc=x"),
            (r"cn=a\\,dc=x", r"cn=a\5c,dc=x"),
            (r"cn=a\,dc=x", r"cn=a\2cdc\3dx"),
            (r"cn=J\C3\96rg", "cn=jörg"),
            ("cn=a/b", r"cn=a\2fb"),
            ("uid=b+cn=a,dc=x", "cn=a+uid=b,dc=x"),
            (r"cn=\#a\  ,dc=x", r"cn=\23a\20,dc=x"),
            (r"cn=a\00", r"cn=a\00"),
            ("cn=\u{212a}İ", "cn=\u{212a}İ"),
        ] {
            assert_eq!(normalize_dn(text).as_deref(), Some(expected), "{text}");
            assert_eq!(check_holder_name(&ldap_name(expected)), Ok(()), "{text}");
        }
    }

    #[test]
    fn other_text_is_refused() {
        let long = format!("cn={}", "a".repeat(DN_BYTES_MAX));
        for text in ["", "ana", "cn=", "=a", "cn=a,", r"cn=a\", r"cn=\ff", "cn=a;dc=x", &long] {
            assert_eq!(normalize_dn(text), None, "{text}");
        }
        assert!(check_holder_name("ldap:CN=a").is_err());
    }
}
