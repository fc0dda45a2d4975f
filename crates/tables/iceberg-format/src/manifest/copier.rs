//! Copies the live entries of manifests, for readers who must not see a table's own snapshots.

use super::entry::{Entry, EntryStatus};
use super::list::ListedManifest;
use super::reader::ManifestReader;
use super::write::NewDataFile;
use super::writer::{ManifestHead, ManifestWriter};
use crate::{FileError, Json, TableMetadata};
use std::collections::{BTreeMap, HashSet};
use std::io::Read;

/// Whether a manifest lists delete files, its partition spec's id, and its partition type.
type ManifestKind = (bool, i32, String);

/// The file that a copy lists in place of a stored one.
pub enum Substitute {
    /// The stored file itself.
    Stored,
    /// None, because all its rows are deleted.
    Omitted,
    /// A file with the same rows and fewer columns, so that the remaining metrics still hold.
    Spliced { path: String, size: u64 },
    /// A file with fewer rows.
    Copied(NewDataFile),
}

type SubstituteOf = Box<dyn Fn(&str) -> Result<Substitute, FileError> + Send>;

/// Keeps deleted rows and dropped columns out of the entries of a copy.
struct Withholding {
    substitute_of: SubstituteOf,
    /// The field ids of the table's schema.
    columns: HashSet<i32>,
    /// The ids of the partition fields whose source column was dropped, by partition spec.
    dropped_fields: BTreeMap<i32, Vec<i32>>,
}

/// Writes one copy at a time, of one manifest or of several in a row. Entries keep their order and
/// their sequence numbers, and the same input gives the same bytes.
pub struct ManifestCopier {
    format_version: u8,
    schema_id: i32,
    schema: String,
    /// The fields of each partition spec.
    specs: BTreeMap<i32, String>,
    snapshot_id: i64,
    adds_files: bool,
    inherits_snapshot_id: bool,
    sync: [u8; 16],
    skipped: Option<i64>,
    withholding: Option<Withholding>,
    open: Option<OpenCopy>,
}

struct OpenCopy {
    writer: ManifestWriter,
    /// Whether it has delete files, its partition spec, and its partition type.
    kind: ManifestKind,
    /// The entries of its sources in their manifest list, merged.
    source: ListedManifest,
}

impl OpenCopy {
    fn write(&mut self, entry: &Entry<'_>, is_added: bool) {
        if is_added { self.writer.add_again(entry) } else { self.writer.keep(entry) }
    }
}

impl Withholding {
    fn write(
        &self,
        entry: Entry<'_>,
        copy: &mut OpenCopy,
        is_added: bool,
    ) -> Result<(), FileError> {
        let substitute = (self.substitute_of)(entry.file.path)?;
        let dropped = self.dropped_fields.get(&copy.kind.1).filter(|ids| !ids.is_empty());
        let partition = dropped.map(|ids| entry.file.partition_without(ids)).transpose()?;
        // This binding may borrow from the values above.
        let mut entry = entry;
        match &substitute {
            Substitute::Stored => {}
            Substitute::Omitted => {
                copy.source.partitions = None;
                return Ok(());
            }
            Substitute::Spliced { path, size } => {
                entry.file.path = path;
                entry.file.size = *size;
                entry.file.split_offsets.clear();
            }
            Substitute::Copied(file) => {
                entry.file = entry.file.replaced_by(file);
                // Its rows have other positions, so it must not inherit row ids.
                copy.source.manifest.first_row_id = None;
            }
        }
        if let Some(partition) = &partition {
            entry.file.set_partition(partition);
            copy.source.partitions = None;
        }
        entry.file.retain_metrics(&self.columns);
        copy.write(&entry, is_added);
        Ok(())
    }
}

impl ManifestCopier {
    /// Manifests are merged up to this size, which is the default target of Iceberg's writers.
    pub const MERGED_BYTES: i64 = 8 << 20;

    /// With `adds_files`, the entries are `ADDED` by the snapshot. Otherwise they are `EXISTING`.
    pub fn new(table: &TableMetadata, snapshot_id: i64, adds_files: bool, sync: [u8; 16]) -> Self {
        let specs = table.partition_specs().iter().map(|spec| {
            let fields = spec.json().get("fields");
            (spec.id(), fields.map_or_else(|| "[]".to_owned(), Json::to_string))
        });
        Self {
            format_version: table.format_version(),
            schema_id: table.current_schema().id(),
            schema: Json::Object(table.current_schema().json().clone()).to_string(),
            specs: specs.collect(),
            snapshot_id,
            adds_files,
            inherits_snapshot_id: false,
            sync,
            skipped: None,
            withholding: None,
            open: None,
        }
    }

