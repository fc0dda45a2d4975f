//! Iceberg tables as recipients of Delta Sharing see them.
//!
//! A version of a table becomes a Delta snapshot: the schema in Delta's JSON, files with statistics,
//! and every kind of Iceberg's deletes as deletion vectors. Recipients get exactly the rows that a reader
//! of Iceberg gets, from rewritten files where no Delta schema describes the stored ones. How recipients find columns is decided from
//! the footers of the live files ([`inventory`], [`layout`]), because schemas alone don't tell what files
//! contain. Iceberg's partitions are hidden, except identity columns that migrated files lack.
//!
//! Everything here runs on the threads that also run the kernel of Delta, and may wait.

pub(crate) mod appends;
mod changed_deletes;
mod changes;
mod columns;
mod constant;
pub(crate) mod delete_reader;
pub(crate) mod deletes;
mod differences;
mod dropped;
mod duplicates;
pub(crate) mod equality;
pub(crate) mod fallbacks;
mod file_cache;
mod file_schema;
pub(crate) mod files;
pub(crate) mod footers;
pub(crate) mod for_view;
mod gather;
mod inventory;
mod keys;
mod layout;
mod lookahead;
pub(crate) mod manifests;
pub(crate) mod metadata_file;
mod names;
mod open;
mod overwritten;
pub(crate) mod placement;
mod positions;
mod range_manifests;
mod remedy;
mod scan;
pub(crate) mod state;
mod stats;
mod steps;
mod survey;
pub(crate) mod transform;
mod translate;
mod units;
mod virtual_vector;

pub(crate) use changes::IcebergChanges;
pub(crate) use file_schema::{Digest, digest};
pub use for_view::IcebergUse;
pub(crate) use gather::DeleteCaches;
pub(crate) use keys::ReadKeys;
pub use open::VectorObject;
pub(crate) use overwritten::CurrentManifests;
pub(crate) use positions::ReadPositions;
pub(crate) use scan::scan;
pub use state::IcebergState;
pub(crate) use state::{IcebergSnapshot, LoadedIceberg};
pub use steps::UndoContext;
pub use virtual_vector::{GatheredFor, VirtualVector};
