//! Delta tables of a share, for recipients whose clients know Iceberg alone.
//!
//! When somebody loads a table, its last version is written down once ([`lakeport_table_write::ConvertedTable`]), in a hidden folder
//! beside its files ([`lakeport_gateway::CONVERTED_FOLDER`]): manifests that name the files as they are, and a [record] with
//! the metadata, or the reason why there are none. All nodes find it there, and [`ConvertedCleanup`] deletes it when newer ones
//! have been there for some hours. Rows that a client would read wrongly are refused, and read through Delta Sharing.
//! While nothing can be written there, each node converts the table in memory ([`conversion`]).

mod conversion;
mod duckdb;
mod maintenance;
mod record;
mod state;

pub(super) use conversion::{Conversions, generated_version, new_conversions};
pub(crate) use duckdb::is_duckdb;
pub use maintenance::ConvertedCleanup;
pub(super) use record::Record;
pub(super) use state::State;

use crate::api::CatalogApi;
use crate::error::{Error, Kind};
use crate::place::Place;
use lakeport_gateway::CONVERTED_FOLDER;
use lakeport_object::BucketHandle;
use lakeport_types::{BucketName, ErrorClass, HasClass};

/// A shared Delta table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct DeltaTable {
    pub(super) bucket: String,
    /// Its folder, without slashes at the ends. Empty for a table that fills its bucket.
    pub(super) location: String,
}

impl DeltaTable {
    /// Where everything lies that clients know of it.
    ///
    /// # Errors
    /// [`Kind::Invalid`] if clients differ in how they read the name of its folder.
    pub(super) fn place(&self) -> Result<Place, Error> {
        let folder = match self.location.as_str() {
            "" => CONVERTED_FOLDER.to_owned(),
            location => format!("{location}/{CONVERTED_FOLDER}"),
        };
        Place::new(&self.bucket, &folder).map_err(|_| odd_folder())
    }

    /// Its bucket.
    ///
    /// # Errors
    /// [`Kind::NoSuchTable`] when it is gone.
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

/// Says why clients of Iceberg can't read a table.
fn refused(why: &str) -> Error {
    Error::invalid(format!(
        "Iceberg clients can't read this Delta table: {why}. Use Delta Sharing, with the endpoint in the same profile"
    ))
}

/// Why a table can't be shown, without what it is called and where it lies. The log has it.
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
