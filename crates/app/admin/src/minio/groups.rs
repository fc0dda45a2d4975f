//! `mc admin group`.

use super::{Error, Query, is_enabled, parse, status};
use crate::router::Admin;
use crate::user_groups;
use axum::Json;
use axum::extract::{Path, State};
use bytes::Bytes;
use http::{HeaderMap, StatusCode};
use lakeport_admin_api::UserGroupChange;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Members {
    group: String,
    members: Option<Vec<String>>,
    is_remove: bool,
}

/// Adding creates the group. Removing no member removes the group.
pub(super) async fn update_members(
    admin: State<Admin>,
    caller: Caller,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let Members { group, members, is_remove } = parse(&body)?;
    let action = if is_remove { Action::RemoveUserFromGroup } else { Action::AddUserToGroup };
    caller.authorize_also(action, &Resource::Server).await?;
    let members = members.unwrap_or_default();
    let mut change = UserGroupChange::default();
    if !is_remove {
        change.add_members = members;
    } else if members.is_empty() {
        lakeport_gateway::audit::detail(&format_args!("group={group} removed"));
        user_groups::remove(admin, caller, Path(group)).await?;
        return Ok(StatusCode::OK);
    } else {
        user_groups::find(&admin, &group).await?;
        change.remove_members = members;
    }
    user_groups::change(&admin, &caller, &group, &HeaderMap::new(), change).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn set_status(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<StatusCode, Error> {
    let enabled = is_enabled(&query.one("status"))?;
    caller
        .authorize_also(
            if enabled { Action::EnableGroup } else { Action::DisableGroup },
            &Resource::Server,
        )
        .await?;
    let name = user_groups::find(&admin, &query.one("group")).await?.name;
    let change = UserGroupChange { enabled: Some(enabled), ..UserGroupChange::default() };
    user_groups::change(&admin, &caller, &name, &HeaderMap::new(), change).await?;
    Ok(StatusCode::OK)
}

pub(super) async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    query: Query,
) -> Result<Json<Value>, Error> {
    caller.authorize(&Resource::Server).await?;
    let group = user_groups::find(&admin, &query.one("group")).await?;
    Ok(Json(json!({
        "name": group.name,
        "status": status(group.enabled),
        "members": group.members,
        "policy": group.policies.join(","),
        "updatedAt": group.updated_at,
    })))
}

pub(super) async fn list(admin: State<Admin>, caller: Caller) -> Result<Json<Value>, Error> {
    let Json(list) = user_groups::list(admin, caller).await?;
    Ok(Json(list.groups.into_iter().map(|group| group.name).collect()))
}
