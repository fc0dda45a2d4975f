//! Object Lock: the configuration of a bucket, and the retention and legal hold of a version.

use super::buckets::{configure, handle, object_resource, settings};
use crate::access::S3Caller;
use crate::api::Operations;
use crate::convert::{from_timestamp, lock, names, timestamp};
use crate::error::{custom, from_denied, from_engine};
use crate::headers::set;
use crate::xml::Document;
use http::HeaderMap;
use lakeport_gateway::audit::{self, LockChange};
use lakeport_gateway::{Context, Resource};
use lakeport_iam::Action;
use lakeport_object::{
    Error, GetRequest, LegalHold, LockConfiguration, ObjectInfo, ObjectLock, RetentionMode,
    SettingsChange,
};
use lakeport_types::TimestampMs;
use s3s::dto::*;
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};

/// S3's limits of a default retention.
const DAYS_MAX: u32 = 36_500;
const YEARS_MAX: u32 = 100;

pub(crate) async fn get_configuration(
    api: &Operations,
    req: S3Request<GetObjectLockConfigurationInput>,
) -> S3Result<S3Response<GetObjectLockConfigurationOutput>> {
    let stored = settings(api, &req.input.bucket).await?.object_lock.ok_or_else(|| {
        custom(
            "ObjectLockConfigurationNotFoundError",
            404,
            "Object Lock configuration does not exist for this bucket".to_owned(),
        )
    })?;
    let period = |n: u32| i32::try_from(n).ok().filter(|n| *n > 0);
    let rule = lock::mode_name(stored.mode()).map(|mode| ObjectLockRule {
        default_retention: Some(DefaultRetention {
            days: period(stored.days),
            mode: Some(ObjectLockRetentionMode::from_static(mode)),
            years: period(stored.years),
        }),
    });
    let object_lock_enabled = Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED));
    Ok(S3Response::new(GetObjectLockConfigurationOutput {
        object_lock_configuration: Some(ObjectLockConfiguration { object_lock_enabled, rule }),
    }))
}

pub(crate) async fn put_configuration(
    api: &Operations,
    req: S3Request<PutObjectLockConfigurationInput>,
) -> S3Result<S3Response<PutObjectLockConfigurationOutput>> {
    Document::check_elements(
        req.extensions.get(),
        "ObjectLockConfiguration ObjectLockEnabled Rule DefaultRetention Mode Days Years",
    )?;
    let wanted = req.input.object_lock_configuration.unwrap_or_default();
    if wanted.object_lock_enabled.is_none_or(|status| status.as_str() != ObjectLockEnabled::ENABLED)
    {
        return Err(s3_error!(
            MalformedXML,
            "ObjectLockEnabled must be Enabled. Object Lock can't be turned off."
        ));
    }
    let default = wanted
        .rule
        .map(|rule| default_retention(&rule.default_retention.unwrap_or_default()))
        .transpose()?;
    configure(api, &req.input.bucket, SettingsChange::ObjectLock(default.unwrap_or_default()))
        .await?;
    Ok(S3Response::new(PutObjectLockConfigurationOutput::default()))
}

fn default_retention(wanted: &DefaultRetention) -> S3Result<LockConfiguration> {
    let mode = wanted.mode.as_ref().and_then(|mode| lock::parse_mode(mode.as_str()));
    let mode =
        mode.ok_or_else(|| s3_error!(MalformedXML, "Mode must be GOVERNANCE or COMPLIANCE."))?;
    let period = |n: i32, most: u32| {
        let message = || {
            format!("The default retention must be 1 to {DAYS_MAX} days or 1 to {YEARS_MAX} years.")
        };
        u32::try_from(n)
            .ok()
            .filter(|n| (1..=most).contains(n))
            .ok_or_else(|| custom("InvalidRetentionPeriod", 400, message()))
    };
    let (days, years) = match (wanted.days, wanted.years) {
        (Some(days), None) => (period(days, DAYS_MAX)?, 0),
        (None, Some(years)) => (0, period(years, YEARS_MAX)?),
        _ => {
            return Err(s3_error!(MalformedXML, "A default retention has either Days or Years."));
        }
    };
    Ok(LockConfiguration { mode: mode.into(), days, years })
}

