//! Tables as one stream of files, whatever their format.
//!
//! A [`TableReader`] finds the state of a Delta table in a bucket of this store and streams its live
//! files. Tables of the Iceberg catalog come out the same way ([`TableReader::open_iceberg`]). Logs are replayed by
//! `delta_kernel` on threads of its own, through a view of the store that reaches the log of that one
//! table and nothing else; results come through bounded channels, and whoever stops listening stops
//! the work. What a log says is never believed: paths that lead out of the table are refused, sizes are
//! bounded, a panic of a decoder ends one query.
//!
//! What commits did comes out in the same way ([`TableReader::changes_for`]). Paged responses read both in a fixed
//! order ([`TableReader::list_from`]).
//!
//! A reader holds its store as a [`ReadOnlyStore`]. `lakeport-table-write` writes tables, on top of [`low_level`].
//!
//! **Freshness:** the latest state holds every commit acknowledged before the question; a remembered
//! version is used only after a linearizable listing of its commit, which also tells whether any file of the log was
//! replaced or deleted.

pub mod arrays;
mod cache;
mod calendar;
mod changes;
mod check;
mod connectors;
mod decode;
pub mod delta_schema;
mod dropped;
mod error;
mod features;
mod file_stream;
mod footer;
mod geospatial;
mod handed_out;
mod history;
mod iceberg;
mod index;
mod kernel;
mod limits;
mod listing;
mod location_remedy;
mod log_files;
pub mod low_level;
pub mod matching;
mod needs;
mod numbering;
mod overwritten;
mod parallel;
mod predicate;
mod published;
mod reader;
mod retained;
mod scan_limits;
mod schema;
mod snapshot;
mod stats_text;
mod store;
mod table_markers;
mod table_ref;
mod timestamps;
mod totals;
pub mod variant;
mod versions;
pub mod worker;

pub use changes::{Change, ChangeStream, Changed, ChangesOf, Commits};
pub use check::{ClientFault, TableReport};
pub use connectors::Readability;
pub use dropped::{CurrentColumns, Dropped, DroppedColumns, DroppedFinder, LeafUse};
pub use error::Error;
pub use features::Feature;
pub use file_stream::FileStream;
pub use geospatial::GeoType;
pub use history::{CommitPage, CommitSummary, FileCount};
pub use iceberg::placement::MisplacedFiles;
pub use iceberg::{
    GatheredFor, IcebergState, IcebergUse, UndoContext, VectorObject, VirtualVector,
};
pub use index::BatchId;
pub use kernel::{DeletionVector, FileAction, FileBatch, FileRow};
pub use lakeport_kms::{
    EncryptionConflict, EncryptionTarget, OTHER_THAN_TABLE_KEY, SourceEncryption, Sse,
};
pub use limits::DELETE_FILES_MAX;
pub use listing::{Listed, ListingCursor, ListingId, Position, Subject};
pub use location_remedy::location_remedy;
pub use log_files::{ListedCommit, commit_name, commit_path};
pub use needs::{Features, Needs};
pub use predicate::{
    PartitionSource, Pruning, ViewQuery, ViewSelection, filter_implies, newly_tested_columns,
};
pub use published::{Head, PublishedFiles};
pub use reader::{At, Settings, TableReader};
pub use retained::{EarlierVersions, IcebergFiles, LogLife};
pub use schema::{Column, ColumnMapping, TableSchema, Withheld};
pub use snapshot::{TableMetadata, TableProtocol, TableSnapshot};
pub use stats_text::{MODERN_YEARS, TimeColumns};
pub use store::{
    Body, Content, DELETE_KEYS_MAX, KeyContent, ListFrom, ListPage, LocalFile, LocalReader,
    MemoryTableStore, ObjectFacts, Payload, ReadOnlyStore, StoreError, TableStore, WriteMode,
};
pub use table_markers::{TableKind, table_of_marker};
pub use table_ref::{TableRef, VectorLocation, needs_view, rewrites_files};
pub use totals::Totals;
pub use versions::heads;

/// The tasks that this crate runs in workers.
pub const TASKS: &[worker::Handler] = &[
    worker::Handler::of::<kernel::ReadSchema>(),
    worker::Handler::of::<kernel::ReadActions>(),
    worker::Handler::of::<iceberg::ReadPositions>(),
    worker::Handler::of::<iceberg::ReadKeys>(),
    worker::Handler::of::<check::FindShiftedColumn>(),
    worker::Handler::of::<overwritten::CompareFooters>(),
];
