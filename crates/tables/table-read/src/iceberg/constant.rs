//! Values that all rows of a file share: identity partition values and initial defaults.

use arrow::array::{
    ArrayRef, BinaryArray, BooleanArray, Decimal128Array, Float64Array, Int64Array, StringArray,
};
use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime};
use lakeport_iceberg_format::{Json, SimpleType, SingleValue};
use std::sync::Arc;

const MICROS_PER_DAY: i64 = 86_400_000_000;

/// A value of a column, not null.
#[derive(Clone, Copy, Debug)]
pub(super) struct Constant<'a> {
    kind: SimpleType,
    value: SingleValue<'a>,
}

impl<'a> Constant<'a> {
    /// From one of [`lakeport_iceberg_format::PartitionKey::values`], where numbers always have 64 bits.
    pub(super) fn of_partition(kind: SimpleType, bytes: &'a [u8]) -> Option<Self> {
        let stored_as = match kind {
            SimpleType::Int | SimpleType::Date => SimpleType::Long,
            SimpleType::Float => SimpleType::Double,
            other => other,
        };
        let value = stored_as.read(bytes)?;
        Some(Self { kind, value })
    }

    /// From a default value in a schema. `None` also for the types that Delta has no partition values of.
    pub(super) fn of_json(kind: SimpleType, json: &'a Json) -> Option<Self> {
        use SimpleType as T;
        let value = match (kind, json) {
            (T::Boolean, Json::Bool(value)) => SingleValue::Boolean(*value),
            (T::String, Json::String(text)) => SingleValue::Text(text),
            (T::Int | T::Long, Json::Number(text)) => SingleValue::Number(text.parse().ok()?),
            (T::Float, Json::Number(text)) => SingleValue::Double(text.parse::<f32>().ok()?.into()),
            (T::Double, Json::Number(text)) => SingleValue::Double(text.parse().ok()?),
            (T::Decimal { scale, .. }, Json::String(text) | Json::Number(text)) => {
                let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
                let width = usize::from(scale);
                let digits =
                    (fraction.len() <= width).then(|| format!("{whole}{fraction:0<width$}"));
                SingleValue::Decimal(digits?.parse().ok()?)
            }
            (T::Date, Json::String(text)) => {
                let midnight = text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN);
                SingleValue::Number(midnight.and_utc().timestamp_micros() / MICROS_PER_DAY)
            }
            (T::Timestamp, Json::String(text)) => {
                let time = text.parse::<NaiveDateTime>().ok()?;
                SingleValue::Number(time.and_utc().timestamp_micros())
            }
            (T::TimestampTz, Json::String(text)) => {
                SingleValue::Number(DateTime::parse_from_rfc3339(text).ok()?.timestamp_micros())
            }
            _ => return None,
        };
        Some(Self { kind, value })
    }

    /// As a Delta partition value; `None` if recipients would read something else. They read an empty
    /// string as null, and disagree about binary values and years without four digits.
    pub(super) fn partition_value(self) -> Option<String> {
        use SimpleType as T;
        let time = |micros: i64, format: &str| {
            let time = DateTime::from_timestamp_micros(micros)?;
            let has_four_digits = (1..=9_999).contains(&time.year());
            has_four_digits.then(|| time.format(format).to_string())
        };
        match (self.kind, self.value) {
            (_, SingleValue::Boolean(value)) => Some(value.to_string()),
            (_, SingleValue::Text(text)) => (!text.is_empty()).then(|| text.to_owned()),
            (T::Int | T::Long, SingleValue::Number(number)) => Some(number.to_string()),
            (T::Date, SingleValue::Number(days)) => {
                time(days.checked_mul(MICROS_PER_DAY)?, "%Y-%m-%d")
            }
            (T::Timestamp, SingleValue::Number(micros)) => time(micros, "%Y-%m-%d %H:%M:%S%.6f"),
            // With its zone: Spark reads the other form in the time zone of its session.
            (T::TimestampTz, SingleValue::Number(micros)) => time(micros, "%Y-%m-%dT%H:%M:%S%.6fZ"),
            // A float is written as the double that it equals, and is read back unchanged.
            (_, SingleValue::Double(number)) => {
                Some(format!("{number:?}").replace("inf", "Infinity"))
            }
            (T::Decimal { scale, .. }, SingleValue::Decimal(digits)) => {
                let sign = if digits < 0 { "-" } else { "" };
                let scale = usize::from(scale);
                let digits = format!("{:0width$}", digits.unsigned_abs(), width = scale + 1);
                let (whole, fraction) = digits.split_at(digits.len() - scale);
                let point = if fraction.is_empty() { "" } else { "." };
                Some(format!("{sign}{whole}{point}{fraction}"))
            }
            _ => None,
        }
    }

    /// As an array of one row, which can be cast to the type that equality deletes compare in.
    pub(super) fn array(self) -> Option<ArrayRef> {
        Some(match (self.kind, self.value) {
            (_, SingleValue::Boolean(value)) => Arc::new(BooleanArray::from(vec![value])),
            (_, SingleValue::Number(number)) => Arc::new(Int64Array::from(vec![number])),
            (_, SingleValue::Double(number)) => Arc::new(Float64Array::from(vec![number])),
            (_, SingleValue::Text(text)) => Arc::new(StringArray::from(vec![text])),
            (_, SingleValue::Bytes(bytes)) => Arc::new(BinaryArray::from_vec(vec![bytes])),
            (SimpleType::Decimal { scale, .. }, SingleValue::Decimal(digits)) => {
                let digits = Decimal128Array::from(vec![digits]);
                let scale = scale.try_into().ok()?;
                Arc::new(digits.with_precision_and_scale(38, scale).ok()?)
            }
            (_, SingleValue::Decimal(_)) => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_as_partition_values() {
        for (kind, json, expected) in [
            ("boolean", "true", Some("true")),
            ("long", "-7", Some("-7")),
            ("float", "0.5", Some("0.5")),
            ("double", "1e300", Some("1e300")),
            ("decimal(9, 2)", r#""-0.1""#, Some("-0.10")),
            ("decimal(9, 0)", r#""12""#, Some("12")),
            ("decimal(9, 2)", r#""0.123""#, None),
            ("date", r#""1969-12-31""#, Some("1969-12-31")),
            ("timestamp", r#""2026-03-01T12:00:00.000001""#, Some("2026-03-01 12:00:00.000001")),
            ("timestamptz", r#""2026-03-01T12:00:00+01:00""#, Some("2026-03-01T11:00:00.000000Z")),
            ("string", r#""inf""#, Some("inf")),
            ("string", r#""""#, None),
            ("binary", r#""00ff""#, None),
        ] {
            let json = Json::parse(json.as_bytes()).unwrap();
            let constant = Constant::of_json(SimpleType::parse(kind), &json);
            let text = constant.and_then(Constant::partition_value);
            assert_eq!(text.as_deref(), expected, "{kind} {json}");
        }
    }

    #[test]
    fn manifest_values_as_partition_values() {
        let long = |number: i64| number.to_le_bytes().to_vec();
        let double = |number: f64| number.to_le_bytes().to_vec();
        for (kind, bytes, expected) in [
            ("int", long(-3), Some("-3")),
            ("date", long(59), Some("1970-03-01")),
            ("date", long(3_000_000), None),
            ("timestamptz", long(-1), Some("1969-12-31T23:59:59.999999Z")),
            ("timestamp", long(i64::MIN), None),
            ("float", double(f64::NEG_INFINITY), Some("-Infinity")),
            ("double", double(f64::NAN), Some("NaN")),
            ("decimal(9, 2)", vec![0xff], Some("-0.01")),
            ("binary", vec![1], None),
        ] {
            let constant = Constant::of_partition(SimpleType::parse(kind), &bytes);
            let text = constant.and_then(Constant::partition_value);
            assert_eq!(text.as_deref(), expected, "{kind} {bytes:?}");
        }
    }
}
