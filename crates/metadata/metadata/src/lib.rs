//! The replicated state machines, as pure functions over rows, and the client trait by which the
//! layers above reach them.
//!
//! [`index::IndexMachine`] keeps which object versions exist and where their bytes lie;
//! [`control::ControlMachine`] keeps the cluster map, identity, names, shares, the catalog of tables and
//! settings. `cluster` replicates both; [`MemoryMetadata`] runs both without Raft.
//!
//! **Invariants:** `apply` reads no clock, draws no random number and does no I/O beyond its rows. A
//! refused command has changed nothing. A command that a node does not know stops it.

mod client;
mod clock;
pub mod control;
pub mod index;
mod machine;
mod memory;
pub mod ranges;
mod write_ids;

pub use client::{CONFIRMED_MAX, Freshness, MetadataClient, MetadataError, Plane};
pub use clock::{
    ClockGuard, ClockPaused, ClockStatus, STEP_MAX, StampBounds, is_future, next_stamp,
};
pub use machine::{ApplyContext, ApplyError, Overlay, StateMachine};
pub use memory::{Fault, MemoryMetadata};
pub use write_ids::{WriteIdGuard, WriteIds};
