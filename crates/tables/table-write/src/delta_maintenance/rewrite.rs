//! Makes one file of several, on a thread that may wait.

use super::blockers::find_blocker;
use super::columns::{Columns, annotates_variants};
use super::compact::SkippedFile;
use super::plan::OldFile;
use super::{MaintenanceError, temporary_file};
use crate::{FileWriter, WriteError, WriteSpec};
use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt};
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::low_level::{Cancel, FileShape};
use lakeport_table_read::{Error, LocalFile, StoreError, TableRef, TableStore, VectorLocation};
use parquet::file::metadata::KeyValue;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use tokio::runtime::Handle;

/// Stands around a deletion vector in its file: the length before it, and the checksum behind.
const AROUND_VECTOR: u64 = 4 + 4;
/// Where the first vector of a file begins: behind the version.
const FIRST_VECTOR: i32 = 1;

/// Old files, and what is needed to read them.
pub(super) struct Rewrite {
    pub(super) store: Arc<dyn TableStore>,
    pub(super) handle: Handle,
    pub(super) table: TableRef,
    pub(super) columns: Columns,
    pub(super) spec: Arc<WriteSpec>,
    pub(super) files: Vec<OldFile>,
    /// The new file on this machine. The old one that is being read is in the same folder.
    pub(super) output: LocalFile,
}

pub(super) struct Outcome {
    /// Those whose rows are in the new file. Empty if a single file that is not due was left.
    pub(super) rewritten: Vec<OldFile>,
    pub(super) skipped: Vec<SkippedFile>,
    /// Of the new file; `None` when it is not needed.
    pub(super) stats: Option<String>,
}

impl Rewrite {
    /// Whether variants get Parquet's annotation. Iceberg clients need it and older Parquet readers fail at it, so the new
    /// file follows the latest input that has a variant.
    fn is_annotated(
        &self,
        reader: &FileReader<'_>,
        cancel: &Cancel,
    ) -> Result<bool, MaintenanceError> {
        let files = self.files.iter().rev();
        for old in files.take_while(|_| self.columns.has_variants() && !cancel.is_cancelled()) {
            if let Some(is_annotated) = annotates_variants(&reader.fetch(old)?) {
                return Ok(is_annotated);
            }
        }
        Ok(false)
    }

    /// Writes the rows that are left into a new file.
    pub(super) fn run(&self, cancel: &Cancel) -> Result<Outcome, MaintenanceError> {
        let failed =
            |e: WriteError| MaintenanceError::local(self.output.path(), io::Error::other(e));
        let mut calendar: Option<KeyValue> = None;
        let mut rewritten = Vec::new();
        let mut skipped = Vec::new();
        let reader = FileReader {
            store: &*self.store,
            handle: &self.handle,
            table: &self.table,
            folder: self.output.path(),
        };
        let descriptor = self.is_annotated(&reader, cancel)?.then_some(&self.columns.descriptor);
        let mut new =
            FileWriter::new(&self.spec, &self.columns.schema, descriptor, self.output.clone())
                .map_err(failed)?;
        for old in &self.files {
            if cancel.is_cancelled() {
                return Err(Error::Cancelled.into());
            }
            let deleted = reader.deleted_rows(old)?;
            let rows = reader.fetch(old)?;
            let blocker = find_blocker(&rows, &self.columns.shape, &self.columns.hidden);
            let blocker = blocker.map(|found| found.or_else(|| self.columns.blocker(old)));
            if let Some(reason) = blocker.map_err(|error| fault(old, error.to_string()))? {
                let path = old.path.clone();
                skipped.push(SkippedFile { path, reason });
                continue;
            }
            let read = self.columns.read(old, rows, &deleted, &mut |batch| {
                new.write(batch).map_err(|error| error.to_string())
            });
            calendar = calendar.or(read.map_err(|what| fault(old, what))?);
            rewritten.push(old.clone());
        }
        if let Some(calendar) = calendar {
            new.add_metadata(calendar);
        }
        let stats = new.finish().map_err(failed)?;
        if matches!(&rewritten[..], [only] if !only.is_due()) {
            rewritten.clear();
        }
        Ok(Outcome {
            stats: (stats.n_rows > 0 && !rewritten.is_empty())
                .then(|| self.spec.delta_stats(&stats)),
            rewritten,
            skipped,
        })
    }
}

