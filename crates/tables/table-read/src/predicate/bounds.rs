//! What a file's partition values and statistics guarantee about the values of a column.

use super::partitions::{FilePartition, PartitionSource};
use super::value::{DAY_MICROS, Instant, MILLI_REMAINDER};
use super::{Kind, Value};
use crate::iceberg::for_view::IcebergOrigin;
use crate::kernel::FileRow;
use crate::schema::{Column, TableSchema, Withheld};
use serde_json::Value as Json;
use std::cell::OnceCell;
use std::cmp::Ordering;

/// Writers truncate longer strings in statistics (Delta's default, in UTF-16 units).
const STRING_PREFIX: usize = 32;
/// Relative error allowed for a decimal that a writer converted to a double: some tens of rounding steps.
const DECIMAL_ERROR: f64 = 1e-14;
/// delta-rs clamps decimals without a fraction to the range of a 64-bit integer.
const CLAMPED_DECIMAL: f64 = 9_223_372_036_854_775_808.0;
/// Until 1972 some zones had offsets with seconds, which Spark omits from statistics.
const WHOLE_MINUTE_OFFSETS_SINCE: i64 = 3 * 365 * DAY_MICROS;
const MINUTE_MICROS: i64 = 60_000_000;

/// A column of the table that hints can be evaluated on.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PrunedColumn {
    physical: Vec<String>,
    pub(super) kind: Kind,
    pub(super) is_partition: bool,
    /// Digits after the point of a decimal.
    scale: u8,
    /// Older files may have the statistics of a narrower type.
    may_be_widened: bool,
    max_rules_out_nan: bool,
    partitions: Vec<PartitionSource>,
    withheld: Withheld,
    subset_prefix: Option<usize>,
}

/// The values that a column may have in a file.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Values {
    pub(super) may_be_null: bool,
    pub(super) may_be_value: bool,
    /// NaN is outside of `min` and `max`.
    pub(super) may_be_nan: bool,
    /// Inclusive; `None` when unknown.
    pub(super) min: Option<Value>,
    pub(super) max: Option<Value>,
}

pub(super) struct FileFacts<'a, 'b> {
    row: &'a FileRow<'b>,
    stats: Option<Json>,
    partition: OnceCell<Option<FilePartition>>,
}

impl<'a, 'b> FileFacts<'a, 'b> {
    pub(super) fn new(row: &'a FileRow<'b>, needs_stats: bool) -> Self {
        let stats = needs_stats.then(|| row.stats()).flatten();
        let stats = stats.and_then(|text| serde_json::from_str(text).ok());
        Self { row, stats, partition: OnceCell::new() }
    }

    /// The partition of an Iceberg table's file, if its snapshot was opened for a view.
    fn partition(&self) -> Option<&FilePartition> {
        let read = || {
            let origin = IcebergOrigin::of(self.row)?;
            Some(FilePartition { key: origin.partition()?, origin })
        };
        self.partition.get_or_init(read).as_ref()
    }

    fn may_have_withheld_rows(&self, withheld: &Withheld) -> bool {
        let has_vector = || self.row.deletion_vector().is_some();
        match withheld {
            Withheld::Nothing => false,
            Withheld::Deleted => has_vector(),
            Withheld::Filtered { whole_specs } => {
                let is_whole = |file: &FilePartition| {
                    whole_specs.contains(&file.origin.spec_id)
                        && !file.origin.placement().is_misplaced()
                };
                has_vector() || !self.partition().is_some_and(is_whole)
            }
        }
    }
}

impl PrunedColumn {
    /// `None` for types and collations that are not compared here.
    pub(super) fn new(schema: &TableSchema, column: &Column) -> Option<Self> {
        let kind = Kind::of(&column.type_name).filter(|_| !column.is_collated)?;
        let scale = match kind {
            Kind::Decimal => {
                let (_, scale) = column.type_name.strip_suffix(')')?.split_once(',')?;
                scale.trim().parse().ok()?
            }
            _ => 0,
        };
        Some(Self {
            physical: column.physical.clone(),
            is_partition: column.is_partition,
            may_be_widened: schema.is_widened,
            max_rules_out_nan: schema.max_rules_out_nan,
            partitions: column.partitions.clone(),
            withheld: column.withheld.clone(),
            subset_prefix: column.subset_prefix,
            kind,
            scale,
        })
    }

