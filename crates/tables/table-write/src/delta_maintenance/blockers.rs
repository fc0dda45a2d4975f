//! Finds what a rewrite of a data file would lose. Such a file stays as it is.

use arrow::datatypes::{DataType, Field, Fields};
use lakeport_table_read::low_level::{
    Calendar, FileShape, ParquetFile, may_have_nanos, open_parquet, precision,
};
use lakeport_table_read::matching::{Basis, Matcher, Rule, children};
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::errors::ParquetError;
use std::sync::Arc;

/// Columns that Spark leaves in the data files of tables with a change data feed. No reader returns them.
const INTERNAL: [&str; 2] = ["_change_type", "__is_cdc"];
/// How Spark's names for the hidden columns of row tracking begin. Files keep them when the feature is dropped.
const ROW_TRACKING_PREFIXES: [&str; 2] = ["_row-id-col-", "_row-commit-version-col-"];

/// What would be lost, and the remedy; `None` if nothing would. `hidden` names the columns of row tracking.
pub(super) fn find_blocker(
    file: &ParquetFile,
    shape: &FileShape,
    hidden: &[String],
) -> Result<Option<String>, ParquetError> {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let metadata = open_parquet(file, options)?;
    let is_data = |field: &&Arc<Field>| {
        let mut known = shape.partitions.iter().chain(hidden).map(String::as_str).chain(INTERNAL);
        !known.any(|name| name.to_lowercase() == field.name().to_lowercase())
            && !ROW_TRACKING_PREFIXES.iter().any(|prefix| field.name().starts_with(prefix))
    };
    let fields = metadata.schema().fields().iter().filter(is_data);
    let fields: Fields = fields.cloned().collect();
    if let Some(blocker) = unaccounted(&fields, shape.arrow.fields(), "", shape) {
        return Ok(Some(blocker));
    }
    let file = Arc::new(file.clone());
    for (at, leaf) in metadata.parquet_schema().columns().iter().enumerate() {
        if may_have_nanos(leaf) && precision(&file, metadata.metadata(), at)?.has_nanos {
            return Ok(Some(format!(
                "column '{}' has timestamps with digits below the microsecond, which a rewrite would lose; to accept \
                 that, optimize the table with an engine",
                leaf.path().string()
            )));
        }
    }
    Calendar::strictly_of(metadata.metadata()).refusal(&file)
}

fn unaccounted(file: &Fields, table: &Fields, outer: &str, shape: &FileShape) -> Option<String> {
    let matcher = Matcher::new(table);
    let by_id = match matcher.match_fields(file, Rule::FieldId) {
        Ok(matches) => matches.fields,
        Err(twice) => return Some(format!("{twice}; write the rows again")),
    };
    file.iter().zip(by_id).find_map(|(field, by_id)| {
        // The reader of the old files tries the field id first, and then the exact name.
        let name = field.name();
        let found = by_id.column.map(|at| (at, by_id.basis)).or_else(|| matcher.find(name));
        match found.map(|(at, basis)| (&table[at], basis)) {
            Some((column, Basis::FieldId | Basis::Name)) => {
                nested(field.data_type(), column.data_type(), &format!("{outer}{name}."), shape)
            }
            Some((column, _)) => Some(format!(
                "column '{outer}{name}' differs in case from the table's '{outer}{}', and engines disagree on \
                 whether they are the same; optimize the table with Spark, or write the rows again",
                column.name()
            )),
            // Only column mapping lets a table drop a column and keep its files.
            None if shape.has_column_mapping => None,
            None => Some(format!(
                "column '{outer}{name}' is not in the table's schema; add it to the table to keep its values, or \
                 optimize the table with an engine to discard them"
            )),
        }
    })
}

fn is_shredded_variant(file: &Fields, table: &Fields) -> bool {
    let variant = ["metadata", "value"].map(|name| Field::new(name, DataType::Binary, false));
    file.find("typed_value").is_some() && table.iter().map(|field| &**field).eq(&variant)
}

fn nested(file: &DataType, table: &DataType, outer: &str, shape: &FileShape) -> Option<String> {
    match (file, table) {
        (DataType::Struct(file), DataType::Struct(table)) if is_shredded_variant(file, table) => {
            None
        }
        (DataType::Struct(file), DataType::Struct(table)) => unaccounted(file, table, outer, shape),
        (DataType::List(_), DataType::List(_)) | (DataType::Map(..), DataType::Map(..)) => {
            let mut elements = children(file).iter().zip(children(table));
            elements.find_map(|(a, b)| nested(a.data_type(), b.data_type(), outer, shape))
        }
        _ => None,
    }
}
