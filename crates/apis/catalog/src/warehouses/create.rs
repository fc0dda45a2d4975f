use super::{NO_WAREHOUSE, of_bucket, once, warehouse_json};
use crate::body::Body;
use crate::change::{answered, decide};
use crate::error::{Error, Kind};
use crate::request::CatalogRequest;
use crate::rights::On;
use crate::tables::answer::json;
use axum::response::Response;
use bytes::Bytes;
use lakeport_iam::Action as A;
use lakeport_metadata::control::ControlView;
use lakeport_object::{CreateBucket, Versioning};
use lakeport_proto::control::CreateWarehouse;
use lakeport_proto::control::command::Kind as Command;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_types::BucketName;

/// These names would collide with other routes in the position of `{prefix}`.
const RESERVED: [&str; 3] = ["config", "oauth", "warehouses"];

/// `POST /warehouses`
pub(crate) async fn create_warehouse(req: CatalogRequest) -> Result<Response, Error> {
    let body = req.parsed(Body::parse).await?;
    let name = checked_name(body.text("name")?)?;
    let upgrades = body.flag("upgrade-existing")?;
    let properties = body.properties("properties")?;
    req.may(req.action, On::Warehouse(name.as_str())).await?;
    let view = req.api.view().await?;
    if let Some(made) = replayed_response(&req, &view)? {
        return Ok(made);
    }
    if view.warehouse(name.as_str())?.is_some() {
        let message = format!("Warehouse already exists: {name}");
        return Err(Error::new(Kind::AlreadyExists, message));
    }
    let is_new = match make_bucket(&req, &name, upgrades).await {
        Ok(is_new) => is_new,
        // Another node may have executed the same request concurrently.
        Err(error) if error.kind == Kind::AlreadyExists => {
            let view = req.api.view().await?;
            return replayed_response(&req, &view)?.ok_or(error);
        }
        Err(error) => return Err(error),
    };
    let id = req.api.new_uuid();
    let command = Command::CreateWarehouse(CreateWarehouse {
        warehouse_id: Bytes::copy_from_slice(id.as_bytes()),
        name: name.as_str().to_owned(),
        owner: req.principal(),
        properties,
        once: once(&req),
    });
    match decide(&req.api, command).await {
        Ok(Outcome::Warehouse(row)) => {
            req.api.engine.try_default_window(&row.name).await;
            Ok(json(&warehouse_json(&row)))
        }
        Ok(other) => Err(Error::unexpected(&other)),
        Err(error) => {
            // A refusal removes the new bucket again. After an unknown outcome it may already be in
            // use.
            let is_refused = error.is_final() || error.kind == Kind::NotNow;
            if is_new && is_refused {
                let deleted = req.api.engine.delete_bucket(&name).await;
                if let Err(error) = deleted {
                    tracing::warn!(%error, bucket = %name, "failed to delete the bucket of a warehouse that was not created");
                }
            }
            Err(error)
        }
    }
}

/// Returns the response of an earlier attempt with the same idempotency key.
fn replayed_response(req: &CatalogRequest, view: &ControlView) -> Result<Option<Response>, Error> {
    let principal = req.principal();
    let once = req.once.as_ref();
    Ok(match answered(view, NO_WAREHOUSE, &principal, once)? {
        Some(Outcome::Warehouse(row)) => Some(json(&warehouse_json(&row))),
        _ => None,
    })
}

/// Creates the warehouse's bucket, or checks that an existing one may be upgraded. Returns whether
/// the bucket is new.
async fn make_bucket(
    req: &CatalogRequest,
    name: &BucketName,
    upgrades: bool,
) -> Result<bool, Error> {
    let bucket = CreateBucket {
        name: name.clone(),
        owner: req.principal(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    };
    match req.api.engine.create_bucket(bucket).await {
        Ok(_) => Ok(true),
        Err(lakeport_object::Error::BucketExists { .. }) if upgrades => {
            // Creating tables gives access to the bucket's existing objects, so the upgrade is
            // limited to callers who could grant themselves that access anyway.
            req.may(A::PutBucketPolicy, On::Bucket(name.as_str())).await?;
            Ok(false)
        }
        Err(lakeport_object::Error::BucketExists { .. }) => {
            let message = format!(
                "Bucket already exists: {name}. Use upgrade-existing to make it a warehouse"
            );
            Err(Error::new(Kind::AlreadyExists, message))
        }
        Err(error) => Err(of_bucket(&error)),
    }
}

fn checked_name(name: &str) -> Result<BucketName, Error> {
    let bucket = BucketName::new(name);
    let bucket = bucket.map_err(|error| Error::malformed(format!("name {name:?}: {error}")))?;
    if RESERVED.contains(&name) {
        return Err(Error::malformed(format!("{name} is reserved and can't be a warehouse name")));
    }
    Ok(bucket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for good in ["lake", "my-lake-2", "abc", "lake.example.com"] {
            assert!(checked_name(good).is_ok(), "{good}");
        }
        for bad in ["", "ab", "my..lake", "Lake", "a/b", "config", "oauth", "warehouses"] {
            let refused = checked_name(bad).unwrap_err();
            assert_eq!(refused.kind, Kind::Malformed, "{bad}");
        }
    }
}
