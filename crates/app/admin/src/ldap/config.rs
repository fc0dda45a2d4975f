//! The LDAP configuration. It is tested before it is stored, so that a mistake is reported to the administrator.

use crate::condition::basis;
use crate::error::AdminError;
use crate::json::Body;
use crate::plan;
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use lakeport_admin_api::{LdapDirectory, LdapSpec};
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, LdapConfig, LdapTransport, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, LDAP_CONFIG, basis_revision};
use lakeport_types::ErrorClass;

const SUBJECT: &str = "the LDAP configuration";
const SUSPENDS: &str =
    "LDAP: all directory users lose their sessions, and their access keys are refused";

/// All parameters but the password.
fn parameters(config: &LdapConfig) -> [(&'static str, String); 12] {
    let switch = |is_on: bool| String::from(if is_on { "on" } else { "off" });
    [
        ("enable", switch(config.enabled)),
        ("server_addr", config.servers.join(",")),
        ("server_insecure", switch(config.transport == LdapTransport::Plain)),
        ("server_starttls", switch(config.transport == LdapTransport::StartTls)),
        ("tls_skip_verify", switch(config.tls_skip_verify)),
        ("tls_ca", config.ca_pem.clone()),
        ("lookup_bind_dn", config.bind_dn.clone()),
        ("user_dn_search_base_dn", config.user_base_dns.join(";")),
        ("user_dn_search_filter", config.user_filter.clone()),
        ("group_search_base_dn", config.group_base_dns.join(";")),
        ("group_search_filter", config.group_filter.clone()),
        ("comment", config.description.clone()),
    ]
}

fn parse(spec: LdapSpec, stored: Option<&LdapConfig>) -> Result<LdapConfig, AdminError> {
    let mut given = spec.parameters;
    let password = given.remove(LdapSpec::PASSWORD);
    let mut take = |key: &str| given.remove(key).unwrap_or_default();
    let mut switch = |key: &str, default: bool| match take(key).as_str() {
        "" => Ok(default),
        value => LdapSpec::switch(value)
            .ok_or_else(|| AdminError::invalid(format!("{key} must be on or off"))),
    };
    let list = |text: String, separator: char| -> Vec<String> {
        text.split(separator)
            .map(str::trim)
            .filter(|item| !item.is_empty())
            .map(str::to_owned)
            .collect()
    };
    let mut config = LdapConfig {
        enabled: switch("enable", true)?,
        transport: match (switch("server_starttls", false)?, switch("server_insecure", false)?) {
            (true, _) => LdapTransport::StartTls,
            (false, true) => LdapTransport::Plain,
            (false, false) => LdapTransport::Ldaps,
        },
        tls_skip_verify: switch("tls_skip_verify", false)?,
        servers: list(take("server_addr"), ','),
        ca_pem: take("tls_ca"),
        bind_dn: take("lookup_bind_dn"),
        bind_password: String::new(),
        user_base_dns: list(take("user_dn_search_base_dn"), ';'),
        user_filter: take("user_dn_search_filter"),
        group_base_dns: list(take("group_search_base_dn"), ';'),
        group_filter: take("group_search_filter"),
        description: take("comment"),
    };
    for (key, remedy) in [
        ("srv_record_name", "list the servers in server_addr, separated by commas"),
        ("user_dn_attributes", "leave it out"),
    ] {
        if !take(key).is_empty() {
            return Err(AdminError::invalid(format!("{key} is not supported")).with_remedy(remedy));
        }
    }
    // The unknown key is not quoted, because it may be a part of a password with a space.
    if !given.is_empty() {
        let known = parameters(&config).map(|(key, _)| key).join(", ");
        let remedy = format!("use only {known} and {}", LdapSpec::PASSWORD);
        return Err(AdminError::invalid("a parameter is unknown").with_remedy(remedy));
    }
    config.bind_password = match (password, stored) {
        (Some(password), _) => password,
        (None, None) => String::new(),
        (None, Some(stored)) => kept_password(stored, &config)?,
    };
    Ok(config)
}

/// An administrator who does not know the stored password must not be able to send it to another server.
fn kept_password(old: &LdapConfig, new: &LdapConfig) -> Result<String, AdminError> {
    let is_same = (&old.servers, &old.transport, old.tls_skip_verify, &old.ca_pem)
        == (&new.servers, &new.transport, new.tls_skip_verify, &new.ca_pem);
    if is_same || old.bind_password.is_empty() {
        return Ok(old.bind_password.clone());
    }
    let message = "the stored password is not used with another address or other TLS parameters";
    Err(AdminError::invalid(message).with_remedy("pass lookup_bind_password again"))
}

pub(crate) fn not_configured() -> AdminError {
    AdminError::new(ErrorClass::NotFound, "NoSuchIdentityProvider", "LDAP is not configured")
        .with_remedy("add a directory with `lakeport admin idp ldap add` or `mc idp ldap add`")
}

pub(crate) fn describe(
    admin: &Admin,
    view: &ControlView,
) -> Result<Option<LdapDirectory>, AdminError> {
    let Some(config) = admin.gateway.ldap_config(view)? else {
        return Ok(None);
    };
    let warning = match config.transport {
        LdapTransport::Plain => {
            Some("server_insecure is on: passwords reach the directory unencrypted")
        }
        _ => config
            .tls_skip_verify
            .then_some("tls_skip_verify is on: any server at this address gets the passwords"),
    };
    let set = parameters(&config).into_iter().filter(|(_, value)| !value.is_empty());
    Ok(Some(LdapDirectory {
        enabled: config.enabled,
        parameters: set.map(|(key, value)| (key.to_owned(), value)).collect(),
        warnings: Vec::from_iter(warning.map(|text| Warning::new(Advice::InsecureDirectory, text))),
        revision: view.sealed_secret(LDAP_CONFIG)?.map_or(0, |row| row.revision),
    }))
}

async fn current(admin: &Admin) -> Result<LdapDirectory, AdminError> {
    describe(admin, &admin.control(Freshness::Linearizable).await?)?.ok_or_else(not_configured)
}

pub(crate) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<LdapDirectory>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    current(&admin).await.map(Json)
}

