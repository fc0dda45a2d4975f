//! `mc idp ldap`. Its commands for a single access key use the calls in [`super::access_keys`].

use super::encrypted::{self, Password};
use super::policies::{Association, Holder, mappings};
use super::{Error, Query, access_keys};
use crate::access_keys::authorize_for;
use crate::error::AdminError;
use crate::ldap::{self, config};
use crate::router::Admin;
use axum::extract::State;
use bytes::Bytes;
use http::{HeaderMap, Method, Uri};
use lakeport_admin_api::{LdapPolicyChange, LdapSpec};
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, ldap_dn};
use lakeport_types::ErrorClass;
use serde_json::{Value, json};

/// Without this header mc asks for a restart.
type Applied = [(&'static str, &'static str); 1];
const APPLIED: Applied = [("x-minio-config-applied", "true")];

/// Room for a bundle of certificate authorities. Unbalanced quotes make parsing quadratic.
const CONFIG_BYTES_MAX: usize = 64 * 1024;
/// Each user that a request names may cost a search in the directory.
const NAMED_USERS_MAX: usize = 100;

/// `PUT` adds the configuration, and `POST` changes the given parameters.
pub(super) async fn set_config(
    State(admin): State<Admin>,
    caller: Caller,
    method: Method,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Applied, Error> {
    caller.authorize(&Resource::Server).await?;
    let text = Password::of(&admin, &caller, &headers).await?.decrypt(body).await?;
    let text = std::str::from_utf8(&text).ok().filter(|text| text.len() <= CONFIG_BYTES_MAX);
    let mut spec = text.and_then(LdapSpec::from_minio).ok_or_else(|| {
        AdminError::invalid("expected at most 64 KiB of parameters, such as server_addr=HOST:PORT")
    })?;
    let view = admin.control(Freshness::Linearizable).await?;
    match (config::describe(&admin, &view)?, method == Method::PUT) {
        (None, true) => {}
        (None, false) => return Err(config::not_configured().into()),
        (Some(_), true) => {
            let error = AdminError::new(
                ErrorClass::AlreadyExists,
                "AlreadyExists",
                "LDAP is already configured",
            );
            return Err(error.with_remedy("use `mc idp ldap update`").into());
        }
        (Some(stored), false) => {
            for (key, value) in stored.parameters {
                spec.parameters.entry(key).or_insert(value);
            }
        }
    }
    config::store(&admin, &caller, view, spec).await?;
    Ok(APPLIED)
}

pub(super) async fn remove_config(admin: State<Admin>, caller: Caller) -> Result<Applied, Error> {
    config::remove(admin, caller).await?;
    Ok(APPLIED)
}

pub(super) async fn get_config(
    State(admin): State<Admin>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let stored = config::describe(&admin, &admin.control(Freshness::Linearizable).await?)?;
    let parameters = stored.unwrap_or_default().parameters.into_iter();
    let info: Value = parameters
        .map(|(key, value)| json!({ "key": key, "value": value, "isCfg": true }))
        .collect();
    encrypted::response(
        &admin,
        &caller,
        &headers,
        &json!({ "type": "ldap", "name": "_", "info": info }),
    )
    .await
}

/// As in MinIO, the one configuration is listed as disabled while there is none.
pub(super) async fn list_configs(
    State(admin): State<Admin>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let stored = config::describe(&admin, &admin.control(Freshness::Linearizable).await?)?;
    let list = json!([{ "type": "ldap", "name": "_", "enabled": stored.is_some_and(|stored| stored.enabled) }]);
    encrypted::response(&admin, &caller, &headers, &list).await
}

pub(super) async fn associate(
    State(admin): State<Admin>,
    caller: Caller,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let password = Password::of(&admin, &caller, &headers).await?;
    let wanted: Association = password.read(body).await?;
    let attaches = uri.path().ends_with("/attach");
    let response = wanted.response(&admin, attaches);
    let Association { policies, user, group } = wanted;
    let (attach, detach) = if attaches { (policies, Vec::new()) } else { (Vec::new(), policies) };
    ldap::change_policies(&admin, &LdapPolicyChange { user, group, attach, detach }).await?;
    Ok(password.write(&admin, &response).await?)
}

fn named_users(query: &Query, parameter: &str) -> Result<Vec<String>, AdminError> {
    let names = Some(query.all(parameter)).filter(|names| names.len() <= NAMED_USERS_MAX);
    names.ok_or_else(|| AdminError::invalid(format!("name at most {NAMED_USERS_MAX} users")))
}

pub(super) async fn entities(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    caller.authorize_also(Action::ListGroups, &Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let [mut users, groups] = Holder::all(&view, ldap_dn)?;
    let normal = |dn: &String| {
        ldap::name_of(dn).map_or_else(|| dn.clone(), |name| ldap::bare(&name).to_owned())
    };
    let mut named = Vec::new();
    for user in named_users(&query, "user")? {
        let mut dn = normal(&user);
        if !users.contains_key(&dn) {
            let (name, found) = ldap::find_user(&admin, &view, &user).await?;
            ldap::bare(&name).clone_into(&mut dn);
            users.entry(dn.clone()).or_default().groups =
                found.groups.iter().map(|group| ldap::bare(group).to_owned()).collect();
        }
        named.push(dn);
    }
    let named = [named, query.all("group").iter().map(normal).collect(), query.all("policy")];
    encrypted::response(&admin, &caller, &headers, &mappings(&admin, &[users, groups], &named))
        .await
}

/// The stored name of the user whose keys a request is about. Only those who may manage any key can search the directory.
pub(super) async fn owner(
    admin: &Admin,
    caller: &Caller,
    user: &str,
) -> Result<String, AdminError> {
    let own = caller.principal.name();
    let account =
        admin.control(Freshness::Linearizable).await?.user(&own)?.and_then(|row| row.ldap);
    let is_own = |username: &str| {
        user.is_empty()
            || user.eq_ignore_ascii_case(username)
            || ldap::name_of(user).as_ref() == Some(&own)
    };
    if account.is_some_and(|account| is_own(&account.username)) {
        authorize_for(caller, caller.action(), &own).await?;
        return Ok(own);
    }
    caller.authorize(&Resource::Server).await?;
    if user.is_empty() {
        return Err(AdminError::invalid("you are not a directory user").with_remedy("name one"));
    }
    ldap::resolve_user(admin, user).await
}

/// Temporary credentials are not stored, so none are listed.
pub(super) async fn list_keys_bulk(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    let view = admin.control(Freshness::Linearizable).await?;
    let mut named = named_users(&query, "userDNs")?;
    let mut owners = Vec::new();
    let wants_all = query.one("all") == "true";
    if wants_all {
        // On exactly this message mc asks again, for the caller's own keys.
        caller.authorize(&Resource::Server).await.map_err(|denied| {
            if denied.is_unavailable {
                AdminError::from(denied)
            } else {
                AdminError::new(ErrorClass::Forbidden, "AccessDenied", "Access Denied.")
            }
        })?;
        let names = view.users(None, usize::MAX)?.into_iter().map(|user| user.name);
        owners.extend(names.filter(|name| ldap_dn(name).is_some()));
    } else if named.is_empty() {
        named.push(String::new());
    }
    for user in named {
        owners.push(owner(&admin, &caller, &user).await?);
    }
    let mut response = json!({});
    for name in owners {
        response[ldap::bare(&name)] = listed(&view, &name, &query)?;
    }
    encrypted::response(&admin, &caller, &headers, &response).await
}

/// The call of older clients, for one user.
pub(super) async fn list_keys(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    let name = owner(&admin, &caller, &query.one("userDN")).await?;
    let response = listed(&admin.control(Freshness::Linearizable).await?, &name, &query)?;
    encrypted::response(&admin, &caller, &headers, &response).await
}

fn listed(view: &ControlView, owner: &str, query: &Query) -> Result<Value, AdminError> {
    let wants_keys = !matches!(query.one("listType").as_str(), "users-only" | "sts-only");
    let keys: Value = view.access_keys_of(owner)?.iter().map(access_keys::to_json).collect();
    Ok(json!({ "serviceAccounts": wants_keys.then_some(keys) }))
}
