use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a duration: use a number and a unit, such as 90d, 24h, 30m or 45s")]
pub struct ParseDurationError(pub String);

/// 1,000 years, which keeps sums with dates in range.
const DURATION_MAX: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// Parses `90d`, `24h`, `30m`, `45s`, `2w` and sums of them (`1h30m`). Zero is refused.
///
/// `humantime`'s other forms are refused: callers count whole seconds, and its `1M` is a month of 30.44 days.
pub fn parse_duration(text: &str) -> Result<Duration, ParseDurationError> {
    let trimmed = text.trim();
    let has_known_units = trimmed.chars().all(|c| c.is_ascii_digit() || "smhdw".contains(c))
        && !trimmed.contains("ms");
    match humantime::parse_duration(trimmed) {
        Ok(duration) if has_known_units && !duration.is_zero() && duration <= DURATION_MAX => {
            Ok(duration)
        }
        _ => Err(ParseDurationError(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, expected_s: Option<u64>) {
        assert_eq!(parse_duration(text).ok().map(|d| d.as_secs()), expected_s, "{text}");
    }

    #[test]
    fn durations() {
        check("90d", Some(90 * 86_400));
        check("24h", Some(86_400));
        check("30m", Some(1_800));
        check("1h30m", Some(5_400));
        check("2w", Some(14 * 86_400));
        for bad in ["", "0s", "d", "5", "-1d", "1y", "99999999999999999999d", "1.5h", "400000d"] {
            check(bad, None);
        }
    }

    #[test]
    fn units_may_repeat_in_any_order() {
        check(" 1s1w0d1s\n", Some(604_802));
        check("007m", Some(420));
        check("365000d", Some(365_000 * 86_400));
    }

    #[test]
    fn other_forms_of_humantime_are_refused() {
        for text in ["0", "500ms", "1000ms", "1M", "1 0s", "1h 30m", "2days"] {
            assert!(humantime::parse_duration(text).is_ok(), "{text}");
            check(text, None);
        }
    }
}
