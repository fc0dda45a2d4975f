//! Dates, times and timestamps as people and programs write them.

use super::{n_digits, split_digits};
use chrono::format::{Item, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{Datelike, NaiveDate, NaiveTime, Timelike};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub(crate) const DAY_MICROS: i64 = 86_400_000_000;
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// How `01/02/2024` is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum DateOrder {
    DayFirst,
    MonthFirst,
}

/// A date or timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moment {
    /// Since 1970: in UTC if it has a zone, and otherwise as its clock shows.
    pub(crate) micros: i64,
    pub(crate) has_time: bool,
    pub(crate) has_zone: bool,
    /// Whether it had digits below microseconds, which tables do not store.
    pub(crate) is_truncated: bool,
}

impl DateOrder {
    pub(super) const BOTH: [Self; 2] = [Self::DayFirst, Self::MonthFirst];
}

/// Parses a date with an optional time. `formats` are the user's; with any of them, and without an `order`, forms that depend on
/// the order of day and month are not recognised by themselves.
pub(crate) fn parse(text: &str, order: Option<DateOrder>, formats: &[String]) -> Option<Moment> {
    let given = formats.iter().find_map(|format| with_format(text, format));
    given.or_else(|| {
        let (date, rest) = date(text, order.filter(|_| formats.is_empty()))?;
        with_time(date, rest)
    })
}

/// Checks a pattern of `--date-format`.
pub fn parse_format(format: &str) -> Result<String, String> {
    let is_valid = StrftimeItems::new(format).all(|item| item != Item::Error);
    let has_any = |specifiers: &[&str]| specifiers.iter().any(|one| format.contains(one));
    if is_valid && has_any(&["%Y", "%y", "%F", "%D"]) && !has_any(&["%Z", "%s"]) {
        Ok(format.to_owned())
    } else {
        Err("expected a strftime pattern with a year and without %Z or %s, such as '%d/%m/%Y'"
            .to_owned())
    }
}

fn with_format(text: &str, format: &str) -> Option<Moment> {
    // As in Python, `.%f` is a fraction. chrono would read `.5` as five nanoseconds.
    let format: Cow<'_, str> =
        if format.contains(".%f") { format.replace(".%f", "%.f").into() } else { format.into() };
    let mut parsed = Parsed::new();
    let rest = parse_and_remainder(&mut parsed, text, StrftimeItems::new(&format)).ok()?;
    // `%Y` also accepts a year of two digits.
    if parsed.year().is_some_and(|year| year < 1000) {
        return None;
    }
    if parsed.hour_mod_12().is_none() {
        return with_time(parsed.to_naive_date().ok()?, rest);
    }
    let offset = parsed.offset().unwrap_or(0);
    let local = parsed.to_naive_datetime_with_offset(offset).ok()?;
    let offset = i64::from(offset) + zone(rest)?;
    Some(Moment {
        micros: local.and_utc().timestamp_micros() - offset * 1_000_000,
        has_time: true,
        has_zone: parsed.offset().is_some() || format.ends_with('Z') || !rest.trim().is_empty(),
        is_truncated: !local.nanosecond().is_multiple_of(1_000),
    })
}

/// Splits off a leading number of one or two digits.
#[inline]
fn small(text: &str) -> Option<(u32, &str)> {
    match *text.as_bytes() {
        [b'0'..=b'9', b'0'..=b'9', b'0'..=b'9', ..] => None,
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9', ..] => {
            Some((u32::from((tens - b'0') * 10 + (ones - b'0')), &text[2..]))
        }
        [ones @ b'0'..=b'9', ..] => Some((u32::from(ones - b'0'), &text[1..])),
        _ => None,
    }
}

/// Splits off a leading number of two digits.
#[inline]
fn two_digits(text: &str) -> Option<(u32, &str)> {
    small(text).filter(|(_, rest)| text.len() - rest.len() == 2)
}

/// Splits off a leading number of four digits.
fn year(text: &str) -> Option<(i32, &str)> {
    let (number, rest) = split_digits(text);
    let digits: [u8; 4] = number.as_bytes().try_into().ok()?;
    Some((digits.iter().fold(0, |sum, digit| sum * 10 + i32::from(digit - b'0')), rest))
}

/// Returns what follows the ASCII character with which `text` must start.
fn after(text: &str, separator: u8) -> Option<&str> {
    text.get(1..).filter(|_| text.as_bytes().first() == Some(&separator))
}

/// Whether a number is a year rather than part of a code. 9999 stands for "never".
fn is_likely(year: i32) -> bool {
    matches!(year, 1000..=2999 | 9999)
}

/// For a date that starts with two different numbers, whether it may have each order of [`DateOrder::BOTH`].
pub(super) fn possible_orders(text: &str) -> Option<[bool; 2]> {
    let (first, rest) = small(text)?;
    let separator = rest.chars().next().filter(|c| matches!(c, '-' | '/' | '.'))?;
    let (second, rest) = small(rest.strip_prefix(separator)?)?;
    let (year, _) = year(rest.strip_prefix(separator)?)?;
    let exists = |month, day| NaiveDate::from_ymd_opt(year, month, day).is_some();
    (first != second && is_likely(year)).then(|| [exists(second, first), exists(first, second)])
}

