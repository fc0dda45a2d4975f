//! Copies the live entries of manifests, for readers who must not see a table's own snapshots.

use super::entry::EntryStatus;
use super::list::ListedManifest;
use super::reader::ManifestReader;
use super::writer::{ManifestHead, ManifestWriter};
use crate::{FileError, Json, TableMetadata};
use std::collections::BTreeMap;
use std::io::Read;

/// Whether a manifest lists delete files, its partition spec's id, and its partition type.
type ManifestKind = (bool, i32, String);

/// Manifests are merged up to this size, which is the default target of Iceberg's writers.
const MERGED_BYTES: i64 = 8 << 20;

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
    sync: [u8; 16],
    skipped: Option<i64>,
    open: Option<OpenCopy>,
}

struct OpenCopy {
    writer: ManifestWriter,
    /// Whether it has delete files, its partition spec, and its partition type.
    kind: ManifestKind,
    /// The entries of its sources in their manifest list, merged.
    source: ListedManifest,
}

impl ManifestCopier {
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
            sync,
            skipped: None,
            open: None,
        }
    }

    /// Leaves out the entries that this snapshot added.
    pub fn skip_added_by(&mut self, snapshot_id: i64) {
        self.skipped = Some(snapshot_id);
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
                if open.kind != kind || len > MERGED_BYTES {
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
            match (is_wanted, self.adds_files) {
                (true, true) => open.writer.add_again(&entry),
                (true, false) => open.writer.keep(&entry),
                // Partition summaries also cover the entries that are left out.
                (false, _) => open.source.partitions = None,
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
        Ok(OpenCopy {
            writer: ManifestWriter::new(&head, self.sync)?,
            kind,
            source: listed.clone(),
        })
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
