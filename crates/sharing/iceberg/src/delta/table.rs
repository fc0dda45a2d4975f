//! A Delta table's folder, and the errors of its conversion.

use crate::client::Defects;
use lakeport_catalog::extension::{CatalogApi, Error, Kind, Location};
use lakeport_catalog::protocol::name_of;
use lakeport_gateway::{CONVERTED_FOLDER, ENTRY_FOLDER};
use lakeport_metadata::control::TableSource;
use lakeport_object::BucketHandle;
use lakeport_table_read::{Error as TableError, KeyContent, StoreError, TableStore};
use lakeport_table_store::EngineTableStore;
use lakeport_types::{BucketName, ErrorClass, HasClass};
use std::collections::HashSet;

/// For whom a table is converted. Each has a folder of its own, so neither reads or replaces the other's conversions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Audience {
    Recipients,
    /// The users of the catalog that has the table.
    Users,
}

/// What the generated files of [`Audience::Users`] were generated for. It names their folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Generation {
    pub(crate) defects: Defects,
    /// `None` for the replacements in stored manifests, which later versions list too.
    pub(crate) version: Option<u64>,
}

impl Generation {
    fn folder(self) -> String {
        let bits = self.defects.bits();
        self.version.map_or_else(|| format!("c{bits}"), |version| format!("c{bits}-{version}"))
    }

