//! Iceberg table and view metadata: read, updated and written without loss.
//!
//! [`TableMetadata::parse`] reads a metadata file of format version 1 to 3, and [`TableMetadata::parse_foreign`] one
//! that another catalog wrote. [`CreateTable`] builds the first one of a table. [`commit`] is the core of a catalog: it
//! checks a client's requirements against the current metadata, applies the updates in order, and returns the new
//! metadata and whether the data or the schema changed. The class of an error determines the response. [`commit_view`]
//! does the same for views.
//!
//! Requests are parsed here, from their bytes, because a default value must not pass through a float on its way from
//! client to file. See [`Json`]. [`parsed_size`] predicts the memory that parsing a text takes.
//!
//! [`TableMetadata::expiry`] plans snapshot expiration.
//!
//! A snapshot has a manifest list ([`read_manifest_list`]) and manifests ([`ManifestReader`]) with column metrics
//! ([`SimpleType::read`]), and may have deletion vectors ([`DeletedRows`]). They are read block by block from the
//! caller's reader. [`ManifestWriter`] and [`ManifestList`] write them.
//!
//! **Invariants:** no I/O, no clock, no randomness: time, UUIDs and locations come from the caller. Nothing panics on
//! input. Unknown fields, types and transforms are written back unchanged. What [`commit`] produces,
//! [`TableMetadata::parse`] reads back as equal.

mod avro;
mod branch_swap;
mod commit;
mod deleted_rows;
mod error;
mod expiry;
mod file_error;
mod growth;
mod json;
mod limits;
mod manifest;
mod partition;
mod refs;
mod request;
mod requirement;
mod schema;
mod sinks;
mod snapshot;
mod sort;
mod table;
mod transform;
mod update;
mod view;

pub use avro::avro_column_ids;
pub use commit::{Change, CommitContext, Committed, DELETE_OLD_METADATA, commit};
pub use deleted_rows::{DeletedRows, InlineVector};
pub use error::Error;
pub use expiry::{Ancestry, Retention};
pub use file_error::FileError;
pub use growth::TableLimit;
pub use json::{Json, Object, parsed_size};
pub use limits::{JSON_DEPTH_MAX, METADATA_BYTES_MAX, REQUEST_BYTES_MAX};
pub use manifest::{
    ColumnFacts, DataFile, DecodedManifest, DeletedAs, Entry, EntryStatus, FieldSummary,
    FileContent, IdentityField, ListedManifest, ManifestCopier, ManifestCounts, ManifestFile,
    ManifestHead, ManifestList, ManifestReader, ManifestWriter, NewDataFile, PartitionKey,
    Substitute, count_manifests, deletes_nothing, read_listed_manifests, read_manifest_list,
    redact_manifest,
};
pub use partition::{PartitionField, PartitionSpec};
pub use refs::{MAIN, SnapshotRef};
pub use request::{Identifier, TableCommit};
pub use requirement::TableRequirement;
pub use schema::{Column, ColumnType, Schema, SimpleType, SingleValue, check_readable, full_name};
pub use sinks::{SINK_RETENTION_HOURS, SINK_SNAPSHOTS_MAX, Sink, SinkPosition, SinkPositions};
pub use snapshot::{EncryptionKey, Snapshot, StatisticsFile};
pub use sort::{SortField, SortOrder};
pub use table::{
    CreateTable, FORMAT_VERSION_MAX, MetadataFile, MetadataLogEntry, NewTable, SnapshotLogEntry,
    TableMetadata, TableSummary,
};
pub use update::TableUpdate;
pub use view::{
    CommittedView, CreateView, VersionLogEntry, ViewCommit, ViewMetadata, ViewRequirement,
    ViewUpdate, ViewVersion, commit_view,
};
