//! Lists, splits and moves the key ranges of a bucket. The job `range-moves` carries a move out.

use crate::error::{AdminError, of_storage};
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_metadata::Freshness;
use lakeport_metadata::ranges::{self, MovePhase, RangeError, RangeMap};
use lakeport_object::RangeSelector;
use lakeport_proto::control::Reason;
use lakeport_types::{BucketName, ErrorClass, IndexGroupId};

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::LIST_RANGES, list)
        .on(&api::MOVE_RANGE, begin)
        .on(&api::CANCEL_RANGE_MOVE, cancel)
}

/// Boundaries are keys or parts of keys, so the caller must also be allowed to list the bucket.
async fn open(admin: &Admin, caller: &Caller, name: &str) -> Result<RangeMap, AdminError> {
    caller.authorize(&Resource::Server).await?;
    let bucket = Resource::Bucket(name.to_owned());
    caller.authorize_also(Action::ListBucket, &bucket).await?;
    map_of(admin, name).await
}

async fn map_of(admin: &Admin, name: &str) -> Result<RangeMap, AdminError> {
    let missing = || AdminError::no_such("NoSuchBucket", "bucket", name);
    BucketName::new(name).map_err(|_| missing())?;
    let view = admin.control(Freshness::Linearizable).await?;
    let bucket = view.bucket(name)?.filter(|bucket| bucket.is_visible());
    Ok(view.range_map(&bucket.ok_or_else(missing)?)?)
}

fn to_api(map: RangeMap) -> Json<api::BucketRanges> {
    let ranges = map.ranges().map(|range| api::KeyRange {
        start: range.start,
        end: range.end,
        group: range.group.0,
    });
    Json(api::BucketRanges {
        ranges: ranges.collect(),
        home_group: map.home.0,
        epoch: map.epoch,
        moving: map.moving.map(|moving| api::KeyRangeMove {
            phase: match moving.phase {
                MovePhase::Copying => "copying",
                MovePhase::Switched => "switched",
                MovePhase::Aborted => "cancelled",
            }
            .to_owned(),
            source: moving.source.0,
            target: moving.target.0,
            started_at: print_time(moving.started),
            start: moving.start,
            end: moving.end,
        }),
        bucket: map.bucket,
    })
}

fn wrong_state(message: String) -> AdminError {
    AdminError::new(ErrorClass::PreconditionFailed, "WrongState", message)
}

fn refusal(error: RangeError, bucket: &str) -> AdminError {
    let RangeError::Refused { reason, detail } = error else {
        return of_storage(error);
    };
    match reason {
        Reason::NoSuchBucket => AdminError::no_such("NoSuchBucket", "bucket", bucket),
        Reason::LimitReached => AdminError::limit_reached(&detail),
        Reason::BucketBusy | Reason::WrongState | Reason::StaleRevision => {
            wrong_state(format!("bucket '{bucket}': {detail}"))
        }
        _ => AdminError::invalid(format!("bucket '{bucket}': {detail}")),
    }
    .with_remedy("see `lakeport admin range list ALIAS/BUCKET`")
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::BucketRanges>, AdminError> {
    Ok(to_api(open(&admin, &caller, &name).await?))
}

async fn begin(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::RangeMoveSpec>,
) -> Result<Json<api::BucketRanges>, AdminError> {
    let map = open(&admin, &caller, &name).await?;
    let spec = body.parse()?;
    let selector = match (&spec.from, &spec.prefix, &spec.range_of) {
        (Some(key), None, None) => RangeSelector::From(key),
        (None, Some(prefix), None) => RangeSelector::Prefix(prefix),
        (None, None, Some(key)) => RangeSelector::RangeOf(key),
        _ => {
            return Err(AdminError::invalid("give exactly one of from, prefix and rangeOf"));
        }
    };
    if map.moving.is_some() {
        let error = wrong_state(format!("a key range of bucket '{name}' is already moving"));
        return Err(
            error.with_remedy("wait for it, or run `lakeport admin range cancel ALIAS/BUCKET`")
        );
    }
    let (start, end) = selector.span(&map);
    let target = target_of(&admin, &map, map.group_of(&start), spec.group).await?;
    audit::detail(&format_args!("bucket={name} start={start:?} end={end:?} group={target}"));
    let begun = Box::pin(admin.engine.begin_move(&name, &start, &end, target)).await;
    begun.map_err(|error| refusal(error, &name))?;
    Ok(to_api(map_of(&admin, &name).await?))
}

async fn target_of(
    admin: &Admin,
    map: &RangeMap,
    source: IndexGroupId,
    wanted: Option<u32>,
) -> Result<IndexGroupId, AdminError> {
    let Some(group) = wanted.map(IndexGroupId) else {
        let least = admin.engine.least_loaded_group(map, Some(source)).await?;
        return least.ok_or_else(|| {
            wrong_state("no other index group is available".to_owned())
                .with_remedy("see `lakeport admin cluster groups ALIAS`; `lakeport admin cluster expand` adds groups for new nodes")
        });
    };
    let cluster = admin.control(Freshness::Linearizable).await?.map()?;
    if !cluster.is_some_and(|cluster| cluster.index_groups.contains_key(&group)) {
        let error = AdminError::invalid(format!("there is no index group {group}"));
        return Err(error.with_remedy("see `lakeport admin cluster groups ALIAS`"));
    }
    if group == source {
        Err(AdminError::invalid(format!(
            "the first of these keys is already in index group {group}"
        )))
    } else {
        Ok(group)
    }
}

async fn cancel(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<StatusCode, AdminError> {
    let map = open(&admin, &caller, &name).await?;
    let moving = map
        .moving
        .ok_or_else(|| wrong_state(format!("no key range of bucket '{name}' is moving")))?;
    audit::detail(&format_args!("bucket={name} start={:?} end={:?}", moving.start, moving.end));
    let cancelled = ranges::abort_move(&**admin.gateway.metadata(), &name, moving.id).await;
    cancelled.map_err(|error| refusal(error, &name))?;
    Ok(StatusCode::NO_CONTENT)
}
