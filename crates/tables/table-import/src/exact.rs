//! Converts the values that a table already has. Unlike the text of a file, they are never guessed
//! at, rounded or read as null.

use super::columns::{Kind, UUID_BYTES};
use super::problem::printable;
use arrow::array::{Array, ArrayRef, AsArray, FixedSizeBinaryArray, StringArray};
use arrow::compute::{can_cast_types, cast};
use arrow::datatypes::{DataType, Float32Type, Float64Type};
use arrow::error::ArrowError;
use arrow::util::display::array_value_to_string;
use std::sync::Arc;
use uuid::Uuid;

/// Digits of a second that times have.
const FRACTION_DIGITS: usize = 6;

/// The error names the first value that would change.
pub(super) fn convert(values: &ArrayRef, from: &Kind, to: &Kind) -> Result<ArrayRef, String> {
    let failed = |error: ArrowError| error.to_string();
    let values = cast(values, &from.data_type()).map_err(failed)?;
    let route = if is_cast(from, to) { by_cast } else { by_text };
    let (converted, changed) = route(&values, from, to).map_err(failed)?;
    let Some(row) = changed else {
        return Ok(converted);
    };
    let value = array_value_to_string(&values, row).map_err(failed)?;
    Err(format!("the table has the value '{}', which {to} cannot hold exactly", printable(&value)))
}

/// Other casts would read a number as days, or round it.
fn is_cast(from: &Kind, to: &Kind) -> bool {
    use Kind as K;
    let is_related = match (from, to) {
        (K::Float | K::Double, K::Float | K::Double)
        | (K::Fixed(_) | K::Binary | K::Uuid, K::Binary | K::Uuid)
        | (
            K::Date | K::Timestamp | K::LocalTimestamp,
            K::Date | K::Timestamp | K::LocalTimestamp,
        ) => true,
        (K::Boolean, other) | (other, K::Boolean) => other.is_number(),
        _ => false,
    };
    is_related && can_cast_types(&from.data_type(), &to.data_type())
}

/// The converted values, and the first row whose value changed.
type Checked = Result<(ArrayRef, Option<usize>), ArrowError>;

fn by_cast(values: &ArrayRef, from: &Kind, to: &Kind) -> Checked {
    let converted = cast(values, &to.data_type())?;
    let back = cast(&converted, &from.data_type())?;
    if back.as_ref() == values.as_ref() {
        return Ok((converted, None));
    }
    // A NaN may come back with other bits.
    let is_nan = |row| array_value_to_string(&converted, row).is_ok_and(|text| text == "NaN");
    let differs = |row| back.slice(row, 1).as_ref() != values.slice(row, 1).as_ref();
    let changed = (0..values.len()).find(|row| differs(*row) && !is_nan(*row));
    Ok((converted, changed))
}

fn by_text(values: &ArrayRef, from: &Kind, to: &Kind) -> Checked {
    let mut before = texts(values, from)?;
    if to.is_number() {
        before = before.iter().map(|text| text.map(shortest)).collect();
    }
    let converted: ArrayRef = match to {
        Kind::Uuid => {
            let all = before.iter().map(|text| Some(Uuid::try_parse(text?).ok()?.into_bytes()));
            Arc::new(FixedSizeBinaryArray::try_from_sparse_iter_with_size(all, UUID_BYTES)?)
        }
        _ => cast(&before, &to.data_type())?,
    };
    let after = texts(&converted, to)?;
    let is_kept = |row| after.is_valid(row) && is_same(before.value(row), after.value(row), to);
    Ok((converted, (0..values.len()).find(|row| values.is_valid(*row) && !is_kept(*row))))
}