async fn read(
    api: &Operations,
    bucket: &str,
    key: &str,
    version: Option<&String>,
) -> S3Result<ObjectLock> {
    settings(api, bucket).await?.object_lock.ok_or_else(|| from_engine(Error::LOCK_NOT_ENABLED))?;
    let bucket = handle(api, bucket).await?;
    let request = GetRequest {
        version_id: names::version(version),
        ..GetRequest::new(&bucket, names::key(key)?)
    };
    Ok(api.engine.head(&request).await.map_err(from_engine)?.info.lock.unwrap_or_default())
}

async fn write(
    api: &Operations,
    bucket: &str,
    key: &str,
    version: Option<&String>,
    lock: ObjectLock,
    bypass: bool,
) -> S3Result<()> {
    let bucket = handle(api, bucket).await?;
    let key = names::key(key)?;
    let version = names::version(version);
    let mut change = LockChange {
        bucket: bucket.name.to_string(),
        bucket_id: bucket.id.0,
        key: key.as_str().to_owned(),
        version_id: version.clone(),
        legal_hold: (lock.legal_hold() != LegalHold::Unset)
            .then(|| lock.legal_hold() == LegalHold::On),
        retention: lock::mode_name(lock.mode()).map(|mode| (mode, lock.retain_until_ms)),
    };
    audit::lock(change.clone());
    audit::before_change().await;
    let set = api.engine.set_object_lock(&bucket, &key, version.as_deref(), lock, bypass);
    change.version_id = Some(set.await.map_err(from_engine)?);
    audit::lock(change);
    Ok(())
}

fn no_lock() -> S3Error {
    custom(
        "NoSuchObjectLockConfiguration",
        404,
        "The specified object does not have a ObjectLock configuration".to_owned(),
    )
}

pub(crate) async fn get_retention(
    api: &Operations,
    req: S3Request<GetObjectRetentionInput>,
) -> S3Result<S3Response<GetObjectRetentionOutput>> {
    let stored =
        read(api, &req.input.bucket, &req.input.key, req.input.version_id.as_ref()).await?;
    let retention = ObjectLockRetention {
        mode: Some(ObjectLockRetentionMode::from_static(
            lock::mode_name(stored.mode()).ok_or_else(no_lock)?,
        )),
        retain_until_date: Some(timestamp(TimestampMs(stored.retain_until_ms))),
    };
    Ok(S3Response::new(GetObjectRetentionOutput { retention: Some(retention) }))
}

/// The retention of a PutObjectRetention. One without mode and date removes it.
pub(crate) fn requested_retention(document: Option<&Document>) -> S3Result<ObjectLock> {
    Document::check_elements(document, "Retention Mode RetainUntilDate")?;
    let wanted: ObjectLockRetention = document.ok_or_else(|| s3_error!(MalformedXML))?.parse()?;
    let mode =
        wanted.mode.as_ref().map(ObjectLockRetentionMode::as_str).filter(|mode| !mode.is_empty());
    match (mode.map(lock::parse_mode), wanted.retain_until_date) {
        (None, None) => Ok(ObjectLock::default()),
        (Some(Some(mode)), Some(until)) => Ok(ObjectLock {
            mode: mode.into(),
            retain_until_ms: from_timestamp(&until).0,
            ..ObjectLock::default()
        }),
        _ => Err(s3_error!(
            MalformedXML,
            "A retention needs the Mode GOVERNANCE or COMPLIANCE, and a RetainUntilDate."
        )),
    }
}

pub(crate) async fn put_retention(
    api: &Operations,
    req: S3Request<PutObjectRetentionInput>,
) -> S3Result<S3Response<PutObjectRetentionOutput>> {
    let s3_caller = S3Caller::of(&req)?;
    let input = &req.input;
    let wanted = requested_retention(req.extensions.get())?;
    check_future(&s3_caller, &wanted)?;
    let object = object_resource(&input.bucket, &input.key);
    let bypass =
        bypasses(api, &s3_caller, input.bypass_governance_retention, &object, &s3_caller.context)
            .await?;
    write(api, &input.bucket, &input.key, input.version_id.as_ref(), wanted, bypass).await?;
    Ok(S3Response::new(PutObjectRetentionOutput::default()))
}

