//! Brings tables, objects and identities from other stores and catalogs: `table mirror`, `table migrate`, `migrate minio`,
//! and `cp` between stores.

pub mod catalogs;
pub mod cp;
pub mod engine;
pub mod migrate;
pub mod mirror;
