//! The values that a client may mean by a literal.

use super::value::{DAY_MICROS, Instant, MILLI_REMAINDER};
use super::{Kind, Value, ValueType};

#[derive(Clone, Debug, PartialEq)]
pub struct Literal {
    /// Without quotes. A number keeps its type suffix.
    pub text: String,
    pub written_as: LiteralType,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LiteralType {
    /// An SQL string, which takes the type of the column.
    Quoted,
    /// An exact SQL number.
    Number,
    /// An SQL number with an exponent or the suffix `D`.
    Double,
    /// `TRUE` or `FALSE`, in lower case.
    Bool,
    Null,
    /// SQL's `DATE '…'`.
    Date,
    /// SQL's `TIMESTAMP '…'`.
    Timestamp,
    /// Of a JSON hint, whose column is cast to the same type.
    Json(ValueType),
    /// `current_recipient('NAME')` in a filter. The text is the name.
    Property,
    /// `current_recipient_claim('NAME')` in a filter.
    Claim,
    /// `current_date` in a filter. The text is the number of days to add.
    CurrentDate,
}

/// A closed range that contains the value the client compares with.
#[derive(Clone, Debug, PartialEq)]
pub struct LiteralRange {
    pub low: Value,
    pub high: Value,
}

impl LiteralRange {
    fn exactly(value: Value) -> Self {
        Self { low: value.clone(), high: value }
    }

    fn floats(low: f64, high: f64) -> Self {
        Self { low: Value::Float(low), high: Value::Float(high) }
    }

    fn timestamps(low: i64, high: i64) -> Self {
        Self { low: Value::Timestamp(low), high: Value::Timestamp(high) }
    }
}

impl Literal {
    pub fn new(text: impl Into<String>, written_as: LiteralType) -> Self {
        let text = text.into();
        Self { text, written_as }
    }

    /// Its range in a comparison with a column of this kind. `None` when it can't be read, or when the client converts
    /// the column in a way that changes its order: the string '05' is less than '1', but greater as a number.
    pub fn range(&self, column: Kind) -> Option<LiteralRange> {
        use LiteralType::{Bool, Date, Double, Json, Number, Quoted, Timestamp};
        use ValueType as V;
        let text = match self.written_as {
            Number | Double => self.text.trim_end_matches(char::is_alphabetic),
            _ => self.text.as_str(),
        };
        let exactly = |kind: Kind| kind.parse(text).map(LiteralRange::exactly);
        match (column, self.written_as) {
            (Kind::Bool, Quoted | Bool | Json(V::Bool))
            | (Kind::Int, Quoted | Json(V::Int | V::Long))
            | (Kind::String, Quoted | Json(V::String))
            | (Kind::Date, Quoted | Date | Json(V::Date))
            | (Kind::Float, Quoted | Number | Double | Json(V::Double))
            | (Kind::Decimal, Number) => exactly(column),
            (Kind::Int, Number) => exactly(Kind::Int).or_else(|| exactly(Kind::Decimal)),
            (Kind::Single, Quoted | Number | Double | Json(V::Float | V::Double)) => {
                // Engines compare in 32 or in 64 bits, and 0.1 differs between them.
                let single = f64::from(float::<f32>(text)?);
                let double = float::<f64>(text)?;
                Some(LiteralRange::floats(single.min(double), single.max(double)))
            }
            (Kind::Float, Json(V::Float)) => {
                // Every double that the cast rounds to this float.
                let single = float::<f32>(text)?;
                let low = single.next_down();
                let high = single.next_up();
                Some(LiteralRange::floats(low.into(), high.into()))
            }
            // Spark compares a decimal with a string as doubles.
            (Kind::Decimal, Quoted) => {
                let double = float::<f64>(text)?;
                let low = double.next_down();
                let high = double.next_up();
                Some(LiteralRange::floats(low, high))
            }
            (
                Kind::Timestamp | Kind::TimestampNtz,
                Quoted | Date | Timestamp | Json(V::Date | V::Timestamp),
            ) => self.timestamp_range(column == Kind::Timestamp),
            _ => None,
        }
    }

