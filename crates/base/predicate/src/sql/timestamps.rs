//! Timestamp literals in the queries of views.

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// Trino accepts no larger offset from UTC.
const OFFSET_HOURS_MAX: i8 = 14;

/// A timestamp in a form that all engines read alike, and whether it has a time zone.
pub fn timestamp(text: &str) -> Option<(String, bool)> {
    let (date, rest) = text.split_once([' ', 'T']).unwrap_or((text, "00:00:00"));
    let end =
        rest.find(|c: char| !c.is_ascii_digit() && c != ':' && c != '.').unwrap_or(rest.len());
    let (clock, zone) = match (&rest[..end], rest[end..].trim_start_matches(' ')) {
        (clock, "UTC" | "Z") => (clock, "+00:00"),
        (clock, zone) if zone.is_empty() || zone.starts_with(['+', '-']) => (clock, zone),
        _ => return None,
    };
    let offset = if zone.is_empty() { "Z" } else { zone };
    let parsed = OffsetDateTime::parse(&format!("{date}T{clock}{offset}"), &Rfc3339).ok()?;
    let is_plain = clock.len() <= "00:00:00.000000".len()
        && !clock.contains(":60")
        && parsed.offset().whole_hours().abs() <= OFFSET_HOURS_MAX;
    is_plain.then(|| (format!("{date} {clock}{zone}"), !zone.is_empty()))
}

/// In Spark the keyword, and not the text, decides whether a literal is an instant.
pub(super) fn check_timestamp_keyword(text: &str, is_instant: bool) -> Result<(), String> {
    match timestamp(text) {
        Some((_, has_zone)) if has_zone == is_instant => Ok(()),
        _ => Err(format!(
            "the timestamp '{text}' depends on the session's time zone or has an unsupported form; write \
             TIMESTAMP '2026-01-31 12:00:00+00:00', or TIMESTAMP_NTZ '2026-01-31 12:00:00' for a column without a zone"
        )),
    }
}
