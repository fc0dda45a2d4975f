//! The Iceberg REST catalog.
//!
//! Engines make tables and views in warehouses, which are buckets, and commit to them. A commit is judged
//! against the table as it is, written to a new metadata file, and made by one entry of control state
//! that moves the table's pointer, or the pointers of many tables at once ([`change`] tells the order).
//! What clients are told hangs on what surely happened, and is decided in [`error`]. Table maintenance is the
//! crate `lakeport-table-maintenance`, which builds on [`extension`].
//!
//! Recipients of a share find its tables in a catalog of their own, which is read and not written
//! ([`shares`]).
//!
//! **Invariants:** a 4xx means that nothing was changed. A pointer moves only to a file that is durable,
//! and only from where the commit was judged. No path that a table names leads out of it. What clients
//! are told to be served is served: both come from one list of routes.

mod access;
mod api;
mod arrivals;
mod body;
mod change;
mod claim;
mod commit_locks;
mod config;
mod dry_run;
mod encryption;
mod error;
pub mod extension;
mod files;
mod names;
mod namespaces;
mod observe;
mod owned_places;
mod page;
mod place;
mod request;
mod rights;
mod router;
mod routes;
mod shares;
mod signing;
mod table_files;
mod tables;
mod tokens;
mod views;
mod warehouses;

pub use api::{CatalogApi, Settings};
pub use commit_locks::{CommitLockService, Neighbours};
pub use router::BASE;
pub use routes::routes;
pub use shares::SHARES_BASE;
