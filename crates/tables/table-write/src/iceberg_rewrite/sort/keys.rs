//! The keys of a table's sort order.

use super::unsortable;
use crate::data_file::Transform;
use crate::iceberg_rewrite::target::find_field;
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, new_empty_array};
use arrow::compute::{SortOptions, is_null, nullif};
use arrow::datatypes::Schema;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, Rows, SortField};
use lakeport_iceberg_format::SortOrder;
use lakeport_table_read::Error;
use std::sync::Arc;

pub(in crate::iceberg_rewrite) struct SortKeys {
    /// The id of the sort order.
    pub(in crate::iceberg_rewrite) id: i32,
    /// Each key's column, by its positions from the top level down, and its transform.
    keys: Vec<(Vec<usize>, Transform)>,
    converter: RowConverter,
}

impl SortKeys {
    /// Fails with [`Error::Unsupported`] for a key that can't be computed.
    pub(in crate::iceberg_rewrite) fn of(
        order: &SortOrder,
        schema: &Schema,
    ) -> Result<Self, Error> {
        let mut keys = Vec::new();
        let mut fields = Vec::new();
        for field in order.fields() {
            let key = || {
                let transform = Transform::parse(&field.transform)?;
                let [source] = field.source_ids[..] else {
                    return None;
                };
                let (positions, source) = find_field(schema.fields(), source)?;
                let sample = transform.apply(&new_empty_array(source.data_type()));
                Some((positions, transform, sample.ok()?.data_type().clone()))
            };
            let (positions, transform, kind) = key().ok_or_else(|| Error::Unsupported {
                what: format!(
                    "the table's sort order has the key {}({:?}), which compaction can't compute; change the sort \
                     order, or compact the table with an engine",
                    field.transform, field.source_ids
                ),
            })?;
            let options =
                SortOptions { descending: field.is_descending, nulls_first: field.has_nulls_first };
            keys.push((positions, transform));
            fields.push(SortField::new_with_options(kind, options));
        }
        Ok(Self { id: order.id(), keys, converter: RowConverter::new(fields).map_err(unsortable)? })
    }

    /// The key of each row, as bytes that sort as the rows should.
    pub(super) fn of_rows(&self, batch: &RecordBatch) -> Result<Rows, Error> {
        let keys = self
            .keys
            .iter()
            .map(|(positions, transform)| transform.apply(&column_at(batch.columns(), positions)?));
        let keys: Result<Vec<ArrayRef>, ArrowError> = keys.collect();
        let rows = keys.and_then(|keys| self.converter.convert_columns(&keys));
        rows.map_err(unsortable)
    }
}

/// A field of a struct is null where the struct is.
fn column_at(columns: &[ArrayRef], positions: &[usize]) -> Result<ArrayRef, ArrowError> {
    let misplaced = || ArrowError::SchemaError("a sort key is missing".to_owned());
    let (first, rest) = positions.split_first().ok_or_else(misplaced)?;
    let column = columns.get(*first).ok_or_else(misplaced)?;
    match column.as_struct_opt() {
        Some(parent) => nullif(&column_at(parent.columns(), rest)?, &is_null(parent)?),
        None => Ok(Arc::clone(column)),
    }
}
