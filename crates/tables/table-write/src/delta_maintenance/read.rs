//! Opens the data files of a Delta table, and reads their deletion vectors.

use super::MaintenanceError;
use super::blockers::find_blocker;
use super::plan::OldFile;
use crate::fault::is_about_files;
use crate::iceberg_rewrite::open_for_rows;
use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::TryStreamExt;
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::low_level::{FileShape, Files, ParquetFile, explain_store};
use lakeport_table_read::{Error, StoreError, VectorLocation};
use std::ops::Range;

/// The bytes around a deletion vector in its file: the length before it, and the checksum behind.
const AROUND_VECTOR: u64 = 4 + 4;
/// The offset of the first vector in a file, behind the version.
const FIRST_VECTOR: i32 = 1;

/// Decodes files in the calling process, so a node uses it only in a worker. All reads block.
pub struct FileReader<'a>(pub &'a Files);

impl FileReader<'_> {
    /// Passes on the rows of a file that are not deleted. Fails if they lack one of its values.
    pub fn read_rows(
        &self,
        old: &OldFile,
        shape: &FileShape,
        each: &mut dyn FnMut(&RecordBatch) -> Result<(), String>,
    ) -> Result<(), MaintenanceError> {
        let mut read = || {
            let deleted = self.deleted_rows(old)?;
            let file = self.open(old)?;
            match find_blocker(&file, shape, &[]).map_err(|error| file.explain(&error))? {
                Some(what) => Err(Error::Unsupported { what }),
                None => shape.read(file.clone(), &deleted, each).map_err(|e| file.explain(&e)),
            }
        };
        read().map(drop).map_err(|error| {
            if is_about_files(&error) {
                MaintenanceError::File { path: old.path.clone(), what: reason(error) }
            } else {
                error.into()
            }
        })
    }

    /// Opens a file for reading all of its rows.
    pub(super) fn open(&self, old: &OldFile) -> Result<ParquetFile, Error> {
        open_for_rows(self.0, &self.uri(old)?, old.size)
    }

    pub(super) fn uri(&self, old: &OldFile) -> Result<String, Error> {
        let table = &self.0.table;
        Ok(format!("s3://{}/{}", table.bucket, table.resolve(&old.path)?))
    }

    /// Whether the object with this key is the data file, or holds its deletion vector.
    pub(super) fn uses(&self, old: &OldFile, key: &str) -> bool {
        let table = &self.0.table;
        let vector = old.vector.as_ref().map(|vector| table.resolve_vector(&vector.as_row()));
        table.resolve(&old.path).is_ok_and(|own| own == key)
            || matches!(vector, Some(Ok(VectorLocation::Object(own))) if own == key)
    }

    pub(super) fn deleted_rows(&self, old: &OldFile) -> Result<DeletedRows, Error> {
        let Some(vector) = &old.vector else {
            return Ok(DeletedRows::default());
        };
        let rows = match self.0.table.resolve_vector(&vector.as_row())? {
            VectorLocation::Inline => DeletedRows::from_inline(&vector.path_or_inline_dv),
            VectorLocation::Object(key) => {
                let start = vector.offset.unwrap_or(FIRST_VECTOR).max(0).unsigned_abs();
                let len = u64::from(vector.size_in_bytes.max(0).unsigned_abs()) + AROUND_VECTOR;
                let start = u64::from(start);
                DeletedRows::from_blob(&self.read(&key, start..start + len).map_err(explain_store)?)
            }
            VectorLocation::Virtual(_) => {
                let what = "a Delta log names a deletion vector of an Iceberg table".to_owned();
                return Err(Error::Internal { what });
            }
        };
        let rows = rows.map_err(|error| Error::invalid_metadata(error.to_string()))?;
        // With another vector than the recorded one, deleted rows would return or live ones would be lost.
        if i64::try_from(rows.len()) != Ok(vector.cardinality) {
            let found = rows.len();
            let recorded = vector.cardinality;
            return Err(Error::invalid_metadata(format!(
                "its deletion vector deletes {found} rows, but the log records {recorded}"
            )));
        }
        Ok(rows)
    }

    fn read(&self, key: &str, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        let files = self.0;
        files.wait(async {
            let (_, _, body) = files.store.read(&files.table.bucket, key, Some(range)).await?;
            let pieces: Vec<Bytes> = body.try_collect().await?;
            Ok(pieces.concat())
        })
    }
}

/// The text of an error about one file, without the words about the whole table.
pub(super) fn reason(error: Error) -> String {
    match error {
        Error::InvalidMetadata { what } | Error::Unsupported { what } => what,
        other => other.to_string(),
    }
}
