//! The Iceberg protocol of shares: a read-only REST catalog for recipients whose engines don't
//! support Delta Sharing.
//!
//! A share appears as a warehouse, its schemas as namespaces, and its tables under their shared
//! names. Recipients authenticate with the token in their profile. They get filtered metadata and
//! read-only credentials, and learn nothing about the rest of the warehouse.
//!
//! | Module | Job |
//! | --- | --- |
//! | `routes`, `lists`, `load`, `request` | the REST routes |
//! | `session_files`, `history_files`, `opened` | decides which files vended credentials open, and generates those that are not stored |
//! | `forms`, `replacements`, `client` | asks the pipeline which files of an unrestricted table are replaced by a splice or a copy |
//! | `current` | the manifests of an Iceberg table without its history |
//! | `converted`, `delta`, `delta_version` | Iceberg metadata for a Delta table |
//! | `entries` | the same for the catalog's own users |
//! | `merging` | decides which generated manifests are merged |
//! | `restricted` | the copies of a table with a column list, masks or filters, and of a Delta table that can't be converted |
//! | `chain`, `streams` | the snapshots that streams follow |
//!
//! **Invariants:** A recipient can't distinguish what does not exist from what is not granted. Its
//! credentials open only files that the shared snapshots name.

mod chain;
mod client;
pub mod converted;
mod current;
mod delta;
mod delta_version;
mod endpoint;
mod entries;
mod errors;
mod forms;
mod generated;
mod history_files;
mod listings;
mod lists;
mod load;
mod merging;
mod metadata_file;
mod names;
mod opened;
mod published;
mod replacements;
mod request;
mod restricted;
mod routes;
mod served;
mod session_files;
mod streams;

pub use delta::ConvertedCleanup;
pub use replacements::Replacements;
pub use routes::routes;

use lakeport_table_read::worker::Handler;

/// The tasks that this crate runs in workers.
pub const TASKS: &[Handler] = &[Handler::of::<converted::DescribeFiles>()];