    fn timestamp_range(&self, column_has_zone: bool) -> Option<LiteralRange> {
        let text = self.text.trim();
        let (mut low, mut high, has_zone) = match Kind::Date.parse(text) {
            // Midnight, or the whole day where the column is cast to a date.
            Some(Value::Date(days)) => {
                let midnight = i64::from(days) * DAY_MICROS;
                (midnight, midnight + DAY_MICROS, false)
            }
            _ if self.written_as == LiteralType::Json(ValueType::Date) => return None,
            _ => {
                let instant = Instant::parse(text)?;
                let high = instant.micros + i64::from(instant.has_nanos);
                (instant.micros, high, instant.has_zone)
            }
        };
        // The Spark connector truncates JSON literals to milliseconds, toward 1970.
        if self.written_as == LiteralType::Json(ValueType::Timestamp) && low % 1_000 == 0 {
            high += MILLI_REMAINDER;
            if low <= 0 {
                low -= MILLI_REMAINDER;
            }
        }
        // One side is converted with the session's time zone, which the server does not know.
        if has_zone != column_has_zone {
            low -= DAY_MICROS;
            high += DAY_MICROS;
        }
        Some(LiteralRange::timestamps(low, high))
    }
}

/// Engines disagree about comparisons with NaN, so it is not read.
fn float<T: std::str::FromStr + Into<f64> + Copy>(text: &str) -> Option<T> {
    let parsed: T = text.trim().parse().ok()?;
    (!parsed.into().is_nan()).then_some(parsed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use LiteralType::{Bool, Date, Double, Json, Number, Quoted, Timestamp};

    fn range(column: Kind, text: &str, written_as: LiteralType) -> Option<LiteralRange> {
        Literal::new(text, written_as).range(column)
    }

    #[test]
    fn timestamps_cover_truncation_and_unknown_zones() {
        let json = Json(ValueType::Timestamp);
        let zoned = Kind::Timestamp;
        let local = Kind::TimestampNtz;
        let day = DAY_MICROS;
        for (column, text, written_as, low, high) in [
            (zoned, "1970-01-01T00:00:00.123Z", json, 123_000, 123_999),
            (zoned, "1970-01-01T00:00:00Z", json, -999, 999),
            (zoned, "1969-12-31T23:59:59.999Z", json, -1_999, -1),
            (zoned, "1970-01-01T00:00:00.000007Z", json, 7, 7),
            (zoned, "1970-01-01T00:00:00.0000075Z", Quoted, 7, 8),
            (zoned, "1970-01-01 01:00:00+01:00", Timestamp, 0, 0),
            (zoned, "1970-01-01 00:00:00", Timestamp, -day, day),
            (zoned, "1970-01-01", Json(ValueType::Date), -day, 2 * day),
            (local, "1970-01-01 00:00:00", Quoted, 0, 0),
            (local, "1970-01-01T00:00:00Z", Quoted, -day, day),
            (local, "1970-01-01", Date, 0, day),
        ] {
            let expected = Some(LiteralRange::timestamps(low, high));
            assert_eq!(range(column, text, written_as), expected, "{text}");
        }
    }

    #[test]
    fn conversions_that_change_the_order_have_no_range() {
        for (column, text, written_as) in [
            (Kind::String, "1", Number),
            (Kind::String, "1", Json(ValueType::Int)),
            (Kind::String, "true", Bool),
            (Kind::String, "2026-01-01", Date),
            (Kind::Int, "1", Json(ValueType::String)),
            (Kind::Int, "2.5", Quoted),
            (Kind::Int, "1e3", Double),
            (Kind::Float, "1", Json(ValueType::Int)),
            (Kind::Float, "NaN", Json(ValueType::Double)),
            (Kind::Single, "NaN", Json(ValueType::Float)),
            (Kind::Decimal, "1", Json(ValueType::Long)),
        ] {
            assert_eq!(range(column, text, written_as), None, "{column:?} {text}");
        }
    }

    #[test]
    fn type_suffixes_are_ignored_and_null_has_no_range() {
        let one = LiteralRange::exactly(Value::Int(1));
        assert_eq!(range(Kind::Int, "1L", Number), Some(one));
        let half = LiteralRange::floats(0.5, 0.5);
        assert_eq!(range(Kind::Float, "5E-1D", Double), Some(half));
        assert_eq!(range(Kind::String, "", LiteralType::Null), None);
    }

    #[test]
    fn a_float_column_is_compared_in_both_widths() {
        let expected = LiteralRange::floats(0.1, f64::from(0.1_f32));
        assert_eq!(range(Kind::Single, "0.1", Number), Some(expected));
    }
}
