//! Single columns of a Parquet file, found by their ids, or by names in a file that has none.

use super::files::{Files, ParquetFile};
use super::footers::{NameMapping, any_id};
use crate::error::Error;
use crate::low_level::{Batches, open_parquet};
use arrow::array::{Array, ArrayRef, RecordBatch, make_array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Fields};
use arrow::error::ArrowError;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::errors::ParquetError;
use parquet::schema::types::SchemaDescriptor;

pub(crate) struct WantedColumn {
    pub(crate) id: i32,
    /// Its name, where files may lack ids.
    pub(crate) name: Option<&'static str>,
}

/// Some rows: how many, and the values of each column; `None` for one that the file has not.
pub(crate) type Columns = (usize, Vec<Option<ArrayRef>>);

/// Decodes columns of a file in batches. It runs only in workers.
pub(crate) struct ColumnReader {
    file: ParquetFile,
    /// Where each of them is found; `None` for one that the file has not.
    paths: Vec<Option<Vec<String>>>,
    /// The type that the file stores for each of them.
    types: Vec<Option<DataType>>,
    batches: Batches,
    has_ids: bool,
}

impl ColumnReader {
    /// `mapping` says which columns the fields without ids are.
    pub(crate) fn open(
        files: &Files,
        uri: &str,
        size: u64,
        wanted: &[WantedColumn],
        mapping: Option<&NameMapping>,
    ) -> Result<Self, Error> {
        let file = files.parquet(uri, size)?;
        Self::new(file.clone(), wanted, mapping).map_err(|error| file.explain(&error))
    }

    fn new(
        file: ParquetFile,
        wanted: &[WantedColumn],
        mapping: Option<&NameMapping>,
    ) -> Result<Self, ParquetError> {
        // What a writer notes of its own types says nothing about the table's.
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let metadata = open_parquet(&file, options)?;
        let schema = metadata.parquet_schema();
        let has_ids = any_id(schema.root_schema());
        let leaves = wanted.iter().map(|wanted| {
            leaf(schema, wanted, None).or_else(|| leaf(schema, wanted, Some(mapping?)))
        });
        let leaves: Vec<Option<usize>> = leaves.collect();
        let path = |at: usize| schema.column(at).path().parts().to_vec();
        let paths: Vec<_> = leaves.iter().map(|at| at.map(path)).collect();
        let stored =
            |path: &Option<Vec<String>>| type_at(metadata.schema().fields(), path.as_ref()?);
        let types = paths.iter().map(stored).collect();
        let mask = ProjectionMask::leaves(schema, leaves.into_iter().flatten());
        let batches = Batches::new(file.clone(), &metadata, &mask)?;
        Ok(Self { file, paths, types, has_ids, batches })
    }

    /// Whether the file says which column is which.
    pub(crate) fn has_ids(&self) -> bool {
        self.has_ids
    }

    pub(crate) fn has_all(&self) -> bool {
        self.paths.iter().all(Option::is_some)
    }

    /// The type in which it stores one of them; `None` if it lacks the column.
    pub(crate) fn stored_type(&self, at: usize) -> Option<&DataType> {
        self.types.get(at)?.as_ref()
    }

    pub(crate) fn next(&mut self) -> Option<Result<Columns, Error>> {
        let batch = self.batches.next()?;
        let columns = batch.and_then(|batch| {
            let columns = self.paths.iter().map(|path| {
                let path = path.as_ref()?;
                Some(column(&batch, path))
            });
            let columns: Result<_, _> = columns.map(Option::transpose).collect();
            Ok((batch.num_rows(), columns?))
        });
        Some(columns.map_err(|error| self.file.explain(&error)))
    }
}

/// A column that has one value in each row: not inside of a list or map.
fn leaf(
    schema: &SchemaDescriptor,
    wanted: &WantedColumn,
    mapping: Option<&NameMapping>,
) -> Option<usize> {
    (0..schema.num_columns()).find(|at| {
        let column = schema.column(*at);
        let info = column.self_type().get_basic_info();
        let path = column.path().parts();
        column.max_rep_level() == 0
            && match mapping {
                Some(mapping) => !info.has_id() && mapping.id_of(path) == Some(wanted.id),
                None if info.has_id() => info.id() == wanted.id,
                None => Some(info.name()) == wanted.name && path.len() == 1,
            }
    })
}

fn type_at(fields: &Fields, path: &[String]) -> Option<DataType> {
    let (name, rest) = path.split_first()?;
    match (fields.find(name)?.1.data_type(), rest) {
        (stored, []) => Some(stored.clone()),
        (DataType::Struct(fields), rest) => type_at(fields, rest),
        _ => None,
    }
}

/// A column inside of structs is null where one of them is.
fn column(batch: &RecordBatch, path: &[String]) -> Result<ArrayRef, ArrowError> {
    let missing =
        || ArrowError::SchemaError("a column's position does not match the schema".to_owned());
    let (first, rest) = path.split_first().ok_or_else(missing)?;
    let mut array = batch.column_by_name(first).ok_or_else(missing)?.clone();
    for name in rest {
        let holder = arrow::array::AsArray::as_struct_opt(&array).ok_or_else(missing)?;
        let inner = holder.column_by_name(name).ok_or_else(missing)?;
        let nulls = NullBuffer::union(holder.nulls(), inner.nulls());
        array = make_array(inner.to_data().into_builder().nulls(nulls).build()?);
    }
    Ok(array)
}
