//! Recovery windows of buckets, and erasures of what they retain.

use crate::buckets::find;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::request::confirm;
use crate::router::Admin;
use crate::routes::Routes;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api as api;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::{Caller, Resource, audit};
use lakeport_iam::Action;
use lakeport_object::{ListVersions, RecoveryWindow};
use lakeport_proto::control::ErasureRow;
use lakeport_settings::changes::duration_in_words;
use lakeport_types::{BucketName, ObjectKey, TimestampMs, format_size};
use std::time::Duration;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&api::GET_RECOVERY_WINDOW, get)
        .on(&api::PUT_RECOVERY_WINDOW, put)
        .on(&api::LIST_RECOVERY_WINDOWS, list)
        .on(&api::CREATE_ERASURE, create_erasure)
        .on(&api::ERASE_TABLE, crate::table_erasure::erase)
        .on(&api::LIST_ERASURES, list_erasures)
}

const BACKUPS_WAIT: Duration = Duration::from_secs(10);

/// Rounds up to the second, so that a restore accepts the printed time.
fn print_start(at: TimestampMs) -> String {
    print_time(at.plus(Duration::from_millis(999)))
}

pub(crate) fn describe(bucket: String, window: &RecoveryWindow) -> api::RecoveryWindow {
    let gaps = window.gaps.iter();
    api::RecoveryWindow {
        bucket,
        deleted_at: None,
        seconds: window.period_ms / 1_000,
        own_seconds: window.own_ms / 1_000,
        complete_from: (window.period_ms > 0).then(|| print_start(window.complete_from)),
        gaps: gaps
            .map(|(from, to)| api::RecoveryGap { from: print_time(*from), to: print_start(*to) })
            .collect(),
        gave_way_at: window.gave_way.map(print_time),
        held_bytes: window.held.bytes,
        held_versions: window.held.objects,
    }
}

pub(crate) async fn may_change(caller: &Caller, bucket: &str) -> Result<bool, AdminError> {
    Ok(caller.allows_also(Action::RecoveryWindow, &Resource::Bucket(bucket.to_owned())).await?)
}

