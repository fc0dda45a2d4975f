//! The rows that are left of a data file, as the table has them now.

use super::identify::{Identified, UnknownColumns, identify};
use super::projection::{Lacking, Projection, loses_nanos};
use super::scan::Scan;
use super::survey::{Survey, SurveyedFile};
use super::table_columns::TableColumns;
use super::target::{Target, find_field, unsupported};
use super::values::of_partition;
use arrow::array::{ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::compute::filter_record_batch;
use arrow::datatypes::{DataType, Fields, Int64Type};
use arrow::error::ArrowError;
use lakeport_iceberg_format::{DeletedRows, Json, PartitionKey, PartitionSpec, Schema};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{
    Batches, Calendar, DeleteTarget, DeletedKeys, Files, ParquetFile, Told, Windows, common_type,
    fields_by_id, is_int96, open_parquet, precision, read_as_micros,
};
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ArrowReaderOptions};
use parquet::file::reader::Length;
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// Files up to this size are read in one piece.
pub(crate) const WHOLE_BYTES: u64 = 16 * 1024 * 1024;

/// Bytes that are read ahead of all columns of a larger one together. A worker pays for each page of memory that it touches.
const AHEAD_BYTES: u64 = 16 * 1024 * 1024;

/// Most bytes that are kept of what was read ahead.
const KEPT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// Bytes that are read ahead of a column, at least: each read costs as much as so many.
const COLUMN_AHEAD_MIN: u64 = 64 * 1024;

/// For reading a footer alone.
pub(super) const FOOTER: Windows = Windows { bytes: 64 * 1024, number: 1 };

/// Opens the data files of a survey, to read them as the table is now.
pub(super) struct Inputs<'a> {
    pub(super) files: &'a Files,
    pub(super) survey: &'a Survey,
    pub(super) target: Target,
    pub(super) columns: TableColumns,
    /// Of the table's columns.
    defaults: HashMap<i32, Json>,
    unknown: UnknownColumns,
}

/// A data file whose columns are known.
pub(super) struct Input<'a> {
    file: &'a SurveyedFile,
    parquet: ParquetFile,
    metadata: ArrowReaderMetadata,
    projection: Projection,
}

/// Its rows, batch after batch.
pub(super) struct InputRows<'a> {
    file: &'a SurveyedFile,
    parquet: ParquetFile,
    projection: Projection,
    batches: Batches,
    deleted: &'a DeletedRows,
    /// Rows that were read, deleted ones too.
    n_read: u64,
}

impl<'a> Inputs<'a> {
    /// Nothing is read yet. Fails with [`Error::Unsupported`] if new files can't have the columns
    /// of the table.
    pub(super) fn new(files: &'a Files, survey: &'a Survey) -> Result<Self, Error> {
        let schema = survey.table.current_schema();
        let target = Target::new(schema, survey.table.format_version() >= 3, &survey.names)?;
        Ok(Self::with_target(files, survey, schema, target))
    }

    /// For copies of some columns, by their field ids. The files stay, so what is unknown in them is not lost.
    pub(super) fn for_sharing(
        files: &'a Files,
        survey: &'a Survey,
        schema: &Schema,
        ids: &HashSet<i32>,
    ) -> Result<Self, Error> {
        let target = Target::of_columns(schema, ids)?;
        Ok(Self {
            unknown: UnknownColumns::Ignored { has_all_schemas: survey.table.has_all_schemas() },
            ..Self::with_target(files, survey, schema, target)
        })
    }

    fn with_target(files: &'a Files, survey: &'a Survey, schema: &Schema, target: Target) -> Self {
        let columns = schema.columns();
        let defaults = columns.iter().filter_map(|c| Some((c.id, c.initial_default?.clone())));
        Self {
            files,
            survey,
            target,
            columns: TableColumns::new(&survey.table, schema),
            defaults: defaults.collect(),
            unknown: UnknownColumns::Refused,
        }
    }

