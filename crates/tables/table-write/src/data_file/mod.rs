//! The Parquet data file writer. Import, both compactions, the audit table and rewritten shared files use it.
//!
//! A [`WriteSpec`] is read from a table. A [`FileWriter`] writes one file by it, and a [`PartitionedWriter`] splits rows
//! into files by partition and size. [`FileStats`] are taken from a file's footer, and the specification renders them as
//! Delta statistics or Iceberg metrics. The writers produce bytes; the caller stores and commits them.
//!
//! **Invariant:** a write property is followed, or it is an error that names it.

mod annotations;
mod chunks;
mod dictionaries;
mod memory;
mod metrics;
mod partition;
mod properties;
mod spec;
mod splice;
mod stats;
pub(crate) mod surplus;
#[cfg(test)]
mod tests;

pub(crate) mod trim;
mod value;
mod writer;

pub(crate) use annotations::annotate;
pub use annotations::annotated_schema;
pub(crate) use chunks::Chunks;
pub(crate) use lakeport_table_read::low_level::Transform;
pub(crate) use metrics::ColumnSpec;
pub use partition::Partition;
pub(crate) use partition::{Partitioning, partition_folder};
pub(crate) use properties::spark_size;
pub use spec::WriteSpec;
pub use splice::{ColumnSource, PATCH_START, Part, PatchWriter, Splice, SpliceCheck};
pub(crate) use splice::{OffsetIndexes, read_offset_index};
pub use stats::FileStats;
pub use trim::{AddedColumn, Trim};
pub use writer::{FileWriter, PartitionedWriter, WrittenFile};

use arrow::error::ArrowError;
use lakeport_table_read::{Error, StoreError};
use parquet::errors::ParquetError;
use std::io;

#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// A property can't be followed, or rows don't fit the table. The text has the cause and the remedy.
    #[error("{0}")]
    Unsupported(String),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<ParquetError> for WriteError {
    fn from(error: ParquetError) -> Self {
        let cause = match error {
            ParquetError::External(cause) => match cause.downcast::<io::Error>() {
                Ok(error) => return Self::Io(*error),
                Err(cause) => cause.to_string(),
            },
            other => other.to_string(),
        };
        Self::Unsupported(format!("its rows can't be written: {cause}"))
    }
}

impl From<ArrowError> for WriteError {
    fn from(error: ArrowError) -> Self {
        ParquetError::from(error).into()
    }
}

impl From<WriteError> for Error {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Unsupported(what) => Self::Unsupported { what },
            WriteError::Io(error) => match error.downcast::<StoreError>() {
                Ok(error) => Self::Store(error),
                Err(error) => Self::Internal { what: error.to_string() },
            },
        }
    }
}
