//! Sets aside the rows that belong in another partition than the one that their file is listed in.

use crate::data_file::{Partition, Partitioning};
use arrow::array::RecordBatch;
use lakeport_iceberg_format::PartitionKey;
use lakeport_table_read::Error;
use std::collections::BTreeMap;

pub(super) struct Strays<'a> {
    partitioning: &'a Partitioning,
    /// The partition of the files that are rewritten.
    own: &'a PartitionKey,
    waiting: BTreeMap<Partition, Vec<RecordBatch>>,
    n_bytes: usize,
    /// Whenever so many bytes wait, each of their partitions gets a file.
    bytes_max: usize,
}

impl<'a> Strays<'a> {
    pub(super) fn new(
        partitioning: &'a Partitioning,
        own: &'a PartitionKey,
        bytes_max: usize,
    ) -> Self {
        Self { partitioning, own, waiting: BTreeMap::new(), n_bytes: 0, bytes_max }
    }

    /// Keeps the rows of other partitions, and returns the rest.
    pub(super) fn set_aside(&mut self, batch: &RecordBatch) -> Result<RecordBatch, Error> {
        let mut rest = batch.slice(0, 0);
        for (partition, rows) in self.partitioning.split(batch)? {
            if partition.key == *self.own && rest.num_rows() == 0 {
                rest = rows;
            } else {
                self.n_bytes += rows.get_array_memory_size();
                self.waiting.entry(partition).or_default().push(rows);
            }
        }
        Ok(rest)
    }

    pub(super) fn is_full(&self) -> bool {
        self.n_bytes >= self.bytes_max
    }

    /// Removes and returns the waiting rows.
    pub(super) fn take(&mut self) -> BTreeMap<Partition, Vec<RecordBatch>> {
        self.n_bytes = 0;
        std::mem::take(&mut self.waiting)
    }
}