    /// Makes added entries inherit their snapshot id from the manifest list, so that the bytes of a copy don't depend on it.
    pub fn inherit_snapshot_id(&mut self) {
        self.inherits_snapshot_id = true;
    }

    /// Leaves out the entries that this snapshot added.
    pub fn skip_added_by(&mut self, snapshot_id: i64) {
        self.skipped = Some(snapshot_id);
    }

    /// Lists `substitute_of(path)` for each data file, without the metrics and partition values of
    /// columns that `table` has dropped. The caller must leave out the delete manifests.
    pub fn substitute(
        &mut self,
        table: &TableMetadata,
        substitute_of: impl Fn(&str) -> Result<Substitute, FileError> + Send + 'static,
    ) {
        let columns: HashSet<i32> = table.current_schema().columns().iter().map(|c| c.id).collect();
        let dropped_fields = table.partition_specs().iter().map(|spec| {
            let fields = spec.fields().iter();
            let dropped = fields.filter(|f| f.source_ids.iter().any(|id| !columns.contains(id)));
            (spec.id(), dropped.map(|field| field.id).collect())
        });
        let dropped_fields = dropped_fields.collect();
        let substitute_of = Box::new(substitute_of);
        self.withholding = Some(Withholding { substitute_of, columns, dropped_fields });
    }

    /// Copies the live entries of a manifest, or only those that the snapshot `added_by` added.
    /// Returns false, and copies nothing, if the manifest does not fit into the open copy.
    pub fn copy(
        &mut self,
        input: impl Read,
        listed: &ListedManifest,
        added_by: Option<i64>,
    ) -> Result<bool, FileError> {
        let mut reader = ManifestReader::open(input, &listed.manifest)?;
        let kind = (listed.manifest.has_deletes, reader.spec_id(), reader.partition_type()?);
        let mut open = match self.open.take() {
            None => self.begin(listed, kind)?,
            Some(mut open) => {
                let len = open.source.len.saturating_add(listed.len);
                if open.kind != kind || len > Self::MERGED_BYTES {
                    self.open = Some(open);
                    return Ok(false);
                }
                (open.source.len, open.source.partitions) = (len, None);
                let number = &mut open.source.manifest.sequence_number;
                *number = listed.manifest.sequence_number.max(*number);
                open
            }
        };
        while let Some(entry) = reader.next_entry()? {
            let is_added_by =
                |id| entry.status == EntryStatus::Added && entry.snapshot_id == Some(id);
            let is_wanted = match added_by {
                Some(id) => is_added_by(id),
                None => entry.is_live() && !self.skipped.is_some_and(is_added_by),
            };
            match &self.withholding {
                // Partition summaries also cover the entries that are left out.
                _ if !is_wanted => open.source.partitions = None,
                Some(withholding) => withholding.write(entry, &mut open, self.adds_files)?,
                None => open.write(&entry, self.adds_files),
            }
        }
        self.open = Some(open);
        Ok(true)
    }

    fn begin(&self, listed: &ListedManifest, kind: ManifestKind) -> Result<OpenCopy, FileError> {
        let spec_id = kind.1;
        let unknown = || FileError::invalid(format!("the table has no partition spec {spec_id}"));
        let original_id = listed.manifest.added_snapshot_id.filter(|_| !self.adds_files);
        let head = ManifestHead {
            format_version: self.format_version,
            has_deletes: kind.0,
            schema: &self.schema,
            schema_id: self.schema_id,
            spec_fields: self.specs.get(&spec_id).ok_or_else(unknown)?,
            spec_id,
            partition_type: &kind.2,
            snapshot_id: original_id.unwrap_or(self.snapshot_id),
        };
        let mut writer = ManifestWriter::new(&head, self.sync)?;
        if self.inherits_snapshot_id {
            writer.inherit_snapshot_id();
        }
        Ok(OpenCopy { writer, kind, source: listed.clone() })
    }

    /// Ends the open copy, and returns it with its entry for a manifest list, which lacks the path.
    pub fn finish(&mut self) -> Option<(Vec<u8>, ListedManifest)> {
        let OpenCopy { writer, source, .. } = self.open.take()?;
        let (bytes, mut listed) = writer.finish(String::new(), source.manifest.sequence_number);
        listed.manifest.first_row_id = source.manifest.first_row_id;
        listed.partitions = source.partitions.filter(|_| self.adds_files);
        Some((bytes, listed))
    }
}
