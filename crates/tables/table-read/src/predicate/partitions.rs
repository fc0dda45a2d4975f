//! The values that the partition of an Iceberg data file leaves possible for a column.

use super::bounds::{Values, above_prefix};
use super::value::DAY_MICROS;
use super::{Kind, Value};
use crate::iceberg::for_view::{IcebergFacts, IcebergOrigin};
use crate::iceberg::placement::fields_by_id;
use crate::iceberg::transform::{EPOCH_YEAR, HOUR_MICROS, Transform, bucket_of, shortest};
use chrono::NaiveDate;
use lakeport_iceberg_format::{ColumnType, PartitionKey, SimpleType, SingleValue};

/// A partition field that is computed from a column.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct PartitionSource {
    pub spec_id: i32,
    /// Its position in [`PartitionKey::values`].
    position: usize,
    transform: Transform,
}

/// The partition of one file.
pub(super) struct FilePartition {
    pub(super) origin: IcebergOrigin,
    pub(super) key: PartitionKey,
}

impl PartitionSource {
    /// Returns the fields of all specs that are computed from the column with this field id. There are none for a type
    /// that recipients get converted.
    pub fn all(facts: &IcebergFacts, column: i32) -> Vec<Self> {
        use SimpleType::{Boolean, Date, Decimal, Int, Long, String, Timestamp, TimestampTz};
        let columns = facts.schema().map(|schema| schema.columns()).unwrap_or_default();
        let is_compared = columns.iter().any(|found| {
            found.id == column
                && matches!(found.kind, ColumnType::Simple(name) if matches!(
                    SimpleType::parse(name),
                    Boolean | Int | Long | Decimal { .. } | Date | Timestamp | TimestampTz | String
                ))
        });
        let mut all = Vec::new();
        for spec in facts.table.partition_specs().iter().filter(|_| is_compared) {
            for (position, field) in fields_by_id(spec).into_iter().enumerate() {
                if let Some(transform) = Transform::parse(&field.transform)
                    && transform != Transform::Void
                    && field.source_ids == [column]
                {
                    all.push(Self { spec_id: spec.id(), position, transform });
                }
            }
        }
        all
    }

    pub fn is_identity(&self) -> bool {
        self.transform == Transform::Identity
    }

