use std::cmp::Ordering;
use time::format_description::well_known::{Iso8601, Rfc3339};
use time::{Date, Month, OffsetDateTime, PrimitiveDateTime};

/// How values of a column are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Bool,
    /// Any integer type.
    Int,
    /// Of 32 bits.
    Single,
    /// Of 64 bits.
    Float,
    String,
    Date,
    /// A moment: only texts that name their zone are read.
    Timestamp,
    /// A time of day somewhere, without a zone.
    TimestampNtz,
    Decimal,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    Bool(bool),
    Int(i64),
    Single(f32),
    Float(f64),
    String(String),
    /// Days since the epoch.
    Date(i32),
    /// Microseconds since the epoch.
    Timestamp(i64),
    /// Digits and how many of them stand behind the point.
    Decimal(i128, u32),
}

/// One day, which is also more than the offset of any time zone.
pub const DAY_MICROS: i64 = 86_400_000_000;
/// The most that truncation to milliseconds removes from a timestamp.
pub const MILLI_REMAINDER: i64 = 999;

impl Kind {
    /// Of a type name of a schema; `None` for what is not compared here.
    pub fn of(type_name: &str) -> Option<Self> {
        Some(match type_name {
            "boolean" => Self::Bool,
            "byte" | "short" | "integer" | "long" => Self::Int,
            "float" => Self::Single,
            "double" => Self::Float,
            "string" => Self::String,
            "date" => Self::Date,
            "timestamp" => Self::Timestamp,
            "timestamp_ntz" => Self::TimestampNtz,
            name if name.starts_with("decimal") => Self::Decimal,
            _ => return None,
        })
    }

    pub fn parse(self, text: &str) -> Option<Value> {
        match self {
            Self::Bool if text.eq_ignore_ascii_case("true") => Some(Value::Bool(true)),
            Self::Bool if text.eq_ignore_ascii_case("false") => Some(Value::Bool(false)),
            Self::Bool => None,
            Self::Int => text.trim().parse().ok().map(Value::Int),
            Self::Single => {
                text.trim().parse().ok().filter(|f: &f32| !f.is_nan()).map(Value::Single)
            }
            Self::Float => text.trim().parse().ok().filter(|f: &f64| !f.is_nan()).map(Value::Float),
            Self::String => Some(Value::String(text.to_owned())),
            Self::Date => date(text.trim()).map(Value::Date),
            Self::Timestamp => timestamp(text.trim()).map(Value::Timestamp),
            Self::TimestampNtz => local_timestamp(text.trim()).map(Value::Timestamp),
            Self::Decimal => decimal(text.trim()),
        }
    }
}

impl Value {
    /// Compares; `None` for what can't be compared surely.
    pub fn compare(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::Int(a), Self::Int(b)) => Some(a.cmp(b)),
            (Self::Float(a), Self::Float(b)) => a.partial_cmp(b),
            (Self::String(a), Self::String(b)) => Some(a.as_bytes().cmp(b.as_bytes())),
            (Self::Date(a), Self::Date(b)) => Some(a.cmp(b)),
            (Self::Timestamp(a), Self::Timestamp(b)) => Some(a.cmp(b)),
            (Self::Decimal(a, x), Self::Decimal(b, y)) => compare_decimals(*a, *x, *b, *y),
            (Self::Int(a), Self::Decimal(b, y)) => compare_decimals((*a).into(), 0, *b, *y),
            (Self::Decimal(..), Self::Int(_)) => other.compare(self).map(Ordering::reverse),
            (Self::Decimal(digits, scale), Self::Float(b)) => {
                let nearest: f64 = format!("{digits}e-{scale}").parse().ok()?;
                nearest.partial_cmp(b)
            }
            _ => None,
        }
    }
}

fn compare_decimals(a: i128, x: u32, b: i128, y: u32) -> Option<Ordering> {
    let scale = x.max(y);
    let a = a.checked_mul(10_i128.checked_pow(scale - x)?)?;
    let b = b.checked_mul(10_i128.checked_pow(scale - y)?)?;
    Some(a.cmp(&b))
}

fn decimal(text: &str) -> Option<Value> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(rest) => (-1, rest),
        None => (1, text.strip_prefix('+').unwrap_or(text)),
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all = format!("{whole}{fraction}");
    if all.is_empty() || all.len() > 38 || !all.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    let number: i128 = all.parse().ok()?;
    Some(Value::Decimal(sign * number, u32::try_from(fraction.len()).ok()?))
}

/// `2026-01-31`, and nothing behind it.
fn date(text: &str) -> Option<i32> {
    let mut parts = text.splitn(3, '-').map(|part| {
        let is_number = !part.is_empty() && part.bytes().all(|b| b.is_ascii_digit());
        is_number.then_some(part)
    });
    let year = parts.next()??;
    let month = parts.next()??;
    let day = parts.next()??;
    if (year.len(), month.len(), day.len()) != (4, 2, 2) {
        return None;
    }
    let month = Month::try_from(month.parse::<u8>().ok()?).ok()?;
    let date = Date::from_calendar_date(year.parse().ok()?, month, day.parse().ok()?).ok()?;
    let epoch = OffsetDateTime::UNIX_EPOCH.date();
    Some(date.to_julian_day() - epoch.to_julian_day())
}

