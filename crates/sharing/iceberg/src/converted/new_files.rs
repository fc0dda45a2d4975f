//! The data files of a Delta table as Iceberg clients get them, and their manifest entries.

use super::contents::{FileId, FileKind};
use super::footer::{DataFile, Described, read_footers};
use super::table::{ConvertedTable, NameOfFile};
use crate::replacements::{Form, Replacements};
use lakeport_iceberg_format::NewDataFile;
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{ColumnMapping, Error, FileRow};
use lakeport_table_write::iceberg_schema::stored_entry;
use std::sync::Arc;

/// Finds the URI under which clients read each data file.
#[derive(Clone, Copy)]
pub(crate) struct FileNames<'a> {
    pub(crate) name_of: &'a NameOfFile,
    pub(crate) replacements: &'a Replacements,
    /// The location of the converted table.
    pub(crate) location: &'a str,
}

/// A live file that has no manifest entry yet.
pub(super) struct NewFile {
    pub(super) key: String,
    size: u64,
    /// The URI of the file or of its replacement.
    uri: String,
    replacement_size: Option<u64>,
    pub(super) partition: Vec<u8>,
}

impl NewFile {
    /// Returns `None` for a file whose rows are all deleted.
    pub(super) fn of(
        files: &Files,
        table: &ConvertedTable,
        names: FileNames<'_>,
        row: &FileRow<'_>,
    ) -> Result<Option<Self>, Error> {
        let unsupported = |what: &str| Error::Unsupported { what: what.to_owned() };
        let key = files.table.resolve(row.path())?;
        let replacement = match names.replacements.form_of(&key) {
            Form::Omitted => return Ok(None),
            Form::Replaced(replacement) => Some(replacement),
            Form::Stored if row.deletion_vector().is_none() => None,
            Form::Stored => {
                return Err(unsupported("some of its rows are deleted by deletion vectors"));
            }
        };
        let uri = replacement.map(|one| one.uri(names.location)).or_else(|| (names.name_of)(&key));
        let uri = uri.ok_or_else(|| unsupported("the names of some files are too long"))?;
        let partition = table.partitions.of_file(row)?;
        let replacement_size = replacement.map(|one| one.size);
        Ok(Some(Self { key, size: row.size(), uri, replacement_size, partition }))
    }

    pub(super) fn id(&self) -> FileId {
        FileId::new(&self.uri, self.replacement_size.unwrap_or(self.size), &self.partition)
    }

    /// Builds its manifest entry. A replacement has the Parquet types of the described file.
    fn entry(&self, replacements: &Replacements, stored: Described) -> Result<NewDataFile, Error> {
        let path = self.uri.clone();
        let Form::Replaced(replacement) = replacements.form_of(&self.key) else {
            return Ok(NewDataFile { path, ..stored.entry });
        };
        if let Some(stats) = replacement.stats()? {
            return Ok(stored_entry(path, replacement.size, &stats, stored.measured));
        }
        let size = i64::try_from(replacement.size).unwrap_or(i64::MAX);
        Ok(NewDataFile { path, size, split_offsets: Vec::new(), ..stored.entry })
    }
}

/// Reads the footers of up to [`super::footer::AT_ONCE`] files. Returns the manifest entry and the kind of each.
pub(super) fn describe(
    files: &Files,
    table: &ConvertedTable,
    new: &[NewFile],
    replacements: &Replacements,
) -> Result<Vec<(NewDataFile, FileKind)>, Error> {
    let wanted = new.iter().map(|file| DataFile {
        key: file.key.clone(),
        size: file.size,
        is_replaced: file.replacement_size.is_some(),
        is_trimmed: replacements.trims(&file.key),
    });
    let stored = read_footers(files, table, wanted.collect())?;
    let described = new.iter().zip(stored).map(|(file, mut stored)| {
        let needs = file.replacement_size.map(|_| replacements.needs).unwrap_or_default();
        let gains_columns = needs.ignores_partition_values && !file.partition.is_empty();
        if gains_columns && table.mapping == ColumnMapping::None && stored.has_ids {
            let what = "its files have field ids, and its partition columns have none".to_owned();
            return Err(Error::Unsupported { what });
        }
        let is_vague = stored.has_vague_times || stored.has_int96 && !needs.misreads_int96_zone;
        let hidden = Arc::new(std::mem::take(&mut stored.hidden));
        Ok((file.entry(replacements, stored)?, FileKind { is_vague, hidden }))
    });
    described.collect()
}