    pub(super) fn values(&self, file: &FileFacts<'_, '_>) -> Values {
        if self.is_partition {
            return self.of_partition(file.row);
        }
        let mut values = if file.may_have_withheld_rows(&self.withheld) {
            self.of_stats(self.subset_prefix.and(file.stats.as_ref()), self.subset_prefix)
        } else {
            self.of_stats(file.stats.as_ref(), None)
        };
        for source in &self.partitions {
            if let Some(partition) = file.partition() {
                source.narrow(&mut values, partition, self.kind, self.scale);
            }
        }
        values
    }

    /// Whether a file is in another bucket than this value.
    pub(super) fn excludes(&self, file: &FileFacts<'_, '_>, value: &Value) -> bool {
        self.partitions.iter().any(|source| {
            file.partition().is_some_and(|own| source.excludes(own, value, self.kind, self.scale))
        })
    }

    /// As [`Self::values`], with bounds that can all be compared with each other: decimals get the column's scale.
    pub(super) fn sortable_values(&self, file: &FileFacts<'_, '_>) -> Values {
        let rescaled = |bound: Value| match bound {
            Value::Decimal(digits, scale) => {
                let factor = 10_i128.checked_pow(u32::from(self.scale).checked_sub(scale)?)?;
                Some(Value::Decimal(digits.checked_mul(factor)?, self.scale.into()))
            }
            other => Some(other),
        };
        let values = self.values(file);
        Values { min: values.min.and_then(rescaled), max: values.max.and_then(rescaled), ..values }
    }

    fn is_float(&self) -> bool {
        matches!(self.kind, Kind::Single | Kind::Float)
    }

    fn of_partition(&self, row: &FileRow<'_>) -> Values {
        let name = self.physical.first().map(String::as_str);
        let found = row.partition_values().find(|(key, _)| Some(*key) == name);
        let (may_be_null, text) = match found {
            None => return self.of_stats(None, None),
            Some((_, None)) => (true, None),
            // Null by the protocol, but Spark's reader of the parquet format keeps an empty string.
            Some((_, Some(""))) => (true, (self.kind == Kind::String).then_some("")),
            Some((_, Some(text))) => (false, Some(text)),
        };
        let range = text.map(|text| self.range_of_text(text));
        let is_unreadable = matches!(range, Some(None));
        let (min, max) = range.flatten().unzip();
        Values {
            may_be_null: may_be_null || is_unreadable,
            may_be_value: text.is_some(),
            may_be_nan: is_unreadable && self.is_float(),
            min,
            max,
        }
    }

    fn of_stats(&self, stats: Option<&Json>, subset_prefix: Option<usize>) -> Values {
        let stat = |part: &str| {
            let mut names = self.physical.iter();
            names.try_fold(stats?.get(part)?, |at, name| at.get(name))
        };
        let n_null = stat("nullCount").and_then(Json::as_u64);
        let n_rows = stats.and_then(|stats| stats.get("numRecords")?.as_u64());
        let range = |part: &str| self.range_of_stat(stat(part)?);
        let mut min = range("minValues").map(|(low, _)| low);
        let mut max = range("maxValues").and_then(|(_, high)| high);
        if let (Some(low), Some(high)) = (&min, &max)
            && low.compare(high) == Some(Ordering::Greater)
        {
            // The writer ordered the values differently.
            (min, max) = (None, None);
        }
        if let Some(prefix) = subset_prefix.map(|prefix| prefix.min(STRING_PREFIX - 1)) {
            (min, max) = (
                min.and_then(|min| for_subsets(min, prefix, false)),
                max.and_then(|max| for_subsets(max, prefix, true)),
            );
        }
        Values {
            may_be_null: n_null != Some(0),
            may_be_value: n_null.is_none() || n_null != n_rows,
            may_be_nan: self.is_float() && !(self.max_rules_out_nan && max.is_some()),
            min,
            max,
        }
    }