/// Splits off an English month name, full or abbreviated.
fn month_name(text: &str) -> Option<(u32, &str)> {
    let (name, rest) = text.split_at(text.bytes().take_while(u8::is_ascii_alphabetic).count());
    let is_it = |month: &str| {
        let is_short = name.len() == 3 || name.eq_ignore_ascii_case("sept");
        let start = month.get(..name.len()).filter(|_| is_short);
        start.unwrap_or(month).eq_ignore_ascii_case(name)
    };
    let (number, _) = (1..).zip(MONTHS).find(|(_, month)| is_it(month))?;
    Some((number, rest.strip_prefix('.').unwrap_or(rest)))
}

fn date(text: &str, order: Option<DateOrder>) -> Option<(NaiveDate, &str)> {
    let separator = *text.as_bytes().get(n_digits(text.as_bytes()))?;
    let (year, month, day, rest) = if let Some((year, rest)) = year(text) {
        let (month, rest) = small(rest.strip_prefix(['-', '/', '.'])?)?;
        let (day, rest) = small(after(rest, separator)?)?;
        // 2024.1.5 is a version number, and 5551-2-3 a code.
        if text.len() - rest.len() < 10 && (separator == b'.' || !is_likely(year)) {
            return None;
        }
        (year, month, day, rest)
    } else if let Some((first, rest)) = small(text) {
        let rest = rest.strip_prefix(['-', '/', '.', ' '])?;
        let (month, day, rest) = match (month_name(rest), small(rest)) {
            (Some((month, rest)), _) => (month, first, rest),
            (_, Some((second, rest))) => match (separator, order?) {
                (b' ', _) => return None,
                (b'.', _) | (_, DateOrder::DayFirst) => (second, first, rest),
                (_, DateOrder::MonthFirst) => (first, second, rest),
            },
            _ => return None,
        };
        let (year, rest) = year(after(rest, separator)?)?;
        (Some(year).filter(|year| is_likely(*year))?, month, day, rest)
    } else {
        let (month, rest) = month_name(text)?;
        let (day, rest) = small(rest.strip_prefix(' ')?.trim_start())?;
        let (year, rest) = year(rest.strip_prefix(',').unwrap_or(rest).strip_prefix(' ')?)?;
        (year, month, day, rest)
    };
    Some((NaiveDate::from_ymd_opt(year, month, day)?, rest))
}

/// A date, and what follows it in the value.
fn with_time(date: NaiveDate, rest: &str) -> Option<Moment> {
    let midnight = date.and_time(NaiveTime::MIN).and_utc().timestamp_micros();
    let mut moment = Moment {
        micros: midnight,
        has_time: !rest.is_empty(),
        has_zone: false,
        is_truncated: false,
    };
    if moment.has_time {
        let rest = rest.strip_prefix(['T', ' ', ','])?.trim_start();
        let (micros, is_truncated, rest) = clock(rest)?;
        moment.micros += micros - zone(rest)? * 1_000_000;
        moment.has_zone = !rest.trim().is_empty();
        moment.is_truncated = is_truncated;
    }
    (0..=9_999).contains(&date.year()).then_some(moment)
}

/// A time of day in microseconds, and whether digits below them were dropped.
pub(super) fn time_of_day(text: &str) -> Option<(i64, bool)> {
    let (micros, is_truncated, rest) = clock(text)?;
    (rest.is_empty() && micros < DAY_MICROS).then_some((micros, is_truncated))
}

/// Splits off `H:MM[:SS[.fraction]] [AM|PM]`.
fn clock(text: &str) -> Option<(i64, bool, &str)> {
    let (mut hour, rest) = small(text)?;
    let (minute, mut rest) = two_digits(rest.strip_prefix(':')?)?;
    let mut second = 0;
    let mut fraction = "";
    if let Some(more) = rest.strip_prefix(':') {
        (second, rest) = two_digits(more)?;
        if let Some(more) = rest.strip_prefix(['.', ',']) {
            (fraction, rest) = Some(split_digits(more)).filter(|(digits, _)| !digits.is_empty())?;
        }
    }
    if let Some((half, more)) = rest.trim_start().split_at_checked(2)
        && (half.eq_ignore_ascii_case("am") || half.eq_ignore_ascii_case("pm"))
    {
        let is_afternoon = half.starts_with(['p', 'P']);
        hour =
            Some(hour).filter(|hour| (1..=12).contains(hour))? % 12 + 12 * u32::from(is_afternoon);
        rest = more;
    }
    let (kept, dropped) = fraction.split_at(fraction.len().min(6));
    let units = kept.bytes().zip([100_000_i64, 10_000, 1_000, 100, 10, 1]);
    let micros: i64 = units.map(|(digit, unit)| i64::from(digit - b'0') * unit).sum();
    let seconds = i64::from(hour * 3_600 + minute * 60 + second);
    let is_truncated = dropped.bytes().any(|digit| digit != b'0');
    // A leap second becomes the first second of the next minute.
    let is_valid = hour < 24 && minute < 60 && second <= 60;
    is_valid.then_some((seconds * 1_000_000 + micros, is_truncated, rest))
}

