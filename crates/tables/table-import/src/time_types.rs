//! Durations, pandas periods and times in seconds. Parquet stores them as plain integers; only the embedded Arrow schema says
//! what they mean.
//!
//! Neither table format has these types. A duration becomes ISO 8601 text, and a period the date or time at which it starts.

use super::batch::{Batch, Destination};
use super::columns::{Column, Kind, timestamp_type};
use super::problem::{Answer, Problem, printable};
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Date32Type, Field, FieldRef, Int64Type, Schema, TimeUnit, TimestampMicrosecondType,
};
use chrono::NaiveDate;
use lakeport_table_read::arrays::{child_arrays, with_children};
use lakeport_table_read::matching::children;
use parquet::arrow::{ARROW_SCHEMA_META_KEY, parquet_to_arrow_schema};
use parquet::file::metadata::FileMetaData;
use serde_json::Value;
use std::slice::Iter;
use std::sync::Arc;

const PERIOD: &str = "pandas.period";
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// What the integers of a column count. Period `n` starts `n * length + offset` units after the start of 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Duration(TimeUnit),
    Months {
        length: i64,
        offset: i64,
    },
    Days {
        length: i64,
        offset: i64,
    },
    Micros {
        length: i64,
    },
    /// Periods of business days or nanoseconds, which are not converted.
    OtherPeriod,
    /// Seconds since 1970.
    Seconds {
        is_local: bool,
    },
    SecondOfDay,
    /// The milliseconds from 1970 to a date.
    DateMillis,
}

/// The columns of a file that have such types, each with the meanings of its simple values in their order.
#[derive(Debug, Default)]
pub(super) struct TimeTypes(Vec<(String, Vec<Option<Meaning>>)>);

/// The schema that Arrow's writers put into the footer.
pub(super) fn embedded_schema(file: &FileMetaData) -> Option<Schema> {
    let pairs = file.key_value_metadata()?;
    pairs.iter().find(|pair| pair.key == ARROW_SCHEMA_META_KEY)?;
    parquet_to_arrow_schema(file.schema_descr(), Some(pairs)).ok()
}

/// The fields of simple values in a field, in the order of Parquet's columns.
pub(super) fn leaves(field: &Field) -> Vec<&Field> {
    match field.data_type() {
        DataType::LargeList(item)
        | DataType::FixedSizeList(item, _)
        | DataType::ListView(item)
        | DataType::LargeListView(item) => leaves(item),
        other => match children(other) {
            [] => vec![field],
            inner => inner.iter().flat_map(|child| leaves(child)).collect(),
        },
    }
}

fn simple_kinds(kind: &mut Kind) -> Vec<&mut Kind> {
    match kind {
        Kind::List(element) => simple_kinds(element),
        Kind::Map(key, value) => simple_kinds(key).into_iter().chain(simple_kinds(value)).collect(),
        Kind::Struct(fields) => fields.iter_mut().flat_map(|f| simple_kinds(&mut f.kind)).collect(),
        simple => vec![simple],
    }
}

impl TimeTypes {
    /// Finds the columns, and gives them their new types in `columns`.
    pub(super) fn find(file: &FileMetaData, columns: &mut [Column]) -> Self {
        let mut found = Self::default();
        let Some(embedded) = embedded_schema(file) else {
            return found;
        };
        for (field, column) in embedded.fields().iter().zip(columns) {
            let mut meanings = Vec::new();
            for (leaf, kind) in leaves(field).into_iter().zip(simple_kinds(&mut column.kind)) {
                let meaning = Meaning::of(leaf).filter(|_| matches!(kind, Kind::Int | Kind::Long));
                if let Some(meaning) = meaning {
                    *kind = meaning.kind();
                }
                meanings.push(meaning);
            }
            if meanings.iter().any(Option::is_some) {
                found.0.push((column.name.clone(), meanings));
            }
        }
        found
    }

