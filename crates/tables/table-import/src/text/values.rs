//! Converts text to the values of one column. A value that the type cannot hold is an error, never a null or a rounded integer.

use super::number::{DecimalMark, Number, infinity, plain_integer};
use super::search::value_of;
use super::temporal::{self, DAY_MICROS};
use super::verdict::Reading;
use super::{Cell, Origin, TextOptions, is_digits, is_nan, is_null_marker, trim};
use crate::columns::{UUID_BYTES, type_name};
use crate::problem::{Problem, printable};
use arrow::array::{
    ArrayBuilder, ArrayRef, BooleanBuilder, Decimal128Builder, FixedSizeBinaryBuilder,
    Float64Builder, Int64Builder, NullBuilder, StringBuilder, new_null_array,
};
use arrow::compute::cast;
use arrow::compute::kernels::cast_utils::{Parser, string_to_datetime};
use arrow::datatypes::{DataType, Date32Type};
use chrono::Utc;
use std::sync::Arc;
use uuid::Uuid;

pub(crate) struct Values<'a> {
    data_type: &'a DataType,
    reading: Reading,
    options: &'a TextOptions,
    builder: Builder,
}

/// Values are collected in the widest type of their family, after a check that they fit the column's.
enum Builder {
    Boolean(BooleanBuilder),
    /// Has the number of bits that the column's type lacks.
    Integer(Int64Builder, usize),
    Temporal(Int64Builder),
    Real(Float64Builder),
    Decimal(Decimal128Builder, u8, i8),
    Text(StringBuilder),
    Uuid(FixedSizeBinaryBuilder),
    /// For types that text cannot express. Only nulls fit.
    Nulls(NullBuilder),
}

impl<'a> Values<'a> {
    pub(crate) fn new(data_type: &'a DataType, reading: Reading, options: &'a TextOptions) -> Self {
        let builder = match data_type {
            DataType::Boolean => Builder::Boolean(BooleanBuilder::with_capacity(0)),
            _ if data_type.is_integer() => {
                let unused_bits = 64 - 8 * data_type.primitive_width().unwrap_or(8);
                Builder::Integer(Int64Builder::with_capacity(0), unused_bits)
            }
            _ if data_type.is_temporal() => Builder::Temporal(Int64Builder::with_capacity(0)),
            _ if data_type.is_floating() => Builder::Real(Float64Builder::with_capacity(0)),
            DataType::Decimal128(precision, scale) => {
                let builder = Decimal128Builder::with_capacity(0).with_data_type(data_type.clone());
                Builder::Decimal(builder, *precision, *scale)
            }
            DataType::Utf8 | DataType::Binary => Builder::Text(StringBuilder::with_capacity(0, 0)),
            DataType::FixedSizeBinary(UUID_BYTES) => {
                Builder::Uuid(FixedSizeBinaryBuilder::with_capacity(0, UUID_BYTES))
            }
            _ => Builder::Nulls(NullBuilder::new()),
        };
        Self { data_type, reading, options, builder }
    }

    pub(crate) fn push_null(&mut self) {
        match &mut self.builder {
            Builder::Boolean(builder) => builder.append_null(),
            Builder::Integer(builder, _) | Builder::Temporal(builder) => builder.append_null(),
            Builder::Real(builder) => builder.append_null(),
            Builder::Decimal(builder, ..) => builder.append_null(),
            Builder::Text(builder) => builder.append_null(),
            Builder::Uuid(builder) => builder.append_null(),
            Builder::Nulls(builder) => builder.append_null(),
        }
    }

    /// Fails if the value does not fit the type.
    #[inline(always)]
    pub(crate) fn push(&mut self, cell: Cell<'_>) -> Result<(), Problem> {
        if !self.options.declares_null(cell) && self.push_plain(cell).is_some() {
            return Ok(());
        }
        self.push_any(cell)
    }

    /// The fast path of [`Self::push_any`] for the usual types, and values as programs write them.
    #[inline(always)]
    fn push_plain(&mut self, cell: Cell<'_>) -> Option<()> {
        let text = cell.text;
        match (&mut self.builder, self.data_type) {
            (Builder::Integer(builder, 0), _) => builder.append_value(plain_integer(text)?),
            (Builder::Real(builder), DataType::Float64)
                if self.reading.mark == DecimalMark::Point =>
            {
                builder.append_value(plain_double(text)?);
            }
            (Builder::Temporal(builder), DataType::Timestamp(..))
                if self.options.date_formats.is_empty() =>
            {
                builder.append_value(temporal::parse_iso(text)?.micros);
            }
            (Builder::Text(builder), _) if !cell.is_empty_or_mark() => builder.append_value(text),
            _ => return None,
        }
        Some(())
    }

