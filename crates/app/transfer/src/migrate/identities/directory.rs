//! MinIO's LDAP configuration. It is copied once, and a configuration that the target has is never replaced.

use super::EXTERNAL;
use crate::migrate::minio::Minio;
use crate::migrate::{Migration, optional};
use lakeport_admin_api::{self as api, LdapSpec};
use lakeport_client::ClientError;
use lakeport_metadata::control::normalize_dn;
use serde_json::Value;

/// MinIO does not export a password from its environment, so the command reads the same variable.
const PASSWORD_VARIABLE: &str = "MINIO_IDENTITY_LDAP_LOOKUP_BIND_PASSWORD";

/// What a run does about LDAP.
#[derive(Default)]
pub(in crate::migrate) struct Directory {
    /// Whether the policies and keys of its users and groups are carried over.
    pub(super) is_used: bool,
    /// The configuration that the target lacks.
    pub(super) missing: Option<LdapSpec>,
}

impl Directory {
    pub(in crate::migrate) async fn plan(run: &Migration) -> Result<Self, ClientError> {
        let iam = &run.source.iam;
        let report = &run.report;
        let users = iam.user_policies.keys().chain(iam.external_policies.keys());
        let owners = iam.service_accounts.values().map(|account| &account.parent);
        let mut names = users.chain(owners).chain(iam.group_policies.keys());
        if !names.any(|name| normalize_dn(name).is_some()) || report.skips(EXTERNAL) {
            return Ok(Self::default());
        }
        let source = match read(&run.source).await {
            Ok(None) => return Ok(Self::default()),
            Ok(Some(spec)) => Ok(spec),
            Err(error) => Err(error),
        };
        let mut missing = None;
        match (optional(run.target.api.get(&api::GET_LDAP, []).await)?, source) {
            (Some(own), _) if !own.enabled => report.block(EXTERNAL, "LDAP is disabled in Lakeport; run `lakeport admin idp ldap enable`"),
            (Some(own), Ok(spec)) => {
                let keys = spec.parameters.keys().chain(own.parameters.keys());
                let mut keys = keys.filter(|key| key.contains("_search_") || *key == "server_addr");
                if let Some(key) = keys.find(|key| spec.parameters.get(*key) != own.parameters.get(*key)) {
                    report.note("ldap", format!("Lakeport keeps its own configuration, whose {key} differs from MinIO's"));
                }
            }
            (Some(_), Err(_)) => report.note("ldap", "Lakeport keeps its own configuration"),
            (None, Ok(spec)) if run.args.verify_only => missing = Some(spec),
            (None, source) => match tested(run, source).await {
                Ok(spec) => missing = Some(spec),
                Err(error) => report.block(
                    EXTERNAL,
                    format!("MinIO's LDAP configuration can't be carried over: {error}. You can instead add the directory first, with `lakeport admin idp ldap add`"),
                ),
            },
        }
        Ok(Self { is_used: true, missing })
    }
}

/// The parameters in effect, which lack the password; `None` if LDAP is off.
async fn read(minio: &Minio) -> Result<Option<LdapSpec>, ClientError> {
    let config: Value =
        serde_json::from_slice(&minio.decrypted("idp-config/ldap/_").await?).unwrap_or_default();
    let mut spec = LdapSpec::default();
    for entry in config["info"].as_array().into_iter().flatten() {
        // Only MinIO's authorisation plugins use the attributes.
        if let (Some(key), Some(value)) = (entry["key"].as_str(), entry["value"].as_str())
            && !value.is_empty()
            && key != "user_dn_attributes"
        {
            spec.parameters.insert(key.to_owned(), value.to_owned());
        }
    }
    let is_off =
        spec.parameters.get("enable").is_some_and(|value| LdapSpec::switch(value) == Some(false));
    Ok((!is_off && spec.parameters.contains_key("server_addr")).then_some(spec))
}

/// Adds the password, and has the target try the configuration.
async fn tested(
    run: &Migration,
    source: Result<LdapSpec, ClientError>,
) -> Result<LdapSpec, ClientError> {
    let mut spec = source?;
    let password = match std::env::var(PASSWORD_VARIABLE) {
        Ok(password) => password,
        Err(_) => stored_password(&run.source.decrypted("config").await?).ok_or_else(|| {
            ClientError::usage(format!("MinIO does not export the lookup password; set {PASSWORD_VARIABLE} for this command"), "")
        })?,
    };
    spec.parameters.insert(LdapSpec::PASSWORD.to_owned(), password);
    for warning in run.target.api.plan(&api::PUT_LDAP, [], &spec).await?.warnings {
        run.report.note("ldap", warning);
    }
    run.report.note("ldap", "MinIO's configuration is carried over");
    Ok(spec)
}

fn stored_password(export: &[u8]) -> Option<String> {
    let mut lines = std::str::from_utf8(export).ok()?.lines();
    let line =
        lines.find_map(|line| line.trim_start_matches("# ").strip_prefix("identity_ldap "))?;
    LdapSpec::from_minio(line)?
        .parameters
        .remove(LdapSpec::PASSWORD)
        .filter(|text| !text.is_empty())
}
