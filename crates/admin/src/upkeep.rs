//! What operators have done to the drives: a heal, a census, and an empty drive in the place of a lost one.

use crate::error::AdminError;
use crate::router::Admin;
use crate::schema::{Kind, Schema};
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_gateway::{Caller, Resource};
use serde_json::{Value, json};

pub(crate) const JOB_STARTED: Schema = Schema {
    name: "JobStarted",
    fields: &[("job", Kind::Text)],
};

pub(crate) const DRIVE_REPLACED: Schema = Schema {
    name: "DriveReplaced",
    fields: &[("replacedBy", Kind::Text)],
};

pub(crate) async fn heal(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<(StatusCode, Json<Value>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let job = admin.upkeep.start_heal();
    Ok((StatusCode::ACCEPTED, Json(json!({ "job": job }))))
}

pub(crate) async fn census(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<(StatusCode, Json<Value>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let job = admin.upkeep.start_census();
    Ok((StatusCode::ACCEPTED, Json(json!({ "job": job }))))
}

pub(crate) async fn replace_drive(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<(StatusCode, Json<Value>), AdminError> {
    caller.authorize(&Resource::Server).await?;
    let drive = id
        .parse()
        .map_err(|_| AdminError::invalid(format!("'{id}' is not a drive ID: expected a UUID")))?;
    let replaced = admin.drives.replace(drive).await?;
    Ok((
        StatusCode::ACCEPTED,
        Json(json!({ "replacedBy": replaced.to_string() })),
    ))
}
