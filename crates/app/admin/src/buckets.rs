//! Quotas of buckets, and the status and dry run of their lifecycle rules.

use crate::error::{AdminError, of_storage};
use crate::json::{Body, print_time};
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use http::StatusCode;
use lakeport_admin_api as api;
use lakeport_gateway::{Caller, PolicyRefusal, Resource, audit, check_bucket_policy};
use lakeport_iam::Action;
use lakeport_lifecycle::{Report, Status};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{basis_absent, basis_revision};
use lakeport_object::{BucketHandle, Configuration, Error, SettingsChange};
use lakeport_proto::control::{BucketAccessRow, PutBucketAccess, command};
use lakeport_types::{BucketName, ErrorClass, TimestampMs, parse_duration};
use std::time::Duration;
use tokio::time::Instant;

pub(crate) fn routes(routes: Routes) -> Routes {
    crate::bucket_usage::routes(routes)
        .on(&api::GET_QUOTA, get_quota)
        .on(&api::PUT_QUOTA, put_quota)
        .on(&api::GET_BUCKET_POLICY, get_policy)
        .on(&api::PUT_BUCKET_POLICY, put_policy)
        .on(&api::GET_LIFECYCLE_STATUS, lifecycle_status)
        .on(&api::PREVIEW_LIFECYCLE, dry_run)
}

/// How long a request counts a bucket's usage. The lifecycle job counts the rest.
pub(crate) const COUNTING_MAX: Duration = Duration::from_secs(5);

/// Authorises the route's action on a bucket, and finds that.
async fn open(admin: &Admin, caller: &Caller, name: &str) -> Result<BucketHandle, AdminError> {
    caller.authorize(&Resource::Bucket(name.to_owned())).await?;
    find(admin, name).await
}

pub(crate) async fn find(admin: &Admin, name: &str) -> Result<BucketHandle, AdminError> {
    let missing = || AdminError::no_such("NoSuchBucket", "bucket", name);
    let name = BucketName::new(name).map_err(|_| missing())?;
    match admin.engine.bucket(&name).await {
        Err(Error::NoSuchBucket { .. }) => Err(missing()),
        found => Ok(found?),
    }
}

async fn quota_of(admin: &Admin, bucket: &BucketHandle) -> Result<Json<api::Quota>, AdminError> {
    let settings = admin.engine.bucket_settings(bucket).await?;
    let revision = settings.revision_of(Configuration::Quota);
    let usage = if admin.engine.has_ranges(bucket) {
        Box::pin(admin.engine.usage(bucket)).await?
    } else {
        settings.usage
    };
    Ok(Json(api::Quota {
        revision,
        bucket: bucket.name.to_string(),
        bytes: settings.quota_bytes,
        used_bytes: usage
            .filter(|usage| usage.is_complete && settings.quota_bytes > 0)
            .map(|usage| usage.bytes),
    }))
}

