//! The size and object counts of buckets, which the index keeps exact, and what else takes space.

use crate::buckets::{COUNTING_MAX, find};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource};
use lakeport_iam::Action;
use lakeport_jobs::Failure;
use lakeport_metadata::Freshness;
use lakeport_object::{BucketEntry, BucketHandle, Error};
use lakeport_types::BucketName;
use std::sync::Arc;
use tokio::time::Instant;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_BUCKET_USAGE, get)
        .on(&api::LIST_BUCKET_USAGE, list)
        .on(&api::GET_SPACE, space)
        .on(&api::GET_SHARE_RETENTION, of_share)
}

pub(crate) type MeasureSpace =
    Arc<dyn Fn() -> BoxFuture<'static, Result<api::SpaceUsage, Failure>> + Send + Sync>;

/// Buckets of a page. Each takes a read of its index groups.
const PAGE_MAX: usize = 1_000;
/// Buckets that are read at once, so that their reads share round trips.
const CONCURRENCY: usize = 32;

/// Whoever may list all versions could add them up, so only an explicit Deny withholds the sums.
pub(crate) async fn may_see(
    admin: &Admin,
    caller: &Caller,
    name: &str,
) -> Result<bool, AdminError> {
    let bucket = Resource::Bucket(name.to_owned());
    let context = caller.context();
    let who = &caller.principal;
    let action = Action::DataUsageInfo;
    Ok(caller.allows_also(action, &bucket).await?
        || caller.allows_also(Action::ListBucketVersions, &bucket).await?
            && !admin.gateway.denies(who, action, &bucket, &context).await?)
}

/// Continues an incomplete count up to `deadline`.
async fn usage_of(
    admin: &Admin,
    bucket: &BucketHandle,
    deadline: Instant,
) -> Result<api::BucketUsage, Error> {
    let engine = &admin.engine;
    let mut usage = engine.bucket_usage(bucket).await?;
    while !usage.is_complete && Instant::now() < deadline {
        usage = engine.bucket_usage(bucket).await?;
    }
    let retained = engine.retained_usage(bucket).await?;
    let window = engine.recovery_window(bucket).await?;
    Ok(api::BucketUsage {
        bucket: bucket.name.to_string(),
        bytes: usage.bytes,
        objects: usage.objects,
        versions: usage.versions,
        delete_markers: usage.delete_markers,
        retained_bytes: retained.bytes,
        retained_objects: retained.objects,
        recovery_window: (window.period_ms > 0)
            .then(|| crate::recovery_window::describe(bucket.name.to_string(), &window)),
        complete: usage.is_complete,
    })
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::BucketUsage>, AdminError> {
    if !may_see(&admin, &caller, &name).await? {
        caller.authorize(&Resource::Bucket(name.clone())).await?;
    }
    let bucket = find(&admin, &name).await?;
    let deadline = Instant::now() + COUNTING_MAX;
    Ok(Json(usage_of(&admin, &bucket, deadline).await?))
}

async fn space(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::SpaceUsage>, AdminError> {
    caller.authorize(&Resource::Server).await?;
    (admin.space_usage)().await.map(Json).map_err(|error| AdminError::unavailable(error.0))
}

async fn of_share(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::ShareRetention>, AdminError> {
    crate::share_access::authorize_on_share(&caller, &name).await?;
    let share = crate::shares::find(&admin.control(Freshness::Linearizable).await?, &name)?;
    let retained = admin
        .sharing
        .history
        .retention
        .retained_bytes(Some(share.id))
        .await
        .map_err(|error| AdminError::unavailable(error.to_string()))?;
    Ok(Json(api::ShareRetention {
        published_bytes: retained.published,
        stream_bytes: retained.for_streams,
    }))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<api::BucketUsageQuery>,
) -> Result<Json<api::BucketUsagePage>, AdminError> {
    let query = body.parse_or_default();
    if query.is_err() {
        caller.authorize(&Resource::Server).await?;
    }
    Ok(Json(page(&admin, Some(&caller), query?.cursor, PAGE_MAX).await?))
}

/// Up to `max` buckets: those that `caller` may see, or all for a sum that is authorised already.
pub(crate) async fn page(
    admin: &Admin,
    caller: Option<&Caller>,
    mut after: Option<String>,
    max: usize,
) -> Result<api::BucketUsagePage, AdminError> {
    let engine = &admin.engine;
    let mut names = Vec::new();
    let is_listed = |bucket: &BucketEntry| !BucketName::is_internal(&bucket.name);
    while names.len() <= max {
        let listed = engine.list_buckets("", after.as_deref(), PAGE_MAX, is_listed).await?;
        for bucket in listed.buckets {
            match caller {
                Some(caller) if !may_see(admin, caller, &bucket.name).await? => {}
                _ => names.extend(BucketName::new(&bucket.name).ok()),
            }
        }
        after = listed.next_after;
        if after.is_none() {
            break;
        }
    }
    if let Some(caller) = caller.filter(|_| names.is_empty()) {
        caller.authorize(&Resource::Server).await?;
    }
    let has_more = names.len() > max;
    names.truncate(max);
    let next = names.last().filter(|_| has_more).map(ToString::to_string);
    let deadline = Instant::now() + COUNTING_MAX;
    let reads = stream::iter(names).map(|name| async move {
        let read = async { usage_of(admin, &engine.bucket(&name).await?, deadline).await };
        match read.await {
            Err(Error::NoSuchBucket { .. }) => Ok(None),
            usage => usage.map(Some),
        }
    });
    let found: Vec<_> = reads.buffered(CONCURRENCY).try_collect().await?;
    let buckets = found.into_iter().flatten().collect();
    Ok(api::BucketUsagePage { buckets, next })
}
