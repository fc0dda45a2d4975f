//! Writes the manifests of a conversion, and their list.

use super::contents::{Contents, FileId, FileKind, HIDDEN_COLUMNS, Manifest, SHARED_FOLDER, VAGUE};
use super::table::{ConversionOptions, ConvertedTable};
use lakeport_gateway::manifest_alias;
use lakeport_iceberg_format::{Entry, ManifestHead, ManifestList, ManifestWriter, NewDataFile};
use lakeport_table_read::Error;
use lakeport_table_read::low_level::{Files, explain, explain_store};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The target size of a manifest, as in other writers.
pub(super) const MANIFEST_BYTES: usize = 8 * 1024 * 1024;
/// The most kinds of files that one conversion writes at a time.
const KINDS_MAX: usize = 256;
/// The sequence number of the only snapshot, and of all its files.
pub(super) const SEQUENCE_NUMBER: i64 = 1;
/// The name suffix of a stored manifest list.
pub(crate) const LIST_ENDING: &str = "-list.avro";

/// The parts of a conversion that don't change while it runs.
#[derive(Clone, Copy)]
pub(super) struct Job<'a> {
    /// Reads earlier manifests.
    pub(super) files: &'a Files,
    pub(super) table: &'a ConvertedTable,
    pub(super) options: &'a ConversionOptions,
}

/// The new manifests of a conversion.
#[derive(Default)]
pub(super) struct Manifests {
    open: BTreeMap<FileKind, Open>,
    written: Vec<Manifest>,
}

struct Open {
    writer: ManifestWriter,
    contents: Contents,
}

/// The number of entries of a manifest, and its length.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) n_files: u64,
    pub(super) n_bytes: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Totals {
    pub(super) files: u64,
    pub(super) rows: u64,
    pub(super) bytes: u64,
    pub(super) has_vague_times: bool,
}

impl ConvertedTable {
    pub(super) fn manifest(
        &self,
        sync: [u8; 16],
        metadata: &[(&str, &str)],
    ) -> Result<ManifestWriter, Error> {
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
        ManifestWriter::with_metadata(&head, sync, metadata)
            .map_err(|error| explain("a new manifest", error))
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

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

impl Size {
    pub(super) fn of(manifest: &Manifest) -> Self {
        let n_files = manifest.contents.files.len() as u64;
        Self { n_files, n_bytes: unsigned(manifest.listed.len) }
    }
}

impl Totals {
    pub(super) fn of(manifests: &[Manifest]) -> Self {
        let mut totals = Self::default();
        for manifest in manifests {
            // Every entry has the status `ADDED`.
            let [n_rows, ..] = manifest.listed.counts.unwrap_or_default().rows;
            totals.files += manifest.contents.files.len() as u64;
            totals.rows = totals.rows.saturating_add(unsigned(n_rows));
            totals.bytes = totals.bytes.saturating_add(manifest.contents.n_bytes);
            totals.has_vague_times |= manifest.is_vague;
        }
        totals
    }
}

impl Job<'_> {
    /// Returns the URI for a new file of this conversion.
    fn uri(self, folder: &str, ending: &str) -> String {
        let ConversionOptions { location, id, .. } = self.options;
        format!("{location}/{folder}/{id}{ending}")
    }

    fn write(self, uri: &str, bytes: Vec<u8>) -> Result<(), Error> {
        let written = self.files.wait(self.options.store.write(uri, bytes.into()));
        written.map_err(explain_store)
    }
}

impl Manifests {
    /// Adds a file that was described from its footer.
    pub(super) fn add(
        &mut self,
        job: Job<'_>,
        file: &NewDataFile,
        partition: &[u8],
        kind: &FileKind,
    ) -> Result<(), Error> {
        let size = unsigned(file.size);
        self.write_with(job, kind, |open| {
            open.contents.push(FileId::new(&file.path, size, partition), size);
            open.writer.add(file, partition, None);
        })
    }

