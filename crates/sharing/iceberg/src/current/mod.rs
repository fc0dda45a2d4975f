//! Iceberg tables whose history is withheld, for Iceberg clients.
//!
//! Hiding earlier snapshots in the metadata is not enough. The current manifests still have entries
//! for deleted files, with their paths and column bounds, and credentials for the table's location
//! would open those files. So recipients get copies of the manifests without the deleted entries,
//! and their credentials open only the files of the snapshot that they were issued for and of the
//! latest ones. Streams read only the files that a snapshot added, so the copies add all of them.
//! They list a splice or a copy for each file with deleted rows or dropped columns, and no delete files.
//! Format: `docs/internals/formats/current-snapshots.md`.

mod copies;
mod metadata;
mod overwritten;
mod snapshot;
mod stored;

pub(crate) use copies::{ManifestCopies, schema_in};
pub(crate) use metadata::{metadata, refusing_list};
pub(crate) use snapshot::{ServedSnapshot, folder_of, site};
