//! Serves the Delta tables of a share to Iceberg clients.
//!
//! The first load of a version converts it ([`lakeport_table_write::ConvertedTable`]) into a hidden
//! folder of the table ([`lakeport_gateway::CONVERTED_FOLDER`]). The result is a set of manifests
//! that reference the existing data files, and a [record] with the Iceberg metadata or the reason
//! why there is none. All nodes use the stored result, and [`ConvertedCleanup`] deletes it a few
//! hours after it was superseded. A table that a client would read incorrectly is refused, and must
//! be read through Delta Sharing. While the folder can't be written, each node converts the table
//! in memory ([`conversion`]).

mod conversion;
mod duckdb;
mod maintenance;
mod record;
mod state;

pub(super) use conversion::{Conversions, generated_version, new_conversions};
pub use maintenance::ConvertedCleanup;
pub(super) use record::Record;
pub(super) use state::State;

use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::location::Location;
use lakeport_gateway::CONVERTED_FOLDER;
use lakeport_object::BucketHandle;
use lakeport_types::{BucketName, ErrorClass, HasClass};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeltaTable {
    pub(super) bucket: String,
    /// The table's folder, without leading or trailing slashes. It is empty for a table at the root
    /// of its bucket.
    pub(super) location: String,
}

impl DeltaTable {
    /// Returns the folder of the generated metadata, which Iceberg clients see as the table's
    /// location. Fails with [`Kind::Invalid`] if the folder's name is too long or ambiguous.
    pub(super) fn converted_folder(&self) -> Result<Location, Error> {
        let folder = match self.location.as_str() {
            "" => CONVERTED_FOLDER.to_owned(),
            location => format!("{location}/{CONVERTED_FOLDER}"),
        };
        Location::new(&self.bucket, &folder).map_err(|_| odd_folder())
    }

    /// Opens the table's bucket, and fails with [`Kind::NoSuchTable`] if it was deleted.
    pub(super) async fn handle(&self, api: &CatalogApi) -> Result<BucketHandle, Error> {
        let gone = || Error::new(Kind::NoSuchTable, NO_DATA);
        let name = BucketName::new(&self.bucket).map_err(|_| gone())?;
        api.engine.bucket(&name).await.map_err(|error| {
            tracing::warn!(%error, bucket = self.bucket, "failed to open the bucket of a shared table");
            match error.class() {
                ErrorClass::NotFound => gone(),
                _ => Error::new(Kind::NotNow, NOT_NOW),
            }
        })
    }
}

const NO_DATA: &str = "the shared table has no data";
const NOT_NOW: &str = "the table can't be read now, try again";

fn odd_folder() -> Error {
    refused("its folder name is too long, or contains ?, # or a backslash")
}

/// Builds the error that explains why Iceberg clients can't read a table.
fn refused(why: &str) -> Error {
    Error::invalid(format!(
        "Iceberg clients can't read this Delta table: {why}. Use Delta Sharing, with the endpoint in the same profile"
    ))
}

/// Translates a read error without revealing the table's name or location, which are only logged.
fn unreadable(error: &lakeport_table_read::Error) -> Error {
    use lakeport_table_read::Error as Tables;
    tracing::warn!(%error, "failed to generate Iceberg metadata for a shared Delta table");
    match error {
        Tables::Unsupported { what } | Tables::InvalidView { what } => refused(what),
        Tables::OutsidePath { .. } => refused("it has files outside of its own folder"),
        Tables::NotPublished { .. } => Error::new(Kind::NoSuchTable, error.to_string()),
        Tables::NotATable { .. } => Error::new(Kind::NoSuchTable, NO_DATA),
        _ => match error.class() {
            ErrorClass::InvalidInput => Error::invalid("the log or a file of the table is damaged"),
            ErrorClass::NotFound => Error::new(Kind::NoSuchTable, NO_DATA),
            ErrorClass::Unavailable | ErrorClass::Throttled => Error::new(Kind::NotNow, NOT_NOW),
            _ => Error::new(Kind::Internal, "the table can't be read"),
        },
    }
}
