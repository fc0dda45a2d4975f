//! A read-only Iceberg catalog of shares, for recipients whose engines don't support Delta Sharing.
//!
//! A share appears as a warehouse, its schemas as namespaces, and its tables under their shared
//! names. Recipients authenticate with the token in their profile. They get metadata that is
//! filtered by [`lakeport_iceberg_format::TableMetadata::for_readers`], with read-only credentials
//! for the table's files. They learn nothing about the rest of the warehouse.
//!
//! Delta tables are served too ([`delta`]). One that Iceberg clients would read
//! incorrectly is refused with the reason.
//!
//! **Invariant:** A recipient can't distinguish what does not exist from what is not granted.

mod chain;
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
pub(crate) use routes::routes;
