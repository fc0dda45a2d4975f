//! The calendar of a Parquet file's dates and timestamps, by the marks that Spark leaves in its footer.
//!
//! Parquet specifies the proleptic Gregorian calendar. Spark's legacy calendar is Julian before October 1582, and has other
//! time zone offsets before 1900. Code that decodes rows converts them with [`Calendar::rebase`], and marks its output with
//! [`Calendar::mark_of_rebased`]. Code that hands a file to a reader that ignores the marks asks
//! [`Calendar::shifted_column`] first.

mod rebase;
#[cfg(test)]
mod tests;

use crate::timestamps::for_each;
use arrow::array::{Array, ArrayData, ArrayRef, AsArray, RecordBatch, make_array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit};
use arrow::error::ArrowError;
use parquet::arrow::ProjectionMask;
use parquet::basic::{ConvertedType, LogicalType, Type as Physical};
use parquet::data_type as physical;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, KeyValue, ParquetMetaData};
use parquet::file::reader::ChunkReader;
use parquet::file::statistics::Statistics;
use parquet::schema::types::ColumnDescriptor;
use rebase::{Unit, Zone};
use std::sync::Arc;

/// A major and a minor version number.
type SparkVersion = (u32, u32);

const VERSION: &str = "org.apache.spark.version";
const LEGACY_DATETIME: &str = "org.apache.spark.legacyDateTime";
const LEGACY_INT96: &str = "org.apache.spark.legacyINT96";
const TIME_ZONE: &str = "org.apache.spark.timeZone";
/// The first version of Spark whose files are Gregorian in all types, unless they are marked.
const GREGORIAN_VERSION: &str = "3.1.0";

/// The calendar of one file.
pub struct Calendar<'a> {
    footer: &'a ParquetMetaData,
    /// For dates and INT64 timestamps.
    has_legacy_datetime: bool,
    has_legacy_int96: bool,
    zone: Zone,
}

fn mark<'a>(footer: &'a ParquetMetaData, key: &str) -> Option<&'a str> {
    let mut marks = footer.file_metadata().key_value_metadata()?.iter();
    Some(marks.find(|mark| mark.key == key)?.value.as_deref().unwrap_or_default())
}

fn is_spark_before(footer: &ParquetMetaData, version: SparkVersion) -> bool {
    let text = mark(footer, VERSION).unwrap_or_default();
    let mut numbers = text.split('.').map_while(|number| number.parse::<u32>().ok());
    numbers.next().is_some_and(|major| (major, numbers.next().unwrap_or(0)) < version)
}

