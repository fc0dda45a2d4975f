//! Single values of metadata as columns of one row: defaults, and what partitions are made of.

use arrow::array::{
    Array, ArrayRef, AsArray, BinaryArray, BooleanArray, Decimal128Array, FixedSizeBinaryArray,
    Float64Array, Int64Array, ListArray, MapArray, StringArray, StructArray, new_empty_array,
    new_null_array,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{CastOptions, cast_with_options, concat};
use arrow::datatypes::{DataType, Int64Type};
use arrow::error::ArrowError;
use lakeport_iceberg_format::Json;
use lakeport_table_read::low_level::NANOS_PER_MICRO;
use lakeport_table_read::matching::field_id;
use std::sync::Arc;
use uuid::Uuid;

/// Gives a column another type. What does not fit is an error, and never silently null.
pub(super) fn cast(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef, ArrowError> {
    let strict = CastOptions { safe: false, ..CastOptions::default() };
    let column = match (column.data_type(), kind) {
        // With a zone or without, times in files are counted from the same moment.
        (DataType::Timestamp(_, zone), DataType::Timestamp(unit, other)) if zone != other => {
            let same_zone = DataType::Timestamp(*unit, zone.clone());
            let column = cast_with_options(column, &same_zone, &strict)?;
            cast_with_options(&column, &DataType::Int64, &strict)?
        }
        _ => Arc::clone(column),
    };
    cast_with_options(&column, kind, &strict)
}

/// The same, and an error too for a date or time that would be rounded or wrap around.
pub(super) fn cast_exactly(column: &ArrayRef, kind: &DataType) -> Result<ArrayRef, ArrowError> {
    let from = column.data_type();
    if from == kind {
        return Ok(Arc::clone(column));
    }
    let converted = cast(column, kind)?;
    if !from.is_temporal() || *cast(&converted, from)? == **column {
        Ok(converted)
    } else {
        Err(ArrowError::CastError(format!("{kind} is too coarse")))
    }
}

/// Rounds timestamps in nanoseconds down to a type in microseconds.
pub(super) fn truncate_to_micros(
    column: &ArrayRef,
    kind: &DataType,
) -> Result<ArrayRef, ArrowError> {
    let nanos = cast(column, &DataType::Int64)?;
    let nanos = nanos.as_primitive::<Int64Type>();
    let micros: Int64Array = nanos.unary(|nanos| nanos.div_euclid(NANOS_PER_MICRO));
    cast(&(Arc::new(micros) as ArrayRef), kind)
}

/// A default value as schemas have it; `None` for what is none of this type.
pub(super) fn of_json(value: &Json, kind: &DataType) -> Option<ArrayRef> {
    let text = match value {
        Json::Null => return Some(new_null_array(kind, 1)),
        Json::Bool(value) => {
            let value: ArrayRef = Arc::new(BooleanArray::from(vec![*value]));
            return (*kind == DataType::Boolean).then_some(value);
        }
        Json::Number(text) | Json::String(text) => &**text,
        Json::Array(_) | Json::Object(_) => return of_nested_json(value, kind),
    };
    let value: ArrayRef = match kind {
        DataType::Boolean => return None,
        DataType::Binary => of_bytes(&hex::decode(text).ok()?, kind)?,
        DataType::FixedSizeBinary(_) => match Uuid::parse_str(text) {
            Ok(uuid) if text.contains('-') => of_bytes(uuid.as_bytes(), kind)?,
            _ => of_bytes(&hex::decode(text).ok()?, kind)?,
        },
        DataType::Timestamp(unit, _) => {
            let text: ArrayRef = Arc::new(StringArray::from(vec![text]));
            cast(&text, &DataType::Timestamp(*unit, None)).ok()?
        }
        _ => Arc::new(StringArray::from(vec![text])),
    };
    cast(&value, kind).ok()
}

/// A struct is an object by field id, a list an array, and a map an object with the arrays `keys` and `values`.
fn of_nested_json(value: &Json, kind: &DataType) -> Option<ArrayRef> {
    let of_all = |values: Option<&Json>, kind: &DataType| {
        let Json::Array(values) = values? else {
            return None;
        };
        let values = values.iter().map(|value| of_json(value, kind));
        let mut values: Vec<ArrayRef> = values.collect::<Option<_>>()?;
        values.push(new_empty_array(kind));
        concat(&values.iter().map(|value| &**value).collect::<Vec<_>>()).ok()
    };
    Some(match (kind, value) {
        (DataType::Struct(fields), Json::Object(given)) => {
            let values = fields.iter().map(|field| {
                let value = given.get(&field_id(field)?.to_string());
                of_json(value.unwrap_or(&Json::Null), field.data_type())
            });
            let values = values.collect::<Option<_>>()?;
            Arc::new(StructArray::try_new(fields.clone(), values, None).ok()?)
        }
        (DataType::List(element), _) => {
            let values = of_all(Some(value), element.data_type())?;
            let offsets = OffsetBuffer::from_lengths([values.len()]);
            Arc::new(ListArray::try_new(Arc::clone(element), offsets, values, None).ok()?)
        }
        (DataType::Map(entry, _), Json::Object(given)) => {
            let DataType::Struct(fields) = entry.data_type() else {
                return None;
            };
            let parts = fields.iter().zip(["keys", "values"]);
            let parts = parts.map(|(field, name)| of_all(given.get(name), field.data_type()));
            let parts = parts.collect::<Option<_>>()?;
            let entries = StructArray::try_new(fields.clone(), parts, None).ok()?;
            let offsets = OffsetBuffer::from_lengths([entries.len()]);
            Arc::new(MapArray::try_new(Arc::clone(entry), offsets, entries, None, false).ok()?)
        }
        _ => return None,
    })
}

/// A value of a partition, as [`lakeport_iceberg_format::PartitionKey::values`] has it; `None` for what is none of
/// this type.
pub(super) fn of_partition(value: Option<&[u8]>, kind: &DataType) -> Option<ArrayRef> {
    let Some(bytes) = value else {
        return Some(new_null_array(kind, 1));
    };
    let eight = || <[u8; 8]>::try_from(bytes).ok();
    let value: ArrayRef = match kind {
        DataType::Boolean => Arc::new(BooleanArray::from(vec![*bytes.first()? != 0])),
        DataType::Float32 | DataType::Float64 => {
            Arc::new(Float64Array::from(vec![f64::from_le_bytes(eight()?)]))
        }
        DataType::Decimal128(precision, scale) => {
            let digits = Decimal128Array::from(vec![signed(bytes)?]);
            Arc::new(digits.with_precision_and_scale(*precision, *scale).ok()?)
        }
        DataType::Utf8 => {
            let text = std::str::from_utf8(bytes).ok()?;
            Arc::new(StringArray::from(vec![text]))
        }
        DataType::Binary | DataType::FixedSizeBinary(_) => of_bytes(bytes, kind)?,
        _ => Arc::new(Int64Array::from(vec![i64::from_le_bytes(eight()?)])),
    };
    cast(&value, kind).ok()
}

fn of_bytes(bytes: &[u8], kind: &DataType) -> Option<ArrayRef> {
    let value: ArrayRef = match kind {
        DataType::FixedSizeBinary(_) => {
            let bytes = std::iter::once(bytes);
            Arc::new(FixedSizeBinaryArray::try_from_iter(bytes).ok()?)
        }
        _ => Arc::new(BinaryArray::from_vec(vec![bytes])),
    };
    (value.data_type() == kind).then_some(value)
}

/// A number of up to 16 bytes, the highest first, whose sign is that of its first byte.
fn signed(bytes: &[u8]) -> Option<i128> {
    let sign = if *bytes.first()? < 0x80 { 0 } else { 0xff };
    let mut whole = [sign; 16];
    let start = whole.len().checked_sub(bytes.len())?;
    whole[start..].copy_from_slice(bytes);
    Some(i128::from_be_bytes(whole))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::datatypes::TimeUnit;
    use arrow::util::display::array_value_to_string;

    fn rendered(value: Option<ArrayRef>) -> Option<String> {
        value.map(|value| array_value_to_string(&value, 0).unwrap())
    }

    #[test]
    fn defaults() {
        let check = |json: &str, kind: DataType, expected: Option<&str>| {
            let value = Json::parse(json.as_bytes()).unwrap();
            let value = of_json(&value, &kind);
            assert!(value.as_ref().is_none_or(|v| *v.data_type() == kind));
            assert_eq!(rendered(value).as_deref(), expected, "{json} {kind}");
        };
        check("true", DataType::Boolean, Some("true"));
        check("7", DataType::Int32, Some("7"));
        check("-1", DataType::Int64, Some("-1"));
        check("3000000000", DataType::Int32, None);
        check("0.1", DataType::Float64, Some("0.1"));
        check(r#""14.20""#, DataType::Decimal128(9, 2), Some("14.20"));
        check(r#""2026-03-01""#, DataType::Date32, Some("2026-03-01"));
        let local = DataType::Timestamp(TimeUnit::Microsecond, None);
        let time = r#""2026-03-01T12:00:00.000001""#;
        check(time, local, Some("2026-03-01T12:00:00.000001"));
        check(r#""text""#, DataType::Utf8, Some("text"));
        check(r#""00ff""#, DataType::Binary, Some("00ff"));
        check(r#""00ff""#, DataType::FixedSizeBinary(2), Some("00ff"));
        check(r#""00ff""#, DataType::FixedSizeBinary(3), None);
        let uuid = r#""00000000-0000-0000-0000-0000000000ff""#;
        let hex = "000000000000000000000000000000ff";
        check(uuid, DataType::FixedSizeBinary(16), Some(hex));
        check("{}", DataType::Utf8, None);
        let list = DataType::new_list(DataType::Int32, true);
        check("[1, 2]", list.clone(), Some("[1, 2]"));
        check("[]", list, Some("[]"));
    }

    #[test]
    fn times_with_a_zone() {
        let utc = DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()));
        let json = Json::parse(br#""1970-01-01T00:00:01+00:00""#).unwrap();
        let value = of_json(&json, &utc).unwrap();
        assert_eq!(*value.data_type(), utc);
        let micros = cast(&value, &DataType::Int64);
        assert_eq!(rendered(micros.ok()).as_deref(), Some("1000000"));
    }

    #[test]
    fn values_of_partitions() {
        let check = |bytes: Option<&[u8]>, kind: DataType, expected: Option<&str>| {
            let value = of_partition(bytes, &kind);
            assert_eq!(rendered(value).as_deref(), expected, "{bytes:?} {kind}");
        };
        let day = 59_i64.to_le_bytes();
        check(Some(&day), DataType::Date32, Some("1970-03-01"));
        check(Some(&day), DataType::Int32, Some("59"));
        check(Some(&[0xff]), DataType::Decimal128(9, 2), Some("-0.01"));
        check(Some(b"emea"), DataType::Utf8, Some("emea"));
        check(None, DataType::Utf8, Some(""));
        check(Some(&[1, 2]), DataType::Int64, None);
    }
}
