//! The Iceberg REST catalog.
//!
//! Engines create tables and views in warehouses, which are buckets, and commit to them. A commit
//! is validated against the current table and written to a new metadata file. One control state
//! entry then moves the pointers of one or several tables (see [`change`]). The status of an error
//! depends on whether the outcome is certain (see [`error`]). Table maintenance is in the crate
//! `lakeport-table-maintenance`, which builds on [`extension`].
//!
//! Recipients of a share find its tables in a separate, read-only catalog. That is the crate
//! `lakeport-sharing-iceberg`, which builds on [`protocol`].
//!
//! **Invariants:** A 4xx means that nothing was changed. A pointer moves only to a durable file,
//! and only from the state that the commit was validated against. No path that a commit adds leads
//! outside the table's locations. The advertised endpoints are the served ones, because both come
//! from one list of routes.

mod access;
mod api;
mod arrivals;
mod body;
mod change;
mod claim;
mod commit_locks;
mod config;
mod converted;
mod delete_guard;
pub mod delta;
mod dry_run;
mod encryption;
mod error;
pub mod extension;
mod files;
mod location;
mod memory;
mod names;
mod namespaces;
mod observe;
mod owned_locations;
mod page;
pub mod protocol;
mod published;
mod request;
mod rights;
mod router;
mod routes;
mod signing;
mod table_files;
mod tables;
mod tokens;
mod views;
mod warehouses;

pub use api::{CatalogApi, Settings};
pub use commit_locks::{CommitLockService, Neighbours};
pub use files::MetadataReader;
pub use router::{BASE, SHARES_BASE};
pub use routes::routes;
