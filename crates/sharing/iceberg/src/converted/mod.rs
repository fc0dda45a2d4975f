//! Converts a version of a Delta table to Iceberg metadata: a schema, a partition spec, and
//! manifests that name its data files or their replacements.
//!
//! Iceberg clients get the rows that Delta clients get, or the table is refused with the reason. The
//! log alone can't guarantee that, so the footer of each data file is read once. A later version
//! lists the manifests of an earlier one, adds one for its new files, and rewrites only those that
//! lose a file or are merged.
//!
//! A conversion compares the table's file index with a 16-byte hash of each earlier file, and decodes only the
//! batches that it has not seen. It writes manifests on one thread of the table reader, and workers decode the footers.

mod added;
mod contents;
mod copies;
mod fit;
mod footer;
mod hidden;
mod manifests;
mod metadata;
mod new_files;
mod partitions;
mod reuse;
mod table;
mod write;

pub(crate) use added::{AddedManifests, CopiedFile};
pub(crate) use contents::{Contents, SHARED_FOLDER};
pub use contents::{KnownBatches, Manifest};
pub(crate) use copies::{CopiedTable, Runs};
pub(crate) use footer::DescribeFiles;
pub(crate) use manifests::LIST_ENDING;
pub(crate) use new_files::FileNames;
pub(crate) use table::{ConversionName, publisher_of};
pub use table::{ConversionOptions, ConvertedFiles, ConvertedTable, Earlier, NameOfFile};
pub(crate) use write::list_files;
pub use write::write_iceberg_metadata;
