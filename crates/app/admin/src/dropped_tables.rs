//! Dropped Delta tables: their records, which the bucket's recovery window keeps, and their undrop.

use crate::buckets::find;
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
use lakeport_object::{BucketHandle, DeltaDrop, Error as EngineError, ListObjects, ReadView};
use lakeport_settings::ICEBERG_UNDROP_PERIOD;

/// The drops that one request reads. Each takes three lookups.
const DROPS_MAX: usize = 1_000;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_DELTA_DROPS, list)
        .on(&api::RECORD_DELTA_DROP, record)
        .on(&api::UNDROP_DELTA_TABLE, undrop)
        .on(&api::RELEASE_DELTA_DROP, release)
}

fn prefix_of(location: &str) -> String {
    match location.trim_matches('/') {
        "" => String::new(),
        folder => format!("{folder}/"),
    }
}

fn folder(bucket: &str, location: &str) -> Resource {
    Resource::Folder { bucket: bucket.to_owned(), prefix: prefix_of(location) }
}

fn until_ms(dropped: &DeltaDrop, window_ms: u64) -> u64 {
    dropped.at.0.saturating_add(dropped.period_ms.max(window_ms))
}

async fn window_ms(admin: &Admin, bucket: &BucketHandle) -> Result<u64, AdminError> {
    Ok(admin.engine.bucket_settings(bucket).await?.recovery_period_ms)
}

