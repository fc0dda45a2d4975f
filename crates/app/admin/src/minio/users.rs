//! `mc admin user`. In MinIO a user's name is also an access key, so a user gets a key of that ID.

use super::encrypted::{self, Password};
use super::{Error, Query, is_enabled, status, unsupported};
use crate::access_keys::{authorize_issuing, new_key, store_key};
use crate::error::AdminError;
use crate::json::print_time;
use crate::router::Admin;
use crate::users;
use axum::Json;
use axum::extract::State;
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::AccessKeySpec;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{User, basis_absent, check_identity_name};
use lakeport_proto::control::{PutUser, UserRow, command};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct NewUser {
    secret_key: String,
    policy: String,
    status: String,
}

/// Creates a user, or sets the secret of an existing one.
pub(super) async fn add(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
    headers: HeaderMap,
    body: Bytes,
) -> Result<StatusCode, Error> {
    caller.authorize(&Resource::Server).await?;
    let name = query.subject("accessKey").0;
    authorize_issuing(&caller, Action::CreateAccessKey, &name).await?;
    check_identity_name(&name).map_err(|e| AdminError::invalid(format!("user '{name}': {e}")))?;
    let wanted: NewUser = Password::of(&admin, &caller, &headers).await?.read(body).await?;
    if !wanted.policy.is_empty() {
        return Err(unsupported(
            "a policy can't be attached while the user is added",
            "use `mc admin policy attach`",
        ));
    }
    let enabled = wanted.status.is_empty() || is_enabled(&wanted.status)?;
    let spec = AccessKeySpec {
        access_key: Some(name.clone()),
        secret_key: Some(wanted.secret_key),
        ..AccessKeySpec::default()
    };
    let (mut key, _) = new_key(&admin, name.clone(), spec, None)?;
    let view = admin.control(Freshness::Linearizable).await?;
    let old = view.access_key(&name)?;
    if old.as_ref().is_some_and(|key| key.user.as_ref() != Some(&name)) {
        return Err(
            AdminError::invalid(format!("'{name}' is an access key of another user")).into()
        );
    }
    match view.user(&name)? {
        Some(user) if user.enabled == enabled => {}
        Some(_) => change_status(&admin, &caller, &name, enabled).await?,
        None => {
            let user = Some(UserRow { name: name.clone(), enabled, ..UserRow::default() });
            let based_on = basis_absent();
            let put = command::Kind::PutUser(PutUser { user, based_on });
            admin.propose(put, &name).await?;
        }
    }
    // A new password must not lift the restriction of the key.
    key.policy = old.and_then(|old| old.policy).unwrap_or_default();
    store_key(&admin, key, None).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn remove(
    admin: State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    users::remove(admin, caller, query.subject("accessKey")).await?;
    Ok(StatusCode::OK)
}

async fn change_status(
    admin: &Admin,
    caller: &Caller,
    name: &str,
    enabled: bool,
) -> Result<(), AdminError> {
    let action = if enabled { Action::EnableUser } else { Action::DisableUser };
    caller.authorize_also(action, &Resource::Server).await?;
    let changed = users::edit(admin, name, &|row| row.enabled = enabled).await;
    lakeport_gateway::audit::detail(&format_args!("user={name} enabled={enabled}"));
    changed
}

pub(super) async fn set_status(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    change_status(&admin, &caller, &query.one("accessKey"), is_enabled(&query.one("status"))?)
        .await?;
    Ok(StatusCode::OK)
}

fn to_json(user: &User) -> Value {
    json!({
        "policyName": user.policies.join(","),
        "status": status(user.enabled),
        "memberOf": user.groups,
        "updatedAt": print_time(user.updated),
    })
}

pub(super) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<Json<Value>, Error> {
    caller.authorize(&Resource::Server).await?;
    let name = query.one("accessKey");
    let view = admin.control(Freshness::Linearizable).await?;
    Ok(Json(to_json(&users::find(&view, &name)?)))
}

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Vec<u8>, Error> {
    caller.authorize(&Resource::Server).await?;
    let users = admin.control(Freshness::Linearizable).await?.users(None, usize::MAX)?;
    let users = users.iter().map(|user| (user.name.clone(), to_json(user))).collect();
    encrypted::response(&admin, &caller, &headers, &users).await
}