    /// The range of a value that was written in full.
    fn range_of_text(&self, text: &str) -> Option<(Value, Value)> {
        let value = match (self.kind, self.kind.parse(text)) {
            // In the writer's time zone, which the log does not record.
            (Kind::Timestamp, None) => {
                let micros = Instant::parse(text.trim())?.micros;
                let low = micros - DAY_MICROS;
                let high = micros + DAY_MICROS;
                return Some((Value::Timestamp(low), Value::Timestamp(high)));
            }
            (_, Some(Value::Single(single))) => Value::Float(single.into()),
            (_, Some(Value::Float(double))) if self.may_be_widened => {
                let single = f64::from(text.trim().parse::<f32>().ok()?);
                let low = single.min(double);
                let high = single.max(double);
                return Some((Value::Float(low), Value::Float(high)));
            }
            (_, value) => value?,
        };
        Some((value.clone(), value))
    }

    /// The range of the value that a writer recorded as this bound. It may have no upper end.
    fn range_of_stat(&self, stat: &Json) -> Option<(Value, Option<Value>)> {
        let (low, high) = match (self.kind, stat) {
            (Kind::String, Json::String(text)) => {
                let high = above_truncated(text).map(Value::String);
                return Some((Value::String(text.clone()), high));
            }
            (Kind::Decimal, Json::String(text)) => self.decimals_near(text.parse().ok()?)?,
            (Kind::Decimal, Json::Number(number)) => self.decimals_near(number.as_f64()?)?,
            (Kind::Timestamp | Kind::TimestampNtz, Json::String(text)) => {
                self.timestamps_near(text)?
            }
            (Kind::Bool, Json::Bool(value)) => (Value::Bool(*value), Value::Bool(*value)),
            (Kind::Int, Json::Number(number)) => {
                let number = number.as_i64()?;
                (Value::Int(number), Value::Int(number))
            }
            (Kind::Single | Kind::Float, Json::Number(number)) => {
                self.range_of_text(&number.to_string())?
            }
            (_, Json::String(text)) => self.range_of_text(text)?,
            _ => return None,
        };
        Some((low, Some(high)))
    }

    /// Writers truncate timestamps to milliseconds, downward or toward 1970.
    fn timestamps_near(&self, text: &str) -> Option<(Value, Value)> {
        let (Value::Timestamp(mut low), Value::Timestamp(mut high)) = self.range_of_text(text)?
        else {
            return None;
        };
        if low % 1_000 == 0 {
            high += MILLI_REMAINDER;
            if low <= 0 {
                low -= MILLI_REMAINDER;
            }
        }
        if self.kind == Kind::Timestamp && low < WHOLE_MINUTE_OFFSETS_SINCE && !text.ends_with('Z')
        {
            low -= MINUTE_MICROS;
            high += MINUTE_MICROS;
        }
        Some((Value::Timestamp(low), Value::Timestamp(high)))
    }

    /// The values of the column's scale that may have become this double. Exact up to 13 digits.
    fn decimals_near(&self, double: f64) -> Option<(Value, Value)> {
        let digits = double * 10_f64.powi(self.scale.into());
        if double.abs() == CLAMPED_DECIMAL || !digits.is_finite() {
            return None;
        }
        let error = digits.abs() * DECIMAL_ERROR;
        #[expect(
            clippy::cast_possible_truncation,
            reason = "whole numbers; the cast saturates beyond all decimals"
        )]
        let decimal = |digits: f64| Value::Decimal(digits as i128, self.scale.into());
        let low = (digits - error).ceil();
        let high = (digits + error).floor();
        (low <= high).then(|| (decimal(low), decimal(high)))
    }
}

/// An upper bound for the strings that a writer may have recorded as this maximum. The protocol lets writers cut it
/// off; Spark then appends U+FFFD, which sorts before emoji, and may have split a surrogate pair.
fn above_truncated(max: &str) -> Option<String> {
    let prefix = max.trim_end_matches(['\u{fffd}', '\u{7f}']);
    let has_suffix = prefix.len() < max.len();
    if !has_suffix && max.encode_utf16().nth(STRING_PREFIX - 1).is_none() {
        return Some(max.to_owned());
    }
    above_prefix(prefix.strip_suffix('?').unwrap_or(prefix).to_owned())
}

