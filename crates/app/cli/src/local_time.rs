//! Times for people: in the zone of this machine (`TZ`, else `/etc/localtime`).

use chrono::{DateTime, Local, SecondsFormat, TimeZone};
use serde_json::Value;

/// `2026-02-13T10:22:05-06:00` for the RFC 3339 time of an answer. What can't be read stays as it
/// is: it is for people's eyes only.
pub(crate) fn local(at: &str) -> String {
    in_zone(at, &Local)
}

/// The same for an expiry or a last use that may be absent.
pub(crate) fn local_or_never(at: Option<&str>) -> String {
    at.map_or_else(|| "never".to_owned(), local)
}

/// The same for the milliseconds since 1970 that the catalog counts in; empty where there are none.
pub(crate) fn local_ms(ms: &Value) -> String {
    let moment = ms.as_i64().and_then(DateTime::from_timestamp_millis);
    moment.map_or_else(String::new, |moment| local(&moment.to_rfc3339()))
}

fn in_zone<Z: TimeZone>(at: &str, zone: &Z) -> String
where
    Z::Offset: std::fmt::Display,
{
    match DateTime::parse_from_rfc3339(at) {
        Ok(moment) => moment.with_timezone(zone).to_rfc3339_opts(SecondsFormat::Secs, true),
        Err(_) => at.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::{FixedOffset, Utc};

    #[test]
    fn zones() {
        let chicago = FixedOffset::west_opt(6 * 3_600).unwrap();
        assert_eq!(in_zone("2026-02-13T16:22:05Z", &chicago), "2026-02-13T10:22:05-06:00");
        assert_eq!(in_zone("2026-02-13T16:22:05Z", &Utc), "2026-02-13T16:22:05Z");
        assert_eq!(in_zone("soon", &Utc), "soon");
    }

    #[test]
    fn moments_of_the_catalog() {
        assert_eq!(local_ms(&Value::Null), "");
        assert!(local_ms(&1_771_000_000_000_i64.into()).starts_with("2026-02-1"));
    }
}
