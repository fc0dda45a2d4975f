use crate::{Error, Headroom, WriteBatch};
use bytes::Bytes;
use std::ops::Bound;
use std::sync::Arc;

/// A named, separately ordered key space of a store. The names in use are compile-time constants
/// of the crates that own the rows.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug)]
pub struct Family(pub &'static str);

/// Which end of a range a scan starts from.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Direction {
    /// Ascending keys, byte by byte.
    Forward,
    Reverse,
}

/// What is true of a batch when [`Kv::write`] has returned `Ok` and the power fails.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Durability {
    /// The batch, and every batch written before it, is there after the restart.
    Synced,
    /// The batch may be lost, but only together with every batch written after it.
    Buffered,
}

/// Rows in key order, each a key and its value. Ends after the first `Err`.
pub type RowIter<'a> = Box<dyn Iterator<Item = Result<(Bytes, Bytes), Error>> + Send + 'a>;

/// The state of a replicated log that a snapshot of rows reflects.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogPosition {
    /// Changes whenever the rows are replaced in another way than by applying commands.
    pub generation: u32,
    /// The rows reflect exactly the commands with a lower index.
    pub next_index: u64,
}

/// Read access to the rows of one family. Calls block.
pub trait Rows: Send + Sync {
    /// Returns the value under `key`. A failed read is an error, never `None`.
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error>;

    /// Returns the rows between two bounds as they were at the moment of the call, in the order
    /// asked for. A range whose start lies behind its end is empty. Errors come as an item.
    fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>, dir: Direction) -> RowIter<'_>;

    /// The position of a snapshot whose rows a state machine writes, if it is known.
    fn log_position(&self) -> Option<LogPosition> {
        None
    }

    /// Of a snapshot: the same rows, as far as they are in memory. See [`Kv::rows_in_memory`].
    fn cached(&self) -> Option<Arc<dyn Rows>> {
        None
    }
}

/// An ordered, transactional key-value store. Calls block: from async code they belong on a thread
/// that may.
pub trait Kv: Send + Sync + 'static {
    /// Returns a live view: each call on it sees the latest state.
    fn rows(&self, family: Family) -> Arc<dyn Rows>;

    /// Returns a live view that never waits for a disk: where only the disk can tell whether a row
    /// is there and what it holds, the answer is [`Error::ReadFailed`]. `None` from a store that
    /// does not know what it has in memory.
    fn rows_in_memory(&self, _family: Family) -> Option<Arc<dyn Rows>> {
        None
    }

    /// Tells whether no call ever waits for a disk, so that none needs a thread that may.
    fn is_in_memory(&self) -> bool {
        false
    }

    /// Returns a view that stays as the family is now. It holds on to old versions: drop it soon.
    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, Error>;

    /// Applies a batch: all of it or nothing, over all its families. After [`Error::WriteUnknown`]
    /// the batch may or may not be found later: the store has failed, and only the next open tells.
    /// Every other error means that nothing was changed.
    ///
    /// # Durability
    /// See [`Durability`]. A `Synced` write also makes all earlier `Buffered` ones durable.
    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), Error>;

    /// Makes every batch written before this call durable.
    fn flush(&self) -> Result<(), Error>;

    /// Makes a [`crate::DeferredKv`] writable, and its writes so far durable. Fails with [`Error::OutOfSpace`] while there is no
    /// room for that. Other stores defer nothing.
    fn write_deferred(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Removes from the store's files all values that were deleted or overwritten before this call. It may rewrite the
    /// whole store. The error says why some remain.
    ///
    /// While earlier readers keep old values it calls `wait`, which pauses, or returns `false` to give up.
    fn purge(&self, _wait: &dyn Fn() -> bool) -> Result<(), String> {
        Ok(())
    }

    /// Tells whether a small write would be refused for lack of space now. Reads and writes no file.
    fn check_space(&self) -> Result<(), Error> {
        Ok(())
    }

    /// Tells whether there is space for changes that make the store larger. There is none some time
    /// before [`Kv::check_space`] fails: a caller that asks this first leaves room for the changes
    /// that make the store smaller. Reads and writes no file.
    fn check_room_to_grow(&self) -> Result<(), Error> {
        self.check_space()
    }

    /// Returns how much free space the store has. Reads and writes no file.
    fn headroom(&self) -> Headroom {
        match (self.check_space(), self.check_room_to_grow()) {
            (Err(_), _) => Headroom::Exhausted,
            (_, Err(_)) => Headroom::Low,
            _ => Headroom::Ample,
        }
    }

    /// Returns by how much the store may grow, if it knows. Reads and writes no file.
    fn spare_bytes(&self) -> Option<u64> {
        None
    }

    /// Estimates the disk space of a family, or of the keys `from..to` in it, if the store can.
    /// Recent writes may be missing, and deleted rows count until they are compacted.
    fn stored_bytes(&self, _family: Family, _range: Option<(&[u8], &[u8])>) -> Option<u64> {
        None
    }
}