pub(super) async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<LdapSpec>,
) -> Result<Json<LdapDirectory>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    // The parser's message could quote the password.
    let spec = body.parse().map_err(|_| {
        AdminError::invalid("the request body must have only `parameters`, an object of strings")
    })?;
    store(&admin, &caller, admin.control(Freshness::Linearizable).await?, spec).await?;
    current(&admin).await.map(Json)
}

/// Replaces the configuration that `view` has.
pub(crate) async fn store(
    admin: &Admin,
    caller: &Caller,
    view: ControlView,
    spec: LdapSpec,
) -> Result<(), AdminError> {
    // Whoever chooses the directory decides who is in which group.
    caller.authorize_also(Action::AttachPolicy, &Resource::Server).await?;
    let stored = admin.gateway.ldap_config(&view)?;
    let seen = view.sealed_secret(LDAP_CONFIG)?.map_or(0, |row| row.revision);
    drop(view);
    let config = parse(spec, stored.as_deref())?;
    let command = admin.gateway.put_ldap_config(Some(&config), basis(seen))?;
    let servers = config.servers.join(",");
    if config.enabled {
        // Clients repeat a request that fails as unavailable, and repeated wrong passwords lock the lookup account.
        admin.gateway.test_ldap(&config).await.map_err(|error| {
            AdminError::invalid(error.to_string()).with_remedy("nothing was changed; check the parameters, and that the server can reach the directory")
        })?;
        if stored.as_deref() != Some(&config) {
            plan::widens(format!(
                "LDAP: users that these parameters find at {servers} get the policies of their DNs and groups"
            ));
        }
    } else if stored.is_some_and(|stored| stored.enabled) {
        plan::narrows(SUSPENDS.to_owned());
    }
    admin.propose(command, SUBJECT).await?;
    admin.sync_ldap().await;
    audit::detail(&format_args!("ldap servers={servers} enabled={}", config.enabled));
    Ok(())
}

pub(crate) async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    // A configuration that can't be read can still be removed.
    if matches!(admin.gateway.ldap_config(&view), Ok(None)) {
        return Err(not_configured());
    }
    let based_on = view.sealed_secret(LDAP_CONFIG)?.and_then(|row| basis_revision(row.revision));
    plan::narrows(SUSPENDS.to_owned());
    admin.propose(admin.gateway.put_ldap_config(None, based_on)?, SUBJECT).await?;
    admin.sync_ldap().await;
    Ok(StatusCode::NO_CONTENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_password_goes_only_to_the_same_server() {
        let spec = |more: &str| LdapSpec::from_minio(&format!("server_addr=a {more}")).unwrap();
        let stored = parse(spec("lookup_bind_password=secret"), None).unwrap();
        assert!(
            stored.enabled && stored.transport == LdapTransport::Ldaps && !stored.tls_skip_verify
        );
        assert_eq!(parse(spec("comment=x"), Some(&stored)).unwrap().bind_password, "secret");
        for change in ["server_addr=b,a", "server_insecure=on", "tls_skip_verify=on", "tls_ca=x"] {
            assert!(parse(spec(change), Some(&stored)).is_err(), "{change}");
        }
    }
}
