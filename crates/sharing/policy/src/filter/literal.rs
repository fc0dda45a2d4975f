//! The value of a literal in a comparison with a column.

use super::source_type::SourceType;
use arrow::array::{Array, ArrayRef, Int64Array, Scalar, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, TimeUnit};
use lakeport_table_read::delta_schema::{Field, Kind, LocalTimes, arrow_type};
use lakeport_table_read::low_level::{Literal as Written, LiteralType, ParsedValue, ValueKind};
use std::cmp::Ordering;
use std::sync::Arc;

const DAY_MICROS: i64 = 86_400_000_000;
/// Digits of a second that timestamps have.
const FRACTION_DIGITS: usize = 6;

/// A value of a column that is not null.
#[derive(Clone, Copy, Debug)]
pub(super) enum Cell<'a> {
    /// A boolean, an integer, the digits of a decimal, days or microseconds.
    Whole(i128),
    Float(f64),
    Text(&'a str),
}

/// A value that equals no other one, unlike floats and padded strings.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Key<'a> {
    Whole(i128),
    Text(&'a str),
}

/// A literal in the units of its column.
#[derive(Clone, Debug)]
pub(super) struct Literal {
    value: Value,
    /// Whether it lies between its value and the next one of the column's type, as 2.5 does for an integer.
    pub(super) has_remainder: bool,
}

#[derive(Clone, Debug)]
enum Value {
    Whole(i128),
    Float(f64),
    Text(String),
    /// A text without trailing spaces, for a column in which they do not count.
    Unpadded(String),
}

impl Cell<'_> {
    /// Orders two values of one type. As in Spark and DuckDB, NaN equals itself and is greater than any number.
    pub(super) fn order(self, other: Cell<'_>) -> Option<Ordering> {
        match (self, other) {
            (Self::Whole(a), Cell::Whole(b)) => Some(a.cmp(&b)),
            (Self::Float(a), Cell::Float(b)) => {
                Some(a.partial_cmp(&b).unwrap_or(a.is_nan().cmp(&b.is_nan())))
            }
            (Self::Text(a), Cell::Text(b)) => Some(a.cmp(b)),
            _ => None,
        }
    }
}

/// The type of a column whose values can be compared.
pub(super) fn comparable(field: &Field) -> Result<DataType, String> {
    let name = &field.name;
    if field.is_collated {
        return Err(format!(
            "column '{name}' has a collation, so it can only be tested with IS NULL"
        ));
    }
    let kind = match &field.kind {
        Kind::Primitive(kind) => arrow_type(kind, LocalTimes::Kept),
        _ => None,
    };
    kind.filter(|kind| !matches!(kind, DataType::Binary | DataType::Null))
        .ok_or_else(|| format!("column '{name}' has a type that can only be tested with IS NULL"))
}

impl Literal {
    /// Returns it as a value of a column's type, if Arrow's kernels compare that as [`Self::order_of`] does.
    pub(super) fn scalar(&self, kind: &DataType) -> Option<Scalar<ArrayRef>> {
        let is_whole = kind.is_signed_integer()
            || matches!(kind, DataType::Date32 | DataType::Timestamp(TimeUnit::Microsecond, _));
        let value: ArrayRef = match &self.value {
            _ if self.has_remainder => return None,
            Value::Text(text) if matches!(kind, DataType::Utf8 | DataType::Utf8View) => {
                Arc::new(StringArray::from(vec![text.as_str()]))
            }
            Value::Whole(value) if is_whole => {
                Arc::new(Int64Array::from(vec![i64::try_from(*value).ok()?]))
            }
            _ => return None,
        };
        // A number outside of the type's range becomes null.
        cast(&value, kind).ok().filter(|value| value.is_valid(0)).map(Scalar::new)
    }