    /// Reads the end of a file, which is named by its index in the survey; of a small one all, so
    /// that its rows are here too. Fails with [`Error::Unsupported`] if its rows can't be read
    /// unchanged.
    pub(super) fn open(&self, at: usize) -> Result<Input<'_>, Error> {
        let file = &self.survey.files[at];
        let windows = if file.size <= WHOLE_BYTES {
            Windows { bytes: file.size, number: 1 }
        } else {
            Windows::default()
        };
        let parquet = self.files.parquet_in(&file.uri, file.size, windows)?;
        let metadata = self.with_exact_int96(&parquet, read_footer(&parquet)?)?;
        if matches!(self.unknown, UnknownColumns::Refused) {
            check_calendar(&parquet, &metadata)?;
        }
        Ok(Input { projection: self.project(file, &metadata)?, metadata, parquet, file })
    }

    /// Reads a file's footer to see whether it needs a rewrite: see [`Projection::is_outdated`].
    pub(super) fn is_outdated(&self, file: &SurveyedFile) -> Result<bool, Error> {
        let metadata = read_footer(&self.files.parquet_in(&file.uri, file.size, FOOTER)?)?;
        Ok(self.project(file, &metadata)?.is_outdated)
    }

    /// Reads a file's footer for its columns with their field ids; `None` if it is outdated.
    pub(super) fn complete_columns(&self, file: &SurveyedFile) -> Result<Option<Fields>, Error> {
        let metadata = read_footer(&self.files.parquet_in(&file.uri, file.size, FOOTER)?)?;
        if self.project(file, &metadata)?.is_outdated {
            Ok(None)
        } else {
            Ok(Some(self.identify(&metadata)?.fields))
        }
    }

    fn identify(&self, metadata: &ArrowReaderMetadata) -> Result<Identified, Error> {
        let mapping = self.survey.mapping.as_ref();
        let mode = self.survey.mode;
        identify(metadata.schema().fields(), &self.columns, mapping, mode, self.unknown)
    }

    pub(super) fn project(
        &self,
        file: &SurveyedFile,
        metadata: &ArrowReaderMetadata,
    ) -> Result<Projection, Error> {
        let found = self.identify(metadata)?;
        let lacking = self.lacking(file)?;
        Projection::new(&self.target.schema, &found, &lacking, self.survey.mode)
    }

    /// Chooses for each INT96 column the unit that holds all of its values exactly.
    fn with_exact_int96(
        &self,
        parquet: &ParquetFile,
        metadata: ArrowReaderMetadata,
    ) -> Result<ArrowReaderMetadata, Error> {
        let file = Arc::new(parquet.clone());
        let mut as_micros = Vec::new();
        for (at, leaf) in metadata.parquet_schema().columns().iter().enumerate() {
            if !is_int96(leaf) {
                as_micros.push(false);
                continue;
            }
            let found = precision(&file, metadata.metadata(), at);
            let found = found.map_err(|error| parquet.explain(&error))?;
            if found.has_nanos && found.exceeds_nanos && !self.survey.mode.truncates_timestamps() {
                return Err(loses_nanos(&leaf.path().string()));
            }
            as_micros.push(!found.has_nanos || found.exceeds_nanos);
        }
        read_as_micros(metadata, reader_options(), &as_micros).map_err(|e| parquet.explain(&e))
    }

    /// Finds rows of a file that are deleted by their values. Fails with [`Error::Unsupported`] if
    /// the compared columns can't be found in it.
    pub(super) fn deleted_by_value(
        &self,
        target: &DeleteTarget<'_>,
        file: &SurveyedFile,
        keys: &DeletedKeys,
        compared: &BTreeSet<i32>,
    ) -> Result<DeletedRows, Error> {
        let metadata = read_footer(&self.files.parquet_in(&file.uri, file.size, FOOTER)?)?;
        let found = self.identify(&metadata)?;
        let lacking = self.lacking(file)?;
        check_comparable(&metadata, &found, compared)?;
        // The keys must be the values that the projection gives, so they are found by the same names.
        let is_partition = |id: i32| lacking.partition.contains_key(&id);
        let mapping = found.mapping().without(&is_partition);
        let values = compared.iter();
        let values = values.filter_map(|id| Some((*id, self.value_of_all(&lacking, *id)?)));
        let told = Told { mapping: Some(&mapping), values: values.collect() };
        keys.find_in(self.files, target, compared, &self.survey.columns, &told)
    }

    /// The value that all rows have in a column that their file lacks, as far as it can be had.
    fn value_of_all(&self, lacking: &Lacking<'_>, id: i32) -> Option<ArrayRef> {
        match find_field(self.target.schema.fields(), id) {
            // Should it be needed and not be had, the file can't be opened either. The default of a nested column
            // depends on its struct, so it is not given.
            Some((positions, field)) if positions.len() == 1 => lacking.value(field).ok(),
            // What was deleted by a column that was dropped since stays deleted.
            _ => {
                let kind = common_type(self.survey.columns.get(&id)?.kind)?;
                of_partition(*lacking.partition.get(&id)?, &kind)
            }
        }
    }

    fn lacking<'f>(&'f self, file: &'f SurveyedFile) -> Result<Lacking<'f>, Error> {
        let specs = self.survey.table.partition_specs();
        let spec = specs.iter().find(|spec| spec.id() == file.spec_id);
        let partition = spec.and_then(|spec| identities(spec, &file.partition));
        let unknown =
            || Error::Unsupported { what: "a file has an unknown partition spec".to_owned() };
        Ok(Lacking {
            partition: partition.ok_or_else(unknown)?,
            defaults: &self.defaults,
            columns: &self.columns,
        })
    }
}

