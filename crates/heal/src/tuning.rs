//! What operators set while the store runs, as text.

use crate::upkeep::{Shared, Upkeep};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_types::parse_duration;
use std::time::Duration;

/// Below this a lost drive takes months to heal: more likely a unit was forgotten.
const SPEED_MIN: u64 = 1_000_000;

/// Reading everything more often wears drives out and finds nothing new.
const SCRUB_MIN: Duration = Duration::from_secs(86_400);
/// Rot that is found later than this has company.
const SCRUB_MAX: Duration = Duration::from_secs(366 * 86_400);

/// A search asks for the name of every shard; more often than this one would follow the other.
const ORPHANS_MIN: Duration = Duration::from_secs(60);
/// What broken uploads leave would fill the drives.
const ORPHANS_MAX: Duration = Duration::from_secs(30 * 86_400);

/// Reads bytes per second: `0` for no limit, or a number with a unit, such as `100MB`.
pub(crate) fn parse_speed(text: &str) -> Result<u64, String> {
    let text = text.trim();
    if text == "0" {
        return Ok(0);
    }
    let digits = text.find(|c: char| !c.is_ascii_digit());
    let (number, unit) = text.split_at(digits.unwrap_or(text.len()));
    let unit: u64 = match unit.trim() {
        "" | "B" => 1,
        "kB" | "KB" => 1_000,
        "MB" => 1_000_000,
        "GB" => 1_000_000_000,
        "KiB" => 1 << 10,
        "MiB" => 1 << 20,
        "GiB" => 1 << 30,
        _ => 0,
    };
    let speed = number.parse::<u64>().ok().and_then(|n| n.checked_mul(unit));
    speed
        .filter(|speed| *speed >= SPEED_MIN)
        .ok_or_else(|| "expected 0 (no limit) or at least 1MB, such as 100MB".to_owned())
}

/// Reads `on` or `off`.
pub(crate) fn parse_switch(text: &str) -> Result<bool, String> {
    match text {
        "on" => Ok(true),
        "off" => Ok(false),
        _ => Err("expected on or off".to_owned()),
    }
}

/// Reads how often everything is scrubbed; `None` for `off`.
pub(crate) fn parse_scrub(text: &str) -> Result<Option<Duration>, String> {
    if text == "off" {
        return Ok(None);
    }
    let every = parse_duration(text).map_err(|error| error.to_string())?;
    match (SCRUB_MIN..=SCRUB_MAX).contains(&every) {
        true => Ok(Some(every)),
        false => Err("expected off, or a duration between 1d and 366d".to_owned()),
    }
}

/// Reads how often orphans are searched for.
pub(crate) fn parse_orphans(text: &str) -> Result<Duration, String> {
    let every = parse_duration(text).map_err(|error| error.to_string())?;
    match (ORPHANS_MIN..=ORPHANS_MAX).contains(&every) {
        true => Ok(every),
        false => Err("expected a duration between 1m and 30d".to_owned()),
    }
}

/// A setting, if it is set and makes sense.
pub(crate) fn set_value<T>(
    view: &ControlView,
    key: &str,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Option<T> {
    let text = view.setting_value(key).ok().flatten()?;
    parse(&text).ok()
}

impl Shared {
    /// Waits until bytes that were written or read are within the speed that the operator allows.
    pub(crate) async fn keep_pace(&self, bytes: u64) {
        if bytes == 0 {
            return;
        }
        let view = self.metadata.control(Freshness::Confirmed).await.ok();
        let set = view.and_then(|view| set_value(&view, Upkeep::SPEED_SETTING, parse_speed));
        let speed = set.unwrap_or(self.settings.heal_bytes_per_s);
        self.pace.keep(bytes, speed).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn speeds() {
        let check = |text, expected| assert_eq!(parse_speed(text).ok(), expected, "{text}");
        check("0", Some(0));
        check("100MB", Some(100_000_000));
        check("100 MB", Some(100_000_000));
        check("64MiB", Some(64 << 20));
        check("2GB", Some(2_000_000_000));
        check("1500000", Some(1_500_000));
        for bad in [
            "",
            "MB",
            "100",
            "-1",
            "1.5GB",
            "10Mbit",
            "99999999999GB",
            "0MB",
        ] {
            check(bad, None);
        }
    }

    #[test]
    fn intervals_of_scrubs() {
        let days = |n: u64| Duration::from_secs(n * 86_400);
        assert_eq!(parse_scrub("30d"), Ok(Some(days(30))));
        assert_eq!(parse_scrub("off"), Ok(None));
        for bad in ["", "1h", "2000d", "never", "on"] {
            assert!(parse_scrub(bad).is_err(), "{bad}");
        }
        assert_eq!(
            (parse_switch("on"), parse_switch("off")),
            (Ok(true), Ok(false))
        );
        assert!(parse_switch("yes").is_err());
        assert_eq!(parse_orphans("6h"), Ok(Duration::from_secs(21_600)));
        for bad in ["", "off", "59s", "31d"] {
            assert!(parse_orphans(bad).is_err(), "{bad}");
        }
    }
}
