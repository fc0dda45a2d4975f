//! A source file that is decoded once for the copies of many recipients.

use crate::internal;
use crate::source::Located;
use arrow::array::{RecordBatch, StringArray, UInt32Array};
use lakeport_table_read::delta_schema::Field;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, OnceLock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The rows of a source file, decoded once for the copies of several recipients, whose plans differ only in parameters.
pub(crate) struct Decoded {
    /// In bytes, for all such files of a node.
    budget: Arc<Semaphore>,
    batches: OnceLock<Option<Vec<DecodedBatch>>>,
}

pub(crate) struct DecodedBatch {
    /// The position of its first row in the file.
    pub(crate) first: u64,
    pub(crate) rows: RecordBatch,
    /// A column of the table, and its sorted entries.
    index: OnceLock<(usize, Vec<IndexEntry>)>,
    _memory: OwnedSemaphorePermit,
}

/// The hash of a value, and its row.
type IndexEntry = (u32, u32);

impl DecodedBatch {
    /// The rows that may have `text` in a column, in order. It saves each tenant a comparison with the rows of all others.
    pub(crate) fn candidates(
        &self,
        (column, text): (usize, &str),
        values: &StringArray,
    ) -> Option<UInt32Array> {
        let hash = |text: Option<&str>| {
            (BuildHasherDefault::<DefaultHasher>::default().hash_one(text) >> 32) as u32
        };
        let (indexed, entries) = self.index.get_or_init(|| {
            let mut entries: Vec<IndexEntry> = values.iter().map(hash).zip(0..).collect();
            entries.sort_unstable();
            (column, entries)
        });
        let wanted = hash(Some(text));
        let found = entries[entries.partition_point(|entry| entry.0 < wanted)..]
            .iter()
            .take_while(|entry| entry.0 == wanted);
        (*indexed == column).then(|| found.map(|entry| entry.1).collect::<Vec<_>>().into())
    }
}

impl Decoded {
    pub(crate) fn new(budget: &Arc<Semaphore>) -> Arc<Self> {
        Arc::new(Self { budget: Arc::clone(budget), batches: OnceLock::new() })
    }

    /// `None` if they don't fit or can't be read. Each copy then reads the file itself, and reports its errors. Blocks.
    pub(crate) fn batches(
        &self,
        source: &Located<'_>,
        wanted: &[&Field],
    ) -> Option<&[DecodedBatch]> {
        let decode = || {
            let mut batches = Vec::new();
            let read = source.read(wanted, None, &mut |first, batch| {
                let bytes = u32::try_from(
                    batch.get_array_memory_size() + batch.num_rows() * size_of::<IndexEntry>(),
                )
                .map_err(internal)?;
                let memory =
                    Arc::clone(&self.budget).try_acquire_many_owned(bytes).map_err(internal)?;
                batches.push(DecodedBatch {
                    first,
                    rows: batch,
                    index: OnceLock::new(),
                    _memory: memory,
                });
                Ok(())
            });
            read.is_ok().then_some(batches)
        };
        self.batches.get_or_init(decode).as_deref()
    }
}
