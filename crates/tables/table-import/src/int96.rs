//! Timestamps of 96 bits, whose Parquet type says neither whether they have a zone nor which digits they use.

use super::columns::timestamp_type;
use super::time_types::{embedded_schema, leaves};
use arrow::datatypes::{DataType, TimeUnit};
use lakeport_table_read::LocalFile;
use lakeport_table_read::low_level::{read_pages, read_values};
use parquet::basic::Type;
use parquet::data_type::Int96Type;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use parquet::schema::types::ColumnPath;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;

/// The Julian day of 1970-01-01.
const EPOCH_DAY: u32 = 2_440_588;
/// Whole days that 63 bits of nanoseconds hold, less one for the time of day.
const NANOSECOND_DAYS_MAX: u32 = 106_750;

/// The columns that had no zone in the program that wrote them. Only an embedded Arrow schema tells; Spark writes instants.
pub(super) fn local_columns(head: &FileMetaData) -> HashSet<ColumnPath> {
    let Some(schema) = embedded_schema(head) else {
        return HashSet::new();
    };
    let fields = schema.fields().iter().flat_map(|field| leaves(field));
    let both = fields.zip(head.schema_descr().columns());
    let local = both.filter(|(field, _)| matches!(field.data_type(), DataType::Timestamp(_, None)));
    local.map(|(_, column)| column.path().clone()).collect()
}

/// The type in which each column of 96 bits is read without a loss. Nanoseconds reach only from 1677 to 2262, so they are
/// for the columns that have such digits.
pub(super) fn exact_types(
    file: &LocalFile,
    metadata: &ParquetMetaData,
) -> Result<HashMap<ColumnPath, DataType>> {
    let head = metadata.file_metadata();
    let local = local_columns(head);
    let mut types = HashMap::new();
    for (at, column) in head.schema_descr().columns().iter().enumerate() {
        if column.physical_type() == Type::INT96 {
            let unit = exact_unit(file, metadata, at)?;
            types
                .insert(column.path().clone(), timestamp_type(unit, local.contains(column.path())));
        }
    }
    Ok(types)
}

fn exact_unit(file: &LocalFile, metadata: &ParquetMetaData, column: usize) -> Result<TimeUnit> {
    let mut has_nanoseconds = false;
    let mut has_distant_day = false;
    for group in metadata.row_groups() {
        let chunk = group.column(column);
        let pages = read_pages(&Arc::new(file.clone()), chunk);
        read_values::<Int96Type>(&chunk.column_descr_ptr(), pages, |values, _, _| {
            for value in values {
                let words = value.data();
                let nanoseconds = (u64::from(words[1]) << 32 | u64::from(words[0])).cast_signed();
                has_nanoseconds |= nanoseconds % 1_000 != 0;
                has_distant_day |= words[2].abs_diff(EPOCH_DAY) > NANOSECOND_DAYS_MAX;
            }
            Ok(())
        })?;
    }
    match (has_nanoseconds, has_distant_day) {
        (false, _) => Ok(TimeUnit::Microsecond),
        (true, false) => Ok(TimeUnit::Nanosecond),
        (true, true) => Err(ParquetError::General(format!(
            "column {} has both nanoseconds and times before 1678 or after 2261, which no type holds",
            metadata.file_metadata().schema_descr().column(column).path()
        ))),
    }
}
