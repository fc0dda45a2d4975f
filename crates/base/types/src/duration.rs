use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a duration: use a number and a unit, such as 90d, 24h, 30m or 45s")]
pub struct ParseDurationError(pub String);

/// Parses `90d`, `24h`, `30m`, `45s`, `2w` and sums of them (`1h30m`). Zero is refused.
pub fn parse_duration(text: &str) -> Result<Duration, ParseDurationError> {
    let fail = || ParseDurationError(text.to_owned());
    let mut total: u64 = 0;
    let mut number: Option<u64> = None;
    for c in text.trim().chars() {
        if let Some(digit) = c.to_digit(10) {
            let next =
                number.unwrap_or(0).checked_mul(10).and_then(|n| n.checked_add(digit.into()));
            number = Some(next.ok_or_else(fail)?);
            continue;
        }
        let unit_s: u64 = match c {
            's' => 1,
            'm' => 60,
            'h' => 3_600,
            'd' => 86_400,
            'w' => 604_800,
            _ => return Err(fail()),
        };
        let part = number.take().and_then(|n| n.checked_mul(unit_s)).ok_or_else(fail)?;
        total = total.checked_add(part).ok_or_else(fail)?;
    }
    // 1,000 years: nothing beyond it is meant, and it keeps sums with dates in range.
    const MAX_S: u64 = 1_000 * 365 * 86_400;
    if number.is_some() || total == 0 || total > MAX_S {
        return Err(fail());
    }
    Ok(Duration::from_secs(total))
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
}
