//! `mc admin accesskey` and `mc admin user svcacct`. A key's name and description are stored as one text.

use super::encrypted::{self, Password};
use super::{Error, Query, is_enabled};
use crate::access_keys::{
    self, authorize_for, authorize_issuing, authorize_key, checked_policy, find, new_key, owned_by,
    store_key,
};
use crate::error::AdminError;
use crate::json::print_time;
use crate::router::Admin;
use crate::{ldap, users};
use axum::extract::State;
use bytes::Bytes;
use http::{HeaderMap, StatusCode, Uri};
use lakeport_admin_api::AccessKeySpec;
use lakeport_gateway::sigv4::verify::parse_header;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{AccessKey, ControlView, basis_absent, basis_revision, ldap_dn};
use lakeport_proto::control::{AccessKeyRow, PutAccessKey, SetKeyStatus, command};
use lakeport_types::TimestampMs;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// A new key, or the changes of one.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Wanted {
    #[serde(alias = "newPolicy")]
    policy: Option<Box<RawValue>>,
    target_user: String,
    access_key: Option<String>,
    #[serde(alias = "newSecretKey")]
    secret_key: Option<String>,
    #[serde(alias = "newName")]
    name: String,
    #[serde(alias = "newDescription")]
    description: String,
    #[serde(alias = "newExpiration")]
    expiration: Option<String>,
    new_status: Option<String>,
}

impl Wanted {
    /// The policy to store, if one was sent. As in MinIO, `{}` stands for none.
    fn policy(&self) -> Result<Option<String>, AdminError> {
        let stored = |text: &str| match serde_json::from_str::<Value>(text) {
            Ok(Value::Object(fields)) if fields.is_empty() => Ok(String::new()),
            _ => checked_policy(text),
        };
        self.policy.as_ref().map(|raw| stored(raw.get())).transpose()
    }

    fn description(&self) -> String {
        let parts: Vec<&str> = [self.name.as_str(), &self.description]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect();
        parts.join(": ")
    }

    /// Milliseconds; 0 is never, which clients write as the epoch or earlier.
    fn expires_ms(&self) -> Result<Option<u64>, AdminError> {
        let parsed = self
            .expiration
            .as_deref()
            .map(|text| OffsetDateTime::parse(text, &Rfc3339))
            .transpose();
        let at =
            parsed.map_err(|_| AdminError::invalid("the expiration is not a time in RFC 3339"))?;
        Ok(at.map(|at| u64::try_from(at.unix_timestamp()).unwrap_or(0) * 1_000))
    }
}

