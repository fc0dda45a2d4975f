//! Routes that show the state of automatic rebuilds, and set and release maintenance holds.

use super::holds::{CLUSTER, Holds, SETTING};
use crate::cluster::find_node;
use crate::condition::retry_if_stale;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_metadata::Freshness;
use lakeport_proto::control::{SetSetting, command};
use lakeport_settings::{REBUILD_AFTER, parse};
use lakeport_types::TimestampMs;

/// All holds share one row, so concurrent requests for different nodes conflict and are retried.
const ATTEMPTS: usize = 16;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_REBUILD, get)
        .on(&api::PUT_REBUILD_HOLD, hold)
        .on(&api::DELETE_REBUILD_HOLD, release)
}

async fn get(State(admin): State<Admin>, caller: Caller) -> Result<Json<api::Rebuild>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let holds = Holds::read(&view)?.0.0.into_iter();
    Ok(Json(api::Rebuild {
        after_seconds: REBUILD_AFTER.try_get(&view)?.map(|delay| delay.as_secs()),
        holds: holds.map(|(scope, until)| describe(scope, until)).collect(),
        notices: admin.health.report().notices,
    }))
}

fn describe(scope: String, until: u64) -> api::RebuildHold {
    let expires_at = print_time(TimestampMs(until));
    api::RebuildHold { scope, expires_at }
}

async fn hold(
    State(admin): State<Admin>,
    caller: Caller,
    Path(scope): Path<String>,
    body: Body<api::NewRebuildHold>,
) -> Result<Json<api::RebuildHold>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let duration = parse::duration(&body.parse()?.duration, "1s", "30d");
    let duration = duration.map_err(|why| AdminError::invalid(format!("duration: {why}")))?;
    let scope = parse_scope(&scope)?;
    if scope != CLUSTER {
        find_node(&*admin.map().await?, &scope)?;
    }
    // If the trusted time and the wall clock differ, either may be right, so the later one is used.
    let clock = admin.control(Freshness::Linearizable).await?.clock().status();
    let until = clock.trusted.0.max(clock.wall.0) + duration.as_secs() * 1_000;
    retry_if_stale(ATTEMPTS, || store(&admin, &caller, &scope, Some(until))).await?;
    Ok(Json(describe(scope, until)))
}

async fn release(
    State(admin): State<Admin>,
    caller: Caller,
    Path(scope): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let scope = parse_scope(&scope)?;
    retry_if_stale(ATTEMPTS, || store(&admin, &caller, &scope, None)).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn parse_scope(text: &str) -> Result<String, AdminError> {
    match text.parse::<u64>() {
        Ok(node) => Ok(node.to_string()),
        Err(_) if text == CLUSTER => Ok(CLUSTER.to_owned()),
        Err(_) => {
            Err(AdminError::invalid(format!("'{text}' is neither '{CLUSTER}' nor a node number")))
        }
    }
}

/// Sets or removes one hold, and drops those that have expired.
async fn store(
    admin: &Admin,
    caller: &Caller,
    scope: &str,
    until: Option<u64>,
) -> Result<(), AdminError> {
    let (mut holds, based_on) = Holds::read(&admin.control(Freshness::Linearizable).await?)?;
    match until {
        Some(until) => holds.0.insert(scope.to_owned(), until),
        None => holds.0.remove(scope),
    };
    let command = command::Kind::SetSetting(SetSetting {
        key: SETTING.to_owned(),
        unset: false,
        value: serde_json::json!(holds.0).to_string(),
        source: "admin".to_owned(),
        changed_by: caller.principal.name(),
        based_on,
    });
    admin.propose(command, "maintenance holds").await.map(drop)
}
