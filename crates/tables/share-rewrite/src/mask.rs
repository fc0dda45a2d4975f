//! The closed set of masks. Each keeps nulls, except a constant.

use crate::{convert, filter};
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Int64Array, StringArray, new_null_array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Date32Type, Int64Type, TimestampMicrosecondType};
use arrow::error::ArrowError;
use arrow::temporal_conversions::{MICROSECONDS_IN_DAY, date32_to_datetime};
use chrono::Datelike;
use lakeport_env::Mutant;
use lakeport_table_read::delta_schema::{Field, Kind, LocalTimes};
use lakeport_table_write::arrays::repeat;
use std::str::FromStr;
use std::sync::Arc;

/// Bytes of a constant, which is repeated for every row in memory.
const CONSTANT_BYTES_MAX: usize = 256;
/// Days after which the calendar repeats itself.
const DAYS_OF_400_YEARS: i32 = 146_097;

/// What recipients get instead of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mask {
    Null,
    /// This value.
    Constant(String),
    /// So many first and last characters. Of the others, digits become `n`, and all but `(),.-@` become `x`.
    Redact(usize, usize),
    /// A hash with the share's key.
    Hash,
    /// The beginning of its month, in UTC.
    Month,
    /// The beginning of its year.
    Year,
}

impl FromStr for Mask {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let count = |n: &str| n.parse().map_err(|_| format!("'{n}' is not a number of characters"));
        Ok(match (text, text.split_once(':')) {
            ("null", _) => Self::Null,
            ("redact", _) => Self::Redact(0, 0),
            ("hash", _) => Self::Hash,
            ("month", _) => Self::Month,
            ("year", _) => Self::Year,
            (_, Some(("first", n))) => Self::Redact(count(n)?, 0),
            (_, Some(("last", n))) => Self::Redact(0, count(n)?),
            (_, Some(("constant", value))) if value.len() <= CONSTANT_BYTES_MAX => {
                Self::Constant(value.to_owned())
            }
            (_, Some(("constant", _))) => {
                return Err(format!("a constant can have at most {CONSTANT_BYTES_MAX} bytes"));
            }
            _ => {
                return Err(
                    "expected null, constant:VALUE, redact, first:N, last:N, hash, month or year"
                        .to_owned(),
                );
            }
        })
    }
}

fn constant(text: &str, target: &DataType) -> Option<ArrayRef> {
    convert::cast(&(Arc::new(StringArray::from(vec![text])) as ArrayRef), target)
}

fn redact(text: &str, first: usize, last: usize) -> String {
    let hidden = first..text.chars().count().saturating_sub(last);
    let shown = text.chars().enumerate().map(|(at, c)| match c {
        _ if !hidden.contains(&at) || "(),.-@".contains(c) => c,
        '0'..='9' => 'n',
        _ => 'x',
    });
    shown.collect()
}

fn hash(values: &ArrayRef, key: &[u8; 32]) -> Result<ArrayRef, ArrowError> {
    let of = |bytes: &[u8]| blake3::keyed_hash(key, bytes);
    Ok(match values.data_type() {
        DataType::Utf8 => {
            let all = values.as_string::<i32>().iter();
            Arc::new(
                all.map(|text| Some(hex::encode(of(text?.as_bytes()).as_bytes())))
                    .collect::<StringArray>(),
            )
        }
        DataType::Binary => {
            let all = values.as_binary::<i32>().iter();
            Arc::new(all.map(|bytes| Some(*of(bytes?).as_bytes())).collect::<BinaryArray>())
        }
        _ => {
            let longs = cast(values, &DataType::Int64)?;
            let hashed: Int64Array = longs.as_primitive::<Int64Type>().unary(|number| {
                let hash = of(&number.to_le_bytes());
                i64::from_le_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
            });
            Arc::new(hashed)
        }
    })
}

impl Mask {
    /// Gives a column the type of its masked values, or says why the mask does not fit it.
    pub(crate) fn retype(&self, field: &mut Field) -> Result<(), String> {
        let arrow = field.to_arrow(LocalTimes::Kept).map_err(|error| error.to_string())?;
        let kind = arrow.data_type();
        let is_bytes = matches!(kind, DataType::Utf8 | DataType::Binary);
        let (fits, needed) = match self {
            Self::Null => (true, ""),
            _ if field.is("variant") || field.geo_type().is_some() => {
                (false, "another type: use null")
            }
            Self::Constant(_) if kind.is_nested() => {
                (false, "a primitive type: mask its fields, or use null")
            }
            Self::Constant(text) => (
                constant(text, kind).is_some() && (is_bytes || filter::is_value_of(text, field)),
                "a value of that type",
            ),
            Self::Redact(..) => (*kind == DataType::Utf8, "a string"),
            Self::Hash => (is_bytes || kind.is_integer(), "a string, binary or integer"),
            Self::Month | Self::Year => (kind.is_temporal(), "a date or timestamp"),
        };
        if !fits {
            return Err(format!(
                "it has the type {}, and the mask needs {needed}",
                field.type_name()
            ));
        }
        // Hashes of 32 bits would collide in joins.
        if *self == Self::Hash && kind.is_integer() {
            field.kind = Kind::Primitive("long".to_owned());
        }
        Ok(())
    }

