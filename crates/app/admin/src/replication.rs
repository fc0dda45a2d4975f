//! Replication and webhooks. `lakeport-replication` does the work; these handlers authorise.

use crate::condition::required_basis;
use crate::error::AdminError;
use crate::json::Body;
use crate::request::confirm;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_types::HasClass;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_REPLICATION, status)
        .on(&api::ADD_REPLICA, add)
        .on(&api::UPDATE_REPLICA, update)
        .on(&api::REMOVE_REPLICA, remove)
        .on(&api::VERIFY_REPLICA, verify)
        .on(&api::LIST_DISCARDED, list_discarded)
        .on(&api::SWITCH_OVER, switch_over)
        .on(&api::PROMOTE, promote)
        .on(&api::REBUILD_FROM_COPY, rebuild)
        .on(&api::ATTACH_STANDBY, attach)
        .on(&api::LIST_WEBHOOKS, webhooks)
        .on(&api::PUT_WEBHOOK, put_webhook)
        .on(&api::DELETE_WEBHOOK, remove_webhook)
}

impl From<lakeport_replication::Error> for AdminError {
    fn from(error: lakeport_replication::Error) -> Self {
        Self::new(error.class(), &error.code, error.message).with_remedy(error.remedy)
    }
}

async fn status(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::ReplicationStatus>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.status().await?))
}

async fn add(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::ReplicaSpec>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let new = admin.replication.plan_replica(&name, body.parse()?).await?;
    if let Some(consequence) = &new.consequence {
        confirm(consequence)?;
    }
    admin.replication.add_replica(new).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn update(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::ReplicaChange>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.update_replica(&name, body.parse()?, required_basis()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn remove(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.remove_replica(&name, required_basis()).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn verify(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::ReplicaCheck>,
) -> Result<Json<api::ReplicaCheckPage>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.verify(&name, body.parse()?).await?))
}

async fn list_discarded(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::DiscardQuery>,
) -> Result<Json<api::DiscardPage>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.list_discarded(&name, body.parse()?).await?))
}

async fn switch_over(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::SwitchoverSpec>,
) -> Result<Json<api::RoleChanged>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let spec = body.parse()?;
    confirm(admin.replication.switchover_consequences(&name, &spec).await?.join(" "))?;
    Ok(Json(admin.replication.switch_over(&name, spec).await?))
}

async fn promote(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::PromoteSpec>,
) -> Result<Json<api::RoleChanged>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let promotion = admin.replication.plan_promotion(body.parse()?).await?;
    confirm(format!("This store is promoted. {}", promotion.consequences.join(" ")))?;
    Ok(Json(admin.replication.promote(promotion).await?))
}

async fn rebuild(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::CopyRebuildSpec>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.begin_rebuild(body.parse()?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn attach(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::StandbySpec>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.attach(body.parse()?).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn webhooks(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::WebhookList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.webhooks().await?))
}

async fn put_webhook(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::WebhookSpec>,
) -> Result<Json<api::WebhookList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.put_webhook(&name, body.parse()?, required_basis()).await?))
}

async fn remove_webhook(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.remove_webhook(&name, required_basis()).await?;
    Ok(StatusCode::NO_CONTENT)
}
