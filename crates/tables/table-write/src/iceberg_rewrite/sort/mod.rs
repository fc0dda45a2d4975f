//! Sorts rows by the table's sort order, in bounded memory.
//!
//! Rows that don't fit in memory are spilled as sorted runs to temporary files in the table's data folder, and merged
//! from there. No commit names these files: they are deleted with the other files that a commit does not need.

mod keys;
mod runs;

pub(super) use keys::SortKeys;

use super::group::RewriteOptions;
use super::input::Inputs;
use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use arrow::error::ArrowError;
use arrow::row::Rows;
use lakeport_table_read::Error;
use lakeport_table_read::worker::Host;
use runs::Runs;

/// Bytes of a batch of sorted rows, about.
const BATCH_BYTES: usize = 2 * 1024 * 1024;

/// Takes batches of sorted rows.
type Sink<'a> = &'a mut dyn FnMut(&RecordBatch) -> Result<(), Error>;

pub(super) struct Sorter<'a> {
    keys: &'a SortKeys,
    bytes_max: usize,
    buffer: Vec<(RecordBatch, Rows)>,
    n_bytes: usize,
    /// Rows of a sorted batch, by the widest rows so far.
    batch_rows: usize,
    runs: Runs<'a>,
}

impl<'a> Sorter<'a> {
    pub(super) fn new(
        keys: &'a SortKeys,
        inputs: &'a Inputs<'a>,
        options: &'a RewriteOptions,
        bytes_max: usize,
        host: &'a Host,
    ) -> Self {
        Self {
            keys,
            bytes_max,
            buffer: Vec::new(),
            n_bytes: 0,
            batch_rows: 8_192,
            runs: Runs::new(keys, inputs, options, host),
        }
    }

    pub(super) fn push(&mut self, batch: RecordBatch) -> Result<(), Error> {
        let keys = self.keys.of_rows(&batch)?;
        let n_rows = batch.num_rows();
        let bytes = batch.get_array_memory_size();
        let fitting = BATCH_BYTES.saturating_mul(n_rows) / bytes.max(1);
        self.batch_rows = self.batch_rows.min(fitting.max(1));
        self.n_bytes += bytes + keys.size() + n_rows * size_of::<(usize, usize)>();
        self.buffer.push((batch, keys));
        if self.n_bytes > self.bytes_max { self.spill() } else { Ok(()) }
    }

    /// Passes on all rows in their order.
    pub(super) fn finish(mut self, sink: Sink<'_>) -> Result<(), Error> {
        if self.runs.is_empty() {
            return sort(&self.buffer, self.batch_rows, sink);
        }
        if !self.buffer.is_empty() {
            self.spill()?;
        }
        self.runs.merge_all(self.batch_rows, sink)
    }

    fn spill(&mut self) -> Result<(), Error> {
        let buffer = std::mem::take(&mut self.buffer);
        let batch_rows = self.batch_rows;
        self.n_bytes = 0;
        let run = self.runs.write(|sink| sort(&buffer, batch_rows, sink))?;
        self.runs.push(run);
        Ok(())
    }
}

fn sort(buffer: &[(RecordBatch, Rows)], batch_rows: usize, sink: Sink<'_>) -> Result<(), Error> {
    let batches: Vec<&RecordBatch> = buffer.iter().map(|(batch, _)| batch).collect();
    let rows = batches.iter().enumerate();
    let rows = rows.flat_map(|(at, batch)| (0..batch.num_rows()).map(move |row| (at, row)));
    let mut rows: Vec<(usize, usize)> = rows.collect();
    let key = |(at, row): (usize, usize)| buffer[at].1.row(row);
    rows.sort_unstable_by(|a, b| key(*a).cmp(&key(*b)).then(a.cmp(b)));
    for rows in rows.chunks(batch_rows) {
        sink(&interleave_record_batch(&batches, rows).map_err(unsortable)?)?;
    }
    Ok(())
}

fn unsortable(error: ArrowError) -> Error {
    Error::Internal { what: format!("rows can't be sorted: {error}") }
}
