//! Reads the rows of Parquet files that need converting.

use super::Progress;
use super::ahead::ahead;
use super::batch::{Batch, Sink};
use super::footer::ParquetFile;
use super::forms;
use super::inputs::Input;
use super::int96;
use super::problem::Problem;
use crate::ImportError;
use arrow::array::{ArrayRef, Int64Array};
use lakeport_table_read::LocalFile;
use lakeport_table_read::low_level::{Batches, Calendar, read_footer};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::errors::ParquetError;
use parquet::file::metadata::{FileMetaData, ParquetMetaData};
use std::sync::Arc;

/// Passes on the rows of a Parquet file, or only the first `limit`. Another thread decodes the next batches meanwhile.
pub(super) fn read(
    input: &Input,
    described: &ParquetFile,
    limit: Option<usize>,
    progress: &dyn Progress,
    sink: Sink<'_>,
) -> Result<(), ImportError> {
    let damaged = |cause: &dyn std::fmt::Display| Problem::damaged(cause).in_file(&input.name);
    let file = input.file.clone();
    let all_rows = described.footer.n_rows;
    let mut row_numbers = 0..all_rows;
    let index = described.index.as_ref();
    let stored = read_footer(&file).map_err(|error| damaged(&error))?;
    let calendar = Calendar::of(&stored);
    let inexact = |why: String| Problem::new(why, "import the rewritten file").in_file(&input.name);
    let mut batches = open(file, &stored, limit).map_err(|error| damaged(&error))?;
    let decode = move || {
        let Some(rows) = batches.next() else { return Ok(None) };
        let rows = rows.map_err(|error| damaged(&error))?;
        let rows = calendar.rebase(rows, &ProjectionMask::all()).map_err(inexact)?;
        let n_rows = rows.num_rows();
        let names = rows.schema_ref().fields().iter().map(|field| field.name().clone());
        let mut columns: Vec<(String, ArrayRef)> = names.zip(rows.columns().to_vec()).collect();
        if let Some(index) = index {
            let values =
                row_numbers.by_ref().take(n_rows).map(|row| index.start + row * index.step);
            columns
                .push((index.column.name.clone(), Arc::new(Int64Array::from_iter_values(values))));
        }
        Ok::<_, ImportError>(Some(Batch { n_rows, columns }))
    };
    ahead(decode, |batches| {
        for batch in batches {
            let batch = batch?;
            let n_rows = batch.n_rows as u64;
            sink(batch)?;
            progress.add(input.size.saturating_mul(n_rows) / all_rows.unsigned_abs().max(1));
        }
        Ok(())
    })
}

fn open(
    file: LocalFile,
    stored: &ParquetMetaData,
    limit: Option<usize>,
) -> Result<Batches, ParquetError> {
    // The file's key-value metadata is left out, with any embedded schema.
    let head = stored.file_metadata();
    let created_by = head.created_by().map(str::to_owned);
    let head = FileMetaData::new(
        head.version(),
        head.num_rows(),
        created_by,
        None,
        head.schema_descr_ptr(),
        None,
    );
    let metadata = Arc::new(ParquetMetaData::new(head, stored.row_groups().to_vec()));
    let mut found = ArrowReaderMetadata::try_new(Arc::clone(&metadata), ArrowReaderOptions::new())?;
    let types = int96::exact_types(&file, stored)?;
    if let Some(schema) = forms::to_read(found.schema(), found.parquet_schema().columns(), &types) {
        let options = ArrowReaderOptions::new().with_schema(Arc::new(schema));
        found = ArrowReaderMetadata::try_new(metadata, options)?;
    }
    let rows = 0..limit.map_or(u64::MAX, |limit| limit as u64);
    Ok(Batches::new(file, &found, &ProjectionMask::all())?.with_rows(std::iter::once(rows)))
}
