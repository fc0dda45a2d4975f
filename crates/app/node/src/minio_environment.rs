//! The environment of a MinIO deployment. A few variables are honoured. One that asks for a protection stops the start,
//! because the server would run without it. The others are ignored with a warning.

use anyhow::{Result, bail};
use lakeport_diagnostics::{Advice, Warning};

const HONOURED: [&str; 6] = [
    "MINIO_DELTA_SHARING_ENDPOINT",
    "MINIO_ROOT_PASSWORD",
    "MINIO_ROOT_PASSWORD_FILE",
    "MINIO_ROOT_USER",
    "MINIO_ROOT_USER_FILE",
    "MINIO_VOLUMES",
];

/// The beginnings of names that ask for a protection, with what to do instead.
const PROTECTIONS: [(&str, &str); 7] = [
    ("MINIO_AUDIT", "run `lakeport admin audit webhook set` once the server is up"),
    ("MINIO_CERT_PASSWD", "pass --certs-dir with a key that has no password"),
    ("MINIO_CONFIG_ENV_FILE", "put the variables of that file into the environment"),
    (
        "MINIO_KMS",
        "run `lakeport admin kms create ALIAS lakeport` and `lakeport admin config set ALIAS encryption.default sse-s3` \
         before clients write",
    ),
    ("MINIO_POLICY_OPA", "write its rules as policies, with `lakeport admin policy`"),
    ("MINIO_POLICY_PLUGIN", "write its rules as policies, with `lakeport admin policy`"),
    (
        "MINIO_STORAGE_CLASS",
        "set the geometry in the setting storage.standard before clients write",
    ),
];

/// The beginnings of other names, with what to use instead. Without a provider of identities, its users are refused.
const REPLACEMENTS: [(&str, &str); 11] = [
    ("MINIO_ADDRESS", "set LAKEPORT_ADDRESS"),
    ("MINIO_CONSOLE_ADDRESS", "set LAKEPORT_CONSOLE_ADDRESS"),
    ("MINIO_BROWSER_REDIRECT_URL", "set LAKEPORT_CONSOLE_URL"),
    ("MINIO_BROWSER", "see the console's options in `lakeport server --help`"),
    ("MINIO_DOMAIN", "set LAKEPORT_DOMAIN"),
    ("MINIO_REGION", "set LAKEPORT_REGION"),
    ("MINIO_SITE_REGION", "set LAKEPORT_REGION"),
    ("MINIO_OPTS", "pass the options on the command line"),
    ("MINIO_IDENTITY_LDAP", "use `lakeport admin idp ldap add`"),
    ("MINIO_IDENTITY_OPENID", "use `lakeport admin idp openid add`"),
    ("MINIO_PROMETHEUS", "use `lakeport admin prometheus generate`"),
];

/// The protections that Lakeport's own options have set up.
#[derive(Clone, Copy)]
pub(crate) struct Configured {
    pub(crate) has_root: bool,
    pub(crate) has_tls: bool,
}

/// Fails if a variable asks for a protection, and warns of the others. It prints only names: the values may be secrets.
pub(crate) fn check(configured: Configured) -> Result<()> {
    let mut refusals = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy();
        if !name.starts_with("MINIO_") || HONOURED.contains(&&*name) {
            continue;
        }
        if let Some(remedy) = protection(&name, &value.to_string_lossy(), configured) {
            refusals.push(format!("\n  fix: unset {name}, and {remedy}"));
            continue;
        }
        let text = match find(&REPLACEMENTS, &name) {
            Some(instead) => format!("{name} is ignored: {instead}"),
            None => format!("{name} is ignored"),
        };
        tracing::warn!("{}", Warning::new(Advice::OptionIgnored, text));
    }
    if !refusals.is_empty() {
        refusals.sort();
        bail!(
            "MinIO's variables ask for a protection that this server would run without{}",
            refusals.concat()
        );
    }
    Ok(())
}

/// Returns what to do instead, if the variable asks for a protection.
fn protection(name: &str, value: &str, configured: Configured) -> Option<&'static str> {
    let value = value.trim();
    let is_off =
        ["off", "false", "0", "disabled"].iter().any(|off| value.eq_ignore_ascii_case(off));
    match name.trim_end_matches("_FILE") {
        _ if value.is_empty() => None,
        "MINIO_ACCESS_KEY" | "MINIO_SECRET_KEY" => {
            (!configured.has_root).then_some("set LAKEPORT_ROOT_USER and LAKEPORT_ROOT_PASSWORD")
        }
        "MINIO_API_ROOT_ACCESS" => {
            is_off.then_some("give root a random password that no client has")
        }
        "MINIO_OPTS" => {
            let is_certs_dir = |word: &str| word.contains("-certs-dir") || word.starts_with("-S");
            let asks_for_tls = value.split_whitespace().any(is_certs_dir);
            (asks_for_tls && !configured.has_tls).then_some("set LAKEPORT_CERTS_DIR")
        }
        _ if is_off => None,
        _ => find(&PROTECTIONS, name),
    }
}

fn find(table: &[(&str, &'static str)], name: &str) -> Option<&'static str> {
    table.iter().find(|(start, _)| name.starts_with(start)).map(|(_, text)| *text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_protection_stops_the_start() {
        let bare = Configured { has_root: false, has_tls: false };
        let full = Configured { has_root: true, has_tls: true };
        for (name, value, expected) in [
            ("MINIO_KMS_SECRET_KEY_FILE", "key", [true, true]),
            ("MINIO_KMS_AUTO_ENCRYPTION", "on", [true, true]),
            ("MINIO_KMS_AUTO_ENCRYPTION", "OFF", [false, false]),
            ("MINIO_KMS_KES_ENDPOINT", "", [false, false]),
            ("MINIO_CONFIG_ENV_FILE", "config.env", [true, true]),
            ("MINIO_API_ROOT_ACCESS", "off", [true, true]),
            ("MINIO_API_ROOT_ACCESS", "on", [false, false]),
            ("MINIO_SECRET_KEY", "secret", [true, false]),
            ("MINIO_OPTS", "--address :9000 --certs-dir=/certs", [true, false]),
            ("MINIO_OPTS", "--console-address :9001", [false, false]),
            ("MINIO_IDENTITY_LDAP_SERVER_ADDR", "ldap:636", [false, false]),
        ] {
            let stops =
                [bare, full].map(|configured| protection(name, value, configured).is_some());
            assert_eq!(stops, expected, "{name}={value}");
        }
    }
}
