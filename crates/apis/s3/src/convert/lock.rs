//! Retention and legal holds, as headers and documents write them.

use super::{from_timestamp, timestamp};
use crate::headers::{joined, parse_date, set};
use http::HeaderMap;
use lakeport_object::{LegalHold, ObjectLock, RetentionMode};
use lakeport_types::TimestampMs;
use s3s::dto::TimestampFormat;
use s3s::{S3Result, s3_error};

pub(crate) const MODE: &str = "x-amz-object-lock-mode";
pub(crate) const UNTIL: &str = "x-amz-object-lock-retain-until-date";
pub(crate) const LEGAL_HOLD: &str = "x-amz-object-lock-legal-hold";

pub(crate) fn parse_mode(text: &str) -> Option<RetentionMode> {
    RetentionMode::from_str_name(text).filter(|mode| *mode != RetentionMode::NoRetention)
}

pub(crate) fn mode_name(mode: RetentionMode) -> Option<&'static str> {
    (mode != RetentionMode::NoRetention).then(|| mode.as_str_name())
}

pub(crate) fn parse_hold(text: &str) -> Option<LegalHold> {
    match text {
        "ON" => Some(LegalHold::On),
        "OFF" => Some(LegalHold::Off),
        _ => None,
    }
}

pub(crate) fn hold_name(hold: LegalHold) -> Option<&'static str> {
    match hold {
        LegalHold::On => Some("ON"),
        LegalHold::Off => Some("OFF"),
        LegalHold::Unset => None,
    }
}

/// The end of a retention as ISO 8601.
pub(crate) fn until_text(lock: &ObjectLock) -> Option<String> {
    mode_name(lock.mode())?;
    let mut text = Vec::new();
    timestamp(TimestampMs(lock.retain_until_ms))
        .format(TimestampFormat::DateTime, &mut text)
        .ok()?;
    String::from_utf8(text).ok()
}

/// The lock that a new object asks for.
pub(crate) fn of_write(headers: &HeaderMap) -> S3Result<Option<ObjectLock>> {
    let mut lock = ObjectLock::default();
    match [MODE, UNTIL].map(|name| joined(headers, name)) {
        [None, None] => {}
        [Some(mode), Some(until)] => {
            let mode = parse_mode(&mode).ok_or_else(|| {
                s3_error!(InvalidArgument, "{MODE} must be GOVERNANCE or COMPLIANCE.")
            })?;
            let until = parse_date(&until)
                .ok_or_else(|| s3_error!(InvalidArgument, "{UNTIL} must be a time in ISO 8601."))?;
            lock.set_mode(mode);
            lock.retain_until_ms = from_timestamp(&until.into()).0;
        }
        _ => {
            return Err(s3_error!(InvalidArgument, "{MODE} and {UNTIL} must both be supplied."));
        }
    }
    if let Some(hold) = joined(headers, LEGAL_HOLD) {
        lock.set_legal_hold(
            parse_hold(&hold)
                .ok_or_else(|| s3_error!(InvalidArgument, "{LEGAL_HOLD} must be ON or OFF."))?,
        );
    }
    Ok(Some(lock).filter(|lock| *lock != ObjectLock::default()))
}

pub(crate) fn set_retention(headers: &mut HeaderMap, lock: &ObjectLock) {
    set(headers, MODE, mode_name(lock.mode()));
    set(headers, UNTIL, until_text(lock).as_deref());
}
