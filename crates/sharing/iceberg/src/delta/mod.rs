//! Serves Delta tables to Iceberg clients: those of a share to recipients, and those of the catalog to its users.
//!
//! The first load of a version converts it ([`crate::converted::ConvertedTable`]) into a hidden
//! folder of the table (one for each [`Audience`]). The result is a set of manifests
//! that name the data files or their replacements, and a [record] with the Iceberg metadata or the reason
//! why there is none. All nodes use the stored result, and later versions share its manifests.
//! [`ConvertedCleanup`] deletes a version a few hours after it was superseded, and a manifest with the
//! last version that lists it. A table whose files a client would misread is served from copies
//! instead, like a restricted one. While the folder can't be written, each node
//! converts the table in memory ([`conversion`]).

mod cache;
mod cleanup;
mod conversion;
mod duckdb;
mod record;
mod stored;
mod table;

pub(crate) use cache::ConvertedCache;
pub use cleanup::ConvertedCleanup;
pub(crate) use conversion::{
    Conversion, Conversions, InMemory, generated_version, new_conversions,
};
pub(crate) use record::Record;
pub(crate) use stored::{StoredConversion, StoredFolder};
pub(crate) use table::{Audience, DeltaTable, Generation, NOT_NOW, refused, unreadable};