pub(crate) async fn get_quota(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::Quota>, AdminError> {
    quota_of(&admin, &open(&admin, &caller, &name).await?).await
}

async fn put_quota(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::QuotaSpec>,
) -> Result<Json<api::Quota>, AdminError> {
    set_quota(&admin, &caller, &name, body.parse().map(|spec| spec.bytes)).await
}

/// A caller who is denied is not told whether `bytes` is valid.
pub(crate) async fn set_quota(
    admin: &Admin,
    caller: &Caller,
    name: &str,
    bytes: Result<u64, AdminError>,
) -> Result<Json<api::Quota>, AdminError> {
    let bucket = open(admin, caller, name).await?;
    let bytes = bytes?;
    audit::detail(&format_args!("bucket={name} quota={bytes}"));
    let change = SettingsChange::Quota(bytes);
    let required = crate::condition::required().map(|revision| (Configuration::Quota, revision));
    let changed = admin.engine.configure_bucket(&bucket, change, required).await;
    if changed == Err(Error::StaleRevision) {
        let now = admin.engine.bucket_settings(&bucket).await?.quota_bytes;
        let change = if now == 0 {
            "there is none now".to_owned()
        } else {
            format!("it is now {now} bytes")
        };
        return Err(AdminError::stale(&format!("the quota of '{name}'")).with_changes(vec![change]));
    }
    changed?;
    let until = Instant::now() + COUNTING_MAX;
    while Instant::now() < until && admin.engine.count_usage(&bucket).await == Ok(false) {}
    quota_of(admin, &bucket).await
}

async fn get_policy(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::BucketPolicy>, AdminError> {
    open(&admin, &caller, &name).await?;
    let row =
        admin.control(Freshness::Linearizable).await?.bucket_access(&name)?.unwrap_or_default();
    Ok(Json(api::BucketPolicy { policy: row.policy, revision: row.revision }))
}

async fn put_policy(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::BucketPolicySpec>,
) -> Result<StatusCode, AdminError> {
    let policy = body.parse().map(|spec| spec.policy);
    let removes = policy.as_ref().is_ok_and(String::is_empty);
    let action = if removes { Action::DeleteBucketPolicy } else { Action::PutBucketPolicy };
    audit::action(action);
    caller.authorize_also(action, &Resource::Bucket(name.clone())).await?;
    let bucket = find(&admin, &name).await?;
    let policy = policy?;
    let view = admin.control(Freshness::Linearizable).await?;
    if !removes {
        check_bucket_policy(&view, &name, &policy).map_err(|refusal| match refusal {
            PolicyRefusal::Malformed(message) => AdminError::invalid(message),
            PolicyRefusal::Public(_) => {
                AdminError::new(ErrorClass::Forbidden, "AccessDenied", refusal.to_string())
            }
            PolicyRefusal::Unreadable(error) => error.into(),
        })?;
    }
    let there = view.bucket_access(&name)?;
    let put = PutBucketAccess {
        name: name.clone(),
        bucket_id: bucket.id.0,
        based_on: there.as_ref().map_or_else(basis_absent, |row| basis_revision(row.revision)),
        access: Some(BucketAccessRow { policy, ..there.unwrap_or_default() }),
    };
    admin.propose(command::Kind::PutBucketAccess(put), &name).await?;
    Ok(StatusCode::NO_CONTENT)
}

fn to_api(report: Report) -> api::LifecycleRun {
    api::LifecycleRun {
        started_at: print_time(TimestampMs(report.started_ms)),
        finished_at: (report.finished_ms > 0).then(|| print_time(TimestampMs(report.finished_ms))),
        scanned: report.scanned,
        expired: report.expired,
        expired_bytes: report.expired_bytes,
        spared: report
            .spared
            .into_iter()
            .map(|(reason, versions)| api::Spared { reason, versions })
            .collect(),
    }
}

/// Both name the tables of the bucket, and the dry run its keys too.
async fn open_for_lifecycle(
    admin: &Admin,
    caller: &Caller,
    name: &str,
) -> Result<BucketHandle, AdminError> {
    caller.authorize_also(Action::ListBucketVersions, &Resource::Bucket(name.to_owned())).await?;
    open(admin, caller, name).await
}

async fn lifecycle_status(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::LifecycleStatus>, AdminError> {
    let bucket = open_for_lifecycle(&admin, &caller, &name).await?;
    let settings = admin.engine.bucket_settings(&bucket).await?;
    let status = Status::of(&settings);
    let rules = (admin.lifecycle.rules_of)(&settings);
    let rules =
        rules.iter().filter(|rule| rule.is_enabled && rule.expires_versions()).count() as u64;
    Ok(Json(api::LifecycleStatus {
        bucket: name,
        rules,
        last: status.last.map(to_api),
        running: status.running.filter(|_| rules > 0).map(to_api),
        error: status.error.filter(|_| rules > 0),
    }))
}

async fn dry_run(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::LifecycleDryRun>,
) -> Result<Json<api::LifecyclePage>, AdminError> {
    let bucket = open_for_lifecycle(&admin, &caller, &name).await?;
    let spec = body.parse_or_default()?;
    let after = spec
        .after
        .as_deref()
        .map(parse_duration)
        .transpose()
        .map_err(|e| AdminError::invalid(e.to_string()))?;
    let cursor = spec.cursor.as_deref().map(serde_json::from_str).transpose();
    let cursor =
        cursor.map_err(|_| AdminError::invalid("the cursor is not `next` of an earlier page"))?;
    let settings = admin.engine.bucket_settings(&bucket).await?;
    let mut rules = (admin.lifecycle.rules_of)(&settings);
    rules.retain(|rule| rule.is_enabled || spec.include_disabled);
    let at = admin.gateway.clock().wall().plus(after.unwrap_or_default());
    let mut scan = admin.lifecycle.scan(&bucket, rules);
    let page = Box::pin(scan.page(cursor.unwrap_or_default(), at)).await.map_err(of_storage)?;
    let findings = page.findings.into_iter().map(|finding| api::LifecycleFinding {
        key: finding.version.key,
        version_id: finding.version.version_id,
        size: finding.version.size,
        rule: finding.rule,
        action: finding.action.as_str().to_owned(),
        spared_for: finding.spared_for,
    });
    Ok(Json(api::LifecyclePage {
        scanned: page.n_scanned,
        findings: findings.collect(),
        next: page.next.and_then(|cursor| serde_json::to_string(&cursor).ok()),
    }))
}
