//! The authority that certifies the nodes of a cluster.

use crate::error::AdminError;
use crate::router::Admin;
use crate::routes::Routes;
use async_trait::async_trait;
use axum::Json;
use axum::extract::State;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_types::ErrorClass;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::ROTATE_AUTHORITY, rotate)
}

/// Exchanges the authority of a cluster.
#[async_trait]
pub trait AuthorityRotation: Send + Sync + 'static {
    /// Makes a new authority, waits until every node is certified by it, and ends the trust in the
    /// old one. Returns the new one's name. When it fails half way, the next call goes on there.
    /// Fails if a node does not answer, since it would not know the new authority.
    async fn rotate(&self) -> Result<String, AdminError>;
}

async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::AuthorityRotated>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let rotation = admin.authority.as_ref().ok_or_else(|| {
        let message = "a single-node store has no certificate authority";
        AdminError::new(ErrorClass::PreconditionFailed, "NoAuthority", message)
    })?;
    let authority = rotation.rotate().await?;
    Ok(Json(api::AuthorityRotated { authority }))
}
