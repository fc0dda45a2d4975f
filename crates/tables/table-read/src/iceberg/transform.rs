//! Iceberg's transforms, applied to columns to make partition values and sort keys.

use crate::timestamps::NANOS_PER_MICRO;
use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, Decimal128Array, Int64Array, StringArray, new_null_array,
};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use chrono::{DateTime, Datelike};
use lakeport_iceberg_format::SimpleType;
use std::sync::Arc;

pub const EPOCH_YEAR: i64 = 1970;

pub(crate) const HOUR_MICROS: i64 = 3_600_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    Bucket(u32),
    Truncate(u32),
    Void,
}

impl Transform {
    /// `None` for a transform that the specification does not define.
    pub fn parse(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        let width = |prefix: &str| {
            let width = name.strip_prefix(prefix)?.strip_suffix(']')?;
            width.parse().ok().filter(|width| *width > 0)
        };
        match name.as_str() {
            "identity" => Some(Self::Identity),
            "year" => Some(Self::Year),
            "month" => Some(Self::Month),
            "day" => Some(Self::Day),
            "hour" => Some(Self::Hour),
            "void" => Some(Self::Void),
            _ => (width("bucket[").map(Self::Bucket)).or(width("truncate[").map(Self::Truncate)),
        }
    }

    /// The result for one integer, date or time of the type `kind`. `None` if the transform does not accept that type.
    pub(crate) fn of_number(self, kind: SimpleType, number: i64) -> Option<i64> {
        let (micros, hour) = match kind {
            SimpleType::Date => (number, number.checked_mul(24)),
            SimpleType::Timestamp | SimpleType::TimestampTz => {
                (number, Some(number.div_euclid(HOUR_MICROS)))
            }
            SimpleType::TimestampNs | SimpleType::TimestampTzNs => {
                let micros = number.div_euclid(NANOS_PER_MICRO);
                (micros, Some(micros.div_euclid(HOUR_MICROS)))
            }
            _ => (number, None),
        };
        match self {
            Self::Identity => Some(number),
            Self::Year => Some(month_of(hour?).div_euclid(12)),
            Self::Month => hour.map(month_of),
            Self::Day => Some(hour?.div_euclid(24)),
            Self::Hour => hour,
            Self::Bucket(n) => Some(bucket_of(&micros.to_le_bytes(), n)),
            Self::Truncate(width) => number.checked_sub(number.rem_euclid(width.into())),
            Self::Void => None,
        }
    }

    /// The transform's results. Integers that it computes have 64 bits.
    pub fn apply(self, column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
        let of_hours = |key: fn(i64) -> i64| -> Result<ArrayRef, ArrowError> {
            let keys: Int64Array = hours(column)?.unary(key);
            Ok(Arc::new(keys))
        };
        match self {
            Self::Identity => Ok(Arc::clone(column)),
            Self::Year => of_hours(|hour| month_of(hour).div_euclid(12)),
            Self::Month => of_hours(month_of),
            Self::Day => of_hours(|hour| hour.div_euclid(24)),
            Self::Hour => of_hours(|hour| hour),
            Self::Bucket(n) => bucket(column, n),
            Self::Truncate(width) => truncate(column, width),
            Self::Void => Ok(new_null_array(&DataType::Int64, column.len())),
        }
    }
}

/// Integers, days or microseconds.
fn numbers(column: &ArrayRef) -> Result<Int64Array, ArrowError> {
    let numbers = cast(column, &DataType::Int64)?;
    let numbers = numbers.as_primitive::<Int64Type>();
    Ok(match column.data_type() {
        DataType::Timestamp(TimeUnit::Nanosecond, _) => {
            numbers.unary(|nanos| nanos.div_euclid(NANOS_PER_MICRO))
        }
        _ => numbers.clone(),
    })
}

/// Hours since the epoch, of dates or timestamps.
fn hours(column: &ArrayRef) -> Result<Int64Array, ArrowError> {
    let numbers = numbers(column)?;
    Ok(match column.data_type() {
        DataType::Date32 => numbers.unary(|days| days.saturating_mul(24)),
        _ => numbers.unary(|micros| micros.div_euclid(HOUR_MICROS)),
    })
}

/// Months since the epoch. Times beyond the calendar sort before or after all others.
fn month_of(hour: i64) -> i64 {
    match DateTime::from_timestamp(hour.saturating_mul(3_600), 0) {
        Some(time) => (i64::from(time.year()) - EPOCH_YEAR) * 12 + i64::from(time.month0()),
        None => hour,
    }
}

/// A big-endian number without the leading bytes that only repeat its sign, as Iceberg stores decimals.
pub fn shortest(mut bytes: &[u8]) -> &[u8] {
    while let [first, next, ..] = bytes
        && ((*first == 0 && *next < 0x80) || (*first == 0xff && *next >= 0x80))
    {
        bytes = &bytes[1..];
    }
    bytes
}

/// The bucket of a value in the form that the specification hashes.
pub(crate) fn bucket_of(bytes: &[u8], n_buckets: u32) -> i64 {
    i64::from((murmur3(bytes) & 0x7fff_ffff) % n_buckets)
}