    #[inline(never)]
    fn push_any(&mut self, cell: Cell<'_>) -> Result<(), Problem> {
        let text = trim(cell.text);
        let is_missing = match self.builder {
            Builder::Text(_) => false,
            Builder::Real(_) => text.is_empty() || is_null_marker(text),
            _ => text.is_empty() || is_null_marker(text) || is_nan(text),
        };
        let is_empty_text = self.reading.empty.keeps(cell) && !self.options.declares_null(cell);
        if is_missing || (self.options.is_null(cell) && !is_empty_text) {
            self.push_null();
            return Ok(());
        }
        self.append(cell, text).ok_or_else(|| self.misfit(text))
    }

    #[cold]
    fn misfit(&self, text: &str) -> Problem {
        let hint = match self.data_type {
            DataType::Time64(_) => "",
            other if other.is_temporal() => "give the pattern with --date-format, ",
            other if other.is_numeric() => "set --decimal-separator, ",
            _ => "",
        };
        let number = Number::parse(text, self.reading.mark).filter(|_| self.data_type.is_numeric());
        let is_short = |number: Number<'_>| number.plain().len() <= f64::DIGITS as usize;
        let wider = match number {
            Some(_) if self.data_type.is_integer() && text.parse::<i64>().is_ok() => "long",
            Some(number) if is_short(number) && number.to_double().is_some() => "double",
            _ => "string",
        };
        Problem::new(
            format!("'{}' does not fit the type {}", printable(text), type_name(self.data_type)),
            format!(
                "correct the value, {hint}declare it null with --null, or use another type, such as {wider}, with --type for a top-level column"
            ),
        )
    }

    fn append(&mut self, cell: Cell<'_>, text: &str) -> Option<()> {
        let mark = match cell.origin {
            Origin::Literal => DecimalMark::Point,
            _ => self.reading.mark,
        };
        let data_type = self.data_type;
        let number = || Number::parse(text, mark);
        match &mut self.builder {
            Builder::Boolean(builder) => builder.append_value(boolean(text)?),
            Builder::Temporal(builder) => {
                builder.append_value(moment(text, data_type, self.reading, self.options)?);
            }
            Builder::Integer(builder, unused_bits) => {
                let value = text.parse().ok();
                let value = value.or_else(|| i64::try_from(number()?.scaled(0)?).ok())?;
                let fits = value << *unused_bits >> *unused_bits == value;
                builder.append_value(fits.then_some(value)?);
            }
            Builder::Real(builder) => {
                let special = is_nan(text).then_some(f64::NAN).or(infinity(text));
                builder.append_value(special.or_else(|| real(number()?, data_type))?);
            }
            Builder::Decimal(builder, precision, scale) => {
                let value = number()?.scaled(*scale)?;
                let fits = value.unsigned_abs() < 10_u128.checked_pow((*precision).into())?;
                builder.append_value(fits.then_some(value)?);
            }
            Builder::Text(builder) => builder.append_value(cell.text),
            Builder::Uuid(builder) => builder.append_value(Uuid::try_parse(text).ok()?).ok()?,
            Builder::Nulls(_) => return None,
        }
        Some(())
    }

    /// Takes the values that were pushed so far.
    pub(crate) fn finish(&mut self) -> Result<ArrayRef, Problem> {
        let array: ArrayRef = match &mut self.builder {
            Builder::Boolean(builder) => Arc::new(builder.finish()),
            Builder::Integer(builder, _) | Builder::Temporal(builder) => Arc::new(builder.finish()),
            Builder::Real(builder) => Arc::new(builder.finish()),
            Builder::Decimal(builder, ..) => Arc::new(builder.finish()),
            Builder::Text(builder) => Arc::new(builder.finish()),
            Builder::Uuid(builder) => Arc::new(builder.finish()),
            Builder::Nulls(builder) => {
                let n_rows = std::mem::replace(builder, NullBuilder::new()).len();
                new_null_array(self.data_type, n_rows)
            }
        };
        cast(&array, self.data_type).map_err(Problem::damaged)
    }
}

fn boolean(text: &str) -> Option<bool> {
    let is_among = |words: [&str; 6]| words.iter().any(|word| word.eq_ignore_ascii_case(text));
    if is_among(["true", "t", "yes", "y", "on", "1"]) {
        return Some(true);
    }
    is_among(["false", "f", "no", "n", "off", "0"]).then_some(false)
}

/// Reads a plain number. Its digits are too few to be out of range.
fn plain_double(text: &str) -> Option<f64> {
    const POWERS: [u32; 9] =
        [1, 10, 100, 1_000, 10_000, 100_000, 1_000_000, 10_000_000, 100_000_000];
    let Number { is_negative, whole, fraction, .. } = Number::parse_plain(text)?;
    let is_short = whole.len() + fraction.len() <= f64::DIGITS as usize;
    let Some(&power) = POWERS.get(fraction.len()).filter(|_| is_short) else {
        return text.parse().ok();
    };
    let digits =
        value_of(whole.as_bytes())? * u64::from(power) + value_of(fraction.as_bytes()).unwrap_or(0);
    // Both operands are exact, so the quotient is the nearest double.
    let value = digits.cast_signed() as f64 / f64::from(power);
    Some(if is_negative { -value } else { value })
}

