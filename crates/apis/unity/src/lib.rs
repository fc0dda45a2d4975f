//! Unity Catalog's open REST API, as a second protocol of the catalog.
//!
//! A catalog is a warehouse, a schema is a namespace of one level, and a table is a Delta entry. Every table is an external one:
//! its writers commit to its log with vended credentials, so its columns are read from there.
//!
//! **Invariants:** Names, permissions and changes are those of `lakeport-catalog`, and this crate stores nothing of its own.
//! Credentials open nothing that their holder could not use otherwise, except an empty folder for a new table.

mod catalogs;
mod columns;
mod create;
mod credentials;
mod delta_api;
mod describe;
mod error;
mod listing;
mod properties;
mod request;
mod routes;
mod schemas;
mod tables;

pub use routes::{BASE, routes};
