//! Writes rows as Parquet: into one file, or into files by partition and size.

use super::WriteError;
use super::chunks::Chunks;
use super::dictionaries;
use super::memory::{self, Contexts, ROW_GROUP_MEMORY_MAX};
use super::partition::Partition;
use super::spec::WriteSpec;
use super::stats::FileStats;
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use lakeport_table_read::low_level::{FinishedFile, RowWriter};
use parquet::arrow::ArrowSchemaConverter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::column::writer::ColumnCloseResult;
use parquet::file::metadata::KeyValue;
use parquet::file::reader::ChunkReader;
use parquet::schema::types::SchemaDescriptor;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

/// Fewest rows between two checks of a file's or row group's size.
const SLICE_ROWS_MIN: usize = 100;
/// Memory for the rows of all partitions that wait to be written.
const BUFFER_BYTES: usize = 256 << 20;
/// Most partitions of one write. Each has an open file, whose footer is in memory.
const PARTITIONS_MAX: usize = 10_000;

/// One Parquet file. The same batches and specification give the same bytes.
pub struct FileWriter<W: Write + Send> {
    pub(super) inner: RowWriter<W>,
    contexts: Contexts,
    row_group_bytes: usize,
    /// The bytes of the file, once it is finished.
    finished_size: Option<u64>,
}

impl<W: Write + Send> FileWriter<W> {
    /// Begins a file. `descriptor` is its Parquet schema, where that says more than the Arrow schema can.
    pub fn new(
        spec: &WriteSpec,
        schema: &SchemaRef,
        descriptor: Option<&SchemaDescriptor>,
        sink: W,
    ) -> Result<Self, WriteError> {
        let descriptor = match descriptor {
            Some(descriptor) => descriptor.clone(),
            None => ArrowSchemaConverter::new().convert(schema)?,
        };
        let contexts = Contexts::new(spec.parquet.compression(&"".into()));
        let options = ArrowWriterOptions::new()
            .with_properties(memory::properties(spec, descriptor.num_columns()))
            .with_page_store_factory(Arc::new(contexts.clone()))
            .with_parquet_schema(descriptor)
            .with_skip_arrow_metadata(true);
        Ok(Self {
            inner: RowWriter::new(sink, Arc::clone(schema), options)?,
            contexts,
            row_group_bytes: spec.row_group_bytes.unwrap_or(usize::MAX),
            finished_size: None,
        })
    }

    pub fn write(&mut self, rows: &RecordBatch) -> Result<(), WriteError> {
        self.fill(rows, usize::MAX).map(drop)
    }

    /// Writes rows until the file has about `file_bytes`. Returns the remaining rows, if any or none, once it is full.
    pub(crate) fn fill(
        &mut self,
        rows: &RecordBatch,
        file_bytes: usize,
    ) -> Result<Option<RecordBatch>, WriteError> {
        // Sizes are checked between slices, which must be small beside them.
        let n_rows = rows.num_rows();
        let slice_bytes = file_bytes.min(self.row_group_bytes) / 4;
        let row_bytes = rows.get_array_memory_size() / n_rows.max(1);
        let step = (slice_bytes / row_bytes.max(1)).max(SLICE_ROWS_MIN);
        for start in (0..n_rows).step_by(step) {
            let end = n_rows.min(start + step);
            self.inner.write(&rows.slice(start, end - start))?;
            if self.inner.memory_bytes() + self.contexts.bytes() >= ROW_GROUP_MEMORY_MAX {
                self.inner.end_row_group()?;
            }
            if self.inner.bytes_written() + self.inner.in_progress_size() >= file_bytes {
                // Open pages are not compressed yet, so the estimate can be far too high.
                self.inner.end_row_group()?;
                if self.inner.bytes_written() >= file_bytes / 5 * 4 {
                    return Ok(Some(rows.slice(end, n_rows - end)));
                }
            }
        }
        Ok(None)
    }

    pub fn add_metadata(&mut self, pair: KeyValue) {
        self.inner.add_metadata(pair);
    }

    /// The bytes of the complete row groups; after [`Self::finish`], of the file.
    pub fn size(&self) -> u64 {
        self.finished_size.unwrap_or(self.inner.bytes_written() as u64)
    }

    /// Writes the footer, and flushes the sink.
    pub fn finish(&mut self) -> Result<FileStats, WriteError> {
        let FinishedFile { size, computed, .. } = self.inner.finish()?;
        self.finished_size = Some(size);
        Ok(FileStats::of(&computed))
    }

    /// Copies chunks of `source`, and finishes.
    pub(crate) fn finish_with(
        self,
        source: &impl ChunkReader,
        chunks: Chunks,
    ) -> Result<FileStats, WriteError> {
        let mut file = self.inner.into_chunk_writer()?;
        for columns in chunks.0 {
            let mut group = file.next_row_group()?;
            for metadata in columns {
                let chunk = ColumnCloseResult {
                    bytes_written: metadata.compressed_size().unsigned_abs(),
                    rows_written: metadata.num_values().unsigned_abs(),
                    metadata,
                    bloom_filter: None,
                    column_index: None,
                    offset_index: None,
                };
                group.append_column(source, chunk)?;
            }
            group.close()?;
        }
        Ok(FileStats::of(&file.finish()?.computed))
    }

    pub fn sink(&mut self) -> &mut W {
        self.inner.sink()
    }
}

#[derive(Debug)]
pub struct WrittenFile<W> {
    /// What its bytes were written to.
    pub sink: W,
    /// Bytes.
    pub size: u64,
    pub partition: Partition,
    pub stats: FileStats,
}

