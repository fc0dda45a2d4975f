//! Writes the manifests of a conversion while the table's files are scanned.

use super::table::{ConversionOptions, ConvertedTable};
use lakeport_iceberg_format::{
    Entry, ListedManifest, ManifestHead, ManifestList, ManifestReader, ManifestWriter, NewDataFile,
    read_manifest_list,
};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, MANIFESTS_MAX, explain, explain_store};

/// The target size of a manifest, as in other writers.
pub(super) const MANIFEST_BYTES: usize = 8 * 1024 * 1024;
/// The sequence number of the only snapshot, and of all its files.
pub(super) const SEQUENCE_NUMBER: i64 = 1;
/// The suffix of manifests whose files have vague times. A conversion that reuses them needs to know that.
const VAGUE: &str = "-vague.avro";

pub(super) struct Manifests<'a> {
    files: &'a Files,
    table: &'a ConvertedTable,
    options: &'a ConversionOptions,
    /// The open manifests for files without and with vague times.
    open: [Option<ManifestWriter>; 2],
    done: Vec<ListedManifest>,
    totals: Totals,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) files: u64,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    pub(super) has_vague_times: bool,
}

impl ConvertedTable {
    pub(super) fn manifest(&self, sync: [u8; 16]) -> Result<ManifestWriter, Error> {
        let head = ManifestHead {
            format_version: 2,
            has_deletes: false,
            schema: &self.schema,
            schema_id: 0,
            spec_fields: &self.spec_fields,
            spec_id: 0,
            partition_type: &self.partition_type,
            snapshot_id: self.snapshot_id,
        };
        ManifestWriter::new(&head, sync).map_err(|error| explain("a new manifest", error))
    }

    pub(super) fn manifest_list(&self) -> ManifestList {
        ManifestList {
            format_version: 2,
            snapshot_id: self.snapshot_id,
            parent_id: None,
            sequence_number: SEQUENCE_NUMBER,
        }
    }
}

impl<'a> Manifests<'a> {
    pub(super) fn new(
        files: &'a Files,
        table: &'a ConvertedTable,
        options: &'a ConversionOptions,
    ) -> Self {
        Self {
            files,
            table,
            options,
            open: [None, None],
            done: Vec::new(),
            totals: Totals::default(),
        }
    }

    /// Adds a file that no earlier version had.
    pub(super) fn add(
        &mut self,
        file: &NewDataFile,
        partition: &[u8],
        is_vague: bool,
    ) -> Result<(), Error> {
        let positive = |number: i64| u64::try_from(number).unwrap_or(0);
        self.count(positive(file.n_records), positive(file.size), is_vague);
        self.write_with(is_vague, |writer| writer.add(file, partition, None))
    }

    /// Reuses the entry of an earlier version.
    pub(super) fn keep(&mut self, entry: &Entry<'_>, is_vague: bool) -> Result<(), Error> {
        self.count(entry.file.n_records, entry.file.size, is_vague);
        self.write_with(is_vague, |writer| writer.add_again(entry))
    }

    fn count(&mut self, rows: u64, bytes: u64, is_vague: bool) {
        let totals = &mut self.totals;
        totals.files += 1;
        totals.rows = totals.rows.saturating_add(rows);
        totals.bytes = totals.bytes.saturating_add(bytes);
        totals.has_vague_times |= is_vague;
    }

    fn write_with(
        &mut self,
        is_vague: bool,
        write: impl FnOnce(&mut ManifestWriter),
    ) -> Result<(), Error> {
        let slot = usize::from(is_vague);
        let mut writer = match self.open[slot].take() {
            Some(writer) => writer,
            None => self.begin(is_vague)?,
        };
        write(&mut writer);
        if writer.len() >= MANIFEST_BYTES {
            return self.end(writer, is_vague);
        }
        self.open[slot] = Some(writer);
        Ok(())
    }

    fn begin(&self, is_vague: bool) -> Result<ManifestWriter, Error> {
        let number = 2 * self.done.len() + usize::from(is_vague);
        self.table.manifest(self.options.random(number))
    }

    fn end(&mut self, writer: ManifestWriter, is_vague: bool) -> Result<(), Error> {
        let ending = if is_vague { VAGUE } else { ".avro" };
        let uri = self.uri(&format!("m{}{ending}", self.done.len()));
        let (bytes, listed) = writer.finish(uri, SEQUENCE_NUMBER);
        self.write(&listed.manifest.path, bytes)?;
        self.done.push(listed);
        Ok(())
    }

    /// Writes the open manifests and the manifest list, and returns the URI of the list.
    pub(super) fn finish(mut self) -> Result<(String, Totals), Error> {
        for is_vague in [false, true] {
            if let Some(writer) = self.open[usize::from(is_vague)].take() {
                self.end(writer, is_vague)?;
            }
        }
        let list = self.table.manifest_list();
        let uri = self.uri("list.avro");
        let bytes = list.write(&self.done, self.options.random(usize::MAX));
        self.write(&uri, bytes.map_err(|error| explain(&uri, error))?)?;
        Ok((uri, self.totals))
    }

    /// Returns the URI for a new file of this conversion.
    fn uri(&self, name: &str) -> String {
        let ConversionOptions { location, id, .. } = self.options;
        format!("{location}/{}/{id}-{name}", self.table.name())
    }

    fn write(&self, uri: &str, bytes: Vec<u8>) -> Result<(), Error> {
        let written = self.files.wait(self.options.store.write(uri, bytes.into()));
        written.map_err(explain_store)
    }
}

/// Calls `see` with each entry of an earlier conversion, and whether it has vague times.
pub(super) fn for_each_earlier(
    files: &Files,
    list: &str,
    mut see: impl FnMut(&Entry<'_>, bool) -> Result<(), Error>,
) -> Result<(), Error> {
    let manifests = read_manifest_list(files.open(list)?, MANIFESTS_MAX);
    for manifest in &manifests.map_err(|error| explain(list, error))? {
        let path = manifest.path.as_str();
        let is_vague = path.ends_with(VAGUE);
        let broken = |error| explain(path, error);
        let mut reader = ManifestReader::open(files.open(path)?, manifest).map_err(broken)?;
        while let Some(entry) = reader.next_entry().map_err(broken)? {
            see(&entry, is_vague)?;
        }
    }
    Ok(())
}