    pub(super) fn rewrite_reason(&self) -> Option<String> {
        let reasons = self.0.iter().filter_map(|(name, meanings)| {
            Some(match meanings.iter().flatten().next()? {
                Meaning::Duration(_) => format!("the durations in '{name}' become ISO 8601 text"),
                Meaning::Months { .. } | Meaning::Days { .. } | Meaning::Micros { .. } => {
                    format!("the periods in '{name}' become their start")
                }
                _ => format!("the integers in '{name}' stand for dates or times"),
            })
        });
        let reasons: Vec<String> = reasons.collect();
        (!reasons.is_empty()).then(|| reasons.join(" and "))
    }

    /// Converts the integers, except for a column that `--type` makes a number.
    pub(super) fn restore(&self, mut batch: Batch, to: &Destination<'_>) -> Result<Batch, Problem> {
        for (name, meanings) in &self.0 {
            let Some((_, array)) = batch.columns.iter_mut().find(|(other, _)| other == name) else {
                continue;
            };
            let is_nested = array.data_type().is_nested();
            let unconverted = |cause: &str| {
                let message = format!("column '{}': {cause}", printable(name));
                if is_nested {
                    Problem::new(message, "convert the values before the export")
                } else {
                    Problem::question(message, [Answer::typed(name, "long", "keep the integers")])
                }
            };
            if meanings.contains(&Some(Meaning::OtherPeriod)) && to.types.get(name).is_none() {
                return Err(unconverted(
                    "its pandas periods are stored as integers, which are not converted for this frequency",
                ));
            }
            if !to.column(name)?.0.data_type().is_numeric() {
                let converted = convert_all(array, &mut meanings.iter());
                *array = converted.ok_or_else(|| unconverted("a value is out of range"))?;
            }
        }
        Ok(batch)
    }
}

/// Converts the simple values of an array, each with the next meaning. `None` if a value is out of range.
fn convert_all(array: &ArrayRef, meanings: &mut Iter<'_, Option<Meaning>>) -> Option<ArrayRef> {
    let (inner, _) = child_arrays(array);
    if inner.is_empty() {
        return match meanings.next() {
            Some(Some(meaning)) => meaning.convert(array),
            _ => Some(Arc::clone(array)),
        };
    }
    let converted = inner.iter().map(|child| convert_all(child, meanings));
    let converted: Vec<ArrayRef> = converted.collect::<Option<_>>()?;
    let fields = children(array.data_type()).iter().zip(&converted);
    let mut fields = fields.map(|(field, child)| {
        FieldRef::new(Field::clone(field).with_data_type(child.data_type().clone()))
    });
    let data_type = match array.data_type() {
        DataType::List(_) => DataType::List(fields.next()?),
        DataType::Map(entries, is_sorted) => {
            let entries = Field::clone(entries).with_data_type(DataType::Struct(fields.collect()));
            DataType::Map(Arc::new(entries), *is_sorted)
        }
        _ => DataType::Struct(fields.collect()),
    };
    with_children(array, &data_type, converted).ok()
}

impl Meaning {
    fn of(field: &Field) -> Option<Self> {
        if field.extension_type_name() == Some(PERIOD) {
            let metadata = field.extension_type_metadata().unwrap_or_default();
            let metadata: Value = serde_json::from_str(metadata).unwrap_or_default();
            let known = metadata["freq"].as_str().and_then(Self::of_frequency);
            return Some(known.unwrap_or(Self::OtherPeriod));
        }
        let data_type = match field.data_type() {
            DataType::Dictionary(_, values) => values.as_ref(),
            other => other,
        };
        match data_type {
            DataType::Duration(unit) => Some(Self::Duration(*unit)),
            DataType::Timestamp(TimeUnit::Second, zone) => {
                Some(Self::Seconds { is_local: zone.is_none() })
            }
            DataType::Time32(TimeUnit::Second) => Some(Self::SecondOfDay),
            DataType::Date64 => Some(Self::DateMillis),
            _ => None,
        }
    }

