//! Converts a version of a Delta table to Iceberg metadata: a schema, a partition spec, and
//! manifests that name its data files or their replacements.
//!
//! Iceberg clients get the rows that Delta clients get, or the table is refused with the reason. The
//! log alone can't guarantee that, so the footer of each data file is read once. Later versions
//! reuse the entries of earlier manifests.
//!
//! A conversion runs on one thread of the table reader. It holds a 16-byte hash of each file and two
//! manifests in memory. Workers decode the footers.

mod added;
mod copies;
mod fit;
mod footer;
mod hidden;
mod manifests;
mod metadata;
mod partitions;
mod table;
mod write;

pub(crate) use added::AddedManifests;
pub(crate) use copies::CopiedTable;
pub(crate) use footer::DescribeFiles;
pub use table::{ConversionOptions, ConvertedFiles, ConvertedTable, NameOfFile};
pub(crate) use write::FileNames;
pub use write::write_iceberg_metadata;
