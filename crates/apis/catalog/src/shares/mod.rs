//! Shares as catalogs that are read: for recipients whose engines know Iceberg, and not Delta Sharing.
//!
//! A share is what a warehouse is elsewhere, its schemas are namespaces, and its tables have the names that
//! they have in the share. Recipients prove who they are by the token of their profile. They get a table as
//! [`lakeport_iceberg_format::TableMetadata::for_readers`] leaves it, with credentials that read its files and do
//! nothing else. They never learn what else there is in the warehouse.
//!
//! Delta tables are there too ([`delta`]), as they are now. Who asks for one that clients of Iceberg would read wrongly is
//! told why.
//!
//! **Invariant:** what is not there and what is not granted look the same.

pub(crate) mod current;
mod delta;
pub(crate) mod generated;
mod lists;
mod load;
mod lookup;
mod metadata_file;
pub(crate) mod published;
mod restricted;
mod routes;

pub use routes::SHARES_BASE;

pub use delta::ConvertedCleanup;
pub(crate) use delta::is_duckdb;
pub(crate) use routes::routes;
