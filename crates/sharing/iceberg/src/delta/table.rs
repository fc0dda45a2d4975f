//! A shared Delta table's folder, and the errors of its conversion.

use lakeport_catalog::extension::{CatalogApi, Error, Kind, Location};
use lakeport_catalog::protocol::name_of;
use lakeport_gateway::CONVERTED_FOLDER;
use lakeport_object::BucketHandle;
use lakeport_table_read::{KeyContent, StoreError, TableStore};
use lakeport_table_store::EngineTableStore;
use lakeport_types::{BucketName, ErrorClass, HasClass};
use std::collections::HashSet;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeltaTable {
    pub(crate) bucket: String,
    /// The table's folder, without leading or trailing slashes. It is empty for a table at the root
    /// of its bucket.
    pub(crate) location: String,
}

impl DeltaTable {
    /// Returns the folder of the generated metadata, which Iceberg clients see as the table's
    /// location. Fails with [`Kind::Invalid`] if the folder's name is too long or ambiguous.
    pub(crate) fn converted_folder(&self) -> Result<Location, Error> {
        let folder = match self.location.as_str() {
            "" => CONVERTED_FOLDER.to_owned(),
            location => format!("{location}/{CONVERTED_FOLDER}"),
        };
        Location::new(&self.bucket, &folder).map_err(|_| odd_folder())
    }

    /// Returns the fingerprints of the keys outside the log whose content has changed since a time.
    pub(crate) async fn overwritten_since(
        &self,
        api: &CatalogApi,
        since_ms: u64,
    ) -> Result<HashSet<u64>, Error> {
        let folder = format!("{}/", self.location);
        let mut found = HashSet::new();
        let mut note = |key: String, content: KeyContent| {
            if content.since_ms >= since_ms && !key.contains("_delta_log/") {
                found.insert(name_of(&key));
            }
        };
        let store = EngineTableStore::new(api.engine().clone());
        let prefix = folder.trim_start_matches('/');
        let listed = store.list_overwritten(&self.bucket, prefix, &mut note).await;
        match listed {
            Ok(()) | Err(StoreError::NotFound { .. }) => Ok(found),
            Err(error) => Err(unreadable(&error.into())),
        }
    }

    /// Opens the table's bucket, and fails with [`Kind::NoSuchTable`] if it was deleted.
    pub(crate) async fn handle(&self, api: &CatalogApi) -> Result<BucketHandle, Error> {
        let gone = || Error::new(Kind::NoSuchTable, NO_DATA);
        let name = BucketName::new(&self.bucket).map_err(|_| gone())?;
        api.engine().bucket(&name).await.map_err(|error| {
            tracing::warn!(%error, bucket = self.bucket, "failed to open the bucket of a shared table");
            match error.class() {
                ErrorClass::NotFound => gone(),
                _ => Error::new(Kind::NotNow, NOT_NOW),
            }
        })
    }
}

const NO_DATA: &str = "the shared table has no data";
pub(crate) const NOT_NOW: &str = "the table can't be read now, try again";

pub(crate) fn odd_folder() -> Error {
    refused("its folder name is too long, or contains ?, # or a backslash")
}

/// Builds the error that explains why Iceberg clients can't read a table.
pub(crate) fn refused(why: &str) -> Error {
    Error::invalid(format!(
        "Iceberg clients can't read this Delta table: {why}. Use Delta Sharing, with the endpoint in the same profile"
    ))
}

/// Translates a read error without revealing the table's name or location, which are only logged.
pub(crate) fn unreadable(error: &lakeport_table_read::Error) -> Error {
    use lakeport_table_read::Error as Tables;
    tracing::warn!(%error, "failed to generate Iceberg metadata for a shared Delta table");
    match error {
        Tables::Unsupported { what } | Tables::InvalidView { what } => refused(what),
        Tables::OutsidePath { .. } => refused("it has files outside of its own folder"),
        Tables::NotPublished { .. } | Tables::Replaced => {
            Error::new(Kind::NoSuchTable, error.to_string())
        }
        Tables::CopyRefused { .. } => Error::invalid(error.to_string()),
        Tables::Deadline => Error::new(Kind::NotNow, NOT_NOW),
        Tables::NotATable { .. } => Error::new(Kind::NoSuchTable, NO_DATA),
        _ => match error.class() {
            ErrorClass::InvalidInput => Error::invalid("the log or a file of the table is damaged"),
            ErrorClass::NotFound => Error::new(Kind::NoSuchTable, NO_DATA),
            ErrorClass::Unavailable | ErrorClass::Throttled => Error::new(Kind::NotNow, NOT_NOW),
            _ => Error::new(Kind::Internal, "the table can't be read"),
        },
    }
}