async fn commit_order(
    admin: &Admin,
    bucket: &BucketHandle,
    key: &str,
) -> Result<Option<u64>, AdminError> {
    match admin.engine.recovery_record(bucket, key).await {
        Ok(record) => Ok(Some(record.commit_order)),
        Err(EngineError::NoSuchKey { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Whether the drop has happened, its time is not over, and the table's log was not erased.
async fn can_undrop(
    admin: &Admin,
    bucket: &BucketHandle,
    dropped: &DeltaDrop,
    window_ms: u64,
) -> Result<bool, AdminError> {
    let now = admin.control(Freshness::Confirmed).await?.cluster_time();
    let key = dropped.log_key();
    let past = bucket.clone().with_view(ReadView::Recovery { at: dropped.at });
    Ok(!now.is_ok_and(|now| now.0 >= until_ms(dropped, window_ms))
        && commit_order(admin, bucket, &key).await? != Some(dropped.log_order)
        && commit_order(admin, &past, &key).await?.is_some())
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::DroppedDeltaTables>, AdminError> {
    let resource = Resource::Bucket(name.clone());
    let listing = |location: &str| {
        let mut context = caller.context();
        context.prefix = Some(prefix_of(location));
        context
    };
    // A filter decides on the node's last view, which must have the entry of a table that was just undropped.
    admin.control(Freshness::Linearizable).await?;
    let mut tables = Vec::new();
    let mut is_truncated = false;
    let found = find(&admin, &name).await;
    if let Ok(bucket) = &found {
        let window_ms = window_ms(&admin, bucket).await?;
        let drops;
        (drops, is_truncated) = admin.engine.delta_drops(bucket, "", DROPS_MAX).await?;
        for dropped in drops {
            let context = listing(&dropped.folder);
            if admin
                .gateway
                .allows(&caller.principal, Action::ListBucket, &resource, &context)
                .await?
                && can_undrop(&admin, bucket, &dropped, window_ms).await?
            {
                tables.push(api::DroppedDeltaTable {
                    bucket: name.clone(),
                    version: dropped.version,
                    dropped_ms: dropped.at.0,
                    undrop_until_ms: until_ms(&dropped, window_ms),
                    uuid: dropped.table_id,
                    location: dropped.folder,
                });
            }
        }
    }
    // Whoever may list only some folders learns nothing of the others, nor whether the bucket exists.
    let first = tables.first().map_or("", |table| &table.location);
    caller.authorize_in(Action::ListBucket, &resource, &listing(first)).await?;
    found?;
    Ok(Json(api::DroppedDeltaTables { tables, is_truncated }))
}

async fn record(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::DeltaDropSpec>,
) -> Result<Json<api::DeltaDropRecorded>, AdminError> {
    let spec: api::DeltaDropSpec = body.parse()?;
    caller.authorize(&folder(&name, &spec.location)).await?;
    audit::detail(&format_args!("bucket={name} location={:?}", spec.location));
    if spec.uuid.is_empty() || spec.uuid.contains('/') {
        return Err(AdminError::invalid("the table's ID is empty, or contains a slash"));
    }
    let bucket = find(&admin, &name).await?;
    let log = format!("{}_delta_log/", prefix_of(&spec.location));
    let of_version = ListObjects::new(&bucket, format!("{log}{:020}.", spec.version), 1);
    let Some(file) = admin.engine.list_objects(&of_version).await?.objects.pop() else {
        let table = format!("{name}/{} at version {}", spec.location, spec.version);
        return Err(AdminError::no_such("NoSuchTable", "Delta table", &table));
    };
    admin.engine.try_default_window(&name).await;
    let window_ms = window_ms(&admin, &bucket).await?;
    let period = ICEBERG_UNDROP_PERIOD.try_get(&admin.control(Freshness::Linearizable).await?)?;
    let mut dropped = DeltaDrop {
        folder: spec.location.trim_matches('/').to_owned(),
        table_id: spec.uuid,
        version: spec.version,
        log_file: file.key[log.len()..].to_owned(),
        log_order: file.commit_order,
        period_ms: period.and_then(|period| period.as_millis().try_into().ok()).unwrap_or(0),
        ..DeltaDrop::default()
    };
    if window_ms == 0 && dropped.period_ms == 0 {
        return Ok(Json(api::DeltaDropRecorded::default()));
    }
    dropped.at = admin.engine.record_delta_drop(&bucket, &dropped).await?;
    Ok(Json(api::DeltaDropRecorded { undrop_until_ms: Some(until_ms(&dropped, window_ms)) }))
}

async fn find_dropped(
    admin: &Admin,
    bucket: &BucketHandle,
    wanted: &api::DroppedDeltaName,
) -> Result<DeltaDrop, AdminError> {
    audit::detail(&format_args!("bucket={} location={:?}", bucket.name, wanted.location));
    let location = wanted.location.trim_matches('/');
    let (drops, _) = admin.engine.delta_drops(bucket, location, DROPS_MAX).await?;
    let found = drops.into_iter().find(|one| one.folder == location && one.table_id == wanted.uuid);
    match found {
        Some(one) if can_undrop(admin, bucket, &one, window_ms(admin, bucket).await?).await? => {
            Ok(one)
        }
        _ => Err(AdminError::no_such("NoSuchTable", "dropped table", &wanted.uuid)
            .with_remedy(format!("see `lakeport table dropped list ALIAS/{}`", bucket.name))),
    }
}

async fn undrop(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::DroppedDeltaName>,
) -> Result<Json<api::DeltaUndropped>, AdminError> {
    let wanted: api::DroppedDeltaName = body.parse()?;
    let resource = folder(&name, &wanted.location);
    caller.authorize(&resource).await?;
    caller.authorize_also(Action::GetObject, &resource).await?;
    caller.authorize_also(Action::DeleteObject, &resource).await?;
    let dropped = find_dropped(&admin, &find(&admin, &name).await?, &wanted).await?;
    let undropped = admin.replication.undrop_delta(&name, &dropped, &caller.principal.name()).await;
    let mut notes = undropped?;
    // The notes name shares.
    if !caller.allows_also(Action::DeltaSharingListShares, &Resource::Server).await? {
        notes.clear();
    }
    Ok(Json(api::DeltaUndropped { notes }))
}

async fn release(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::DroppedDeltaName>,
) -> Result<StatusCode, AdminError> {
    let wanted: api::DroppedDeltaName = body.parse()?;
    caller.authorize(&folder(&name, &wanted.location)).await?;
    let bucket = find(&admin, &name).await?;
    let dropped = find_dropped(&admin, &bucket, &wanted).await?;
    admin.engine.end_delta_drop(&bucket, &dropped).await?;
    Ok(StatusCode::NO_CONTENT)
}