/// Iceberg engines ignore a file's calendar. A new file would either change the rows that they read, or lose the marks that
/// say what the values mean.
fn check_calendar(parquet: &ParquetFile, metadata: &ArrowReaderMetadata) -> Result<(), Error> {
    let calendar = Calendar::strictly_of(metadata.metadata());
    let shifted = calendar.shifted_column(&Arc::new(parquet.clone()), &|_| false);
    match shifted.map_err(|error| parquet.explain(&error))? {
        Some(column) => unsupported(format!(
            "column '{column}' has early dates in Spark's legacy calendar, which Iceberg engines misread; delete the \
             file's rows, and append the file with `lakeport table import`, which converts them"
        )),
        None => Ok(()),
    }
}

/// The reader of equality deletes decodes INT96 as nanoseconds, in which early and late dates wrap around.
fn check_comparable(
    metadata: &ArrowReaderMetadata,
    found: &Identified,
    compared: &BTreeSet<i32>,
) -> Result<(), Error> {
    let mut leaves = metadata.parquet_schema().columns().iter();
    let keys = compared.iter().filter_map(|id| find_field(&found.fields, *id));
    let mut keys = keys.map(|(_, field)| field);
    match keys.find(|field| matches!(field.data_type(), DataType::Timestamp(_, None))) {
        Some(key) if leaves.any(|leaf| is_int96(leaf)) => unsupported(format!(
            "equality deletes compare column '{}' in a file with INT96 timestamps; rewrite the file with an engine",
            key.name()
        )),
        _ => Ok(()),
    }
}

/// The Arrow types that a writer has recorded say nothing about the table's.
pub(super) fn reader_options() -> ArrowReaderOptions {
    ArrowReaderOptions::new().with_skip_arrow_metadata(true)
}

pub(crate) fn read_footer(parquet: &ParquetFile) -> Result<ArrowReaderMetadata, Error> {
    open_parquet(parquet, reader_options()).map_err(|error| parquet.explain(&error))
}

impl<'a> Input<'a> {
    /// For reading some of its rows.
    pub(super) fn into_scan(self) -> (Scan, Projection) {
        let parquet = self.for_rows();
        let metadata = self.metadata;
        (Scan { parquet, metadata }, self.projection)
    }

    fn for_rows(&self) -> ParquetFile {
        if self.file.size <= WHOLE_BYTES {
            self.parquet.clone()
        } else {
            with_row_windows(&self.parquet, &self.metadata)
        }
    }

