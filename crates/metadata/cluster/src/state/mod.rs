//! The state of a group: the rows its state machine keeps, and how far it has come.
//!
//! Committed entries are applied in batches. The rows changed, the last applied log id, the
//! membership and the stamp go into one batch of the store, which need not be synced: the log is,
//! and the store keeps its writes in order, so that after a crash the rows are those of an earlier
//! entry of a log that is longer. What is missing is applied again before anything is answered.
//!
//! A snapshot is a cheap marker: a consistent view of the rows, streamed when somebody asks for it.
//! One that is received is written beside the rows in use and takes their place in one batch.

mod group_state;
mod intake;
mod raft_machine;
mod rows;
mod snapshot;

pub(crate) use group_state::GroupState;
pub(crate) use intake::{RESUME_WITHIN, Received};
pub(crate) use raft_machine::RaftMachine;
pub(crate) use rows::GroupRows;
pub use snapshot::{Frames, SnapshotData};
