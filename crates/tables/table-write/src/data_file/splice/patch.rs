//! A patch: a Parquet file with the columns of a spliced file that had to be encoded again, in the row groups of the stored file.
//!
//! **Invariant:** the bytes of a row group depend only on its own batches, so it can be written again without the others.

use super::Splice;
use crate::data_file::{FileWriter, WriteError, WriteSpec};
use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use parquet::schema::types::SchemaDescriptor;
use std::io::Write;

/// Added to the offsets of a patch in a [`super::Part::Stored`]. No object is that large.
pub const PATCH_START: u64 = 1 << 52;
/// A row group of a patch is in memory while it is written.
const GROUP_BYTES_MAX: i64 = 320 << 20;

impl Splice {
    /// Whether the other columns of each row group fit into memory, if they grow by so many bytes for each value.
    pub fn has_room_for_patch(&self, source: &ParquetMetaData, growth: i64) -> bool {
        source.row_groups().iter().all(|group| {
            let others = group
                .columns()
                .iter()
                .enumerate()
                .filter(|(at, _)| !self.stored_leaves.contains(at));
            let sizes = others.map(|(_, chunk)| {
                chunk.uncompressed_size().saturating_add(chunk.num_values().saturating_mul(growth))
            });
            sizes.fold(0, i64::saturating_add) <= GROUP_BYTES_MAX
        })
    }
}

pub struct PatchWriter<'a, W: Write + Send> {
    file: FileWriter<W>,
    /// Those of the stored file that are not complete yet.
    groups: &'a [RowGroupMetaData],
}

fn wrong_count() -> WriteError {
    WriteError::Unsupported(
        "a file's pages do not have the number of rows that its footer states".to_owned(),
    )
}

impl<'a, W: Write + Send> PatchWriter<'a, W> {
    /// Begins a file with the row counts of `groups`.
    pub fn new(
        groups: &'a [RowGroupMetaData],
        mut spec: WriteSpec,
        schema: &SchemaRef,
        descriptor: &SchemaDescriptor,
        sink: W,
    ) -> Result<Self, WriteError> {
        spec.parquet = spec
            .parquet
            .into_builder()
            .set_max_row_group_bytes(None)
            .set_max_row_group_row_count(None)
            .build();
        Ok(Self { file: FileWriter::new(&spec, schema, Some(descriptor), sink)?, groups })
    }

    /// Adds rows. Whenever the sink has got a complete row group, `on_group` is called with the sink and the group's row count.
    pub fn write(
        &mut self,
        mut rows: RecordBatch,
        mut on_group: impl FnMut(&mut W, usize),
    ) -> Result<(), WriteError> {
        while rows.num_rows() > 0 {
            let n_rows = self
                .groups
                .first()
                .and_then(|group| usize::try_from(group.num_rows()).ok())
                .ok_or_else(wrong_count)?;
            let room = n_rows - self.file.inner.in_progress_rows();
            let n_taken = room.min(rows.num_rows());
            self.file.inner.write(&rows.slice(0, n_taken))?;
            rows = rows.slice(n_taken, rows.num_rows() - n_taken);
            if n_taken == room {
                self.file.inner.end_row_group()?;
                self.file.inner.sync()?;
                on_group(self.file.sink(), n_rows);
                self.groups = &self.groups[1..];
            }
        }
        Ok(())
    }

    /// Returns its footer with the offset indexes, and its size.
    pub fn finish(mut self) -> Result<(ParquetMetaData, u64), WriteError> {
        if !self.groups.is_empty() {
            return Err(wrong_count());
        }
        let file = self.file.inner.finish()?;
        let offsets = file.computed.page_index().cloned();
        Ok((file.footer()?.into_builder().set_page_index(offsets).build(), file.size))
    }
}
