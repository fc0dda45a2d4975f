use crate::{Error, Family};
use bytes::Bytes;

/// The largest batch a store takes, in bytes as told by [`WriteBatch::approximate_bytes`].
///
/// A batch is held in memory once per copy and must fit into a RocksDB memtable (64 MiB) without
/// forcing more than one flush; a Raft append batch is at most 1 MiB, a drive's index batch less.
pub const MAX_BATCH_BYTES: usize = 64 * 1024 * 1024;

/// What RocksDB adds to one operation in its log: tag, family number, two lengths.
const OP_OVERHEAD_BYTES: usize = 16;

/// Changes that are applied together or not at all, in the order in which they were added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    ops: Vec<Op>,
    bytes: usize,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    Put {
        family: Family,
        key: Bytes,
        value: Bytes,
    },
    /// Removes a key, if there.
    Delete {
        family: Family,
        key: Bytes,
    },
    /// Removes the keys of a half-open range.
    DeleteRange {
        family: Family,
        /// The first key removed.
        from: Bytes,
        /// The first key kept.
        to: Bytes,
    },
}

impl Op {
    pub fn family(&self) -> Family {
        match self {
            Self::Put { family, .. }
            | Self::Delete { family, .. }
            | Self::DeleteRange { family, .. } => *family,
        }
    }
}

impl WriteBatch {
    pub fn new() -> Self {
        Self::default()
    }

    pub fn put(&mut self, family: Family, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        let key = Bytes::copy_from_slice(key.as_ref());
        let value = Bytes::copy_from_slice(value.as_ref());
        self.count(key.len() + value.len());
        self.ops.push(Op::Put { family, key, value });
    }

    /// Removes `key`, if there.
    pub fn delete(&mut self, family: Family, key: impl AsRef<[u8]>) {
        let key = Bytes::copy_from_slice(key.as_ref());
        self.count(key.len());
        self.ops.push(Op::Delete { family, key });
    }

    /// Removes every key from `from` up to, not including, `to`. A range whose end is not behind
    /// its start holds nothing and changes nothing.
    pub fn delete_range(&mut self, family: Family, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) {
        if from.as_ref() >= to.as_ref() {
            return;
        }
        let from = Bytes::copy_from_slice(from.as_ref());
        let to = Bytes::copy_from_slice(to.as_ref());
        self.count(from.len() + to.len());
        self.ops.push(Op::DeleteRange { family, from, to });
    }

    pub fn push(&mut self, op: Op) {
        self.count(match &op {
            Op::Put { key, value, .. } => key.len() + value.len(),
            Op::Delete { key, .. } => key.len(),
            Op::DeleteRange { from, to, .. } => from.len() + to.len(),
        });
        self.ops.push(op);
    }

    /// Adds another batch's changes behind this one's.
    pub fn append(&mut self, other: WriteBatch) {
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.ops.extend(other.ops);
    }

    pub fn ops(&self) -> &[Op] {
        &self.ops
    }

    pub fn len(&self) -> usize {
        self.ops.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Returns about what the batch takes in a store's log.
    pub fn approximate_bytes(&self) -> usize {
        self.bytes
    }

    /// As [`WriteBatch::put`], for rows of the store itself: they don't count against the limit.
    pub(crate) fn put_uncounted(
        &mut self,
        family: Family,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) {
        let bytes = self.bytes;
        self.put(family, key, value);
        self.bytes = bytes;
    }

    /// As [`WriteBatch::delete_range`], for rows of the store itself.
    pub(crate) fn delete_range_uncounted(
        &mut self,
        family: Family,
        from: impl AsRef<[u8]>,
        to: impl AsRef<[u8]>,
    ) {
        let bytes = self.bytes;
        self.delete_range(family, from, to);
        self.bytes = bytes;
    }

    /// Checks the batch against [`MAX_BATCH_BYTES`].
    pub fn check_size(&self) -> Result<(), Error> {
        if self.bytes > MAX_BATCH_BYTES {
            return Err(Error::BatchTooLarge { bytes: self.bytes, limit: MAX_BATCH_BYTES });
        }
        Ok(())
    }

    fn count(&mut self, payload: usize) {
        self.bytes = self.bytes.saturating_add(payload).saturating_add(OP_OVERHEAD_BYTES);
    }
}
