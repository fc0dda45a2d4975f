use super::{NO_WAREHOUSE, of_bucket, once, shown};
use crate::asked::Asked;
use crate::body::Body;
use crate::change::{answered, decide};
use crate::error::{Error, Kind};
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

/// Names that stand in paths where warehouses do.
const RESERVED: [&str; 3] = ["config", "oauth", "warehouses"];

/// `POST /warehouses`
pub(crate) async fn create_warehouse(asked: Asked) -> Result<Response, Error> {
    let body = Body::parse(&asked.body)?;
    let name = checked_name(body.text("name")?)?;
    let upgrades = body.flag("upgrade-existing")?;
    let properties = body.properties("properties")?;
    asked
        .may(asked.action, On::Warehouse(name.as_str()))
        .await?;
    let view = asked.door.view().await?;
    if let Some(made) = made_before(&asked, &view)? {
        return Ok(made);
    }
    if view.warehouse(name.as_str())?.is_some() {
        let message = format!("Warehouse already exists: {name}");
        return Err(Error::new(Kind::AlreadyExists, message));
    }
    let is_new = match make_bucket(&asked, &name, upgrades).await {
        Ok(is_new) => is_new,
        // Another node may have been at the same request.
        Err(error) if error.kind == Kind::AlreadyExists => {
            let view = asked.door.view().await?;
            return made_before(&asked, &view)?.ok_or(error);
        }
        Err(error) => return Err(error),
    };
    let id = asked.door.new_uuid();
    let command = Command::CreateWarehouse(CreateWarehouse {
        warehouse_id: Bytes::copy_from_slice(id.as_bytes()),
        name: name.as_str().to_owned(),
        owner: asked.principal(),
        properties,
        once: once(&asked, &view)?,
    });
    match decide(&asked.door, command).await {
        Ok(Outcome::Warehouse(row)) => Ok(json(&shown(&row))),
        Ok(other) => Err(Error::unexpected(&other)),
        Err(error) => {
            // A refusal leaves things as they were. If nobody knows, the bucket may be in use already.
            let is_refused = error.is_final() || error.kind == Kind::NotNow;
            if is_new && is_refused {
                let deleted = asked.door.engine.delete_bucket(&name).await;
                if let Err(error) = deleted {
                    tracing::warn!(%error, bucket = %name, "failed to delete the bucket of a warehouse that was not created");
                }
            }
            Err(error)
        }
    }
}

/// What an earlier try of the same request was answered.
fn made_before(asked: &Asked, view: &ControlView) -> Result<Option<Response>, Error> {
    let (principal, once) = (asked.principal(), asked.once.as_ref());
    Ok(match answered(view, NO_WAREHOUSE, &principal, once)? {
        Some(Outcome::Warehouse(row)) => Some(json(&shown(&row))),
        _ => None,
    })
}

/// Makes the bucket of a warehouse, or finds that it is there and may become one. Returns whether it is new.
async fn make_bucket(asked: &Asked, name: &BucketName, upgrades: bool) -> Result<bool, Error> {
    let bucket = CreateBucket {
        name: name.clone(),
        owner: asked.principal(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    };
    match asked.door.engine.create_bucket(bucket).await {
        Ok(_) => Ok(true),
        Err(lakeport_object::Error::BucketExists { .. }) if upgrades => {
            // Whoever makes tables in it gets at the objects that lie there: so this is for those who
            // could have given themselves every right to them anyway.
            asked
                .may(A::PutBucketPolicy, On::Bucket(name.as_str()))
                .await?;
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
        return Err(Error::malformed(format!(
            "{name} is reserved and can't be a warehouse name"
        )));
    }
    // Some engines take a dot for the end of the name.
    match name.contains('.') {
        true => Err(Error::malformed("a warehouse name must not contain a dot")),
        false => Ok(bucket),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names() {
        for good in ["lake", "my-lake-2", "abc"] {
            assert!(checked_name(good).is_ok(), "{good}");
        }
        for bad in [
            "",
            "ab",
            "my.lake",
            "Lake",
            "a/b",
            "config",
            "oauth",
            "warehouses",
        ] {
            let refused = checked_name(bad).unwrap_err();
            assert_eq!(refused.kind, Kind::Malformed, "{bad}");
        }
    }
}
