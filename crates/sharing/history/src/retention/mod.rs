//! Keeps the versions that shares have promised readable, whatever their writers delete.
//!
//! The store retains every object that is deleted or replaced in a location of a table with promises (`locations`), so a
//! delete never waits for the table's metadata. A job then releases what no promised version needs (`release`, `needs`).
//! Retained objects are read only for promised versions (`delta_logs`, and [`lakeport_table_store::CatalogTable::with_promised`]).
//! Before a promised object is released, the Iceberg snapshots that need it are withdrawn (`chains`).
//!
//! **Invariants:** an object that a published or pending version may need is released only if its owner erases it. What only
//! streams need lasts at most the history window after its deletion, and gives way when space is short. The latest version
//! of a share that publishes every commit is read from live objects.

pub(crate) mod chains;
mod checksums;
mod erased;
mod error;
pub(crate) mod locations;
pub(crate) mod needs;
pub(crate) mod readers;
pub(crate) mod release;
pub(crate) mod survey;