/// Writes rows into files of the table's target size, each with the rows of one partition in their order.
///
/// Rows of a partitioned table are buffered, and only one partition is encoded at a time, so memory is bounded however
/// they are mixed. A sink is flushed whenever the writer turns to another one.
pub struct PartitionedWriter<'a, W: Write + Send> {
    files: Files<'a, W>,
    /// The columns that files hold.
    stored: Vec<usize>,
    partitions: BTreeMap<Partition, Pending<W>>,
    n_buffered: usize,
    pub(super) buffer_bytes: usize,
}

struct Files<'a, W> {
    spec: &'a WriteSpec,
    schema: SchemaRef,
    create: Box<dyn FnMut() -> io::Result<W> + 'a>,
    done: Vec<WrittenFile<W>>,
    uses_all_cores: bool,
}

#[derive(Default)]
struct Pending<W: Write + Send> {
    open: Option<FileWriter<W>>,
    rows: Vec<RecordBatch>,
    n_bytes: usize,
}

impl<'a, W: Write + Send + Default> PartitionedWriter<'a, W> {
    /// For rows with all columns of the table. `create` makes the sink of each file.
    pub fn new(
        spec: &'a WriteSpec,
        schema: &SchemaRef,
        create: impl FnMut() -> io::Result<W> + 'a,
    ) -> Result<Self, WriteError> {
        let partitioning = spec.partitioning()?;
        let all = 0..schema.fields().len();
        let stored = all.filter(|at| partitioning.is_stored(schema.field(*at).name()));
        let stored: Vec<usize> = stored.collect();
        Ok(Self {
            files: Files {
                spec,
                schema: Arc::new(schema.project(&stored)?),
                create: Box::new(create),
                done: Vec::new(),
                uses_all_cores: false,
            },
            stored,
            partitions: BTreeMap::new(),
            n_buffered: 0,
            buffer_bytes: BUFFER_BYTES,
        })
    }

    /// Encodes the columns on all cores. The files stay the same.
    #[must_use]
    pub fn on_all_cores(mut self) -> Self {
        self.files.uses_all_cores = true;
        self
    }

    pub fn write(&mut self, rows: &RecordBatch) -> Result<(), WriteError> {
        let partitioning = self.files.spec.partitioning()?;
        if partitioning.fields.is_empty() {
            let pending = self.partitions.entry(Partition::default()).or_default();
            pending.rows.push(rows.clone());
            return self.files.drain(&Partition::default(), pending);
        }
        for (partition, rows) in partitioning.split(rows)? {
            let rows = rows.project(&self.stored)?;
            let pending = self.partitions.entry(partition).or_default();
            pending.n_bytes += rows.get_array_memory_size();
            self.n_buffered += rows.get_array_memory_size();
            pending.rows.push(rows);
        }
        if self.partitions.len() > PARTITIONS_MAX {
            return Err(WriteError::Unsupported(format!(
                "the rows are in more than {PARTITIONS_MAX} partitions, too many for one write"
            )));
        }
        if self.n_buffered > self.buffer_bytes { self.spill() } else { Ok(()) }
    }

    /// Writes the largest partitions, each as a row group, until half of the buffer is free.
    fn spill(&mut self) -> Result<(), WriteError> {
        let mut all: Vec<_> = self.partitions.iter_mut().collect();
        all.sort_by_key(|(_, pending)| Reverse(pending.n_bytes));
        for (partition, pending) in all {
            if self.n_buffered <= self.buffer_bytes / 2 {
                break;
            }
            self.n_buffered -= std::mem::take(&mut pending.n_bytes);
            self.files.drain(partition, pending)?;
            if let Some(file) = &mut pending.open {
                file.inner.end_row_group()?;
                file.inner.sync()?;
            }
        }
        Ok(())
    }

    /// Completes the files, and returns those that it has not returned before. Further rows go into new files.
    pub fn finish(&mut self) -> Result<Vec<WrittenFile<W>>, WriteError> {
        self.n_buffered = 0;
        for (partition, mut pending) in std::mem::take(&mut self.partitions) {
            self.files.drain(&partition, &mut pending)?;
            if let Some(file) = pending.open {
                self.files.complete(file, &partition)?;
            }
        }
        Ok(std::mem::take(&mut self.files.done))
    }
}

impl<W: Write + Send + Default> Files<'_, W> {
    fn drain(&mut self, partition: &Partition, pending: &mut Pending<W>) -> Result<(), WriteError> {
        for rows in std::mem::take(&mut pending.rows) {
            let mut rest = Some(rows);
            while let Some(rows) = rest {
                let mut file = match pending.open.take() {
                    Some(file) => file,
                    None => {
                        let spec = dictionaries::for_rows(self.spec, &rows)?;
                        FileWriter::new(&spec, &self.schema, None, (self.create)()?)?
                    }
                };
                if self.uses_all_cores {
                    file.inner.use_all_cores();
                }
                rest = file.fill(&rows, self.spec.file_bytes())?;
                match rest {
                    Some(_) => self.complete(file, partition)?,
                    None => pending.open = Some(file),
                }
                rest = rest.filter(|rest| rest.num_rows() > 0);
            }
        }
        Ok(())
    }

    fn complete(&mut self, mut file: FileWriter<W>, to: &Partition) -> Result<(), WriteError> {
        self.done.push(WrittenFile {
            stats: file.finish()?,
            size: file.size(),
            sink: std::mem::take(file.sink()),
            partition: to.clone(),
        });
        Ok(())
    }
}
