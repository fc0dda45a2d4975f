//! Hadoop's probe of a table's folder.
//!
//! S3A learns what `t` is with a HEAD of the key `t`, and lists `t/` only after a 404. That key is outside the table, so the
//! table's readers get a 404 whether or not an object has it.

use crate::error::{from_denied, slow_down};
use lakeport_gateway::{Context, Gateway, Principal, Resource};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::TableLocations;
use s3s::S3Result;

/// Whether a HEAD names a key that the caller may not read, and that is the folder of a table that they may list.
pub(crate) async fn is_folder_probe(
    gateway: &Gateway,
    principal: &Principal,
    object: &Resource,
    context: &Context,
) -> S3Result<bool> {
    let Resource::Object { bucket, key } = object else {
        return Ok(false);
    };
    let can_have_tables = matches!(
        principal,
        Principal::User { .. }
            | Principal::WebIdentity(_)
            | Principal::ServiceAccount(_)
            | Principal::Session(_)
    );
    if !can_have_tables || key.ends_with('/') || context.version_id.is_some() {
        return Ok(false);
    }
    let allows = async |action, resource: &Resource, context: &Context| {
        gateway.allows(principal, action, resource, context).await.map_err(from_denied)
    };
    if allows(Action::GetObject, object, context).await? {
        return Ok(false);
    }
    // Vended credentials may be for a table that the catalog does not have yet.
    let is_scoped = matches!(principal, Principal::Session(session) if session.policy.is_some());
    if !is_scoped && !is_delta_table(gateway, bucket, key).await? {
        return Ok(false);
    }
    let listing = Context { prefix: Some(format!("{key}/")), ..context.clone() };
    Ok(allows(Action::ListBucket, &Resource::Bucket(bucket.clone()), &listing).await?
        && allows(Action::GetObject, &folder_marker(bucket, key), context).await?)
}

fn folder_marker(bucket: &str, key: &str) -> Resource {
    Resource::Object { bucket: bucket.to_owned(), key: format!("{key}/") }
}

async fn is_delta_table(gateway: &Gateway, bucket: &str, key: &str) -> S3Result<bool> {
    let unavailable = || slow_down("permissions can't be checked now, try again");
    let view = gateway.metadata().control(Freshness::Confirmed).await.map_err(|_| unavailable())?;
    let found = view.delta_entry_at(&format!("s3://{bucket}/{key}")).map_err(|_| unavailable())?;
    Ok(found.is_some_and(|(_, entry)| TableLocations::of(&entry).current() == key))
}