pub(super) async fn add(
    State(admin): State<Admin>,
    caller: Caller,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Vec<u8>, Error> {
    authorize_for(&caller, caller.action(), &caller.principal.name()).await?;
    let password = Password::of(&admin, &caller, &headers).await?;
    let mut wanted: Wanted = password.read(body).await?;
    // `create-with-login` names the caller by a temporary access key.
    if wanted.target_user == parse_header(&headers)?.access_key {
        wanted.target_user.clear();
    }
    let user = if uri.path().contains("/idp/ldap/") {
        super::ldap::owner(&admin, &caller, &wanted.target_user).await?
    } else {
        user_or_caller(&admin, &caller, wanted.target_user.clone())
    };
    authorize_issuing(&caller, Action::CreateAccessKey, &user).await?;
    let user = access_keys::registered(&admin, user).await?;
    let expires = wanted.expires_ms()?.filter(|at| *at > 0).map(TimestampMs);
    let policy = wanted.policy()?.unwrap_or_default();
    let spec = AccessKeySpec {
        description: wanted.description(),
        access_key: wanted.access_key,
        secret_key: wanted.secret_key,
        ..AccessKeySpec::default()
    };
    let (row, issued) = new_key(&admin, user.clone(), spec, expires)?;
    if user != AccessKey::ROOT {
        users::find(&admin.control(Freshness::Linearizable).await?, &user)?;
    }
    store_key(&admin, AccessKeyRow { policy, ..row }, basis_absent()).await?;
    let credentials = json!({ "accessKey": issued.access_key, "secretKey": issued.secret_key, "expiration": expiration(expires) });
    let response = json!({ "credentials": credentials });
    Ok(password.write(&admin, &response).await?)
}

/// Clients name the caller by nothing, or by the access key that they sign with.
fn user_or_caller(admin: &Admin, caller: &Caller, name: String) -> String {
    match name.as_str() {
        own if own.is_empty() || caller.principal.access_key() == Some(own) => {
            caller.principal.name()
        }
        root if root == admin.gateway.root_access_key() => "root".to_owned(),
        _ => name,
    }
}

pub(super) async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Error> {
    authorize_key(&admin, &caller, &query.one("accessKey")).await?;
    let password = Password::of(&admin, &caller, &headers).await?;
    let wanted: Wanted = password.read(body).await?;
    let (key, user) =
        find(&admin.control(Freshness::Linearizable).await?, &query.subject("accessKey").0)?;
    authorize_for(&caller, caller.action(), &user).await?;
    let enabled = wanted.new_status.as_deref().map(is_enabled).transpose()?.unwrap_or(key.enabled);
    let description = wanted.description();
    let expires_ms = wanted.expires_ms()?;
    let based_on = basis_revision(key.revision);
    let policy = wanted.policy()?;
    // A new secret, a longer life or another policy is as good as a new key.
    let is_reissued = wanted.secret_key.is_some() || expires_ms.is_some() || policy.is_some();
    let command = if !is_reissued && description.is_empty() {
        command::Kind::SetKeyStatus(SetKeyStatus {
            access_key_id: key.id.clone(),
            enabled,
            based_on,
        })
    } else {
        let mut row = AccessKeyRow::from(key.clone());
        if is_reissued {
            authorize_issuing(&caller, Action::CreateAccessKey, &user).await?;
        }
        if wanted.secret_key.is_some() {
            let spec = AccessKeySpec {
                access_key: Some(key.id.clone()),
                secret_key: wanted.secret_key,
                ..AccessKeySpec::default()
            };
            row.secret = new_key(&admin, user, spec, None)?.0.secret;
        }
        if !description.is_empty() {
            row.description = description;
        }
        row.enabled = enabled;
        row.expires_ms = expires_ms.unwrap_or(row.expires_ms);
        row.policy = policy.unwrap_or(row.policy);
        command::Kind::PutAccessKey(PutAccessKey { key: Some(row), based_on })
    };
    admin.propose(command, &key.id).await?;
    Ok(StatusCode::NO_CONTENT)
}

pub(super) async fn remove(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    Ok(access_keys::remove(admin, caller, query.subject("accessKey")).await?)
}

fn expiration(at: Option<TimestampMs>) -> String {
    print_time(at.unwrap_or(TimestampMs(0)))
}

pub(super) fn to_json(key: &AccessKey) -> Value {
    let owner = key.user.as_deref();
    json!({
        "accessKey": key.id,
        "parentUser": owner.map(ldap::bare),
        "accountStatus": if key.enabled { "on" } else { "off" },
        "impliedPolicy": key.policy.is_none(),
        "description": key.description,
        "expiration": expiration(key.expires),
        "userType": "Service Account",
        "userProvider": if owner.and_then(ldap_dn).is_some() { "ldap" } else { "builtin" },
    })
}

/// Without the key that is the user's own name and password.
fn keys_of(view: &ControlView, user: &str) -> Result<Value, AdminError> {
    Ok(owned_by(view, user)?
        .iter()
        .filter(|key| key.id != user || user == AccessKey::ROOT)
        .map(to_json)
        .collect())
}

pub(super) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    authorize_key(&admin, &caller, &query.one("accessKey")).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let (key, user) = find(&view, &query.one("accessKey"))?;
    let mut info = to_json(&key);
    if let Some(account) = view.user(&user)?.and_then(|user| user.ldap) {
        info["ldapSpecificInfo"] = json!({ "username": account.username });
    }
    info["policy"] = key.policy.into();
    encrypted::response(&admin, &caller, &headers, &info).await
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    let user = user_or_caller(&admin, &caller, query.one("user"));
    authorize_for(&caller, caller.action(), &user).await?;
    let accounts = keys_of(&admin.control(Freshness::Linearizable).await?, &user)?;
    encrypted::response(&admin, &caller, &headers, &json!({ "accounts": accounts })).await
}

/// Temporary credentials are not stored, so none are listed.
pub(super) async fn list_bulk(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut users = query.all("users");
    if query.one("all") == "true" {
        users = view.users(None, usize::MAX)?.into_iter().map(|user| user.name).collect();
        if !view.access_keys_of(AccessKey::ROOT)?.is_empty() {
            users.push(AccessKey::ROOT.to_owned());
        }
    } else if users.is_empty() {
        users.push(String::new());
    }
    let wants_keys = !matches!(query.one("listType").as_str(), "users-only" | "sts-only");
    let mut response = json!({});
    for user in users {
        let user = user_or_caller(&admin, &caller, user);
        let keys = keys_of(&view, &user)?;
        response[user] = json!({ "serviceAccounts": wants_keys.then_some(keys) });
    }
    encrypted::response(&admin, &caller, &headers, &response).await
}
