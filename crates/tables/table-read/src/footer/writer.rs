//! The writers of the `parquet` crate, with the footer of [`write_footer`] in place of their own.

use super::{Skip, decode, write_footer};
use crate::parallel::in_parallel;
use arrow::array::{ArrayRef, RecordBatch};
use arrow::datatypes::{Field, SchemaRef};
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::{
    ArrowColumnWriter, ArrowRowGroupWriterFactory, ArrowWriterOptions, compute_leaves,
};
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::TypePtr;
use std::io::Write;
use std::sync::Arc;

/// The number of values whose encoding is worth a thread.
const THREAD_VALUES: usize = 8_192;

/// A complete Parquet file.
pub struct FinishedFile {
    /// The bytes of the whole file.
    pub size: u64,
    /// The statistics as they were computed, with the bounds that the footer omits. Its index locations are not the file's.
    pub computed: ParquetMetaData,
    /// The result of [`write_footer`].
    end: Vec<u8>,
}

impl FinishedFile {
    /// Appends the end of a file of `start` bytes, whose own footer was discarded.
    fn complete(computed: ParquetMetaData, start: usize, sink: &mut impl Write) -> Result<Self> {
        let start = start as u64;
        let mut chunks = computed.row_groups().iter().flat_map(|group| group.columns());
        if chunks.any(|chunk| chunk.bloom_filter_offset() >= Some(start.cast_signed())) {
            return Err(ParquetError::General("bloom filters must follow their row group".into()));
        }
        let end = write_footer(&computed, start)?;
        sink.write_all(&end)?;
        sink.flush()?;
        Ok(Self { size: start + end.len() as u64, computed, end })
    }

    /// Returns the footer as a reader finds it, without page indexes.
    pub fn footer(&self) -> Result<ParquetMetaData> {
        decode(&self.end)
    }
}

/// Writes Arrow batches as one Parquet file.
///
/// Row groups end where those of [`ArrowWriter`] do. Unlike that, it can encode the columns of a batch at the same time.
pub struct RowWriter<W: Write + Send> {
    file: ChunkWriter<W>,
    factory: ArrowRowGroupWriterFactory,
    schema: SchemaRef,
    /// The writers of the open row group: for each top-level field, those of its leaves.
    columns: Vec<Vec<ArrowColumnWriter>>,
    /// The rows of the open row group.
    n_rows: usize,
    uses_all_cores: bool,
}

impl<W: Write + Send> RowWriter<W> {
    pub fn new(sink: W, schema: SchemaRef, options: ArrowWriterOptions) -> Result<Self> {
        let sink = Skip { remaining: 0, sink };
        #[expect(clippy::disallowed_methods, reason = "its footer is replaced")]
        let writer = ArrowWriter::try_new_with_options(sink, Arc::clone(&schema), options)?;
        let (file, factory) = writer.into_serialized_writer()?;
        let file = ChunkWriter(file);
        Ok(Self { file, factory, schema, columns: Vec::new(), n_rows: 0, uses_all_cores: false })
    }

    /// Encodes the columns on all cores from now on. The bytes of the file stay the same.
    pub fn use_all_cores(&mut self) {
        self.uses_all_cores = true;
    }