    /// The file's value of this field, if it counts. The inner `None` is null.
    ///
    /// An identity value needs no bounds, because it is the column's value in a file that lacks the column.
    fn value<'a>(&self, file: &'a FilePartition) -> Option<Option<&'a [u8]>> {
        let placement = file.origin.placement();
        let counts = file.origin.spec_id == self.spec_id
            && !placement.is_contradicted(self.position)
            && (self.is_identity() || placement.is_confirmed(self.position));
        counts.then(|| file.key.values()?.get(self.position).copied())?
    }

    /// Narrows the `values` of a column to those that the file's partition has. `scale` is that of a decimal.
    pub(super) fn narrow(&self, values: &mut Values, file: &FilePartition, kind: Kind, scale: u8) {
        let bytes = match self.value(file) {
            None => return,
            Some(None) => {
                values.may_be_value = false;
                return;
            }
            Some(Some(bytes)) => bytes,
        };
        values.may_be_null = false;
        let Some((low, high)) = self.range(bytes, kind, scale) else {
            return;
        };
        if values.min.as_ref().is_none_or(|min| low.compare(min).is_some_and(|o| o.is_gt())) {
            values.min = Some(low);
        }
        if values.max.as_ref().is_none_or(|max| high.compare(max).is_some_and(|o| o.is_lt())) {
            values.max = Some(high);
        }
    }

    /// Whether the file is in another bucket than this value. `scale` is that of a decimal column.
    pub(super) fn excludes(
        &self,
        file: &FilePartition,
        value: &Value,
        kind: Kind,
        scale: u8,
    ) -> bool {
        let (Transform::Bucket(n), Some(Some(own))) = (self.transform, self.value(file)) else {
            return false;
        };
        let bucket = match value {
            Value::Int(number) | Value::Timestamp(number) => bucket_of(&number.to_le_bytes(), n),
            Value::Date(days) => bucket_of(&i64::from(*days).to_le_bytes(), n),
            Value::String(text) => bucket_of(text.as_bytes(), n),
            Value::Decimal(digits, own) if kind == Kind::Decimal && *own == u32::from(scale) => {
                bucket_of(shortest(&digits.to_be_bytes()), n)
            }
            _ => return false,
        };
        own.try_into().is_ok_and(|own| i64::from_le_bytes(own) != bucket)
    }

    /// Inclusive bounds of the values that the transform maps to `bytes`.
    fn range(&self, bytes: &[u8], kind: Kind, scale: u8) -> Option<(Value, Value)> {
        let width = match self.transform {
            Transform::Bucket(_) | Transform::Void => return None,
            Transform::Truncate(width) => width,
            _ => 1,
        };
        let number = || Some(i64::from_le_bytes(bytes.try_into().ok()?));
        Some(match kind {
            Kind::Bool => {
                let value = Value::Bool(*bytes.first()? != 0);
                (value.clone(), value)
            }
            Kind::Int => {
                let low = number()?;
                (Value::Int(low), Value::Int(low.checked_add(i64::from(width) - 1)?))
            }
            Kind::Decimal => {
                let decimal = SimpleType::Decimal { precision: 38, scale };
                let SingleValue::Decimal(low) = decimal.read(bytes)? else {
                    return None;
                };
                let high = low.checked_add(i128::from(width) - 1)?;
                (Value::Decimal(low, scale.into()), Value::Decimal(high, scale.into()))
            }
            Kind::String => {
                let low = std::str::from_utf8(bytes).ok()?.to_owned();
                let is_whole = self.is_identity() || low.chars().count() < width as usize;
                let high = if is_whole { low.clone() } else { above_prefix(low.clone())? };
                (Value::String(low), Value::String(high))
            }
            Kind::Date => {
                let day = |n: i64| i32::try_from(n).ok().map(Value::Date);
                let own = number()?;
                (day(self.first_day(own)?)?, day(self.first_day(own.checked_add(1)?)? - 1)?)
            }
            Kind::Timestamp | Kind::TimestampNtz => {
                let start = |n: i64| match self.transform {
                    Transform::Identity => Some(n),
                    Transform::Hour => n.checked_mul(HOUR_MICROS),
                    _ => self.first_day(n)?.checked_mul(DAY_MICROS),
                };
                let own = number()?;
                let high = start(own.checked_add(1)?)?.checked_sub(1)?;
                (Value::Timestamp(start(own)?), Value::Timestamp(high))
            }
            Kind::Single | Kind::Float => return None,
        })
    }

    /// The first day of a year, a month or a day. All are counted from 1970.
    fn first_day(&self, n: i64) -> Option<i64> {
        let months = match self.transform {
            Transform::Year => n.checked_mul(12)?,
            Transform::Month => n,
            Transform::Day | Transform::Identity => return Some(n),
            _ => return None,
        };
        let year = i32::try_from(EPOCH_YEAR + months.div_euclid(12)).ok()?;
        let month = u32::try_from(months.rem_euclid(12) + 1).ok()?;
        let first = NaiveDate::from_ymd_opt(year, month, 1)?;
        Some(first.signed_duration_since(NaiveDate::default()).num_days())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_value_stands_for_a_range() {
        let check = |transform: &str, bytes: &[u8], kind: Kind, low: &str, high: &str| {
            let transform = Transform::parse(transform).unwrap();
            let source = PartitionSource { spec_id: 0, position: 0, transform };
            assert_eq!(source.range(bytes, kind, 2), kind.parse(low).zip(kind.parse(high)));
        };
        let long = i64::to_le_bytes;
        check("year", &long(-1), Kind::Date, "1969-01-01", "1969-12-31");
        check("month", &long(25), Kind::Date, "1972-02-01", "1972-02-29");
        check("identity", &long(1), Kind::Date, "1970-01-02", "1970-01-02");
        let end = "1970-01-02 23:59:59.999999";
        check("day", &long(1), Kind::TimestampNtz, "1970-01-02 00:00:00", end);
        check("hour", &long(47), Kind::TimestampNtz, "1970-01-02 23:00:00", end);
        check("truncate[10]", &long(-10), Kind::Int, "-10", "-1");
        check("truncate[50]", &[50], Kind::Decimal, "0.50", "0.99");
        check("truncate[2]", b"ab", Kind::String, "ab", "ac");
        check("truncate[2]", b"a", Kind::String, "a", "a");
        check("bucket[4]", &long(1), Kind::Int, "", "");
    }
}
