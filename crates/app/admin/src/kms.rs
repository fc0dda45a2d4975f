//! Master keys: list, create, rotate, forget.

use crate::error::{AdminError, of_storage};
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_kms::{Needed, Presence};
use lakeport_object::Sse;
use lakeport_settings::{DefaultEncryption, ENCRYPTION_DEFAULT};
use lakeport_types::ErrorClass;
use std::collections::BTreeMap;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_MASTER_KEYS, list)
        .on(&api::CREATE_MASTER_KEY, create)
        .on(&api::ROTATE_MASTER_KEY, rotate)
        .on(&api::FORGET_MASTER_KEY, forget)
        .on(&api::RECOVER_BUCKET_KEYS, recover)
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::MasterKeyList>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let kms = admin.engine.kms()?;
    let stored = kms.list().await.map_err(of_storage)?;
    let inventory = kms.inventory(&admin.engine).await;
    let describe = |name: &str, version| api::MasterKey {
        name: name.to_owned(),
        version,
        state: Some("ok".to_owned()),
        needed: Vec::new(),
    };
    let mut keys: BTreeMap<String, api::MasterKey> =
        stored.iter().map(|key| (key.name.clone(), describe(&key.name, key.version))).collect();
    // From the newest version down, which stands for a key that the KMS does not list.
    for needed in inventory.needed.into_iter().rev() {
        let name = &needed.version.name;
        let number = needed.version.number;
        let key = keys.entry(name.clone()).or_insert_with(|| describe(name, number));
        let version = describe_version(needed);
        if version.error.is_some() && key.state.as_deref() != Some("missing") {
            key.state = Some(version.state.clone());
        }
        key.needed.insert(0, version);
    }
    Ok(Json(api::MasterKeyList {
        provider: kms.provider().to_owned(),
        key_file: kms.key_file().path().map(|path| path.display().to_string()),
        keys: keys.into_values().collect(),
        warning: inventory.failure,
    }))
}

fn describe_version(needed: Needed) -> api::MasterKeyVersion {
    let (state, error) = match needed.presence {
        Presence::Present => ("ok", None),
        Presence::Missing(why) => ("missing", Some(why)),
        Presence::Unknown(why) => ("unknown", Some(why)),
    };
    api::MasterKeyVersion {
        version: needed.version.number,
        fingerprint: needed.version.fingerprint,
        buckets: needed.n_buckets,
        state: state.to_owned(),
        error,
    }
}

async fn forget(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::MasterKeyForgotten>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    crate::request::confirm(format!(
        "This gives up the missing versions of master key '{name}', and the objects that they encrypt."
    ))?;
    let buckets = admin.engine.forget_master_key(&name).await?.ok_or_else(|| {
        let message = format!("no version of master key '{name}' is missing");
        AdminError::new(ErrorClass::PreconditionFailed, "KeyNotMissing", message)
            .with_remedy("`lakeport admin kms list ALIAS` shows the missing ones")
    })?;
    Ok(Json(api::MasterKeyForgotten { name, buckets }))
}

async fn recover(
    State(admin): State<Admin>,
    caller: Caller,
    Path(replica): Path<String>,
) -> Result<Json<api::BucketKeysRecovered>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    Ok(Json(admin.replication.recover_keys(&replica).await?))
}

async fn create(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let kms = admin.engine.kms()?;
    kms.create(&admin.engine, &name).await.map_err(of_storage)?;
    Ok(StatusCode::CREATED)
}

async fn rotate(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::MasterKeyRotation>,
) -> Result<Json<api::MasterKeyRotated>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let spec = body.parse_or_default()?;
    let kms = admin.engine.kms()?;
    if spec.rewrap_only {
        admin.engine.probe_encryption(&Sse::Kms(name.clone())).await?
    } else {
        kms.rotate(&admin.engine, &name).await.map_err(of_storage)?
    }
    let key = lakeport_kms::key_name(&name).map_err(of_storage)?;
    let done = admin.engine.rewrap_keys(key).await?;
    if let Some(failure) = done.failure {
        let message = format!(
            "{} buckets still need an earlier version of '{name}', such as {failure}",
            done.n_failed
        );
        let error = AdminError::new(ErrorClass::Unavailable, "RotationIncomplete", message);
        return Err(error
            .with_remedy(format!("run `lakeport admin kms rotate ALIAS {name} --rewrap-only`")));
    }
    Ok(Json(api::MasterKeyRotated { name, buckets: done.n_buckets }))
}

/// Refuses a value of `encryption.default` with which every upload would fail.
pub(crate) async fn check_default(admin: &Admin, value: &str) -> Result<(), AdminError> {
    let sse = match ENCRYPTION_DEFAULT.parse(value).map_err(AdminError::invalid)? {
        DefaultEncryption::Off => return Ok(()),
        DefaultEncryption::S3 => Sse::S3,
        DefaultEncryption::Kms(key) => Sse::Kms(key),
    };
    Ok(admin.engine.probe_encryption(&sse).await?)
}
