//! Parsers for the values of the core's settings. Each error is a message for the operator.

use crate::OLDEST_FEATURE_LEVEL;
use lakeport_types::parse_duration;
use std::time::Duration;

/// `on` or `off`.
pub fn switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected on or off".to_owned()),
    }
}

/// When buckets are spread over index groups without an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RangeMode {
    /// Never.
    Off,
    /// By size and load. New tables get a range only in a bucket that was split before.
    OnDemand,
    /// By size and load, and for every new table.
    On,
}

/// `off`, `on-demand` or `on`.
pub fn range_mode(text: &str) -> Result<RangeMode, String> {
    match text {
        "off" => Ok(RangeMode::Off),
        "on-demand" => Ok(RangeMode::OnDemand),
        "on" => Ok(RangeMode::On),
        _ => Err("expected on, on-demand or off".to_owned()),
    }
}

/// A duration such as `1d12h`, from `min` to `max`.
pub fn duration(text: &str, min: &str, max: &str) -> Result<Duration, String> {
    within(text, min, max)?.ok_or_else(|| format!("expected a duration between {min} and {max}"))
}

/// As [`duration`], or `None` for `off`.
pub fn duration_or_off(text: &str, min: &str, max: &str) -> Result<Option<Duration>, String> {
    if text == "off" {
        return Ok(None);
    }
    let out_of_range = || format!("expected off, or a duration between {min} and {max}");
    within(text, min, max)?.ok_or_else(out_of_range).map(Some)
}

fn within(text: &str, min: &str, max: &str) -> Result<Option<Duration>, String> {
    let parse = |text| parse_duration(text).map_err(|error| error.to_string());
    let value = parse(text)?;
    Ok((parse(min)?..=parse(max)?).contains(&value).then_some(value))
}

/// A feature level at which this version can run, or `None` for `off`.
pub(crate) fn held_level(text: &str) -> Result<Option<u32>, String> {
    if text == "off" {
        return Ok(None);
    }
    match text.parse() {
        Ok(level) if level >= OLDEST_FEATURE_LEVEL => Ok(Some(level)),
        _ => Err(format!(
            "expected off, or feature level {OLDEST_FEATURE_LEVEL} or higher: only the previous release can be rolled \
             back to"
        )),
    }
}

/// A limit on a number of things; `0` is unlimited.
pub fn count(text: &str) -> Result<u64, String> {
    let count = text.trim().parse::<u32>().map(u64::from);
    count.map_err(|_| "expected a whole number, or 0 for no limit".to_owned())
}

/// How objects are encrypted if neither the request nor the bucket specifies it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DefaultEncryption {
    /// They are not.
    #[default]
    Off,
    /// SSE-S3.
    S3,
    /// SSE-KMS with the master key of this name.
    Kms(String),
}

/// `off`, `sse-s3` or `sse-kms:KEY`.
///
/// # Errors
/// Any other text.
pub fn default_encryption(text: &str) -> Result<DefaultEncryption, String> {
    match (text, text.strip_prefix("sse-kms:")) {
        ("off", _) => Ok(DefaultEncryption::Off),
        ("sse-s3", _) => Ok(DefaultEncryption::S3),
        (_, Some(key)) if !key.is_empty() => Ok(DefaultEncryption::Kms(key.to_owned())),
        _ => Err("expected off, sse-s3 or sse-kms:KEY".to_owned()),
    }
}

/// Seconds in the largest unit that is exact, as [`duration_or_off`] reads them.
pub fn interval_text(secs: u64) -> String {
    let units = [(86_400, 'd'), (3_600, 'h'), (60, 'm')];
    match units.iter().find(|(unit, _)| secs.is_multiple_of(*unit)) {
        _ if secs == 0 => "off".to_owned(),
        Some((unit, letter)) => format!("{}{letter}", secs / unit),
        None => format!("{secs}s"),
    }
}