    /// Begins to read its rows, without the deleted ones.
    pub(super) fn rows(self, deleted: &'a DeletedRows) -> Result<InputRows<'a>, Error> {
        let parquet = self.for_rows();
        let mask = ProjectionMask::roots(
            self.metadata.parquet_schema(),
            self.projection.roots.iter().copied(),
        );
        let batches = Batches::new(parquet.clone(), &self.metadata, &mask);
        Ok(InputRows {
            file: self.file,
            batches: batches.map_err(|error| parquet.explain(&error))?,
            parquet,
            projection: self.projection,
            deleted,
            n_read: 0,
        })
    }
}

/// Returns a file with windows for a reader of all columns side by side. A small file is read whole.
pub(crate) fn with_row_windows(file: &ParquetFile, metadata: &ArrowReaderMetadata) -> ParquetFile {
    if file.len() <= WHOLE_BYTES {
        return file.with_windows(Windows { bytes: file.len(), number: 1 });
    }
    let n_columns = metadata.parquet_schema().num_columns();
    let bytes = (AHEAD_BYTES / n_columns.max(1) as u64).max(COLUMN_AHEAD_MIN);
    file.with_column_windows(column_windows(bytes, n_columns), metadata.metadata())
}

/// Two windows of this size for each column, as far as they fit.
pub(super) fn column_windows(bytes: u64, n_columns: usize) -> Windows {
    let fitting = usize::try_from(KEPT_BYTES_MAX / bytes).unwrap_or(usize::MAX);
    Windows { bytes, number: fitting.min(2 * n_columns) }
}

impl InputRows<'_> {
    /// The next rows. There may be none in a batch.
    pub(super) fn next(&mut self, target: &Target) -> Result<Option<RecordBatch>, Error> {
        let Some(batch) = self.batches.next() else {
            return check_row_count(self.file, self.n_read).map(|()| None);
        };
        let batch = batch.map_err(|error| self.parquet.explain(&error))?;
        let columns = self.projection.read(batch.columns(), batch.num_rows())?;
        let rows = self.rows(columns, batch.num_rows(), target);
        rows.map(Some).map_err(|error| self.parquet.explain(&error))
    }

    fn rows(
        &mut self,
        mut columns: Vec<ArrayRef>,
        n_rows: usize,
        target: &Target,
    ) -> Result<RecordBatch, ArrowError> {
        if target.has_lineage
            && let [.., row_id, age] = &mut columns[..]
        {
            let first = self.file.first_row_id;
            let first = first.and_then(|id| id.checked_add(i64::try_from(self.n_read).ok()?));
            let sequence_number = self.file.sequence_number;
            *row_id = or_inherited(row_id, |at| first?.checked_add(at))?;
            *age = or_inherited(age, |_| Some(sequence_number))?;
        }
        let rows = RecordBatch::try_new(Arc::clone(&target.schema), columns)?;
        let first = self.n_read;
        self.n_read += n_rows as u64;
        if self.deleted.is_empty() {
            return Ok(rows);
        }
        let is_left = |at: usize| !self.deleted.contains(first + at as u64);
        let left = BooleanBuffer::collect_bool(n_rows, is_left);
        filter_record_batch(&rows, &BooleanArray::new(left, None))
    }
}

pub(super) fn check_row_count(file: &SurveyedFile, n_rows: u64) -> Result<(), Error> {
    if n_rows == file.n_records {
        Ok(())
    } else {
        Err(Error::invalid_metadata(format!(
            "the row count of '{}' differs from its manifest entry",
            file.uri
        )))
    }
}

/// What a row has of its own, or inherits by its index in the batch.
fn or_inherited(
    own: &ArrayRef,
    inherited: impl Fn(i64) -> Option<i64>,
) -> Result<ArrayRef, ArrowError> {
    let misplaced = || ArrowError::SchemaError("a row id is not a number".to_owned());
    let own = own.as_primitive_opt::<Int64Type>().ok_or_else(misplaced)?;
    let values = own.iter().zip(0..).map(|(own, at)| own.or_else(|| inherited(at)));
    Ok(Arc::new(values.collect::<Int64Array>()))
}

/// The columns whose values a partition is made of, with these values; `None` when they don't fit together.
pub(super) fn identities<'a>(
    spec: &PartitionSpec,
    partition: &'a PartitionKey,
) -> Option<HashMap<i32, Option<&'a [u8]>>> {
    let values = partition.values()?;
    let fields = fields_by_id(spec);
    if fields.len() != values.len() {
        return None;
    }
    let identities = fields.into_iter().zip(values).filter_map(|(field, value)| {
        let is_identity = field.transform.eq_ignore_ascii_case("identity");
        match field.source_ids[..] {
            [column] if is_identity => Some((column, value)),
            _ => None,
        }
    });
    Some(identities.collect())
}
