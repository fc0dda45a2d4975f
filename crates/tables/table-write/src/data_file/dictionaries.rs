//! Turns the dictionary off for columns whose values don't repeat.
//!
//! The `parquet` crate gives up a dictionary only when it is full. Until then it hashes each value, and stores an index beside it.

use super::WriteError;
use super::spec::WriteSpec;
use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::row::{RowConverter, SortField};
use std::collections::HashSet;
use std::sync::Arc;

/// The first rows of a file that are examined. Fewer values than [`VALUES_MIN`] tell too little.
const SAMPLE_ROWS: usize = 8_192;
const VALUES_MIN: usize = 4_096;
/// A column is unique if at most one in so many values repeats an earlier one.
const VALUES_PER_REPEAT: usize = 100;

/// Returns the specification for a file that begins with these rows. A table's property for a column takes precedence.
pub(super) fn for_rows(spec: &WriteSpec, rows: &RecordBatch) -> Result<WriteSpec, WriteError> {
    let sample = rows.slice(0, rows.num_rows().min(SAMPLE_ROWS));
    let mut parquet = spec.parquet.clone().into_builder();
    for (field, values) in sample.schema_ref().fields().iter().zip(sample.columns()) {
        let name = field.name().as_str();
        if !field.data_type().is_nested() && !spec.sets_dictionary_of(name) && is_unique(values)? {
            parquet = parquet.set_column_dictionary_enabled(name.into(), false);
        }
    }
    let mut spec = spec.clone();
    spec.parquet = parquet.build();
    Ok(spec)
}

fn is_unique(values: &ArrayRef) -> Result<bool, WriteError> {
    let n_values = values.len() - values.logical_null_count();
    if n_values < VALUES_MIN {
        return Ok(false);
    }
    let converter = RowConverter::new(vec![SortField::new(values.data_type().clone())])?;
    let rows = converter.convert_columns(&[Arc::clone(values)])?;
    let present = (0..values.len()).filter(|at| values.is_valid(*at));
    let mut seen = HashSet::with_capacity(n_values);
    let mut repeats = present.filter(|at| !seen.insert(rows.row(*at)));
    Ok(repeats.nth(n_values / VALUES_PER_REPEAT).is_none())
}