/// A parsed timestamp. Years have four digits, so days can be added without overflow.
#[derive(Clone, Copy, Debug)]
pub struct Instant {
    /// Since the epoch, rounded down; as if in UTC when it has no zone.
    pub micros: i64,
    pub has_nanos: bool,
    pub has_zone: bool,
}

impl Instant {
    /// ISO 8601 with `T` or a space, with or without a zone.
    pub fn parse(text: &str) -> Option<Self> {
        let text = text.replacen(' ', "T", 1);
        let zoned = |time: OffsetDateTime| (time, true);
        let local = |time: OffsetDateTime| (time, false);
        // RFC 3339 first: its parser reads fractions exactly.
        let (time, has_zone) = OffsetDateTime::parse(&text, &Rfc3339)
            .map(zoned)
            .or_else(|_| OffsetDateTime::parse(&format!("{text}Z"), &Rfc3339).map(local))
            .or_else(|_| OffsetDateTime::parse(&text, &Iso8601::PARSING).map(zoned))
            .or_else(|_| {
                PrimitiveDateTime::parse(&text, &Iso8601::PARSING).map(|t| local(t.assume_utc()))
            })
            .ok()?;
        let nanos = time.unix_timestamp_nanos();
        Some(Self {
            micros: i64::try_from(nanos.div_euclid(1_000)).ok()?,
            has_nanos: nanos % 1_000 != 0,
            has_zone,
        })
    }
}

/// With a zone. Without one, writer and reader may mean different moments.
fn timestamp(text: &str) -> Option<i64> {
    Instant::parse(text).and_then(|instant| instant.has_zone.then_some(instant.micros))
}

/// Without a zone, or with the `Z` that some writers add.
fn local_timestamp(text: &str) -> Option<i64> {
    let instant = Instant::parse(text.strip_suffix('Z').unwrap_or(text))?;
    (!instant.has_zone).then_some(instant.micros)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn values_of_every_kind() {
        let check = |kind: Kind, text: &str, expected: Option<Value>| {
            assert_eq!(kind.parse(text), expected, "{kind:?} {text}");
        };
        check(Kind::Bool, "True", Some(Value::Bool(true)));
        check(Kind::Int, "-5", Some(Value::Int(-5)));
        check(Kind::Int, "5.5", None);
        check(Kind::Float, "NaN", None);
        check(Kind::Date, "1970-01-02", Some(Value::Date(1)));
        check(Kind::Date, "1969-12-31", Some(Value::Date(-1)));
        for bad in [
            "tomorrow",
            "1970-01-02T03:04:05",
            "1970-1-2",
            "1970-02-30",
            "-1970-01-02",
            "1970-01-02-",
        ] {
            check(Kind::Date, bad, None);
        }
        let second = Some(Value::Timestamp(1_000_000));
        for same in [
            "1970-01-01T00:00:01Z",
            "1970-01-01 00:00:01Z",
            "1970-01-01T01:00:01+01:00",
            "1970-01-01T00:00:01.000Z",
        ] {
            check(Kind::Timestamp, same, second.clone());
        }
        // Nobody knows the zone: nothing may be left out because of it.
        check(Kind::Timestamp, "1970-01-01 00:00:01", None);
        check(Kind::Timestamp, "1970-01-01", None);
        for same in [
            "1970-01-01 00:00:01",
            "1970-01-01T00:00:01",
            "1970-01-01 00:00:01.000000",
            "1970-01-01T00:00:01Z",
        ] {
            check(Kind::TimestampNtz, same, second.clone());
        }
        check(Kind::TimestampNtz, "1970-01-01T00:00:01+01:00", None);
        check(Kind::Decimal, "-1.50", Some(Value::Decimal(-150, 2)));
        check(Kind::Decimal, "1e5", None);
    }

    #[test]
    fn numbers_of_different_kinds_are_compared_by_value() {
        let decimal = |text| Kind::Decimal.parse(text).unwrap();
        let half = decimal("2.5");
        assert_eq!(Value::Int(2).compare(&half), Some(Ordering::Less));
        assert_eq!(Value::Int(3).compare(&half), Some(Ordering::Greater));
        assert_eq!(decimal("2.50").compare(&half), Some(Ordering::Equal));
        assert_eq!(half.compare(&Value::Float(2.6)), Some(Ordering::Less));
        let large = Value::Decimal(i128::MAX, 0);
        let small = Value::Decimal(1, 38);
        assert_eq!(large.compare(&small), None);
    }

    proptest! {
        #[test]
        fn never_panics(text in ".{0,60}") {
            for kind in [Kind::Bool, Kind::Int, Kind::Float, Kind::String, Kind::Date, Kind::Timestamp, Kind::TimestampNtz, Kind::Decimal] {
                if let Some(value) = kind.parse(&text) {
                    prop_assert_eq!(value.compare(&value), Some(Ordering::Equal));
                }
            }
        }
    }
}
