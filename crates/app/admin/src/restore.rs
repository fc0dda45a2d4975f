//! Restores as of a time. `lakeport-replication` does the work; these handlers authorise.

use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::START_RESTORE, start)
        .on(&api::LIST_RESTORES, list)
        .on(&api::GET_RESTORE, get)
        .on(&api::CANCEL_RESTORE, cancel)
}

async fn start(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::RestoreSpec>,
) -> Result<Json<api::Restore>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let mut spec: api::RestoreSpec = body.parse()?;
    let location = spec.copy.as_ref().and_then(|copy| copy.location.as_deref());
    let asked = format!(
        "dry_run={} overwrite={} delete_newer={} from={:?} path={:?} table={:?} to={:?}",
        spec.dry_run,
        spec.overwrite,
        spec.delete_newer,
        spec.from.as_deref().or(location).unwrap_or_default(),
        spec.path,
        spec.table.as_deref().unwrap_or_default(),
        spec.to.as_deref().unwrap_or_default(),
    );
    audit::detail(&asked);
    if spec.widen_shares {
        audit::detail(&"widen_shares=true");
        let shares = admin.control(Freshness::Linearizable).await?.shares(None, usize::MAX)?;
        for share in shares {
            let share = Resource::NamedShare(share.name);
            caller.authorize_also(Action::DeltaSharingUpdateShare, &share).await?;
        }
    }
    if spec.copy.is_some() {
        caller.authorize_also(Action::Replication, &Resource::Server).await?;
    }
    // Elsewhere, other people can read the objects.
    if spec.to.is_some() {
        let (from, to) = admin.replication.restore_resources(&mut spec).await?;
        caller.authorize_also(Action::GetObject, &from).await?;
        caller.authorize_also(Action::PutObject, &to).await?;
    }
    let restore = admin.replication.begin_restore(spec, caller.principal.name()).await?;
    audit::detail(&format_args!("id={} at={}", restore.id, restore.at));
    Ok(Json(restore))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::RestoreList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(api::RestoreList { restores: admin.replication.restores().await? }))
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<Json<api::Restore>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.restore_status(&id).await?))
}

async fn cancel(
    State(admin): State<Admin>,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    admin.replication.cancel_restore(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
