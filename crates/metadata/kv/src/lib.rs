//! Ordered key-value stores: the interface, a store in memory, and mirroring over drives.
//!
//! [`Kv`] is what the crates above see: families of ordered rows, atomic batches over families,
//! snapshots, and two durabilities. `lakeport-kv-rocksdb` keeps them in a directory, [`MirroredKv`] in one store
//! on each of several drives, any of which may die. [`MemKv`] serves tests and simulations and can
//! crash. Every implementation passes [`suite`]. Bytes on disk: `docs/internals/formats/metadata-store.md`.
//!
//! **Invariants:** knows nothing of what the rows mean. A write that was reported durable is found
//! after a restart, or the open is refused; it is never silently left out. A store whose write
//! failed refuses every later one.

mod batch;
mod deferred;
mod error;
mod floor;
mod kv;
mod mem;
mod mirror;
mod owned_scan;
mod range;
pub mod suite;

pub use batch::{MAX_BATCH_BYTES, Op, WriteBatch};
pub use deferred::{DeferredKv, OpenWritable};
pub use error::Error;
pub use floor::{Headroom, default_free_floor};
pub use kv::{Direction, Durability, Family, Kv, LogPosition, RowIter, Rows};
pub use mem::MemKv;
pub use mirror::{
    CopyLocation, CopyReport, CopyState, Look, MIRROR, MirrorOptions, MirrorReport, MirroredKv,
    Missing, WitnessLocation,
};
pub use range::OwnedRange;