/// Reads the data files of a table through temporary files in `folder`. All reads block.
pub struct FileReader<'a> {
    pub store: &'a dyn TableStore,
    pub handle: &'a Handle,
    pub table: &'a TableRef,
    pub folder: &'a Path,
}

impl FileReader<'_> {
    /// Passes on the rows of a file that are not deleted. Fails if they lack one of its values.
    pub fn read_rows(
        &self,
        old: &OldFile,
        shape: &FileShape,
        each: &mut dyn FnMut(&RecordBatch) -> Result<(), String>,
    ) -> Result<(), MaintenanceError> {
        let deleted = self.deleted_rows(old)?;
        let rows = self.fetch(old)?;
        match find_blocker(&rows, shape, &[]).map_err(|error| fault(old, error.to_string()))? {
            Some(reason) => Err(fault(old, reason)),
            None => shape.read(rows, &deleted, each).map(drop).map_err(|what| fault(old, what)),
        }
    }

    /// Brings an old file here as a whole: column by column it would be many small reads.
    fn fetch(&self, old: &OldFile) -> Result<LocalFile, MaintenanceError> {
        let key = self.table.resolve(&old.path)?;
        let folder = self.folder;
        let local = |error: io::Error| MaintenanceError::local(folder, error);
        let mut file = temporary_file(folder)?;
        self.handle.block_on(async {
            let read = self.store.read(&self.table.bucket, &key, None).await;
            let (_, _, mut body) = read.map_err(|error| missing(old, error))?;
            while let Some(piece) = body.next().await {
                file.write_all(&piece?).map_err(local)?;
            }
            Ok::<(), MaintenanceError>(())
        })?;
        Ok(file)
    }

    fn deleted_rows(&self, old: &OldFile) -> Result<DeletedRows, MaintenanceError> {
        let Some(vector) = &old.vector else {
            return Ok(DeletedRows::default());
        };
        let rows = match self.table.resolve_vector(&vector.as_row())? {
            VectorLocation::Inline => DeletedRows::from_inline(&vector.path_or_inline_dv),
            VectorLocation::Object(key) => {
                let start = vector.offset.unwrap_or(FIRST_VECTOR).max(0).unsigned_abs();
                let len = u64::from(vector.size_in_bytes.max(0).unsigned_abs()) + AROUND_VECTOR;
                let start = u64::from(start);
                let blob = self.read(&key, start..start + len);
                DeletedRows::from_blob(&blob.map_err(|error| missing(old, error))?)
            }
            VectorLocation::Virtual(_) => {
                let what = "a Delta log names a deletion vector of an Iceberg table".to_owned();
                return Err(Error::Internal { what }.into());
            }
        };
        let rows = rows.map_err(|error| fault(old, error.to_string()))?;
        // Rows would come back, or others go.
        if i64::try_from(rows.len()) != Ok(vector.cardinality) {
            let found = rows.len();
            let recorded = vector.cardinality;
            let what =
                format!("its deletion vector deletes {found} rows, but the log records {recorded}");
            return Err(fault(old, what));
        }
        Ok(rows)
    }

    fn read(&self, key: &str, range: Range<u64>) -> Result<Vec<u8>, StoreError> {
        self.handle.block_on(async {
            let read = self.store.read(&self.table.bucket, key, Some(range));
            let (_, _, body) = read.await?;
            let pieces: Vec<Bytes> = body.try_collect().await?;
            Ok(pieces.concat())
        })
    }
}

fn fault(old: &OldFile, what: String) -> MaintenanceError {
    MaintenanceError::File { path: old.path.clone(), what }
}

/// A file that the table needs and that is not there is the fault of the table.
fn missing(old: &OldFile, error: StoreError) -> MaintenanceError {
    match error {
        StoreError::NotFound { key } => fault(old, format!("there is no object '{key}'")),
        other => other.into(),
    }
}