impl<'a> Calendar<'a> {
    /// The keys that a file must keep if its values are copied as they are stored. The last is Hive's.
    pub const MARKS: [&'static str; 5] =
        [VERSION, LEGACY_DATETIME, LEGACY_INT96, TIME_ZONE, "writer.time.zone"];

    /// If the file names no time zone, Spark takes that of the reader's machine, and this takes UTC.
    pub fn of(footer: &'a ParquetMetaData) -> Self {
        let is_legacy =
            |key, before| mark(footer, key).is_some() || is_spark_before(footer, before);
        Self {
            has_legacy_datetime: is_legacy(LEGACY_DATETIME, (3, 0)),
            has_legacy_int96: is_legacy(LEGACY_INT96, (3, 1)),
            zone: mark(footer, TIME_ZONE).map_or(Zone::Fixed(0), Zone::parse),
            footer,
        }
    }

    /// Assumes no time zone. It is for compaction, after which the original values are gone.
    pub fn strictly_of(footer: &'a ParquetMetaData) -> Self {
        Self {
            zone: mark(footer, TIME_ZONE).map_or(Zone::Unknown, Zone::parse),
            ..Self::of(footer)
        }
    }

    /// Whether the writer used the legacy calendar, whatever values the file has.
    pub fn is_legacy(&self) -> bool {
        self.has_legacy_datetime || self.has_legacy_int96
    }

    /// The footer entry for a file with the rebased rows. Spark 3 refuses early dates in a file without it.
    pub fn mark_of_rebased(&self) -> Option<KeyValue> {
        let version = if is_spark_before(self.footer, (3, 1)) {
            GREGORIAN_VERSION
        } else {
            mark(self.footer, VERSION)?
        };
        Some(KeyValue::new(VERSION.to_owned(), version.to_owned()))
    }

    /// The footer entries for a shared copy. Unless Spark [would misread](Self::would_misread) it, it keeps the source's.
    pub fn marks_of_copy(&self, is_misread: bool) -> Vec<KeyValue> {
        let marks = self.footer.file_metadata().key_value_metadata().into_iter().flatten();
        let is_kept =
            |mark: &&KeyValue| [VERSION, LEGACY_DATETIME, TIME_ZONE].contains(&&*mark.key);
        if is_misread {
            self.mark_of_rebased().into_iter().collect()
        } else {
            marks.filter(is_kept).cloned().collect()
        }
    }

    /// Whether Spark would shift some of these Gregorian values in a file with this one's marks, and without INT96.
    pub fn would_misread(&self, rows: &RecordBatch) -> bool {
        self.has_legacy_datetime && {
            let strict = Self::strictly_of(self.footer);
            rows.columns().iter().any(|column| strict.shifts(&column.to_data()))
        }
    }

    fn shifts(&self, data: &ArrayData) -> bool {
        match data.data_type() {
            DataType::Date32 | DataType::Timestamp(_, Some(_)) => !self
                .rebase_values(&make_array(data.clone()))
                .is_ok_and(|rebased| rebased.is_none_or(|rebased| rebased == *data)),
            _ => data.child_data().iter().any(|child| self.shifts(child)),
        }
    }

    /// What a leaf column counts, if it is in the legacy calendar. Timestamps without a time zone never are.
    fn unit(&self, leaf: &ColumnDescriptor) -> Option<Unit> {
        let is_local = matches!(leaf.logical_type_ref(), Some(LogicalType::Timestamp(kind)) if !kind.is_adjusted_to_u_t_c);
        match leaf.converted_type() {
            _ if leaf.physical_type() == Physical::INT96 => {
                self.has_legacy_int96.then_some(Unit::MICROS)
            }
            _ if is_local || !self.has_legacy_datetime => None,
            ConvertedType::DATE => Some(Unit::Days),
            ConvertedType::TIMESTAMP_MILLIS => Some(Unit::MILLIS),
            ConvertedType::TIMESTAMP_MICROS => Some(Unit::MICROS),
            _ => None,
        }
    }

    /// The unit of a chunk, unless its statistics show that both calendars agree on its values.
    fn suspect(&self, chunk: &ColumnChunkMetaData) -> Option<Unit> {
        let unit = self.unit(chunk.column_descr())?;
        // Writers don't agree on the order of INT96.
        let lowest = match chunk.statistics() {
            Some(Statistics::Int32(of)) => of.min_opt().copied().map(i64::from),
            Some(Statistics::Int64(of)) => of.min_opt().copied(),
            _ => None,
        };
        let n_nulls = chunk.statistics().and_then(Statistics::null_count_opt);
        let is_empty = n_nulls.unwrap_or(0) == chunk.num_values().unsigned_abs();
        (!is_empty && !lowest.is_some_and(|lowest| unit.is_modern(lowest))).then_some(unit)
    }

    /// Whether [`Self::rebase`] may change a top-level column, by the footer alone. Its statistics then don't hold.
    pub fn may_shift(&self, root: usize) -> bool {
        let schema = self.footer.file_metadata().schema_descr();
        let mut leaves =
            (0..schema.num_columns()).filter(|leaf| schema.get_column_root_idx(*leaf) == root);
        self.is_legacy()
            && leaves.any(|leaf| {
                let mut groups = self.footer.row_groups().iter();
                groups.any(|group| self.suspect(group.column(leaf)).is_some())
            })
    }

    /// A column with a value that readers get wrong if they ignore the marks. It decodes the columns that neither their
    /// statistics nor `is_modern`, which takes a path, rule out.
    pub fn shifted_column<R: ChunkReader + 'static>(
        &self,
        file: &Arc<R>,
        is_modern: &dyn Fn(&[String]) -> bool,
    ) -> Result<Option<String>, ParquetError> {
        self.find(file, &|leaf| is_modern(leaf.path().parts()))
    }

