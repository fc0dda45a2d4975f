//! Sorted runs in temporary files, and their merge.

use super::{Sink, SortKeys, unsortable};
use crate::WriteSpec;
use crate::iceberg_rewrite::group::RewriteOptions;
use crate::iceberg_rewrite::input::{Inputs, column_windows};
use crate::iceberg_rewrite::output;
use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use arrow::row::{Row, Rows};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Batches, ParquetFile, open_parquet};
use lakeport_table_read::worker::Host;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use std::collections::VecDeque;
use std::sync::Arc;

/// A merge holds a page and two windows of each column of each run.
const PAGE_BYTES: usize = 32 * 1024;
const WINDOW_BYTES: u64 = 64 * 1024;

/// Columns of all runs that are read side by side: fewer runs of a wide table are merged at a time.
const MERGED_COLUMNS_MAX: usize = 512;
const MERGED_RUNS_MAX: usize = 16;

const ROW_GROUP_BYTES: usize = 16 * 1024 * 1024;

pub(super) struct Runs<'a> {
    keys: &'a SortKeys,
    inputs: &'a Inputs<'a>,
    options: &'a RewriteOptions,
    host: &'a Host,
    waiting: VecDeque<Run>,
    n_written: usize,
}

pub(super) struct Run {
    uri: String,
    size: u64,
}

/// A position in a run.
struct Cursor {
    file: ParquetFile,
    batches: Batches,
    batch: RecordBatch,
    keys: Rows,
    row: usize,
}

impl<'a> Runs<'a> {
    pub(super) fn new(
        keys: &'a SortKeys,
        inputs: &'a Inputs<'a>,
        options: &'a RewriteOptions,
        host: &'a Host,
    ) -> Self {
        Self { keys, inputs, options, host, waiting: VecDeque::new(), n_written: 0 }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, run: Run) {
        self.waiting.push_back(run);
        self.n_written += 1;
    }

    /// Writes the rows that `fill` passes on. The run must be pushed before the next one is written.
    pub(super) fn write(
        &self,
        fill: impl FnOnce(Sink<'_>) -> Result<(), Error>,
    ) -> Result<Run, Error> {
        let folder = &self.options.folder;
        let name = &self.options.name;
        let uri = format!("{folder}/{name}-sort-{:05}.parquet", self.n_written);
        let spec = WriteSpec::spill(PAGE_BYTES, ROW_GROUP_BYTES);
        let mut file = output::begin(self.inputs, self.host, &uri, &spec)?;
        fill(&mut |batch| Ok(file.write(batch)?))?;
        let (_, size) = output::finish(file)?;
        Ok(Run { uri, size })
    }

    pub(super) fn merge_all(&mut self, batch_rows: usize, sink: Sink<'_>) -> Result<(), Error> {
        let n_columns = self.inputs.target.descriptor.num_columns();
        let at_once = (MERGED_COLUMNS_MAX / n_columns.max(1)).clamp(2, MERGED_RUNS_MAX);
        while self.waiting.len() > at_once {
            let runs: Vec<Run> = self.waiting.drain(..at_once).collect();
            let merged = self.write(|sink| self.merge(&runs, batch_rows, sink))?;
            self.push(merged);
        }
        let runs: Vec<Run> = self.waiting.drain(..).collect();
        self.merge(&runs, batch_rows, sink)
    }

    fn merge(&self, runs: &[Run], batch_rows: usize, sink: Sink<'_>) -> Result<(), Error> {
        let mut cursors = Vec::with_capacity(runs.len());
        for run in runs {
            cursors.extend(self.open(run, batch_rows)?);
        }
        let mut rows = Vec::new();
        while let Some(at) = (0..cursors.len()).min_by_key(|at| cursors[*at].key()) {
            let cursor = &mut cursors[at];
            rows.push((at, cursor.row));
            cursor.row += 1;
            if cursor.row < cursor.batch.num_rows() {
                continue;
            }
            if self.inputs.files.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            let batches: Vec<&RecordBatch> = cursors.iter().map(|cursor| &cursor.batch).collect();
            sink(&interleave_record_batch(&batches, &rows).map_err(unsortable)?)?;
            rows.clear();
            let Cursor { file, batches, .. } = cursors.remove(at);
            if let Some(next) = self.advance(file, batches)? {
                cursors.insert(at, next);
            }
        }
        Ok(())
    }

    fn open(&self, run: &Run, batch_rows: usize) -> Result<Option<Cursor>, Error> {
        let target = &self.inputs.target;
        let windows = column_windows(WINDOW_BYTES, target.descriptor.num_columns());
        let file = self.inputs.files.parquet_in(&run.uri, run.size, windows)?;
        let options = ArrowReaderOptions::new().with_schema(Arc::clone(&target.schema));
        let batches = open_parquet(&file, options)
            .and_then(|metadata| Batches::new(file.clone(), &metadata, &ProjectionMask::all()))
            .map_err(|error| file.explain(&error))?;
        self.advance(file, batches.with_batch_rows(batch_rows))
    }

    /// A cursor at the start of the next batch; `None` at the end of the run.
    fn advance(&self, file: ParquetFile, mut batches: Batches) -> Result<Option<Cursor>, Error> {
        let Some(batch) = batches.next() else {
            return Ok(None);
        };
        let batch = batch.map_err(|error| file.explain(&error))?;
        Ok(Some(Cursor { keys: self.keys.of_rows(&batch)?, file, batches, batch, row: 0 }))
    }
}

impl Cursor {
    fn key(&self) -> Row<'_> {
        self.keys.row(self.row)
    }
}
