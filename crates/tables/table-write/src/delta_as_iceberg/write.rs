//! Goes through the files of a table, and writes its manifests.

use super::fit::{check, check_note};
use super::footer::{AT_ONCE, DataFile, read_footers};
use super::manifests::{Manifests, see_earlier};
use super::metadata::metadata;
use super::{ConvertedFiles, ConvertedTable, ShowOptions};
use crate::data_file::{ColumnSpec, FileStats};
use lakeport_table_read::low_level::{Cancel, Files, explain_store};
use lakeport_table_read::{Error, FileBatch, FileRow, TableSnapshot};
use std::collections::HashSet;

/// Stands for the name of a file and its size. No two were ever seen to have the same.
type FileHash = [u8; 16];

/// Files of an earlier version that are known again, in some 60 MB. Others are read again.
const KNOWN_MAX: usize = 2_000_000;

/// Writes a table down: see [`super::write_iceberg_metadata`].
pub(super) fn show(
    files: &Files,
    snapshot: &TableSnapshot,
    table: &ConvertedTable,
    options: &ShowOptions,
    cancel: &Cancel,
) -> Result<ConvertedFiles, Error> {
    let mut walk = Walk {
        files,
        table,
        options,
        manifests: Manifests::new(files, table, options),
        known: known(files, options),
        kept: HashSet::new(),
    };
    snapshot.scan_files(cancel, |batch| walk.add(batch))?;
    if let Some(earlier) = options.earlier.as_deref().filter(|_| !walk.kept.is_empty()) {
        see_earlier(files, earlier, |entry, is_vague| {
            let file = &entry.file;
            match walk.kept.remove(&hash(file.path, file.size)) {
                true => walk.manifests.keep(entry, is_vague),
                false => Ok(()),
            }
        })?;
    }
    if !walk.kept.is_empty() {
        let what = "manifests of an earlier version have changed".to_owned();
        return Err(Error::invalid_metadata(what));
    }
    let (list, totals) = walk.manifests.finish()?;
    Ok(ConvertedFiles {
        metadata: metadata(table, &options.location, &list, totals)?,
        has_vague_times: totals.has_vague_times,
    })
}

fn hash(uri: &str, size: u64) -> FileHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&size.to_be_bytes());
    hasher.update(uri.as_bytes());
    let mut hash = FileHash::default();
    hash.copy_from_slice(&hasher.finalize().as_bytes()[..16]);
    hash
}

/// Files that were looked at for an earlier version. If that can't be read any more, all are looked at.
fn known(files: &Files, options: &ShowOptions) -> HashSet<FileHash> {
    let mut known = HashSet::new();
    let Some(earlier) = &options.earlier else {
        return known;
    };
    let seen = see_earlier(files, earlier, |entry, _| {
        if known.len() < KNOWN_MAX {
            known.insert(hash(entry.file.path, entry.file.size));
        }
        Ok(())
    });
    match seen {
        Ok(()) => known,
        Err(error) => {
            tracing::info!(%error, earlier, "cannot reuse the Iceberg metadata of an earlier version");
            HashSet::new()
        }
    }
}

struct Walk<'a> {
    files: &'a Files,
    table: &'a ConvertedTable,
    options: &'a ShowOptions,
    manifests: Manifests<'a>,
    /// What an earlier version has.
    known: HashSet<FileHash>,
    /// What is to be taken over from it.
    kept: HashSet<FileHash>,
}

/// A file that no earlier version had.
struct NewFile {
    key: String,
    uri: String,
    size: u64,
    partition: Vec<u8>,
}

impl Walk<'_> {
    fn add(&mut self, batch: &FileBatch) -> Result<(), Error> {
        let mut new = Vec::new();
        for row in batch.rows() {
            new.extend(self.look(&row)?);
        }
        for new in new.chunks(AT_ONCE) {
            self.add_new(new)?;
        }
        Ok(())
    }

    /// Returns a file if it has to be read.
    fn look(&mut self, row: &FileRow<'_>) -> Result<Option<NewFile>, Error> {
        if row.deletion_vector().is_some() {
            return Err(Error::Unsupported {
                what: "some of its rows are deleted by deletion vectors".to_owned(),
            });
        }
        let (key, size) = (self.files.table.resolve(row.path())?, row.size());
        let uri = (self.options.name_of)(&key).ok_or_else(|| Error::Unsupported {
            what: "the names of some files are too long".to_owned(),
        })?;
        let hash = hash(&uri, size);
        if self.known.contains(&hash) {
            self.kept.insert(hash);
            return Ok(None);
        }
        Ok(Some(NewFile { partition: self.table.partitions.of_file(row)?, key, uri, size }))
    }

    fn add_new(&mut self, new: &[NewFile]) -> Result<(), Error> {
        let wanted = new.iter().map(|file| DataFile { key: &file.key, size: file.size });
        let wanted: Vec<DataFile<'_>> = wanted.collect();
        let footers = read_footers(self.files, &wanted)?;
        // Manifests have the bounds of these files, so they take their encryption.
        let bucket = &self.files.table.bucket;
        let uris = new.iter().map(|file| format!("s3://{bucket}/{}", file.key));
        let uris: Vec<String> = uris.collect();
        let uris: Vec<&str> = uris.iter().map(String::as_str).collect();
        let inherited = self.files.wait(self.options.store.inherit(&uris));
        inherited.map_err(explain_store)?;
        for (file, footer) in new.iter().zip(&footers) {
            let root = footer.file_metadata().schema_descr().root_schema();
            let fit = check(&self.table.columns, self.table.mapping, root)?;
            check_note(footer.file_metadata())?;
            let measured = fit.measured.into_iter();
            let columns: Vec<_> = measured.map(ColumnSpec::converted).collect();
            let facts = FileStats::of(footer).to_iceberg(file.uri.clone(), file.size, &columns);
            self.manifests.add(&facts, &file.partition, fit.has_vague_times)?;
        }
        Ok(())
    }
}
