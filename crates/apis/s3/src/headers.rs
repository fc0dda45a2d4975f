//! Rewrites the headers of an authenticated request into the strict forms that `s3s` parses.
//!
//! `s3s` rejects non-ASCII text, all date formats but one, and conditions and ranges that RFC 9110
//! tells a server to ignore.

use crate::convert::meta::{self, ObjectHeaders};
use http::header::{
    AsHeaderName, EXPIRES, IF_MATCH, IF_MODIFIED_SINCE, IF_NONE_MATCH, IF_UNMODIFIED_SINCE, RANGE,
};
use http::{HeaderMap, HeaderName, HeaderValue};
use percent_encoding::{CONTROLS, utf8_percent_encode};
use s3s::dto::{Timestamp, TimestampFormat};
use std::borrow::Cow;
use time::format_description::well_known::{Iso8601, Rfc2822};
use time::{OffsetDateTime, UtcOffset};

pub(crate) static COPY_SOURCE: HeaderName = HeaderName::from_static("x-amz-copy-source");
const EPOCH: &str = "Thu, 01 Jan 1970 00:00:00 GMT";

/// A header value as text: UTF-8, or else Latin-1, which Python and Node.js send.
fn text(value: &HeaderValue) -> Cow<'_, str> {
    let bytes = value.as_bytes();
    std::str::from_utf8(bytes)
        .map_or_else(|_| Cow::Owned(bytes.iter().copied().map(char::from).collect()), Cow::Borrowed)
}

/// All values of a header, joined by commas.
pub(crate) fn joined(headers: &HeaderMap, name: impl AsHeaderName) -> Option<String> {
    let mut values = headers.get_all(name).iter().map(text);
    let mut all = values.next()?.trim().to_owned();
    for value in values {
        all.push(',');
        all.push_str(value.trim());
    }
    Some(all)
}

/// Sets a header, if there is a value that a header can have.
pub(crate) fn set(headers: &mut HeaderMap, name: &'static str, value: Option<&str>) {
    if let Some(value) = value.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok()) {
        headers.insert(name, value);
    }
}

/// Normalises `headers`, and takes out the ones that are stored with an object.
pub(crate) fn normalize(headers: &mut HeaderMap) -> ObjectHeaders {
    rewrite(headers, EXPIRES, |value| Some(expires(value)));
    rewrite(headers, RANGE, range);
    for name in [IF_MODIFIED_SINCE, IF_UNMODIFIED_SINCE] {
        rewrite(headers, name, http_date);
    }
    for name in [IF_MATCH, IF_NONE_MATCH] {
        rewrite(headers, name, |value| Some(entity_tags(value)));
    }
    if headers.contains_key(&COPY_SOURCE) {
        normalize_copy(headers);
    }
    let tagging = const { HeaderName::from_static("x-amz-tagging") };
    rewrite(headers, tagging, |value| Some(ascii(value)));

    let names: Vec<HeaderName> =
        headers.keys().filter(|name| meta::is_stored(name.as_str())).cloned().collect();
    let mut stored = Vec::with_capacity(names.len());
    for name in names {
        let value = joined(headers, &name).unwrap_or_default();
        headers.remove(&name);
        stored.push((name, value));
    }
    ObjectHeaders(stored)
}

fn normalize_copy(headers: &mut HeaderMap) {
    let name = HeaderName::from_static;
    // A repeated source stays repeated, and is refused.
    if headers.get_all(&COPY_SOURCE).iter().count() == 1 {
        rewrite(headers, COPY_SOURCE.clone(), |value| Some(ascii(value)));
    }
    for header in ["x-amz-copy-source-if-match", "x-amz-copy-source-if-none-match"] {
        rewrite(headers, name(header), |value| Some(entity_tags(value)));
    }
    // An invalid date stays and is refused: ignoring it would make the copy unconditional.
    for header in ["x-amz-copy-source-if-modified-since", "x-amz-copy-source-if-unmodified-since"] {
        rewrite(headers, name(header), |value| http_date(value).or_else(|| Some(ascii(value))));
    }
}

/// Replaces a header that is not empty by what `change` returns, or removes it for `None`.
fn rewrite(headers: &mut HeaderMap, name: HeaderName, change: impl Fn(&str) -> Option<String>) {
    let Some(value) = joined(headers, &name).filter(|value| !value.is_empty()) else {
        return;
    };
    match change(&value).and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok()) {
        Some(value) => headers.insert(name, value),
        None => headers.remove(name),
    };
}