fn bucket(column: &ArrayRef, n_buckets: u32) -> Result<ArrayRef, ArrowError> {
    let bucket = |bytes: &[u8]| bucket_of(bytes, n_buckets);
    let buckets: Int64Array = match column.data_type() {
        DataType::Decimal128(..) => (column.as_primitive::<Decimal128Type>())
            .unary(|digits| bucket(shortest(&digits.to_be_bytes()))),
        DataType::Utf8 | DataType::Binary | DataType::FixedSizeBinary(_) => {
            let values = cast(column, &DataType::Binary)?;
            let values = values.as_binary::<i32>().iter();
            values.map(|value| value.map(bucket)).collect()
        }
        _ => numbers(column)?.unary(|number| bucket(&number.to_le_bytes())),
    };
    Ok(Arc::new(buckets))
}

fn truncate(column: &ArrayRef, width: u32) -> Result<ArrayRef, ArrowError> {
    let length = width as usize;
    Ok(match column.data_type() {
        DataType::Utf8 => {
            let values = column.as_string::<i32>().iter();
            let prefix = |text: &str| text.chars().take(length).collect::<String>();
            Arc::new(values.map(|text| text.map(prefix)).collect::<StringArray>())
        }
        DataType::Binary => {
            let values = column.as_binary::<i32>().iter();
            let values = values.map(|bytes| bytes.map(|bytes| &bytes[..length.min(bytes.len())]));
            Arc::new(values.collect::<BinaryArray>())
        }
        DataType::Decimal128(..) => {
            let digits = column.as_primitive::<Decimal128Type>();
            let keys: Decimal128Array =
                digits.unary(|n| n.wrapping_sub(n.rem_euclid(width.into())));
            Arc::new(keys.with_data_type(column.data_type().clone()))
        }
        _ => {
            let keys: Int64Array =
                numbers(column)?.unary(|n| n.saturating_sub(n.rem_euclid(width.into())));
            Arc::new(keys)
        }
    })
}

/// The 32-bit x86 variant of MurmurHash3 with seed 0, which the specification prescribes.
pub fn murmur3(bytes: &[u8]) -> u32 {
    let scramble = |word: u32| {
        let word = word.wrapping_mul(0xcc9e_2d51).rotate_left(15);
        word.wrapping_mul(0x1b87_3593)
    };
    let (words, rest) = bytes.as_chunks::<4>();
    let mut hash = words.iter().fold(0_u32, |hash, word| {
        let hash = (hash ^ scramble(u32::from_le_bytes(*word))).rotate_left(13);
        hash.wrapping_mul(5).wrapping_add(0xe654_6b64)
    });
    let mut last = [0; 4];
    last[..rest.len()].copy_from_slice(rest);
    hash ^= scramble(u32::from_le_bytes(last)) ^ u32::try_from(bytes.len()).unwrap_or(u32::MAX);
    hash = (hash ^ (hash >> 16)).wrapping_mul(0x85eb_ca6b);
    hash = (hash ^ (hash >> 13)).wrapping_mul(0xc2b2_ae35);
    hash ^ (hash >> 16)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{Date32Array, Int32Array, TimestampMicrosecondArray};

    fn keys(transform: &str, column: impl Array + 'static) -> Vec<i64> {
        let column: ArrayRef = Arc::new(column);
        let keys = Transform::parse(transform).unwrap().apply(&column);
        keys.unwrap().as_primitive::<Int64Type>().values().to_vec()
    }

    /// The hashes are those of the specification's appendix B.
    #[test]
    fn buckets() {
        let all = "bucket[2147483648]";
        let positive = |hash: i64| [hash & 0x7fff_ffff];
        assert_eq!(keys(all, Int32Array::from(vec![34])), [2_017_239_379]);
        let text = StringArray::from(vec!["iceberg"]);
        assert_eq!(keys(all, text), [1_210_000_089]);
        let decimal = Decimal128Array::from(vec![1_420]);
        assert_eq!(keys(all, decimal), positive(-500_754_589));
        let day = Date32Array::from(vec![17_486]);
        assert_eq!(keys(all, day), positive(-653_330_422));
    }

    #[test]
    fn values_before_zero_round_down() {
        let times = || TimestampMicrosecondArray::from(vec![-1, 0, 31 * 24 * HOUR_MICROS]);
        assert_eq!(keys("hour", times()), [-1, 0, 744]);
        assert_eq!(keys("day", times()), [-1, 0, 31]);
        assert_eq!(keys("month", times()), [-1, 0, 1]);
        assert_eq!(keys("year", times()), [-1, 0, 0]);
        assert_eq!(keys("month", Date32Array::from(vec![30, 31])), [0, 1]);
        let numbers = Int32Array::from(vec![-1, 0, 9, 10]);
        assert_eq!(keys("truncate[10]", numbers), [-10, 0, 0, 10]);
        assert_eq!(Transform::parse("zorder"), None);
    }
}
