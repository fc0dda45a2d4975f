//! The chain of snapshots that lets Iceberg clients follow a shared table.
//!
//! Control state has a link for each version that a recipient has loaded, unless the table keeps its
//! own snapshots ([`lineage`]).
//!
//! **Invariants:** the appends of a chain add up to the rows of its last version, except for what
//! its `delete` and `overwrite` snapshots did. A snapshot id always stands for the same files in the same order.

mod ancestors;
mod appends;
mod erased;
mod extend;
mod lineage;
mod links;
pub(crate) mod raw_metadata;
mod serve;
mod state;

pub(crate) use serve::IcebergHistory;
pub(crate) use state::{Head, PREFIX, SnapshotChain, Source};