    /// Masks the values of a column that [`Self::retype`] has accepted.
    pub(crate) fn apply(
        &self,
        values: &ArrayRef,
        target: &DataType,
        key: Option<&[u8; 32]>,
    ) -> Result<ArrayRef, ArrowError> {
        let unfit = || ArrowError::ComputeError("a mask can't be applied".to_owned());
        Ok(match self {
            Self::Null => new_null_array(target, values.len()),
            Self::Constant(text) => {
                repeat(&constant(text, target).ok_or_else(unfit)?, values.len())?
            }
            Self::Redact(first, last) => {
                let all = values.as_string::<i32>().iter();
                Arc::new(
                    all.map(|text| Some(redact(text?, *first, *last))).collect::<StringArray>(),
                )
            }
            Self::Hash if Mutant::UnmaskedValues.is_on() => Arc::clone(values),
            Self::Hash => hash(values, key.ok_or_else(unfit)?)?,
            Self::Month | Self::Year if *target == DataType::Date32 => {
                let days = values.as_primitive::<Date32Type>();
                Arc::new(
                    days.try_unary::<_, Date32Type, _>(|day| {
                        self.first_day(day).ok_or_else(unfit)
                    })?,
                )
            }
            Self::Month | Self::Year => {
                let cut = |micros: i64| {
                    let day =
                        self.first_day(micros.div_euclid(MICROSECONDS_IN_DAY).try_into().ok()?)?;
                    i64::from(day).checked_mul(MICROSECONDS_IN_DAY)
                };
                let times = values.as_primitive::<TimestampMicrosecondType>();
                let times = times.try_unary::<_, TimestampMicrosecondType, _>(|time| {
                    cut(time).ok_or_else(unfit)
                })?;
                Arc::new(times.with_data_type(target.clone()))
            }
        })
    }

    fn first_day(&self, day: i32) -> Option<i32> {
        let date = date32_to_datetime(day.rem_euclid(DAYS_OF_400_YEARS))?;
        day.checked_sub_unsigned(if *self == Self::Year { date.ordinal0() } else { date.day0() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::util::display::array_value_to_string;

    /// Also checks what becomes of a null.
    fn masked(kind: &str, mask: &str, value: &str, key: u8) -> String {
        let (mut field, mask) = (Field::primitive("c", kind), mask.parse::<Mask>().unwrap());
        let type_of = |field: &Field| field.to_arrow(LocalTimes::Kept).unwrap().data_type().clone();
        let values = cast(&StringArray::from(vec![Some(value), None]), &type_of(&field)).unwrap();
        mask.retype(&mut field).unwrap();
        let values = mask.apply(&values, &type_of(&field), Some(&[key; 32])).unwrap();
        assert_eq!(values.is_valid(1), matches!(mask, Mask::Constant(_)));
        array_value_to_string(&values, 0).unwrap()
    }

    #[test]
    fn values() {
        for (kind, mask, value, expected) in [
            ("string", "redact", "Zoë 42@a.org", "xxxxnn@x.xxx"),
            ("string", "first:2", "é😀c-1", "é😀x-n"),
            ("string", "last:4", "4111-1234", "nnnn-1234"),
            ("string", "last:4", "ab", "ab"),
            ("string", "constant:a:b", "c", "a:b"),
            ("decimal(5,2)", "constant:1.5", "9", "1.50"),
            ("date", "month", "1968-02-29", "1968-02-01"),
            ("date", "year", "9999-12-31", "9999-01-01"),
            ("timestamp_ntz", "month", "1969-12-31T23:59:59.9", "1969-12-01T00:00:00"),
        ] {
            assert_eq!(masked(kind, mask, value, 0), expected, "{mask}");
        }
    }

    #[test]
    fn hashes_depend_on_the_key_and_not_on_the_width() {
        assert_eq!(masked("short", "hash", "-7", 1), masked("long", "hash", "-7", 1));
        for kind in ["long", "string", "binary"] {
            assert_ne!(masked(kind, "hash", "7", 1), masked(kind, "hash", "7", 2));
            assert_ne!(masked(kind, "hash", "7", 1), masked(kind, "hash", "8", 1));
        }
    }
}
