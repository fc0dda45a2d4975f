//! Times in records. They have a fixed width, so that they sort as text.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The last moment of the year 9999.
const MS_MAX: u64 = 253_402_300_799_999;

/// `2026-01-25T23:52:59.123Z`.
pub(crate) fn print(ms: u64) -> String {
    let ms = ms.min(MS_MAX);
    let at = OffsetDateTime::from_unix_timestamp((ms / 1_000).cast_signed());
    let at = at.unwrap_or(OffsetDateTime::UNIX_EPOCH);
    let (year, month, day) = at.to_calendar_date();
    let (hour, minute, second) = at.to_hms();
    let month = u8::from(month);
    let ms = ms % 1_000;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{ms:03}Z")
}

/// Milliseconds since the epoch of an RFC 3339 time; 0 for an earlier one.
pub(crate) fn parse(text: &str) -> Option<u64> {
    let at = OffsetDateTime::parse(text, &Rfc3339).ok()?;
    Some(u64::try_from(at.unix_timestamp_nanos() / 1_000_000).unwrap_or(0))
}

/// `2026-01-25`.
pub(crate) fn date(ms: u64) -> String {
    let mut text = print(ms);
    text.truncate("2026-01-25".len());
    text
}

/// The start of a day in UTC.
pub(crate) fn parse_date(text: &str) -> Option<u64> {
    parse(&format!("{text}T00:00:00Z"))
}

pub(crate) fn millis(duration: std::time::Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn round_trip() {
        assert_eq!(print(1_795_132_800_007), "2026-11-20T00:00:00.007Z");
        assert_eq!(print(u64::MAX), "9999-12-31T23:59:59.999Z");
        assert_eq!(parse("2026-11-20T01:00:00.007+01:00"), Some(1_795_132_800_007));
        assert_eq!(parse("soon"), None);
    }
}
