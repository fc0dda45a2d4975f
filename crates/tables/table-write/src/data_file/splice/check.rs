//! Finds the chunks that a copy would change: those with values that no row has, and those with dates that clients misread.

use super::Splice;
use crate::data_file::surplus;
use arrow::datatypes::{DataType, FieldRef};
use lakeport_table_read::low_level::{Calendar, ParquetFile, is_int96, precision};
use lakeport_table_read::matching::children;
use parquet::arrow::{ARROW_SCHEMA_META_KEY, parquet_to_arrow_schema};
use parquet::basic::Encoding::{PLAIN_DICTIONARY, RLE_DICTIONARY};
use parquet::errors::Result;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use std::sync::Arc;

pub struct SpliceCheck<'a> {
    /// Whether columns may be decoded.
    pub decodes: bool,
    /// Whether the table's other files have withheld rows.
    pub is_filtered: bool,
    /// Whether the column at a path is known to have only dates and times from 1900 to 2261.
    pub is_modern: &'a dyn Fn(&[String]) -> bool,
}

fn may_be_categorical(field: &FieldRef) -> bool {
    match field.data_type() {
        DataType::Dictionary(..) => true,
        DataType::LargeList(element) => may_be_categorical(element),
        kind @ (DataType::Struct(_) | DataType::List(_) | DataType::Map(..)) => {
            children(kind).iter().any(may_be_categorical)
        }
        other => other.is_nested(),
    }
}

/// For each top-level column, whether it is known not to be categorical. Arrow builds all other dictionaries from the rows.
fn exact_columns(head: &FileMetaData) -> Vec<bool> {
    let is_arrow = head.created_by().is_some_and(|name| name.starts_with("parquet-cpp-arrow "));
    let notes = head
        .key_value_metadata()
        .filter(|all| is_arrow && all.iter().any(|note| note.key == ARROW_SCHEMA_META_KEY));
    let schema = notes.and_then(|_| parquet_to_arrow_schema(head.schema_descr(), notes).ok());
    schema
        .iter()
        .flat_map(|schema| schema.fields().iter())
        .map(|field| !may_be_categorical(field))
        .collect()
}

impl SpliceCheck<'_> {
    pub(crate) fn run(
        &self,
        splice: &Splice,
        file: &Arc<ParquetFile>,
        footer: &ParquetMetaData,
    ) -> Result<Option<bool>> {
        let schema = footer.file_metadata().schema_descr();
        let calendar = Calendar::of(footer);
        let is_exact = surplus::has_exact_writer(footer);
        let exact = exact_columns(footer.file_metadata());
        for &at in &splice.stored_leaves {
            let leaf = schema.column(at);
            let root = schema.get_column_root_idx(at);
            let is_modern = || (self.is_modern)(leaf.path().parts());
            let may_shift = calendar.may_shift(root) && !is_modern();
            // Readers that are built on Arrow decode INT96 as nanoseconds, in which the year 9999 wraps around.
            let may_wrap = is_int96(&leaf) && !is_modern();
            let doubtful = footer.row_groups().iter().filter(|group| {
                let has_dictionary = group
                    .column(at)
                    .encodings()
                    .any(|e| matches!(e, PLAIN_DICTIONARY | RLE_DICTIONARY));
                !is_exact
                    && (self.is_filtered || (has_dictionary && exact.get(root) != Some(&true)))
            });
            let doubtful: Vec<_> = doubtful.collect();
            if !self.decodes && (may_shift || may_wrap || !doubtful.is_empty()) {
                return Ok(None);
            }
            if (may_shift
                && calendar.shifted_column(file, &|path| path != leaf.path().parts())?.is_some())
                || (may_wrap && precision(file, footer, at)?.exceeds_nanos)
            {
                return Ok(Some(false));
            }
            for group in doubtful {
                if surplus::in_chunk(file, group.column(at))? {
                    return Ok(Some(false));
                }
            }
        }
        Ok(Some(true))
    }
}
