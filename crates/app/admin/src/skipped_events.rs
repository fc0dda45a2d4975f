//! Events that are set aside.

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, audit};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::SKIP_EVENTS, skip)
        .on(&api::LIST_SKIPPED_EVENTS, list)
        .on(&api::CLEAR_SKIPPED_EVENTS, clear)
}

async fn skip(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::SkipEvents>,
) -> Result<Json<api::FailedEvents>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let wanted = body.parse()?;
    audit::detail(&format_args!(
        "key={:?} prefix={} all={}",
        wanted.key, wanted.prefix, wanted.all
    ));
    Ok(Json(admin.replication.skip_events(&name, wanted).await?))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::FailedEvents>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.skipped_events(&name).await?))
}

async fn clear(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.clear_skipped_events(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}
