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
use lakeport_restrictions::Mask;
use lakeport_table_read::delta_schema::{Field, Kind, LocalTimes};
use lakeport_table_write::arrays::repeat;
use std::sync::Arc;

/// Days after which the calendar repeats itself.
const DAYS_OF_400_YEARS: i32 = 146_097;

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

/// Gives a column the type of its masked values, or says why the mask does not fit it.
pub(crate) fn retype(mask: &Mask, field: &mut Field) -> Result<(), String> {
    let arrow = field.to_arrow(LocalTimes::Kept).map_err(|error| error.to_string())?;
    let kind = arrow.data_type();
    let is_bytes = matches!(kind, DataType::Utf8 | DataType::Binary);
    let (fits, needed) = match mask {
        Mask::Null => (true, ""),
        _ if field.is("variant") || field.geo_type().is_some() => (false, "another type: use null"),
        Mask::Constant(_) if kind.is_nested() => {
            (false, "a primitive type: mask its fields, or use null")
        }
        Mask::Constant(text) => (
            constant(text, kind).is_some() && (is_bytes || filter::is_value_of(text, field)),
            "a value of that type",
        ),
        Mask::Redact(..) => (*kind == DataType::Utf8, "a string"),
        Mask::Hash => (is_bytes || kind.is_integer(), "a string, binary or integer"),
        Mask::Month | Mask::Year => (kind.is_temporal(), "a date or timestamp"),
    };
    if !fits {
        return Err(format!("it has the type {}, and the mask needs {needed}", field.type_name()));
    }
    // Hashes of 32 bits would collide in joins.
    if *mask == Mask::Hash && kind.is_integer() {
        field.kind = Kind::Primitive("long".to_owned());
    }
    Ok(())
}

/// Masks the values of a column that [`retype`] has accepted.
pub(crate) fn apply(
    mask: &Mask,
    values: &ArrayRef,
    target: &DataType,
    key: Option<&[u8; 32]>,
) -> Result<ArrayRef, ArrowError> {
    let unfit = || ArrowError::ComputeError("a mask can't be applied".to_owned());
    Ok(match mask {
        Mask::Null => new_null_array(target, values.len()),
        Mask::Constant(text) => repeat(&constant(text, target).ok_or_else(unfit)?, values.len())?,
        Mask::Redact(first, last) => {
            let all = values.as_string::<i32>().iter();
            Arc::new(all.map(|text| Some(redact(text?, *first, *last))).collect::<StringArray>())
        }
        Mask::Hash if Mutant::UnmaskedValues.is_on() => Arc::clone(values),
        Mask::Hash => hash(values, key.ok_or_else(unfit)?)?,
        Mask::Month | Mask::Year if *target == DataType::Date32 => {
            let days = values.as_primitive::<Date32Type>();
            Arc::new(
                days.try_unary::<_, Date32Type, _>(|day| first_day(mask, day).ok_or_else(unfit))?,
            )
        }
        Mask::Month | Mask::Year => {
            let cut = |micros: i64| {
                let day = first_day(mask, micros.div_euclid(MICROSECONDS_IN_DAY).try_into().ok()?)?;
                i64::from(day).checked_mul(MICROSECONDS_IN_DAY)
            };
            let times = values.as_primitive::<TimestampMicrosecondType>();
            let times = times
                .try_unary::<_, TimestampMicrosecondType, _>(|time| cut(time).ok_or_else(unfit))?;
            Arc::new(times.with_data_type(target.clone()))
        }
    })
}

fn first_day(mask: &Mask, day: i32) -> Option<i32> {
    let date = date32_to_datetime(day.rem_euclid(DAYS_OF_400_YEARS))?;
    day.checked_sub_unsigned(if *mask == Mask::Year { date.ordinal0() } else { date.day0() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::util::display::array_value_to_string;

    /// Also checks what becomes of a null.
    fn masked(kind: &str, mask: &str, value: &str, key: u8) -> String {
        let mut field = Field::primitive("c", kind);
        let mask = mask.parse::<Mask>().unwrap();
        let type_of = |field: &Field| field.to_arrow(LocalTimes::Kept).unwrap().data_type().clone();
        let values = cast(&StringArray::from(vec![Some(value), None]), &type_of(&field)).unwrap();
        retype(&mask, &mut field).unwrap();
        let values = apply(&mask, &values, &type_of(&field), Some(&[key; 32])).unwrap();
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