    /// A frequency such as `M`, `15min` or `Q-MAR`. A multiple does not change the numbering, and the suffix names the end.
    fn of_frequency(frequency: &str) -> Option<Self> {
        let frequency = frequency.trim_start_matches(|c: char| c.is_ascii_digit());
        let (unit, end) = frequency.split_once('-').unwrap_or((frequency, ""));
        let number = |names: &[&str]| {
            let at = names.iter().position(|name| *name == end)?;
            i64::try_from(at).ok()
        };
        let months = |length, offset| Self::Months { length, offset };
        let days = |length, offset| Self::Days { length, offset };
        let micros = |length| Self::Micros { length };
        Some(match unit {
            "Y" | "A" => months(12, number(&MONTHS)? - 11),
            "Q" => months(3, number(&MONTHS)? - 11),
            "M" => months(1, 0),
            "W" => days(7, number(&WEEKDAYS)? - 10),
            "D" => days(1, 0),
            "h" | "H" => micros(3_600_000_000),
            "min" | "T" => micros(60_000_000),
            "s" | "S" => micros(1_000_000),
            "ms" | "L" => micros(1_000),
            "us" | "U" => micros(1),
            _ => return None,
        })
    }

    fn kind(self) -> Kind {
        match self {
            Self::Duration(_) => Kind::Text,
            Self::Months { .. } | Self::Days { .. } | Self::DateMillis => Kind::Date,
            Self::Micros { .. } | Self::Seconds { is_local: true } => Kind::LocalTimestamp,
            Self::Seconds { is_local: false } => Kind::Timestamp,
            Self::SecondOfDay => Kind::Time,
            Self::OtherPeriod => Kind::Long,
        }
    }

    /// `None` if a value is out of range.
    fn convert(self, array: &ArrayRef) -> Option<ArrayRef> {
        let numbers = cast(array, &DataType::Int64).ok()?;
        let numbers = numbers.as_primitive::<Int64Type>();
        let start = |n: i64, length: i64, offset: i64| {
            i32::try_from(n.checked_mul(length)?.checked_add(offset)?).ok()
        };
        let first_day = |month: i32| {
            let year = 1970 + month.div_euclid(12);
            let month = month.rem_euclid(12);
            let date = NaiveDate::from_ymd_opt(year, month.unsigned_abs() + 1, 1)?;
            Some(Date32Type::from_naive_date(date))
        };
        let converted: ArrayRef = match self {
            Self::Duration(unit) => {
                let durations = cast(array, &DataType::Duration(unit)).ok()?;
                cast(&durations, &DataType::Utf8).ok()?
            }
            Self::Seconds { is_local } => {
                cast(array, &timestamp_type(TimeUnit::Second, is_local)).ok()?
            }
            Self::SecondOfDay => cast(array, &DataType::Time32(TimeUnit::Second)).ok()?,
            Self::DateMillis => cast(array, &DataType::Date64).ok()?,
            Self::OtherPeriod => Arc::clone(array),
            Self::Months { length, offset } => Arc::new(
                numbers.unary_opt::<_, Date32Type>(|n| first_day(start(n, length, offset)?)),
            ),
            Self::Days { length, offset } => {
                Arc::new(numbers.unary_opt::<_, Date32Type>(|n| start(n, length, offset)))
            }
            Self::Micros { length } => Arc::new(
                numbers.unary_opt::<_, TimestampMicrosecondType>(|n| n.checked_mul(length)),
            ),
        };
        (converted.null_count() == array.null_count()).then_some(converted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Format;
    use crate::footer::{read, tests::file};
    use arrow::array::{Date64Array, Time32SecondArray, TimestampSecondArray};

    #[test]
    fn integers_that_arrow_declares_to_be_times_are_restored() {
        let local = TimestampSecondArray::from(vec![90]);
        let all: [(ArrayRef, DataType, Kind); 4] = [
            (Arc::new(local.clone()), DataType::Int64, Kind::LocalTimestamp),
            (Arc::new(local.with_timezone("+00:00")), DataType::Int64, Kind::Timestamp),
            (Arc::new(Time32SecondArray::from(vec![90])), DataType::Int32, Kind::Time),
            (Arc::new(Date64Array::from(vec![86_400_000])), DataType::Int64, Kind::Date),
        ];
        for (values, stored, kind) in all {
            let found = read(&file(vec![("a", Arc::clone(&values))]), Format::Iceberg).unwrap();
            assert_eq!(found.footer.columns[0].kind, kind);
            let (_, meanings) = &found.time_types.0[0];
            let integers = cast(&values, &stored).unwrap();
            assert_eq!(convert_all(&integers, &mut meanings.iter()), Some(values), "{kind}");
        }
    }
}
