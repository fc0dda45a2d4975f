//! What operators have done to the drives: a heal, a census, and an empty drive in the place of a lost one.

use crate::error::AdminError;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::START_HEAL, heal)
        .on(&api::START_VERIFY, census)
        .on(&api::REPLACE_DRIVE, replace_drive)
}

async fn heal(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<(StatusCode, Json<api::JobStarted>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let job = admin.healer.start_heal().to_string();
    Ok((StatusCode::ACCEPTED, Json(api::JobStarted { job })))
}

async fn census(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<(StatusCode, Json<api::JobStarted>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let job = admin.healer.start_census().to_string();
    Ok((StatusCode::ACCEPTED, Json(api::JobStarted { job })))
}

async fn replace_drive(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<(StatusCode, Json<api::DriveReplaced>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let drive = id
        .parse()
        .map_err(|_| AdminError::invalid(format!("'{id}' is not a drive ID: expected a UUID")))?;
    let replaced = admin.drives.replace(drive).await?;
    Ok((StatusCode::ACCEPTED, Json(api::DriveReplaced { replaced_by: replaced.to_string() })))
}
