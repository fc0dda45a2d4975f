//! The tasks that decode checkpoints and their sidecars in a worker.

use super::error::explain;
use super::flat_schema::FlatSchema;
use crate::error::Error;
use crate::iceberg::files::{ParquetFile, Windows};
use crate::limits::{BATCH_ROWS, FILE_WINDOW_BYTES, RESULT_BYTES_MAX};
use crate::low_level::{Batches, open_parquet, row_group_rows};
use crate::worker::{Host, Task};
use arrow::array::{Array, RecordBatch, UInt64Array};
use arrow::compute::{filter, is_not_null, take_record_batch};
use arrow::error::ArrowError;
use delta_kernel::KernelError;
use delta_kernel::engine::arrow_conversion::TryFromArrow;
use delta_kernel::engine::arrow_utils::{RowIndexBuilder, fixup_parquet_read, parquet_read_plan};
use delta_kernel::engine::parquet_row_group_skipping::ParquetRowGroupSkipping;
use delta_kernel::engine::reader_options;
use delta_kernel::expressions::{Predicate, PredicateRef};
use delta_kernel::schema::StructType;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};
use parquet::file::metadata::RowGroupMetaData;
use parquet::schema::types::{SchemaDescriptor, Type};
use serde::{Deserialize, Serialize};
use std::ops::Range;
use std::sync::Arc;

/// Bytes that are read ahead in all columns together.
const AHEAD_BYTES: u64 = 16 * 1024 * 1024;
/// The same for one column, at least.
const COLUMN_AHEAD_MIN: u64 = 16 * 1024;
/// A larger batch is split before it is sent.
const BATCH_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Bytes that the kernel needs for a collected action, besides its values.
const ACTION_BYTES: usize = 256;

/// A Parquet file of a Delta log.
#[derive(Serialize, Deserialize)]
pub(super) struct LogFile {
    pub(super) key: String,
    pub(super) size: u64,
}

impl LogFile {
    fn open(&self, host: &Host) -> Result<(ParquetFile, ArrowReaderMetadata), Error> {
        let files = host.files();
        let file =
            files.parquet(&format!("s3://{}/{}", files.table.bucket, self.key), self.size)?;
        let metadata = open_parquet(&file, reader_options());
        let metadata = metadata.map_err(|error| file.explain(&error))?;
        Ok((file, metadata))
    }

    fn too_large(&self, what: &str) -> Error {
        let why = format!("{what} more than {} MiB", RESULT_BYTES_MAX >> 20);
        Error::Undecodable { path: self.key.clone(), why }
    }
}

/// Returns the schema of a checkpoint or sidecar.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadSchema(pub(super) LogFile);

impl Task for ReadSchema {
    const NAME: &'static str = "checkpoint-schema";
    type Output = FlatSchema;

    fn run(self, host: &Host) -> Result<FlatSchema, Error> {
        let (_, metadata) = self.0.open(host)?;
        if metadata.schema().fields().size() > RESULT_BYTES_MAX {
            return Err(self.0.too_large("its schema takes"));
        }
        let schema = StructType::try_from_arrow(metadata.schema().as_ref());
        Ok(FlatSchema::of(&schema.map_err(invalid)?))
    }
}

/// Sends the actions of a checkpoint or sidecar as batches of `schema`, in the file's order.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReadActions {
    pub(super) file: LogFile,
    pub(super) schema: Arc<FlatSchema>,
    /// Row groups whose statistics contradict it are skipped.
    pub(super) predicate: Option<PredicateRef>,
}

impl Task for ReadActions {
    const NAME: &'static str = "checkpoint";
    type Output = ();

    /// A file whose `add` actions can't be decoded may still give its protocol and metadata.
    fn variant(&self) -> String {
        self.schema.digest()
    }

