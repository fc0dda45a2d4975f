//! The value of `--expires`: a duration, a date or a time.

use chrono::{DateTime, NaiveDate, SecondsFormat};
use lakeport_types::parse_duration;

/// As the API takes it. The server compares a time with its own clock.
pub(crate) fn parse_expiry(text: &str) -> Result<String, &'static str> {
    // Whether an empty value means the default is for the command to say.
    if text.is_empty() || parse_duration(text).is_ok() {
        return Ok(text.to_owned());
    }
    let text = text.trim();
    // Only as it is printed: 27-06-30 could be another day.
    let date = text.parse::<NaiveDate>().ok().filter(|date| date.to_string() == text);
    let time = date.map_or_else(|| text.to_owned(), |date| format!("{date}T23:59:59Z"));
    match DateTime::parse_from_rfc3339(&time) {
        Ok(time) => Ok(time.to_rfc3339_opts(SecondsFormat::Secs, true)),
        Err(_) => {
            Err("expected a duration (90d, 24h, 30m), a date (2030-06-30) or a time with its \
                       zone (2030-06-30T17:00:00+02:00)")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_the_last_valid_day() {
        assert_eq!(parse_expiry("2030-06-30").unwrap(), "2030-06-30T23:59:59Z");
        for same in ["90d", "2030-06-30T17:00:00+02:00"] {
            assert_eq!(parse_expiry(same).unwrap(), same);
        }
        for bad in ["2030-02-30", "30-06-30", "06/07/2030", "2030-06-30T17:00:00", "2030", "0s"] {
            assert!(parse_expiry(bad).is_err(), "{bad}");
        }
    }
}
