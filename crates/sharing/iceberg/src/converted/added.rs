//! Manifests in memory, in which one snapshot adds files in a given order. The same input gives the
//! same bytes.

use super::footer::AT_ONCE;
use super::manifests::{MANIFEST_BYTES, SEQUENCE_NUMBER};
use super::new_files::{FileNames, NewFile, describe};
use super::table::ConvertedTable;
use lakeport_iceberg_format::{ListedManifest, ManifestWriter, NewDataFile};
use lakeport_table_read::low_level::Files;
use lakeport_table_read::{Error, FileRow, TableSnapshot};
use lakeport_table_write::iceberg_schema::copy_entry;

/// A copy as a manifest lists it.
pub(crate) struct CopiedFile {
    pub(crate) uri: String,
    pub(crate) size: u64,
    /// See [`lakeport_table_write::CopyLayout::metrics`].
    pub(crate) metrics: String,
}

impl CopiedFile {
    pub(crate) fn n_text_bytes(&self) -> usize {
        self.uri.len() + self.metrics.len()
    }
}

pub(crate) struct AddedManifests {
    table: ConvertedTable,
    sync: [u8; 16],
    inherits_snapshot_id: bool,
    open: Option<ManifestWriter>,
    done: Vec<(Vec<u8>, ListedManifest)>,
}

impl AddedManifests {
    /// The files have the schema and the partitioning of `snapshot`.
    pub(crate) fn new(
        snapshot: &TableSnapshot,
        snapshot_id: i64,
        sync: [u8; 16],
    ) -> Result<Self, Error> {
        let table = ConvertedTable::with_identity(snapshot, "")?;
        Ok(Self::of(ConvertedTable { snapshot_id, ..table }, sync))
    }

    pub(super) fn of(table: ConvertedTable, sync: [u8; 16]) -> Self {
        Self { table, sync, inherits_snapshot_id: false, open: None, done: Vec::new() }
    }

    pub(crate) fn add_copy(&mut self, file: &CopiedFile) -> Result<(), Error> {
        self.add(&copy_entry(file.uri.clone(), file.size, &file.metrics)?, &[])
    }

    /// Leaves the snapshot id of the entries to the manifest list.
    pub(super) fn inheriting_snapshot_id(self) -> Self {
        Self { inherits_snapshot_id: true, ..self }
    }

    /// Adds files of a Delta table. Blocks while their footers are read.
    pub(crate) fn add_files(
        &mut self,
        files: &Files,
        names: FileNames<'_>,
        rows: &[FileRow<'_>],
    ) -> Result<(), Error> {
        for rows in rows.chunks(AT_ONCE) {
            let new = rows
                .iter()
                .filter_map(|row| NewFile::of(files, &self.table, names, row).transpose());
            let new = new.collect::<Result<Vec<_>, _>>()?;
            let described = describe(files, &self.table, &new, names.replacements)?;
            for (file, (facts, _)) in new.iter().zip(described) {
                self.add(&facts, &file.partition)?;
            }
        }
        Ok(())
    }

    pub(super) fn add(&mut self, file: &NewDataFile, partition: &[u8]) -> Result<(), Error> {
        let mut writer =
            self.open.take().map_or_else(|| self.table.manifest(self.sync, &[]), Ok)?;
        if self.inherits_snapshot_id {
            writer.inherit_snapshot_id();
        }
        writer.add(file, partition, None);
        if writer.len() >= MANIFEST_BYTES {
            self.done.push(writer.finish(String::new(), SEQUENCE_NUMBER))
        } else {
            self.open = Some(writer);
        }
        Ok(())
    }

    /// A manifest without files.
    pub(crate) fn empty(&self) -> Result<(Vec<u8>, ListedManifest), Error> {
        Ok(self.table.manifest(self.sync, &[])?.finish(String::new(), SEQUENCE_NUMBER))
    }

    /// The size of the manifests that are complete.
    pub(crate) fn bytes(&self) -> usize {
        self.done.iter().map(|(bytes, _)| bytes.len()).sum()
    }

    /// Returns the manifests with their entries for a manifest list, which lack the paths.
    pub(crate) fn finish(mut self) -> Vec<(Vec<u8>, ListedManifest)> {
        self.done.extend(self.open.map(|writer| writer.finish(String::new(), SEQUENCE_NUMBER)));
        self.done
    }
}