    /// Copies the entry of an earlier version.
    pub(super) fn copy(
        &mut self,
        job: Job<'_>,
        entry: &Entry<'_>,
        id: FileId,
        kind: &FileKind,
    ) -> Result<(), Error> {
        self.write_with(job, kind, |open| {
            open.contents.push(id, entry.file.size);
            open.writer.add_as_new(entry);
        })
    }

    pub(super) fn open_size(&self, kind: &FileKind) -> Option<Size> {
        let open = self.open.get(kind)?;
        Some(Size { n_files: open.contents.files.len() as u64, n_bytes: open.writer.len() as u64 })
    }

    fn write_with(
        &mut self,
        job: Job<'_>,
        kind: &FileKind,
        write: impl FnOnce(&mut Open),
    ) -> Result<(), Error> {
        let (kind, mut open) = match self.open.remove_entry(kind) {
            Some(found) => found,
            None => (kind.clone(), self.begin(job, kind)?),
        };
        write(&mut open);
        let n_bytes = open.writer.len();
        let n_other_bytes: usize = self.open.values().map(|other| other.writer.len()).sum();
        // Open manifests are in memory, so each gets a smaller share when many are large.
        let is_short_of_memory = n_bytes + n_other_bytes >= 2 * MANIFEST_BYTES
            && n_bytes * self.open.len() >= n_other_bytes;
        if n_bytes >= MANIFEST_BYTES || is_short_of_memory {
            return self.end(job, open, kind.is_vague);
        }
        self.open.insert(kind, open);
        Ok(())
    }

    fn begin(&self, job: Job<'_>, kind: &FileKind) -> Result<Open, Error> {
        if self.open.len() >= KINDS_MAX {
            let what = "its files differ too much in the columns that are not in its schema";
            return Err(Error::Unsupported { what: what.to_owned() });
        }
        let sync = job.options.random(2 * self.written.len() + usize::from(kind.is_vague));
        if job.table.is_reproducible {
            return Ok(Open {
                writer: job.table.manifest(sync, &[])?,
                contents: Contents::default(),
            });
        }
        let mut writer = job.table.manifest(sync, &[(HIDDEN_COLUMNS, &kind.hidden.to_json())])?;
        if job.options.shares_manifests {
            writer.inherit_snapshot_id();
        }
        let hidden = Some(Arc::clone(&kind.hidden));
        Ok(Open { writer, contents: Contents { hidden, ..Contents::default() } })
    }

    fn end(&mut self, job: Job<'_>, open: Open, is_vague: bool) -> Result<(), Error> {
        let ending = if is_vague { VAGUE } else { ".avro" };
        let folder =
            if job.options.shares_manifests { SHARED_FOLDER.to_owned() } else { job.table.name() };
        let uri = job.uri(&folder, &format!("-m{}{ending}", self.written.len()));
        let (bytes, listed) = open.writer.finish(uri, SEQUENCE_NUMBER);
        job.write(&listed.manifest.path, bytes)?;
        self.written.push(Manifest::new(listed, Arc::new(open.contents.sorted())));
        Ok(())
    }

    /// Writes the open manifests, and a list in which the snapshot also adds the `reused` ones. Returns the URI
    /// of the list, and all its manifests.
    pub(super) fn finish(
        mut self,
        job: Job<'_>,
        mut reused: Vec<Manifest>,
    ) -> Result<(String, Vec<Manifest>), Error> {
        for (kind, open) in std::mem::take(&mut self.open) {
            self.end(job, open, kind.is_vague)?;
        }
        let mut all = Vec::new();
        for manifest in &reused {
            let mut listed = manifest.listed.clone();
            listed.manifest.path = manifest_alias(manifest.uri(), job.table.snapshot_id);
            listed.manifest.added_snapshot_id = Some(job.table.snapshot_id);
            all.push(listed);
        }
        all.extend(self.written.iter().map(|manifest| manifest.listed.clone()));
        let uri = job.uri(&job.table.name(), LIST_ENDING);
        let bytes = job.table.manifest_list().write(&all, job.options.random(usize::MAX));
        job.write(&uri, bytes.map_err(|error| explain(&uri, error))?)?;
        reused.append(&mut self.written);
        Ok((uri, reused))
    }
}