fn real(number: Number<'_>, data_type: &DataType) -> Option<f64> {
    if *data_type == DataType::Float64 {
        return number.to_double();
    }
    let value: f32 = number.nearest()?;
    (value.is_finite() && (value != 0.0 || number.is_zero())).then_some(value.into())
}

/// The microseconds of the forms that are read only when the type is given: `20240305`, and zones by name.
pub(super) fn other_moment(text: &str) -> Option<i64> {
    if text.len() == 8 && is_digits(text) {
        return Some(i64::from(Date32Type::parse(text)?) * DAY_MICROS);
    }
    Some(string_to_datetime(&Utc, text).ok()?.timestamp_micros())
}

/// Days for a date, otherwise microseconds.
fn moment(
    text: &str,
    data_type: &DataType,
    reading: Reading,
    options: &TextOptions,
) -> Option<i64> {
    if let DataType::Time64(_) = data_type {
        return temporal::time_of_day(text).map(|(micros, _)| micros);
    }
    let moment = temporal::parse(text, reading.order, &options.date_formats);
    let micros = moment.map(|moment| moment.micros).or_else(|| other_moment(text))?;
    match data_type {
        DataType::Date32 => (micros % DAY_MICROS == 0).then_some(micros / DAY_MICROS),
        _ => Some(micros),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::parse_kind;
    use arrow::util::display::array_value_to_string;

    #[test]
    fn the_fast_path_changes_no_value() {
        let odd =
            r"|-|-0|-0.0|007|+7|1.|.5|1.2.3|1e3| 1|1 |NA|\N|2024-03-05|2024-03-05 10:00:00.5+01 ";
        let mut texts = Vec::from_iter(odd.split('|').map(str::to_owned));
        for seed in 1..60_u64 {
            let digits = (seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | (1 << 63)).to_string();
            for len in 1..=19 {
                texts.push(digits[..len].to_owned());
                texts.extend((1..len).map(|at| format!("-{}.{}", &digits[..at], &digits[at..len])));
            }
        }
        let options = TextOptions::default();
        for type_name in ["long", "double", "timestamptz", "string"] {
            let data_type = parse_kind(type_name).unwrap().data_type();
            let mut fast = Values::new(&data_type, Reading::default(), &options);
            let mut full = Values::new(&data_type, Reading::default(), &options);
            for text in &texts {
                let cell = Cell { text, origin: Origin::Bare };
                assert_eq!(fast.push(cell).is_ok(), full.push_any(cell).is_ok(), "{text}");
            }
            assert!(fast.finish().unwrap() == full.finish().unwrap(), "{type_name}");
        }
    }

    #[test]
    fn values_convert_exactly_or_not_at_all() {
        for (text, type_name, expected) in [
            ("007", "long", Some("7")),
            ("1.0", "long", Some("1")),
            ("1.5", "long", None),
            ("-2147483648", "int", Some("-2147483648")),
            ("2147483648", "int", None),
            ("NA", "int", Some("")),
            ("NaN", "double", Some("NaN")),
            ("45E999", "double", None),
            ("1e39", "float", None),
            ("0.1", "float", Some("0.1")),
            ("$1,200.50", "decimal(9,1)", Some("1200.5")),
            ("1.55", "decimal(9,1)", None),
            ("12345.6", "decimal(5,1)", None),
            ("1,5", "decimal(9,1)", None),
            ("07:30", "time", Some("07:30:00")),
            ("0730", "time", None),
            ("20260213", "date", Some("2026-02-13")),
            ("1969-12-31 00:00:00", "date", Some("1969-12-31")),
            ("2026-02-13 10:30:00", "date", None),
            ("01/02/2026", "date", None),
            ("2026-02-13 10:30", "timestamp", Some("2026-02-13T10:30:00")),
            ("soon", "timestamptz", None),
            ("Yes", "boolean", Some("true")),
            (" NA ", "string", Some(" NA ")),
            ("6f2c", "uuid", None),
        ] {
            let data_type = parse_kind(type_name).unwrap().data_type();
            let options = TextOptions::default();
            let mut values = Values::new(&data_type, Reading::default(), &options);
            let pushed = values.push(Cell { text, origin: Origin::Bare });
            let found =
                pushed.map(|()| array_value_to_string(&values.finish().unwrap(), 0).unwrap());
            assert_eq!(found.ok().as_deref(), expected, "{text} as {type_name}");
        }
    }
}
