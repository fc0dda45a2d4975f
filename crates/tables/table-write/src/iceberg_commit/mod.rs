//! Builds snapshots of the `main` branch of Iceberg tables.
//!
//! A [`SnapshotBuilder`] writes the manifests that a change needs. The resulting [`StagedSnapshot`] can be applied to any
//! state of the table that still has the manifests it replaces: a retry writes only a new manifest list. The caller sends
//! the request to the catalog.

mod bounds;
mod manifests;
mod snapshot;
mod summary;

pub use manifests::{NewDeletes, PartitionTuple, SnapshotBuilder};
pub use snapshot::{SnapshotCommit, StagedSnapshot, current_manifests};
pub use summary::SnapshotOperation;

use lakeport_iceberg_format::{FileError, TableMetadata};
use lakeport_table_read::StoreError;
use lakeport_table_read::low_level::split_uri;

/// Why a snapshot was not built. The table is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Manifest(#[from] FileError),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folder {
    Data,
    Metadata,
}

impl Folder {
    /// Its default name in the table's location.
    pub fn name(self) -> &'static str {
        match self {
            Self::Data => "data",
            Self::Metadata => "metadata",
        }
    }

    /// The table property that names another folder, and its value.
    pub fn configured(self, table: &TableMetadata) -> Option<(&'static str, &str)> {
        let get = |name: &'static str| Some((name, table.properties().get(name)?.as_str()));
        if self == Self::Metadata {
            return get("write.metadata.path");
        }
        let hashed = get("write.object-storage.enabled");
        let is_hashed = hashed.is_some_and(|(_, value)| value.eq_ignore_ascii_case("true"));
        // The last two are deprecated names of the first.
        get("write.data.path")
            .or(get("write.object-storage.path").filter(|_| is_hashed))
            .or(get("write.folder-storage.path"))
    }

    /// Its URL: the configured folder if that is inside the table's location, else the default. `None` if the location
    /// is not a folder in a bucket.
    pub fn url(self, table: &TableMetadata) -> Option<String> {
        let (bucket, location) = split_uri(table.location())?;
        let inside = format!("{location}/");
        let configured = self.configured(table).and_then(|(_, url)| split_uri(url));
        let url = match configured {
            Some((same, key)) if same == bucket && key.starts_with(&inside) => {
                format!("s3://{bucket}/{}", key.trim_end_matches('/'))
            }
            _ => format!("s3://{bucket}/{inside}{}", self.name()),
        };
        Some(with_scheme_of(table.location(), &url))
    }
}

/// Gives a URL the scheme of its table's location, such as `s3a://`. Clients choose credentials by that prefix.
pub fn with_scheme_of(location: &str, url: &str) -> String {
    match location.split_once("://").zip(url.split_once("://")) {
        Some(((scheme, _), (_, rest))) => format!("{scheme}://{rest}"),
        None => url.to_owned(),
    }
}