    fn run(self, host: &Host) -> Result<(), Error> {
        let schema = Arc::new(Arc::unwrap_or_clone(self.schema).into_schema());
        let (file, metadata) = self.file.open(host)?;
        let (ordering, mask) = parquet_read_plan(&schema, &metadata).map_err(explain)?;
        let mask = mask.unwrap_or_else(ProjectionMask::all);
        let leaves = 0..metadata.parquet_schema().num_columns();
        let n_columns = leaves.filter(|leaf| mask.leaf_included(*leaf)).count();
        let rows = wanted_rows(&file, &metadata, self.predicate.as_deref())?;
        if n_columns == 0 || rows.is_empty() {
            return Ok(());
        }
        let file = with_column_windows(file, self.file.size, n_columns);
        let batches = Batches::new(file.clone(), &metadata, &mask);
        let batches = batches.map_err(|error| file.explain(&error))?;
        let mut collected_bytes = 0;
        for batch in batches.with_rows(rows).with_batch_rows(BATCH_ROWS) {
            let batch = batch.map_err(|error| file.explain(&error))?;
            // The kernel asks for row indexes and file names only in data files.
            let batch = fixup_parquet_read(batch, &ordering, None, None, Some(&schema));
            let batch = RecordBatch::from(batch.map_err(explain)?);
            // A search for the protocol and metadata finds nothing in most batches.
            if batch.columns().iter().all(|actions| actions.null_count() == actions.len()) {
                continue;
            }
            collected_bytes += bytes_to_collect(&batch).map_err(invalid)?;
            if collected_bytes > RESULT_BYTES_MAX {
                return Err(self.file.too_large("its actions other than add and remove take"));
            }
            send(host, &self.file, &batch)?;
        }
        Ok(())
    }
}

/// The rows of the row groups that the kernel's filter keeps.
fn wanted_rows(
    file: &ParquetFile,
    metadata: &ArrowReaderMetadata,
    predicate: Option<&Predicate>,
) -> Result<Vec<Range<u64>>, Error> {
    let groups = row_group_rows(metadata.metadata());
    let Some(predicate) = predicate else {
        return Ok(groups);
    };
    // The filter reveals its choice only through row indexes. With one row in each group, they are the groups' ordinals.
    let one_row = || {
        let schema = SchemaDescriptor::new(Arc::new(Type::group_type_builder("schema").build()?));
        RowGroupMetaData::builder(Arc::new(schema)).set_num_rows(1).build()
    };
    let one_row = one_row().map_err(|error| file.explain(&error))?;
    let mut ordinals = RowIndexBuilder::new(&vec![one_row; groups.len()]);
    ParquetRecordBatchReaderBuilder::new_with_metadata(file.clone(), metadata.clone())
        .with_row_group_filter(predicate, Some(&mut ordinals));
    let kept = ordinals.build().map_err(explain)?;
    Ok(kept.filter_map(|at| groups.get(usize::try_from(at).ok()?).cloned()).collect())
}

/// Gives each decoded column of a large file a window of its own, because they are read side by side.
fn with_column_windows(file: ParquetFile, size: u64, n_columns: usize) -> ParquetFile {
    if size <= FILE_WINDOW_BYTES {
        return file;
    }
    let bytes = (AHEAD_BYTES / n_columns as u64).clamp(COLUMN_AHEAD_MIN, FILE_WINDOW_BYTES);
    file.with_windows(Windows { bytes, number: n_columns + 1 })
}

/// The memory of the actions that the kernel collects, such as sidecars and domains. It streams only file actions.
fn bytes_to_collect(batch: &RecordBatch) -> Result<usize, ArrowError> {
    let mut bytes = 0;
    for (field, actions) in batch.schema_ref().fields().iter().zip(batch.columns()) {
        let n_actions = actions.len() - actions.null_count();
        // Streams leave one small `txn` action each, so many of them are no sign of damage.
        if n_actions > 0 && !matches!(field.name().as_str(), "add" | "remove" | "txn") {
            let present = filter(actions, &is_not_null(actions)?)?;
            bytes += n_actions * ACTION_BYTES + present.to_data().get_slice_memory_size()?;
        }
    }
    Ok(bytes)
}

/// Sends a batch in parts of at most [`BATCH_BYTES_MAX`], or of one row.
fn send(host: &Host, file: &LogFile, batch: &RecordBatch) -> Result<(), Error> {
    let sizes = batch.columns().iter().map(|column| column.to_data().get_slice_memory_size());
    let bytes = sizes.sum::<Result<usize, _>>().map_err(invalid)?;
    let n_rows = batch.num_rows() as u64;
    if bytes > BATCH_BYTES_MAX && n_rows > 1 {
        for half in [0..n_rows / 2, n_rows / 2..n_rows] {
            // A slice would keep the elements of all lists and maps.
            let half = take_record_batch(batch, &UInt64Array::from_iter_values(half));
            send(host, file, &half.map_err(invalid)?)?;
        }
        return Ok(());
    }
    if bytes > RESULT_BYTES_MAX {
        return Err(file.too_large("one of its actions takes"));
    }
    host.send_batch(batch)
}

fn invalid(error: ArrowError) -> Error {
    explain(KernelError::from(error))
}
