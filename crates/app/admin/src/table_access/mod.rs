//! Grants on tables and namespaces, and questions about who has access to a table. The gateway's decision answers them all.

mod alike;
mod grantee;
mod grants;
mod names;
mod readers;
mod review;
pub(crate) mod target;
pub(crate) mod words;

use crate::error::AdminError;
use crate::router::Admin;
use crate::routes::Routes;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Gateway, Resource};
use std::sync::Arc;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GRANT_TABLE, grants::grant)
        .on(&api::REVOKE_TABLE, grants::revoke)
        .on(&api::GET_TABLE_ACCESS, readers::list)
        .on(&api::PLAN_TABLE_RENAME, names::plan_rename)
        .on(&api::PLAN_TABLE_REGISTRATION, names::plan_registration)
}

/// Stands for whatever the body of a request may name. The handler must authorise again once it knows the target.
fn anywhere() -> Resource {
    Resource::SomeBelow("arn:aws:s3tables:::bucket/".to_owned())
}

/// Refuses a caller who has the route's permission nowhere, before the body is parsed.
async fn admit(caller: &Caller) -> Result<(), AdminError> {
    Ok(caller.authorize(&anywhere()).await?)
}

/// Runs work whose time grows with the number of users off the request runtime.
async fn simulate<T: Send + 'static>(
    admin: &Admin,
    work: impl FnOnce(&Gateway) -> Result<T, AdminError> + Send + 'static,
) -> Result<T, AdminError> {
    let gateway = Arc::clone(&admin.gateway);
    let done = tokio::task::spawn_blocking(move || work(&gateway)).await;
    done.map_err(|error| AdminError::internal(error.to_string()))?
}
