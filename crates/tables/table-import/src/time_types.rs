//! Durations and pandas periods. Parquet stores them as plain integers; only the embedded Arrow schema says what they mean.
//!
//! Neither table format has these types. A duration becomes ISO 8601 text, and a period the date or time at which it starts.

use super::batch::{Batch, Destination};
use super::columns::{Column, Kind};
use super::problem::{Problem, type_option};
use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{
    DataType, Date32Type, Field, Int64Type, TimeUnit, TimestampMicrosecondType,
};
use chrono::NaiveDate;
use lakeport_table_read::matching::children;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::file::metadata::FileMetaData;
use serde_json::Value;
use std::sync::Arc;

const PERIOD: &str = "pandas.period";
const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// What the integers of a column count. Period `n` starts `n * length + offset` units after the start of 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Meaning {
    Duration(TimeUnit),
    Months { length: i64, offset: i64 },
    Days { length: i64, offset: i64 },
    Micros { length: i64 },
}

/// The columns of a file that have such types.
#[derive(Debug, Default)]
pub(super) struct TimeTypes {
    columns: Vec<(String, Meaning)>,
    /// For those that stay integers.
    pub(super) warnings: Vec<String>,
}

impl TimeTypes {
    /// Finds the columns, and gives them their new types in `columns`.
    pub(super) fn find(file: &FileMetaData, columns: &mut [Column]) -> Self {
        let mut found = Self::default();
        let embedded = parquet_to_arrow_schema(file.schema_descr(), file.key_value_metadata());
        let Ok(embedded) = embedded else {
            return found;
        };
        for (field, column) in embedded.fields().iter().zip(columns) {
            if let Some(meaning) = Meaning::of(field).filter(|_| column.kind == Kind::Long) {
                column.kind = meaning.kind();
                found.columns.push((column.name.clone(), meaning));
            } else if let Some(what) = unconverted(field) {
                found.warnings.push(format!(
                    "column '{}' has {what}, which is stored as a plain integer. Convert it before the export to keep \
                     its meaning",
                    column.name
                ));
            }
        }
        found
    }

    pub(super) fn rewrite_reason(&self) -> Option<String> {
        let reasons = self.columns.iter().map(|(name, meaning)| match meaning {
            Meaning::Duration(_) => format!("the durations in '{name}' become ISO 8601 text"),
            _ => format!("the periods in '{name}' become their start"),
        });
        let reasons: Vec<String> = reasons.collect();
        (!reasons.is_empty()).then(|| reasons.join(" and "))
    }

    /// Converts the integers, except for a column that `--type` makes a number.
    pub(super) fn restore(&self, mut batch: Batch, to: &Destination<'_>) -> Result<Batch, Problem> {
        for (name, meaning) in &self.columns {
            let column = batch.columns.iter_mut().find(|(other, _)| other == name);
            if let Some((_, array)) = column
                && !to.column(name)?.0.data_type().is_numeric()
            {
                *array = meaning.convert(array).ok_or_else(|| {
                    let remedy = format!("pass {} to keep the integers", type_option(name, "long"));
                    Problem::new(format!("column '{name}': a value is out of range"), remedy)
                })?;
            }
        }
        Ok(batch)
    }
}

/// A type in a field, at any depth, that other readers see as an integer.
fn unconverted(field: &Field) -> Option<String> {
    fn of_type(data_type: &DataType) -> Option<String> {
        match data_type {
            DataType::Duration(_)
            | DataType::Timestamp(TimeUnit::Second, _)
            | DataType::Time32(TimeUnit::Second) => Some(format!("the Arrow type {data_type}")),
            DataType::Dictionary(_, values) => of_type(values),
            DataType::LargeList(item) | DataType::FixedSizeList(item, _) => unconverted(item),
            other => children(other).iter().find_map(|child| unconverted(child)),
        }
    }
    match field.extension_type_name() {
        Some(PERIOD) => Some("a pandas period".to_owned()),
        _ => of_type(field.data_type()),
    }
}

impl Meaning {
    fn of(field: &Field) -> Option<Self> {
        if let DataType::Duration(unit) = field.data_type() {
            return Some(Self::Duration(*unit));
        }
        field.extension_type_name().filter(|name| *name == PERIOD)?;
        let metadata: Value = serde_json::from_str(field.extension_type_metadata()?).ok()?;
        Self::of_frequency(metadata["freq"].as_str()?)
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
            Self::Months { .. } | Self::Days { .. } => Kind::Date,
            Self::Micros { .. } => Kind::LocalTimestamp,
        }
    }

    /// `None` if a value is out of range.
    fn convert(self, array: &ArrayRef) -> Option<ArrayRef> {
        let numbers = array.as_primitive_opt::<Int64Type>()?;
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