pub(crate) async fn get_hold(
    api: &Operations,
    req: S3Request<GetObjectLegalHoldInput>,
) -> S3Result<S3Response<GetObjectLegalHoldOutput>> {
    let stored =
        read(api, &req.input.bucket, &req.input.key, req.input.version_id.as_ref()).await?;
    let status = ObjectLockLegalHoldStatus::from_static(
        lock::hold_name(stored.legal_hold()).ok_or_else(no_lock)?,
    );
    Ok(S3Response::new(GetObjectLegalHoldOutput {
        legal_hold: Some(ObjectLockLegalHold { status: Some(status) }),
    }))
}

pub(crate) fn requested_hold(document: Option<&Document>) -> S3Result<ObjectLock> {
    let wanted: ObjectLockLegalHold = document.ok_or_else(|| s3_error!(MalformedXML))?.parse()?;
    let hold = wanted.status.and_then(|status| lock::parse_hold(status.as_str()));
    let hold = hold.ok_or_else(|| s3_error!(MalformedXML, "Status must be ON or OFF."))?;
    Ok(ObjectLock { legal_hold: hold.into(), ..ObjectLock::default() })
}

pub(crate) async fn put_hold(
    api: &Operations,
    req: S3Request<PutObjectLegalHoldInput>,
) -> S3Result<S3Response<PutObjectLegalHoldOutput>> {
    let wanted = requested_hold(req.extensions.get())?;
    let input = &req.input;
    write(api, &input.bucket, &input.key, input.version_id.as_ref(), wanted, false).await?;
    Ok(S3Response::new(PutObjectLegalHoldOutput::default()))
}

fn check_future(s3_caller: &S3Caller, wanted: &ObjectLock) -> S3Result<()> {
    if wanted.mode() == RetentionMode::NoRetention || wanted.is_retained(s3_caller.context.now_ms) {
        Ok(())
    } else {
        Err(s3_error!(InvalidArgument, "The retain until date must be in the future."))
    }
}

pub(crate) async fn authorize_new(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &str,
    key: &str,
    wanted: Option<ObjectLock>,
) -> S3Result<()> {
    let Some(wanted) = wanted else {
        return Ok(());
    };
    check_future(s3_caller, &wanted)?;
    let object = object_resource(bucket, key);
    if wanted.mode() != RetentionMode::NoRetention {
        Box::pin(s3_caller.authorize(&api.gateway, Action::PutObjectRetention, &object)).await?;
    }
    if wanted.legal_hold() != LegalHold::Unset {
        Box::pin(s3_caller.authorize(&api.gateway, Action::PutObjectLegalHold, &object)).await?;
    }
    Ok(())
}

/// Whether a request asks to bypass governance retention, and may. One that may not goes on without.
pub(crate) async fn bypasses(
    api: &Operations,
    s3_caller: &S3Caller,
    asks: Option<bool>,
    object: &Resource,
    context: &Context,
) -> S3Result<bool> {
    if asks != Some(true) {
        return Ok(false);
    }
    let allowed = api.gateway.authorize(
        &s3_caller.principal,
        Action::BypassGovernanceRetention,
        object,
        context,
    );
    match Box::pin(allowed).await {
        Err(denied) if denied.is_unavailable => Err(from_denied(denied)),
        decided => Ok(decided.is_ok()),
    }
}

/// Adds the lock of an object to a response, as far as the caller may read it.
pub(crate) async fn show(
    api: &Operations,
    s3_caller: &S3Caller,
    bucket: &str,
    info: &ObjectInfo,
    headers: &mut HeaderMap,
) -> S3Result<()> {
    let Some(stored) = info.lock else {
        return Ok(());
    };
    let object = object_resource(bucket, &info.key);
    let may = |action| s3_caller.may(&api.gateway, action, &object, &s3_caller.context);
    if may(Action::GetObjectRetention).await? {
        lock::set_retention(headers, &stored);
    }
    if may(Action::GetObjectLegalHold).await? {
        set(headers, lock::LEGAL_HOLD, lock::hold_name(stored.legal_hold()));
    }
    Ok(())
}