    /// The error that [`Self::rebase`] would give for some row of the file.
    pub fn refusal<R: ChunkReader + 'static>(
        &self,
        file: &Arc<R>,
    ) -> Result<Option<String>, ParquetError> {
        let is_exact = |leaf: &ColumnDescriptor| {
            !matches!(self.zone, Zone::Unknown) || self.unit(leaf) == Some(Unit::Days)
        };
        Ok(self.find(file, &is_exact)?.map(|column| self.inexact(&column)))
    }

    fn find<R: ChunkReader + 'static>(
        &self,
        file: &Arc<R>,
        is_skipped: &dyn Fn(&ColumnDescriptor) -> bool,
    ) -> Result<Option<String>, ParquetError> {
        for group in self.footer.row_groups() {
            for chunk in group.columns() {
                let Some(unit) = self.suspect(chunk).filter(|_| !is_skipped(chunk.column_descr()))
                else {
                    continue;
                };
                let mut is_shifted = false;
                let mut see =
                    |value: i64| is_shifted |= self.zone.rebase(value, unit) != Some(value);
                match chunk.column_type() {
                    Physical::INT32 => {
                        for_each::<physical::Int32Type>(file, chunk, |day| see(day.into()))?
                    }
                    Physical::INT64 => for_each::<physical::Int64Type>(file, chunk, see)?,
                    Physical::INT96 => {
                        for_each::<physical::Int96Type>(file, chunk, |time| see(time.to_micros()))?;
                    }
                    _ => {}
                }
                if is_shifted {
                    return Ok(Some(chunk.column_path().string()));
                }
            }
        }
        Ok(None)
    }

    fn inexact(&self, column: &str) -> String {
        let zone = mark(self.footer, TIME_ZONE)
            .map_or_else(|| "an unrecorded time zone".to_owned(), |id| format!("time zone {id:?}"));
        format!(
            "column '{column}' has timestamps before 1900 in Spark's legacy calendar, which can't be converted exactly for \
             {zone}; rewrite the file with Spark, with spark.sql.parquet.datetimeRebaseModeInWrite and \
             spark.sql.parquet.int96RebaseModeInWrite set to CORRECTED"
        )
    }

    /// Converts one stored value of a leaf column to the proleptic Gregorian calendar, an INT96 as microseconds. An error
    /// has the remedy.
    pub fn rebase_value(&self, leaf: &ColumnDescriptor, value: i64) -> Result<i64, String> {
        let rebased = self.unit(leaf).map_or(Some(value), |unit| self.zone.rebase(value, unit));
        rebased.ok_or_else(|| self.inexact(&leaf.path().string()))
    }

    /// Converts rows that were decoded with `mask` to the proleptic Gregorian calendar. An error has the remedy.
    pub fn rebase(&self, rows: RecordBatch, mask: &ProjectionMask) -> Result<RecordBatch, String> {
        if !self.is_legacy() || rows.num_columns() == 0 {
            return Ok(rows);
        }
        let leaves = self.footer.file_metadata().schema_descr().columns().iter().enumerate();
        let mut leaves = leaves.filter(|(at, _)| mask.leaf_included(*at)).map(|(_, leaf)| &**leaf);
        let (schema, mut columns, _) = rows.into_parts();
        for column in &mut columns {
            if let Some(rebased) = self.rebase_nested(&column.to_data(), &mut leaves)? {
                *column = make_array(rebased);
            }
        }
        RecordBatch::try_new(schema, columns).map_err(|error| error.to_string())
    }

    /// Takes one of `leaves` for each primitive array in `data`. `None` if nothing changes.
    fn rebase_nested(
        &self,
        data: &ArrayData,
        leaves: &mut dyn Iterator<Item = &'a ColumnDescriptor>,
    ) -> Result<Option<ArrayData>, String> {
        if data.child_data().is_empty() {
            let Some(leaf) = leaves.next().filter(|leaf| self.unit(leaf).is_some()) else {
                return Ok(None);
            };
            let rebased = self.rebase_values(&make_array(data.clone()));
            return rebased.map_err(|_| self.inexact(&leaf.path().string()));
        }
        let mut children = data.child_data().to_vec();
        let mut is_changed = false;
        for child in &mut children {
            if let Some(rebased) = self.rebase_nested(child, leaves)? {
                (*child, is_changed) = (rebased, true);
            }
        }
        let rebuilt = is_changed.then(|| data.clone().into_builder().child_data(children).build());
        rebuilt.transpose().map_err(|error| error.to_string())
    }

    fn rebase_values(&self, values: &ArrayRef) -> Result<Option<ArrayData>, ArrowError> {
        let inexact = || ArrowError::ComputeError("a value can't be rebased".to_owned());
        let unit = match values.data_type() {
            DataType::Date32 => Unit::Days,
            DataType::Timestamp(TimeUnit::Millisecond, _) => Unit::MILLIS,
            DataType::Timestamp(TimeUnit::Microsecond, _) => Unit::MICROS,
            DataType::Timestamp(TimeUnit::Nanosecond, _) => Unit::NANOS,
            _ => return Err(inexact()),
        };
        let numbers = cast(values, &DataType::Int64)?;
        let numbers = numbers.as_primitive::<Int64Type>();
        if numbers.values().iter().all(|value| unit.is_modern(*value)) {
            return Ok(None);
        }
        let rebased = numbers.try_unary::<_, Int64Type, _>(|value| {
            self.zone.rebase(value, unit).ok_or_else(inexact)
        })?;
        Ok(Some(cast(&rebased, values.data_type())?.to_data()))
    }
}