async fn may_see(admin: &Admin, caller: &Caller, bucket: &str) -> Result<bool, AdminError> {
    Ok(crate::bucket_usage::may_see(admin, caller, bucket).await?
        || may_change(caller, bucket).await?)
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<api::RecoveryWindow>, AdminError> {
    if !may_see(&admin, &caller, &name).await? {
        caller.authorize(&Resource::Bucket(name.clone())).await?;
    }
    let window = admin.engine.recovery_window(&find(&admin, &name).await?).await?;
    Ok(Json(describe(name, &window)))
}

async fn put(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
    body: Body<api::RecoveryWindowSpec>,
) -> Result<Json<api::RecoveryWindow>, AdminError> {
    caller.authorize(&Resource::Bucket(name.clone())).await?;
    let bucket = find(&admin, &name).await?;
    let seconds = body.parse()?.seconds;
    audit::detail(&format_args!("bucket={name} seconds={seconds}"));
    let period = Duration::from_secs(seconds);
    let before = admin.engine.recovery_window(&bucket).await?;
    let period_before = Duration::from_millis(before.own_ms);
    if period < period_before && before.held.objects > 0 {
        let effect = if period.is_zero() {
            "Ending it deletes that".to_owned()
        } else {
            format!("Shortening it to {} deletes what is older", duration_in_words(period))
        };
        confirm(format!(
            "The window of {} holds {}. {effect} for good.",
            duration_in_words(period_before),
            format_size(before.held.bytes)
        ))?;
    }
    admin.engine.set_recovery_window(&bucket, period).await?;
    Ok(Json(describe(name, &admin.engine.recovery_window(&bucket).await?)))
}

async fn list(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::RecoveryWindows>, AdminError> {
    let mut windows = Vec::new();
    for (bucket, window) in admin.engine.recovery_windows().await? {
        let deleted_at = bucket.deleted.as_ref().map(|end| print_time(TimestampMs(end.deleted_ms)));
        let name = bucket.deleted.map_or(bucket.name, |deleted| deleted.name);
        if may_see(&admin, &caller, &name).await? {
            windows.push(api::RecoveryWindow { deleted_at, ..describe(name, &window) });
        }
    }
    if windows.is_empty() {
        caller.authorize(&Resource::Server).await?;
    }
    windows.sort_by(|a, b| a.bucket.cmp(&b.bucket));
    Ok(Json(api::RecoveryWindows { windows }))
}

/// Does an erasure that is authorised already.
pub(crate) async fn erase(admin: &Admin, row: ErasureRow) -> Result<api::Erasure, AdminError> {
    let row = admin.replication.begin_erasure(row).await?;
    let mut erasure = admin.replication.finish_erasure(row).await?;
    add_backups(admin, std::slice::from_mut(&mut erasure)).await?;
    Ok(erasure)
}

/// Backups contain the objects that are small enough to be stored in the metadata.
async fn add_backups(admin: &Admin, erasures: &mut [api::Erasure]) -> Result<(), AdminError> {
    if erasures.is_empty() || admin.backups.status().await?.config.is_none() {
        return Ok(());
    }
    let listed =
        tokio::time::timeout(BACKUPS_WAIT, admin.backups.list()).await.ok().and_then(Result::ok);
    for erasure in erasures {
        let n_earlier = listed
            .as_ref()
            .map(|all| all.backups.iter().filter(|backup| backup.created_at <= erasure.at).count());
        let reason = match n_earlier {
            Some(0) => continue,
            Some(n) => format!(
                "objects of up to 16 KiB in the backups made by {} ({n}), until these expire or you delete them",
                erasure.at
            ),
            None => {
                "objects of up to 16 KiB in earlier backups, whose location can't be listed now"
                    .to_owned()
            }
        };
        erasure.remains.push(api::Remainder { holder: api::Holder::Backups, reason });
    }
    Ok(())
}

async fn create_erasure(
    State(admin): State<Admin>,
    caller: Caller,
    Path(bucket): Path<String>,
    body: Body<api::ErasureSpec>,
) -> Result<Json<api::Erasure>, AdminError> {
    caller.authorize(&Resource::Bucket(bucket.clone())).await?;
    let api::ErasureSpec { key, prefix, only_deleted } = body.parse()?;
    let name = BucketName::new(&bucket).map_err(|error| AdminError::invalid(error.to_string()))?;
    let is_key = key.is_some();
    let prefix =
        key.xor(prefix).ok_or_else(|| AdminError::invalid("give either a key or a prefix"))?;
    if is_key || !prefix.is_empty() {
        ObjectKey::new(&prefix).map_err(|error| AdminError::invalid(error.to_string()))?;
    }
    confirm(format!(
        "This erases the deleted and overwritten versions of {bucket}/{prefix} for good, here and on all replicas."
    ))?;
    let row = ErasureRow { bucket, prefix, is_key, only_deleted, ..ErasureRow::default() };
    let warning = if only_deleted { None } else { what_stays(&admin, &name, &row).await? };
    let mut erasure = erase(&admin, row.clone()).await?;
    erasure.warnings.extend(warning);
    admin.sharing.history.erasure.erase_copies_under(&row.bucket, &row.prefix).await.map_err(
        |error| {
            AdminError::unavailable(format!(
                "rewritten copies of shared tables may remain: {error}"
            ))
        },
    )?;
    Ok(Json(erasure))
}

/// A warning if the bucket still has versions that an erasure names.
async fn what_stays(
    admin: &Admin,
    name: &BucketName,
    row: &ErasureRow,
) -> Result<Option<Warning>, AdminError> {
    let bucket = match admin.engine.bucket(name).await {
        Err(lakeport_object::Error::NoSuchBucket { .. }) => return Ok(None),
        found => found?,
    };
    let first = ListVersions {
        bucket: &bucket,
        prefix: row.prefix.clone(),
        delimiter: String::new(),
        key_marker: String::new(),
        version_marker: String::new(),
        max_keys: 1,
    };
    let page = admin.engine.list_versions(&first).await?;
    Ok(page.versions.iter().any(|version| row.covers(&version.key)).then(|| {
        let text = "current and noncurrent versions there are not erased: to be rid of them, delete them and erase again";
        Warning::new(Advice::NotErased, text)
    }))
}

async fn list_erasures(
    State(admin): State<Admin>,
    caller: Caller,
) -> Result<Json<api::Erasures>, AdminError> {
    let mut erasures = Vec::new();
    for erasure in admin.replication.erasures().await? {
        if may_change(&caller, &erasure.bucket).await? {
            erasures.push(erasure);
        }
    }
    if erasures.is_empty() {
        caller.authorize(&Resource::Server).await?;
    }
    add_backups(&admin, &mut erasures).await?;
    Ok(Json(api::Erasures { erasures }))
}