/// The offset from UTC in seconds of `Z`, `UTC`, `+01`, `+0100` or `+01:00`. It is 0 without a zone.
fn zone(text: &str) -> Option<i64> {
    let text = text.trim_start();
    let mut names = ["Z", "UTC", "GMT"].iter();
    let text = names.find_map(|name| text.strip_prefix(name)).unwrap_or(text);
    if text.is_empty() {
        return Some(0);
    }
    let offset = text.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match offset.split_at_checked(2)? {
        (hours, "") => (hours, "00"),
        (hours, rest) => (hours, rest.strip_prefix(':').unwrap_or(rest)),
    };
    let number = |text: &str, limit: i64| {
        let (number, rest) = two_digits(text)?;
        Some(i64::from(number)).filter(|number| rest.is_empty() && *number < limit)
    };
    let seconds = number(hours, 24)? * 3_600 + number(minutes, 60)? * 60;
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

/// The patterns of `--date-format` that read a value whose day and month, or century, are in doubt.
pub(super) fn fitting_formats(text: &str) -> Vec<&'static str> {
    const FORMATS: [&str; 11] = [
        "%d/%m/%Y", "%m/%d/%Y", "%d-%m-%Y", "%m-%d-%Y", "%d/%m/%y", "%m/%d/%y", "%d-%m-%y",
        "%m-%d-%y", "%d.%m.%y", "%d-%b-%y", "%d %b %y",
    ];
    // 1.2.10 is a version number.
    if small(text).is_none_or(|(_, rest)| rest.starts_with('.') && text.len() < 8) {
        return Vec::new();
    }
    let has_full_year = DateOrder::BOTH.map(|order| date(text, Some(order)).is_some());
    let formats = FORMATS.into_iter();
    let formats = formats.filter(|format| format.contains('Y') == has_full_year.contains(&true));
    formats.filter(|format| with_format(text, format).is_some()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use chrono::DateTime;

    fn rendered(moment: Option<Moment>) -> String {
        let moment = moment.and_then(|moment| DateTime::from_timestamp_micros(moment.micros));
        moment.map_or_else(String::new, |moment| moment.naive_utc().to_string())
    }

    #[test]
    fn recognised_forms() {
        let day = "2024-03-05 00:00:00";
        for (text, expected) in [
            ("2024-03-05", day),
            ("2024/3/5", day),
            ("05.03.2024", day),
            ("3/5/2024", day),
            ("5 Mar 2024", day),
            ("05-MAR-2024", day),
            ("March 5, 2024", day),
            ("2024-03-05T10:00", "2024-03-05 10:00:00"),
            ("2024-03-05 10:00:00+00", "2024-03-05 10:00:00"),
            ("2024-03-05 10:00:00 UTC", "2024-03-05 10:00:00"),
            ("2024-03-05 10:00:00.25 -0130", "2024-03-05 11:30:00.250"),
            ("2024-03-05T00:00:00+01:00", "2024-03-04 23:00:00"),
            ("3/5/2024 12:05 AM", "2024-03-05 00:05:00"),
            ("3/5/2024, 1:05:09\u{202f}PM", "2024-03-05 13:05:09"),
            ("2024-02-30", ""),
            ("2024.1.5", ""),
            ("3/5/24", ""),
            ("2024-03-05 24:00", ""),
            ("2024-03-05 13:00 PM", ""),
            ("2024-03-05 10:00:00 CET", ""),
            ("2024-03-05 10:00-11:00 h", ""),
            ("Marc 5, 2024", ""),
            ("größe äöü", ""),
        ] {
            let found = parse(text, Some(DateOrder::MonthFirst), &[]);
            assert_eq!(rendered(found), expected, "{text}");
        }
    }

    #[test]
    fn given_formats() {
        for (text, format, expected) in [
            ("05/03/24", "%d/%m/%y", "2024-03-05 00:00:00"),
            ("05/03/2024 10:00", "%d/%m/%Y", "2024-03-05 10:00:00"),
            ("20240305", "%Y%m%d", "2024-03-05 00:00:00"),
            ("2024-03-05", "%d/%m/%Y", "2024-03-05 00:00:00"),
            ("5.3.2024 1.2.3.5", "%d.%m.%Y %H.%M.%S.%f", "2024-03-05 01:02:03.500"),
            ("05/03/24", "%d/%m/%Y", ""),
            // The other order is not tried behind the user's back.
            ("12/25/2024", "%d/%m/%Y", ""),
        ] {
            let found = parse(text, Some(DateOrder::MonthFirst), &[format.to_owned()]);
            assert_eq!(rendered(found), expected, "{text}");
        }
        assert_eq!(fitting_formats("1/2/2024"), ["%d/%m/%Y", "%m/%d/%Y"]);
        assert_eq!(fitting_formats("12/25/24"), ["%m/%d/%y"]);
        assert!(fitting_formats("1.2.10").is_empty());
        assert!(parse_format("DD/MM/YYYY").is_err());
    }
}