    pub(crate) fn parse(folder: &str) -> Option<Self> {
        let mut numbers = folder.strip_prefix('c')?.split('-').map(|text| text.parse().ok());
        let defects = Defects::of_bits(numbers.next()??);
        let parsed = Self { defects, version: numbers.next().flatten() };
        (parsed.folder() == folder).then_some(parsed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct DeltaTable {
    pub(crate) audience: Audience,
    pub(crate) bucket: String,
    /// The table's folder, without leading or trailing slashes. It is empty for a table at the root
    /// of its bucket.
    pub(crate) location: String,
}

impl DeltaTable {
    /// Returns `None` for an Iceberg table.
    pub(crate) fn of(source: &TableSource, audience: Audience) -> Option<Self> {
        let TableSource::Delta { bucket, location, .. } = source else {
            return None;
        };
        Some(Self { audience, bucket: bucket.clone(), location: location.clone() })
    }

    /// Returns the folder of the generated metadata, which Iceberg clients see as the table's
    /// location. Fails with [`Kind::Invalid`] if the folder's name is too long or ambiguous.
    pub(crate) fn converted_folder(&self) -> Result<Location, Error> {
        let name = match self.audience {
            Audience::Recipients => CONVERTED_FOLDER,
            Audience::Users => ENTRY_FOLDER,
        };
        let folder = match self.location.as_str() {
            "" => name.to_owned(),
            location => format!("{location}/{name}"),
        };
        Location::new(&self.bucket, &folder).map_err(|_| self.audience.odd_folder())
    }

    /// Returns the location of the files that are generated on request. The credentials of recipients tell their generation.
    pub(crate) fn generated_location(&self, generation: Generation) -> Result<Location, Error> {
        let folder = self.converted_folder()?;
        match self.audience {
            Audience::Recipients => Ok(folder),
            Audience::Users => {
                folder.join(&generation.folder()).map_err(|_| self.audience.odd_folder())
            }
        }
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
            Err(error) => Err(self.audience.unreadable(&error.into())),
        }
    }

    /// Opens the table's bucket, and fails with [`Kind::NoSuchTable`] if it was deleted.
    pub(crate) async fn handle(&self, api: &CatalogApi) -> Result<BucketHandle, Error> {
        let gone = || Error::new(Kind::NoSuchTable, NO_DATA);
        let name = BucketName::new(&self.bucket).map_err(|_| gone())?;
        api.engine().bucket(&name).await.map_err(|error| {
            tracing::warn!(%error, bucket = self.bucket, "failed to open the bucket of a Delta table");
            match error.class() {
                ErrorClass::NotFound => gone(),
                _ => Error::new(Kind::NotNow, NOT_NOW),
            }
        })
    }
}

const NO_DATA: &str = "the shared table has no data";
pub(crate) const NOT_NOW: &str = "the table can't be read now, try again";

impl Audience {
    pub(crate) fn odd_folder(self) -> Error {
        self.refused("its folder name is too long, or contains ?, # or a backslash")
    }

    /// Builds the error that explains why Iceberg clients can't read a table.
    pub(crate) fn refused(self, why: &str) -> Error {
        match self {
            Self::Recipients => refused(why),
            Self::Users => Error::invalid(format!(
                "Iceberg clients can't read this Delta table: {why}. Read it with a Delta client through Unity Catalog's API: \
                 `lakeport table config` prints the set-up"
            )),
        }
    }

    /// Translates a read error. Only users get its cause.
    pub(crate) fn unreadable(self, error: &TableError) -> Error {
        if self == Self::Recipients {
            return unreadable(error);
        }
        tracing::info!(%error, "failed to generate Iceberg metadata for a Delta table");
        match (error, error.class()) {
            (TableError::Unsupported { what } | TableError::InvalidView { what }, _) => {
                self.refused(what)
            }
            (TableError::OutsidePath { .. }, _) => {
                self.refused("it has files outside of its own folder")
            }
            (TableError::NotATable { .. }, _) => Error::invalid(format!(
                "{error}. Write the table's first commit, or remove it from the catalog with `lakeport table remove`"
            )),
            (TableError::Deadline, _) => Error::new(
                Kind::NotNow,
                "this large table is still being prepared: try again in a minute",
            ),
            (_, ErrorClass::Unavailable | ErrorClass::Throttled) => {
                Error::new(Kind::NotNow, format!("{NOT_NOW}: {error}"))
            }
            (_, ErrorClass::InvalidInput | ErrorClass::NotFound) => {
                Error::invalid(format!("the Delta table can't be read: {error}"))
            }
            _ => Error::new(Kind::Internal, "the table can't be read"),
        }
    }
}

/// Builds the error that explains to a recipient why Iceberg clients can't read a table.
pub(crate) fn refused(why: &str) -> Error {
    Error::invalid(format!(
        "Iceberg clients can't read this Delta table: {why}. Use Delta Sharing, with the endpoint in the same profile"
    ))
}

/// Translates a read error without revealing the table's name or location, which are only logged.
pub(crate) fn unreadable(error: &TableError) -> Error {
    tracing::warn!(%error, "failed to generate Iceberg metadata for a shared Delta table");
    match error {
        TableError::Unsupported { what } | TableError::InvalidView { what } => refused(what),
        TableError::OutsidePath { .. } => refused("it has files outside of its own folder"),
        TableError::NotPublished { .. } | TableError::Replaced => {
            Error::new(Kind::NoSuchTable, error.to_string())
        }
        TableError::CopyRefused { .. } => Error::invalid(error.to_string()),
        TableError::Deadline => Error::new(Kind::NotNow, NOT_NOW),
        TableError::NotATable { .. } => Error::new(Kind::NoSuchTable, NO_DATA),
        _ => match error.class() {
            ErrorClass::InvalidInput => Error::invalid("the log or a file of the table is damaged"),
            ErrorClass::NotFound => Error::new(Kind::NoSuchTable, NO_DATA),
            ErrorClass::Unavailable | ErrorClass::Throttled => Error::new(Kind::NotNow, NOT_NOW),
            _ => Error::new(Kind::Internal, "the table can't be read"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generation_has_one_folder() {
        for (bits, version, folder) in [(0, None, "c0"), (7, Some(12), "c7-12")] {
            let generation = Generation { defects: Defects::of_bits(bits), version };
            assert_eq!(generation.folder(), folder);
            assert_eq!(Generation::parse(folder), Some(generation));
        }
        for other in ["", "c", "c8", "c00", "c0-", "c0-x", "c0-01", "c0-1-2", "copies", "0"] {
            assert_eq!(Generation::parse(other), None, "{other}");
        }
    }
}
