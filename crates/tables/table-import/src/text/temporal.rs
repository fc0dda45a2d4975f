//! Dates, times and timestamps as people and programs write them.

use super::{n_digits, split_digits};
use chrono::format::{Item, Parsed, StrftimeItems, parse_and_remainder};
use chrono::{Datelike, NaiveDate, Timelike};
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
    /// Whether its zone is not UTC.
    pub(crate) has_offset: bool,
    /// Whether it had digits below microseconds, which tables do not store.
    pub(crate) is_truncated: bool,
}

impl DateOrder {
    pub(super) const BOTH: [Self; 2] = [Self::DayFirst, Self::MonthFirst];
}

/// Parses a date with an optional time. `formats` are the user's; with any of them, and without an `order`, forms that depend on
/// the order of day and month are not recognised by themselves.
#[inline(always)]
pub(crate) fn parse(text: &str, order: Option<DateOrder>, formats: &[String]) -> Option<Moment> {
    if let Some(given) = formats.iter().find_map(|format| with_format(text, format)) {
        let time = text.bytes().skip_while(|byte| *byte != b':');
        let mut offset = time.skip_while(|byte| !matches!(byte, b'+' | b'-'));
        return Some(Moment { has_offset: offset.any(|b| matches!(b, b'1'..=b'9')), ..given });
    }
    parse_iso(text).or_else(|| parse_any(text, order.filter(|_| formats.is_empty())))
}

#[inline(never)]
fn parse_any(text: &str, order: Option<DateOrder>) -> Option<Moment> {
    let (date, rest) = date(text, order)?;
    with_time(date, rest)
}

/// The fast path of [`parse_any`] for `2024-03-05` and `2024-03-05T10:00:00`, whose digits have fixed positions.
pub(super) fn parse_iso(text: &str) -> Option<Moment> {
    let [y0, y1, y2, y3, b'-', m0, m1, b'-', d0, d1, ref time @ ..] = *text.as_bytes() else {
        return None;
    };
    let year = pair(y0, y1)? * 100 + pair(y2, y3)?;
    let date = NaiveDate::from_ymd_opt(year.cast_signed(), pair(m0, m1)?, pair(d0, d1)?)?;
    let [b'T' | b' ', h0, h1, b':', m0, m1, b':', s0, s1, ..] = *time else {
        return time.is_empty().then(|| midnight(date));
    };
    let seconds = seconds_of_day(pair(h0, h1)?, pair(m0, m1)?, pair(s0, s1)?)?;
    let (micros, is_truncated, rest) = fraction(&text["2024-03-05T10:00:00".len()..])?;
    let (offset, has_zone) = match rest {
        "" => (0, false),
        "Z" | "+00" | "+00:00" => (0, true),
        _ => (zone(rest)?, !rest.trim().is_empty()),
    };
    Some(Moment {
        micros: midnight(date).micros + (seconds - offset) * 1_000_000 + micros,
        has_time: true,
        has_zone,
        has_offset: offset != 0,
        is_truncated,
    })
}

