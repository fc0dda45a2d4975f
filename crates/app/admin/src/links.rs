//! Download links for objects.

use crate::error::{AdminError, of_storage};
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::{self as api, DownloadLink, DownloadLinkRequest};
use lakeport_gateway::{Caller, Principal, Resource, SESSION_TTL_MAX, SESSION_TTL_MIN};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_types::{BucketName, ObjectKey, parse_duration};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::CREATE_DOWNLOAD_LINK, create)
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(bucket): Path<String>,
    body: Body<DownloadLinkRequest>,
) -> Result<Json<DownloadLink>, AdminError> {
    let DownloadLinkRequest { key, expires } = body.parse()?;
    BucketName::new(&bucket).map_err(|error| AdminError::invalid(error.to_string()))?;
    ObjectKey::new(&key).map_err(|error| AdminError::invalid(error.to_string()))?;
    let path = format!("/{bucket}/{key}");
    caller.authorize(&Resource::Object { bucket, key }).await?;
    let action = match caller.principal {
        Principal::Session(_) => {
            return Err(AdminError::invalid("temporary credentials can't create links")
                .with_remedy("presign the URL with an S3 client"));
        }
        Principal::WebIdentity(_) => Action::AssumeRoleWithWebIdentity,
        _ => Action::AssumeRole,
    };
    caller.authorize_also(action, &Resource::Server).await?;
    let ttl = parse_duration(&expires)
        .ok()
        .filter(|ttl| (SESSION_TTL_MIN..=SESSION_TTL_MAX).contains(ttl));
    let ttl =
        ttl.ok_or_else(|| AdminError::invalid("expires must be a duration from 15m to 7d"))?;
    let session =
        admin.gateway.assume_role(&caller.principal, Some(ttl), None).await.map_err(of_storage)?;
    let view = admin.control(Freshness::Confirmed).await?;
    // A link is meant for others, but the public listener refuses presigned URLs.
    let endpoint = if admin.gateway.has_public_listener() {
        caller.endpoint(&view)
    } else {
        caller.profile_endpoint(&view)
    };
    Ok(Json(DownloadLink {
        url: admin.gateway.presign_get(&session, &endpoint, &path),
        expires_at: print_time(session.expires),
    }))
}