/// Null for bytes that are not text. Whole floating-point numbers get all their digits.
fn texts(values: &ArrayRef, kind: &Kind) -> Result<StringArray, ArrowError> {
    fn real(value: impl Into<f64> + Copy + std::fmt::Display) -> String {
        let wide: f64 = value.into();
        if wide.fract() == 0.0 { format!("{wide:.0}") } else { value.to_string() }
    }
    Ok(match kind {
        Kind::Float => values.as_primitive::<Float32Type>().iter().map(|v| v.map(real)).collect(),
        Kind::Double => values.as_primitive::<Float64Type>().iter().map(|v| v.map(real)).collect(),
        Kind::Uuid => {
            let all = values.as_fixed_size_binary().iter();
            all.map(|bytes| Some(Uuid::from_slice(bytes?).ok()?.to_string())).collect()
        }
        Kind::Fixed(_) => return texts(&cast(values, &DataType::Binary)?, &Kind::Binary),
        _ => cast(values, &DataType::Utf8)?.as_string::<i32>().clone(),
    })
}

/// A number without the zeros at the end of its fraction.
fn shortest(number: &str) -> &str {
    let short = match number.split_once('.') {
        Some((whole, fraction)) if fraction.bytes().all(|digit| digit == b'0') => whole,
        Some(_) => number.trim_end_matches('0'),
        None => number,
    };
    if short == "-0" { "0" } else { short }
}

fn is_same(before: &str, after: &str, to: &Kind) -> bool {
    let keeps_digits = || {
        let fraction = before.split_once('.').map_or("", |(_, rest)| rest).bytes();
        fraction.take_while(u8::is_ascii_digit).skip(FRACTION_DIGITS).all(|digit| digit == b'0')
    };
    let is_clock = |text: &str| text.bytes().all(|c| c.is_ascii_digit() || b":.".contains(&c));
    match to {
        Kind::Timestamp => keeps_digits(),
        Kind::LocalTimestamp => {
            keeps_digits()
                && before.split_once(['T', 't', ' ']).is_none_or(|(_, time)| is_clock(time))
        }
        Kind::Time => keeps_digits() && before.contains(':'),
        Kind::Boolean | Kind::Uuid => before.eq_ignore_ascii_case(after),
        _ if to.is_number() => before == shortest(after),
        _ => before == after,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::parse_kind;

    #[test]
    fn a_value_is_kept_or_refused() {
        for (value, from, to, expected) in [
            ("5", "long", "double", Some("5.0")),
            ("9007199254740993", "long", "double", None),
            ("9223372036854775807", "long", "double", None),
            ("123456790", "long", "float", None),
            ("3000000000", "long", "int", None),
            ("20240131", "long", "date", None),
            ("2", "long", "boolean", None),
            ("1152921504606846976", "double", "long", Some("1152921504606846976")),
            ("5.5", "double", "long", None),
            ("0.1", "double", "decimal(38,20)", Some("0.10000000000000000000")),
            ("0.125", "double", "decimal(9,2)", None),
            ("0.1", "double", "float", None),
            ("NaN", "double", "float", Some("NaN")),
            ("NaN", "double", "long", None),
            ("100", "decimal(9,2)", "int", Some("100")),
            ("5.50", "string", "double", Some("5.5")),
            ("007", "string", "long", None),
            ("N/A", "string", "long", None),
            ("", "string", "decimal(9,2)", None),
            ("2024-01-31", "string", "date", Some("2024-01-31")),
            ("2024-01-31 12:00:00", "string", "date", None),
            ("2024-01-31 12:00:00+02:00", "string", "timestamp", None),
            ("2024-01-31 12:00:00.1234567", "string", "timestamptz", None),
            ("2024-01-31 12:00:00", "timestamptz", "date", None),
            ("2024-01-31", "date", "timestamptz", Some("2024-01-31T00:00:00Z")),
        ] {
            let from = parse_kind(from).unwrap();
            let to = parse_kind(to).unwrap();
            let values: ArrayRef = Arc::new(StringArray::from(vec![None, Some(value)]));
            let converted = convert(&values, &from, &to).ok();
            assert!(converted.iter().all(|values| values.is_null(0)));
            let found = converted.map(|values| array_value_to_string(&values, 1).unwrap());
            assert_eq!(found.as_deref(), expected, "{value} as {to}");
        }
    }
}
