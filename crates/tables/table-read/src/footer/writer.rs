//! The writers of the `parquet` crate, with the footer of [`write_footer`] in place of their own.

use super::{Skip, decode, write_footer};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::{KeyValue, ParquetMetaData};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::{SerializedFileWriter, SerializedRowGroupWriter};
use parquet::schema::types::TypePtr;
use std::io::Write;
use std::sync::Arc;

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
pub struct RowWriter<W: Write + Send>(ArrowWriter<Skip<W>>);

impl<W: Write + Send> RowWriter<W> {
    pub fn new(sink: W, schema: SchemaRef, options: ArrowWriterOptions) -> Result<Self> {
        #[expect(clippy::disallowed_methods, reason = "its footer is replaced")]
        ArrowWriter::try_new_with_options(Skip { remaining: 0, sink }, schema, options).map(Self)
    }

    pub fn write(&mut self, rows: &RecordBatch) -> Result<()> {
        self.0.write(rows)
    }

    /// Completes the open row group, if there is one.
    pub fn end_row_group(&mut self) -> Result<()> {
        self.0.flush()
    }

    /// Passes the complete row groups to the sink, and flushes it.
    pub fn sync(&mut self) -> Result<()> {
        Ok(self.0.sync()?)
    }

    /// The bytes of the complete row groups.
    pub fn bytes_written(&self) -> usize {
        self.0.bytes_written()
    }

    /// The estimated bytes of the open row group.
    pub fn in_progress_size(&self) -> usize {
        self.0.in_progress_size()
    }

    /// The memory of the open row group, without its compression contexts.
    pub fn memory_bytes(&self) -> usize {
        self.0.memory_size()
    }

    /// The rows of the open row group.
    pub fn in_progress_rows(&self) -> usize {
        self.0.in_progress_rows()
    }

    pub fn add_metadata(&mut self, pair: KeyValue) {
        self.0.append_key_value_metadata(pair);
    }

    pub fn sink(&mut self) -> &mut W {
        &mut self.0.inner_mut().sink
    }

    /// Writes the footer, and flushes the sink.
    pub fn finish(&mut self) -> Result<FinishedFile> {
        self.end_row_group()?;
        self.sync()?;
        let start = self.0.bytes_written();
        self.0.inner_mut().remaining = u64::MAX;
        let computed = self.0.finish()?;
        FinishedFile::complete(computed, start, self.sink())
    }

    /// Continues the file with whole column chunks.
    pub fn into_chunk_writer(self) -> Result<ChunkWriter<W>> {
        Ok(ChunkWriter(self.0.into_serialized_writer()?.0))
    }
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
        self.0.flush()?;
        let start = self.0.bytes_written();
        self.0.inner_mut().remaining = u64::MAX;
        let computed = self.0.finish()?;
        FinishedFile::complete(computed, start, &mut self.0.inner_mut().sink)
    }
}