    /// The only value that can equal it, if there is at most one.
    pub(super) fn key(&self) -> Option<Key<'_>> {
        match &self.value {
            Value::Whole(value) => Some(Key::Whole(*value)),
            Value::Text(text) => Some(Key::Text(text)),
            Value::Float(_) | Value::Unpadded(_) => None,
        }
    }

    /// `None` for NULL.
    pub(super) fn new(written: &Written, field: &Field) -> Result<Option<Self>, String> {
        use DataType as D;
        use LiteralType as W;
        let kind = comparable(field)?;
        let text = written.text.as_str();
        let source = SourceType::of(field);
        let whole = |value: i64| Self::exactly(Value::Whole(value.into()));
        let literal = match (&kind, written.written_as) {
            (_, W::Null) => return Ok(None),
            (D::Boolean, W::Bool) => Some(whole((text == "true").into())),
            (D::Int8 | D::Int16 | D::Int32 | D::Int64, W::Number) => scaled(text, 0),
            (D::Decimal128(_, scale), W::Number) => scaled(text, *scale),
            (D::Float32 | D::Float64, W::Number | W::Double) => float(text, kind == D::Float32),
            (D::Utf8, W::Quoted) => string(text, source).map(Self::exactly),
            (D::Date32, W::Quoted | W::Date) => days(text).map(whole),
            (D::Timestamp(_, zone), W::Quoted | W::Timestamp) => {
                micros(text, zone.is_some()).map(whole)
            }
            (D::Timestamp(..), W::Date) => days(text).map(|days| whole(days * DAY_MICROS)),
            _ => None,
        };
        let unfit = || {
            format!(
                "column '{}' must be compared with {}",
                field.name,
                source.map_or(expected(&kind), SourceType::expected)
            )
        };
        literal.map(Some).ok_or_else(unfit)
    }

    fn exactly(value: Value) -> Self {
        Self { value, has_remainder: false }
    }

    pub(super) fn cell(&self) -> Cell<'_> {
        match &self.value {
            Value::Whole(value) => Cell::Whole(*value),
            Value::Float(value) => Cell::Float(*value),
            Value::Text(value) | Value::Unpadded(value) => Cell::Text(value),
        }
    }

    /// Compares a value of the column with this literal.
    pub(super) fn order_of(&self, cell: Cell<'_>) -> Option<Ordering> {
        let cell = match (&self.value, cell) {
            (Value::Unpadded(_), Cell::Text(text)) => Cell::Text(text.trim_end_matches(' ')),
            _ => cell,
        };
        match cell.order(self.cell())? {
            Ordering::Equal if self.has_remainder => Some(Ordering::Less),
            order => Some(order),
        }
    }
}

fn expected(kind: &DataType) -> &'static str {
    match kind {
        DataType::Boolean => "TRUE or FALSE",
        DataType::Utf8 => "a string in single quotes",
        DataType::Date32 => "a date such as '2026-01-31'",
        DataType::Timestamp(_, Some(_)) => {
            "a time such as '2026-01-31 12:00:00' (UTC) or '2026-01-31T12:00:00+01:00', in microseconds at most"
        }
        DataType::Timestamp(_, None) => {
            "a time without a zone such as '2026-01-31 12:00:00', in microseconds at most"
        }
        DataType::Float32 => {
            "a number that a 32-bit float holds exactly, such as 0.5: SQL engines round others differently"
        }
        DataType::Float64 => "a number without quotes",
        _ => "a number of at most 38 digits, without quotes or an exponent",
    }
}

fn string(text: &str, source: Option<SourceType>) -> Option<Value> {
    match source {
        None => Some(Value::Text(text.to_owned())),
        Some(padded @ SourceType::Char) => padded.canonical(text).map(Value::Unpadded),
        Some(source) => source.canonical(text).map(Value::Text),
    }
}

/// A decimal number times ten to the power of `scale`, rounded down.
fn scaled(text: &str, scale: i8) -> Option<Literal> {
    let ParsedValue::Decimal(digits, written_scale) = ValueKind::Decimal.parse(text)? else {
        return None;
    };
    let shift = i64::from(scale) - i64::from(written_scale);
    let factor = 10_i128.checked_pow(shift.unsigned_abs().try_into().ok()?)?;
    let (value, has_remainder) = if shift >= 0 {
        (digits.checked_mul(factor)?, false)
    } else {
        (digits.div_euclid(factor), digits % factor != 0)
    };
    Some(Literal { value: Value::Whole(value), has_remainder })
}

fn float(text: &str, is_single: bool) -> Option<Literal> {
    let value = text.parse::<f64>().ok().filter(|value| value.is_finite())?;
    let is_exact = !is_single || f64::from(text.parse::<f32>().ok()?).total_cmp(&value).is_eq();
    is_exact.then_some(Literal::exactly(Value::Float(value)))
}

fn days(text: &str) -> Option<i64> {
    match ValueKind::Date.parse(text)? {
        ParsedValue::Date(days) => Some(days.into()),
        _ => None,
    }
}

fn micros(text: &str, has_zone: bool) -> Option<i64> {
    let fraction = text.split_once(['.', ',']).map_or("", |(_, rest)| rest);
    if fraction.bytes().take_while(u8::is_ascii_digit).count() > FRACTION_DIGITS {
        return None;
    }
    let zoned = ValueKind::Timestamp.parse(text);
    if zoned.is_some() && !has_zone {
        return None;
    }
    match zoned.or_else(|| ValueKind::TimestampNtz.parse(text)) {
        Some(ParsedValue::Timestamp(micros)) => Some(micros),
        _ => Some(days(text)? * DAY_MICROS),
    }
}