/// Returns the number that two digits spell.
#[inline]
fn pair(tens: u8, ones: u8) -> Option<u32> {
    let tens = u32::from(tens.wrapping_sub(b'0'));
    let ones = u32::from(ones.wrapping_sub(b'0'));
    (tens < 10 && ones < 10).then_some(tens * 10 + ones)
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

#[inline(never)]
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
        has_offset: offset != 0,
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

#[inline(always)]
fn midnight(date: NaiveDate) -> Moment {
    Moment {
        micros: i64::from(date.to_epoch_days()) * DAY_MICROS,
        has_time: false,
        has_zone: false,
        has_offset: false,
        is_truncated: false,
    }
}

/// A date, and what follows it in the value.
fn with_time(date: NaiveDate, rest: &str) -> Option<Moment> {
    let mut moment = Moment { has_time: !rest.is_empty(), ..midnight(date) };
    if moment.has_time {
        let rest = rest.strip_prefix(['T', ' ', ','])?.trim_start();
        let (micros, is_truncated, rest) = clock(rest)?;
        let offset = zone(rest)?;
        moment.micros += micros - offset * 1_000_000;
        moment.has_offset = offset != 0;
        moment.has_zone = !rest.trim().is_empty();
        moment.is_truncated = is_truncated;
    }
    (0..=9_999).contains(&date.year()).then_some(moment)
}

/// A time of day in microseconds, and whether digits below them were dropped.
#[inline]
pub(super) fn time_of_day(text: &str) -> Option<(i64, bool)> {
    if !matches!(text.as_bytes(), [_, b':', ..] | [_, _, b':', ..]) {
        return None;
    }
    let (micros, is_truncated, rest) = clock(text)?;
    (rest.is_empty() && micros < DAY_MICROS).then_some((micros, is_truncated))
}

/// Splits off `H:MM[:SS[.fraction]] [AM|PM]`.
fn clock(text: &str) -> Option<(i64, bool, &str)> {
    let (mut hour, rest) = small(text)?;
    let (minute, mut rest) = two_digits(rest.strip_prefix(':')?)?;
    let mut second = 0;
    let mut micros = 0;
    let mut is_truncated = false;
    if let Some(more) = rest.strip_prefix(':') {
        (second, rest) = two_digits(more)?;
        (micros, is_truncated, rest) = fraction(rest)?;
    }
    if let Some((half, more)) = rest.trim_start().split_at_checked(2)
        && (half.eq_ignore_ascii_case("am") || half.eq_ignore_ascii_case("pm"))
    {
        let is_afternoon = half.starts_with(['p', 'P']);
        hour =
            Some(hour).filter(|hour| (1..=12).contains(hour))? % 12 + 12 * u32::from(is_afternoon);
        rest = more;
    }
    Some((seconds_of_day(hour, minute, second)? * 1_000_000 + micros, is_truncated, rest))
}

/// A leap second becomes the first second of the next minute.
#[inline(always)]
fn seconds_of_day(hour: u32, minute: u32, second: u32) -> Option<i64> {
    let is_valid = hour < 24 && minute < 60 && second <= 60;
    is_valid.then_some(i64::from(hour * 3_600 + minute * 60 + second))
}

/// Splits off the fraction of a second, if there is one: its microseconds, and whether digits below them were dropped.
#[inline(always)]
fn fraction(text: &str) -> Option<(i64, bool, &str)> {
    let [b'.' | b',', ..] = text.as_bytes() else {
        return Some((0, false, text));
    };
    let (digits, rest) = split_digits(&text[1..]);
    let (kept, dropped) = digits.split_at(digits.len().min(6));
    let units = kept.bytes().zip([100_000_i64, 10_000, 1_000, 100, 10, 1]);
    let micros = units.map(|(digit, unit)| i64::from(digit - b'0') * unit).sum();
    (!digits.is_empty()).then_some((micros, dropped.bytes().any(|digit| digit != b'0'), rest))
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
    fn the_fast_path_agrees_on_every_edit_of_one_character() {
        let characters = "0269-+:., TZPä".chars().map(String::from);
        for new in characters.chain([String::new()]) {
            for valid in [
                "2024-02-29",
                "0001-01-01 00:00:00",
                "2024-03-05T23:59:60Z",
                "2024-03-05 10:00:00+00:00",
                "1969-12-31 01:02:03.1234567 -0130",
            ] {
                assert!(parse_iso(valid).is_some(), "{valid}");
                for at in 0..=valid.len() {
                    for rest in [&valid[at..], valid.get(at + 1..).unwrap_or_default()] {
                        let text = [&valid[..at], new.as_str(), rest].concat();
                        assert_eq!(parse(&text, None, &[]), parse_any(&text, None), "{text}");
                    }
                }
            }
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