    pub fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        let mut start = 0;
        while start < rows.num_rows() {
            let n_rows = self.room().min(rows.num_rows() - start);
            if n_rows > 0 {
                self.encode(&rows.slice(start, n_rows))?;
                start += n_rows;
            }
            if n_rows == 0 || self.is_full() {
                self.end_row_group()?;
            }
        }
        Ok(())
    }

    /// Estimates how many more rows fit into the open row group. Its first row goes alone, to learn the size of a row.
    fn room(&self) -> usize {
        let properties = self.file.0.properties();
        let rows_max = properties.max_row_group_row_count().unwrap_or(usize::MAX);
        let by_bytes = match properties.max_row_group_bytes() {
            None => usize::MAX,
            Some(_) if self.n_rows == 0 => 1,
            Some(bytes_max) => {
                let bytes = self.in_progress_size();
                let free = bytes_max.saturating_sub(bytes);
                free.checked_div(bytes / self.n_rows).unwrap_or(usize::MAX)
            }
        };
        by_bytes.min(rows_max.saturating_sub(self.n_rows))
    }

    fn is_full(&self) -> bool {
        let properties = self.file.0.properties();
        properties.max_row_group_row_count().is_some_and(|max| self.n_rows >= max)
            || properties.max_row_group_bytes().is_some_and(|max| self.in_progress_size() >= max)
    }

    fn start_row_group(&mut self) -> Result<()> {
        let writers = self.factory.create_column_writers(self.file.0.flushed_row_groups().len())?;
        let descriptor = self.file.0.schema_descr();
        // A writer is large, and most fields have one leaf.
        self.columns = self.schema.fields().iter().map(|_| Vec::with_capacity(1)).collect();
        for (leaf, writer) in writers.into_iter().enumerate() {
            let root = descriptor.get_column_root_idx(leaf);
            self.columns.get_mut(root).ok_or_else(other_columns)?.push(writer);
        }
        Ok(())
    }

    fn encode(&mut self, rows: &RecordBatch) -> Result<()> {
        if rows.num_columns() != self.schema.fields().len() {
            return Err(other_columns());
        }
        if self.n_rows == 0 {
            self.start_row_group()?;
        }
        self.n_rows += rows.num_rows();
        let n_values = rows.num_rows().saturating_mul(self.file.0.schema_descr().num_columns());
        let threads_max = if self.uses_all_cores { n_values / THREAD_VALUES } else { 1 };
        let arrays = self.schema.fields().iter().zip(rows.columns());
        let mut columns = Vec::from_iter(self.columns.iter_mut().zip(arrays));
        let results = in_parallel(&mut columns, threads_max, |(writers, (field, array))| {
            encode_column(writers, field, array)
        });
        results.into_iter().collect()
    }

    /// Completes the open row group, if there is one.
    pub fn end_row_group(&mut self) -> Result<()> {
        if std::mem::take(&mut self.n_rows) == 0 {
            return Ok(());
        }
        let mut group = self.file.0.next_row_group()?;
        for writer in std::mem::take(&mut self.columns).into_iter().flatten() {
            writer.close()?.append_to_row_group(&mut group)?;
        }
        group.close()?;
        Ok(())
    }

    /// Passes the complete row groups to the sink, and flushes it.
    pub fn sync(&mut self) -> Result<()> {
        Ok(self.file.0.flush()?)
    }

    /// The bytes of the complete row groups.
    pub fn bytes_written(&self) -> usize {
        self.file.0.bytes_written()
    }

    /// The estimated bytes of the open row group.
    pub fn in_progress_size(&self) -> usize {
        self.columns.iter().flatten().map(ArrowColumnWriter::get_estimated_total_bytes).sum()
    }

    /// The memory of the open row group, without its compression contexts.
    pub fn memory_bytes(&self) -> usize {
        self.columns.iter().flatten().map(ArrowColumnWriter::memory_size).sum()
    }

    /// The rows of the open row group.
    pub fn in_progress_rows(&self) -> usize {
        self.n_rows
    }

    pub fn add_metadata(&mut self, pair: KeyValue) {
        self.file.0.append_key_value_metadata(pair);
    }

    pub fn sink(&mut self) -> &mut W {
        &mut self.file.0.inner_mut().sink
    }

    /// Writes the footer, and flushes the sink.
    pub fn finish(&mut self) -> Result<FinishedFile> {
        self.end_row_group()?;
        self.file.write_end()
    }

    /// Continues the file with whole column chunks.
    pub fn into_chunk_writer(mut self) -> Result<ChunkWriter<W>> {
        self.end_row_group()?;
        Ok(self.file)
    }
}

fn encode_column(writers: &mut [ArrowColumnWriter], field: &Field, array: &ArrayRef) -> Result<()> {
    let leaves = compute_leaves(field, array)?;
    if leaves.len() != writers.len() {
        return Err(other_columns());
    }
    writers.iter_mut().zip(&leaves).try_for_each(|(writer, leaf)| writer.write(leaf))
}

fn other_columns() -> ParquetError {
    ParquetError::ArrowError("the columns of the rows are not those of the file".to_owned())
}

/// Writes one Parquet file, column chunk by column chunk.
pub struct ChunkWriter<W: Write + Send>(SerializedFileWriter<Skip<W>>);

impl<W: Write + Send> ChunkWriter<W> {
    pub fn new(sink: W, schema: TypePtr, properties: WriterProperties) -> Result<Self> {
        let sink = Skip { remaining: 0, sink };
        #[expect(clippy::disallowed_methods, reason = "its footer is replaced")]
        SerializedFileWriter::new(sink, schema, Arc::new(properties)).map(Self)
    }

    pub fn next_row_group(
        &mut self,
    ) -> Result<SerializedRowGroupWriter<'_, impl Write + Send + use<W>>> {
        self.0.next_row_group()
    }

    /// Writes the footer, and flushes the sink.
    pub fn finish(mut self) -> Result<FinishedFile> {
        self.write_end()
    }

    fn write_end(&mut self) -> Result<FinishedFile> {
        self.0.flush()?;
        let start = self.0.bytes_written();
        self.0.inner_mut().remaining = u64::MAX;
        let computed = self.0.finish()?;
        FinishedFile::complete(computed, start, &mut self.0.inner_mut().sink)
    }
}