/// Widens a bound so that it includes the range that this module reads from the statistics of any subset of the rows.
fn for_subsets(bound: Value, prefix: usize, is_upper: bool) -> Option<Value> {
    Some(match bound {
        Value::String(text) if is_upper && text.chars().count() < prefix => Value::String(text),
        Value::String(text) if is_upper => {
            Value::String(above_prefix(text.chars().take(prefix).collect())?)
        }
        Value::String(text) => Value::String(text.chars().take(prefix).collect()),
        Value::Timestamp(micros) if is_upper => {
            Value::Timestamp(micros - micros.rem_euclid(1_000) + MILLI_REMAINDER)
        }
        Value::Timestamp(micros) if micros <= 0 => Value::Timestamp(micros - MILLI_REMAINDER),
        // Their bounds can be missing.
        Value::Bool(_) | Value::Single(_) | Value::Float(_) => return None,
        exact => exact,
    })
}

/// A string that is greater than all with this prefix.
pub(super) fn above_prefix(mut above: String) -> Option<String> {
    while let Some(last) = above.pop() {
        if let Some(next) = (last..=char::MAX).nth(1) {
            above.push(next);
            return Some(above);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn column(kind: Kind, scale: u8) -> PrunedColumn {
        PrunedColumn {
            physical: vec!["x".to_owned()],
            is_partition: false,
            may_be_widened: false,
            partitions: Vec::new(),
            withheld: Withheld::Nothing,
            subset_prefix: None,
            max_rules_out_nan: false,
            kind,
            scale,
        }
    }

    fn values(column: &PrunedColumn, min: &Json, max: &Json) -> Values {
        column.of_stats(Some(&json!({"minValues": {"x": min}, "maxValues": {"x": max}})), None)
    }

    /// Whether the bound, as minimum and maximum, admits the value.
    fn admits(column: &PrunedColumn, bound: Json, value: &Value) -> bool {
        let Values { min, max, .. } = values(column, &bound, &bound);
        min.is_none_or(|min| min.compare(value) != Some(Ordering::Greater))
            && max.is_none_or(|max| max.compare(value) != Some(Ordering::Less))
    }

    #[test]
    fn decimals_that_writers_rounded_or_clamped() {
        for (scale, bound, value, expected) in [
            (0, json!(i64::MIN), "-10000000000000000000000000", true),
            (0, json!(i64::MAX), "10000000000000000000000000", true),
            (0, json!(9_007_199_254_740_992_i64), "9007199254740993", true),
            (18, json!(1.0), "1.000000000000000001", true),
            (18, json!(1), "0.999999999999999999", true),
            (2, json!(1e16), "9999999999999999.99", true),
            (2, json!(1e300), "1", false),
            (2, json!(1.1), "1.10", true),
            (2, json!(1.1), "1.11", false),
            (2, json!("1.10"), "1.09", false),
        ] {
            let value = Kind::Decimal.parse(value).unwrap();
            let admitted = admits(&column(Kind::Decimal, scale), bound, &value);
            assert_eq!(admitted, expected, "{value:?}");
        }
    }

    #[test]
    fn truncated_string_maxima() {
        let prefix = "a".repeat(32);
        for (max, value, expected) in [
            (prefix.clone(), format!("{prefix}z"), true),
            (format!("{prefix}\u{fffd}"), format!("{prefix}😀"), true),
            ("ab?\u{fffd}".to_owned(), "ab😀".to_owned(), true),
            ("\u{10ffff}".repeat(16), "\u{10ffff}".repeat(17), true),
            (prefix.clone(), "b".to_owned(), false),
            ("ab".to_owned(), "abc".to_owned(), false),
        ] {
            let high = above_truncated(&max);
            assert_eq!(high.is_none_or(|high| value <= high), expected, "{max}");
        }
    }

    #[test]
    fn floats_in_either_width() {
        let value = Value::Float(0.1_f32.into());
        let single = column(Kind::Single, 0);
        assert!(admits(&single, json!(0.1), &value));
        assert!(admits(&single, json!(0.100_000_001_490_116_12), &value));
        let mut double = column(Kind::Float, 0);
        assert!(!admits(&double, json!(0.1), &value));
        double.may_be_widened = true;
        assert!(admits(&double, json!(0.1), &value));
    }

    #[test]
    fn bounds_in_the_wrong_order_are_ignored() {
        let found = values(&column(Kind::Int, 0), &json!(5), &json!(-5));
        assert_eq!((found.min, found.max), (None, None));
    }
}