fn ascii(text: &str) -> String {
    utf8_percent_encode(text, CONTROLS).to_string()
}

/// Adds the quotes that some clients leave out.
fn entity_tags(text: &str) -> String {
    if text == "*" || text.contains('"') { ascii(text) } else { format!("\"{}\"", ascii(text)) }
}

/// One byte range. Several ranges, other units and invalid syntax select the whole object.
fn range(text: &str) -> Option<String> {
    let (unit, ends) = text.split_once('=')?;
    let (first, last) = ends.split_once('-')?;
    if !unit.trim().eq_ignore_ascii_case("bytes") {
        return None;
    }
    let number = |text: &str| {
        let is_number = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
        is_number.then(|| text.parse().unwrap_or(i64::MAX))
    };
    match (first.trim(), last.trim()) {
        ("", last) => Some(format!("bytes=-{}", number(last)?)),
        (first, "") => Some(format!("bytes={}-", number(first)?)),
        (first, last) => {
            let first = number(first)?;
            let last = number(last)?;
            (first <= last).then(|| format!("bytes={first}-{last}"))
        }
    }
}

/// Parses the three date formats of HTTP, RFC 2822 and ISO 8601.
pub(crate) fn parse_date(text: &str) -> Option<OffsetDateTime> {
    // Old browsers append "; length=N".
    let text = text.split(';').next()?.trim().replace(" UTC", " GMT");
    let date = OffsetDateTime::parse(&text, &Rfc2822)
        .or_else(|_| OffsetDateTime::parse(&text, &Iso8601::PARSING))
        .or_else(|_| {
            time::PrimitiveDateTime::parse(&text, &Iso8601::PARSING).map(|at| at.assume_utc())
        })
        .or_else(|_| {
            time::Date::parse(&text, &Iso8601::PARSING).map(|day| day.midnight().assume_utc())
        })
        .ok()
        .or_else(|| httpdate::parse_http_date(&text).ok().map(Into::into))?;
    date.checked_to_offset(UtcOffset::UTC).filter(|date| date.year() > 0)
}

fn http_date(text: &str) -> Option<String> {
    format_date(&parse_date(text)?.into())
}

/// A time in the preferred format of HTTP.
pub(crate) fn format_date(at: &Timestamp) -> Option<String> {
    let mut out = Vec::new();
    at.format(TimestampFormat::HttpDate, &mut out).ok()?;
    String::from_utf8(out).ok()
}

/// An `Expires` value as an HTTP date. Anything else, such as `0`, means "already expired" (RFC 9111)
/// and becomes the epoch, because minio-go can't read an object whose `Expires` is not a date.
pub(crate) fn expires(text: &str) -> String {
    http_date(text).unwrap_or_else(|| EPOCH.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates() {
        for text in [
            "Sun, 06 Nov 1994 08:49:37 GMT",
            "Sun, 6 Nov 1994 08:49:37 GMT",
            "Sun, 06 Nov 1994 08:49:37 UTC",
            "Sun, 06 Nov 1994 09:49:37 +0100",
            "Sunday, 06-Nov-94 08:49:37 GMT",
            "Sun Nov  6 08:49:37 1994",
            "1994-11-06T08:49:37Z",
            "1994-11-06T08:49:37",
            "1994-11-06T03:49:37.250-05:00",
            "19941106T084937Z",
        ] {
            assert_eq!(expires(text), "Sun, 06 Nov 1994 08:49:37 GMT", "{text}");
        }
        assert_eq!(expires("1994-11-06"), "Sun, 06 Nov 1994 00:00:00 GMT");
        for text in ["0", "-1", "never", "9999-12-31T23:59:59-05:00"] {
            assert_eq!(expires(text), EPOCH, "{text}");
        }
    }

    #[test]
    fn ranges() {
        for (text, expected) in [
            ("Bytes = 1 - 2", Some("bytes=1-2")),
            ("bytes=-3", Some("bytes=-3")),
            ("bytes=0-18446744073709551615", Some("bytes=0-9223372036854775807")),
            ("bytes=0-1,4-5", None),
            ("bytes=3-1", None),
            ("bytes=-", None),
            ("items=0-1", None),
        ] {
            assert_eq!(range(text).as_deref(), expected, "{text}");
        }
    }
}
