use super::avro_schemas;
use crate::avro::{
    Container, ContainerWriter, Cursor, Field, NodeId, Schema, write_bytes, write_items,
    write_long, write_optional,
};
use crate::file_error::FileError;
use std::io::Read;

/// Most memory of the paths and partition summaries of a manifest list: 1,300 bytes for each of 100,000 manifests.
const LIST_BYTES_MAX: usize = 128 * 1024 * 1024;

/// A `manifest_file` of a manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ManifestFile {
    /// `manifest_path`: a URI.
    pub path: String,
    /// `partition_spec_id`; `None` if only the manifest's own metadata has it.
    pub spec_id: Option<i32>,
    /// Whether it is a delete manifest, not a data manifest.
    pub has_deletes: bool,
    /// The sequence number that added entries inherit; 0 in format version 1.
    pub sequence_number: i64,
    /// The snapshot that added it.
    pub added_snapshot_id: Option<i64>,
    /// `added_files_count` plus `existing_files_count`, if the list has them.
    pub n_live_files: Option<u64>,
    /// The first row id that its data files inherit. Since format version 3.
    pub first_row_id: Option<i64>,
    /// Whether it has `key_metadata`.
    pub is_encrypted: bool,
}

/// A `manifest_file` with all of its fields, to be carried over into the next manifest list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListedManifest {
    /// What readers need.
    pub manifest: ManifestFile,
    /// `manifest_length`, in bytes.
    pub len: i64,
    /// The lowest data sequence number of its live files.
    pub min_sequence_number: i64,
    /// Its file and row counts, which are optional in format version 1.
    pub counts: Option<ManifestCounts>,
    /// A summary for each partition field.
    pub partitions: Option<Vec<FieldSummary>>,
}

/// The file and row counts of a manifest, by entry status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ManifestCounts {
    /// `added_files_count`, `existing_files_count` and `deleted_files_count`.
    pub files: [i64; 3],
    /// `added_rows_count`, `existing_rows_count` and `deleted_rows_count`.
    pub rows: [i64; 3],
}

/// A `field_summary`: the bounds of a partition field in a manifest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FieldSummary {
    pub has_nulls: bool,
    pub has_nans: Option<bool>,
    pub lower_bound: Option<Box<[u8]>>,
    pub upper_bound: Option<Box<[u8]>>,
}

/// The header metadata of a manifest list.
#[derive(Clone, Copy, Debug)]
pub struct ManifestList {
    pub format_version: u8,
    pub snapshot_id: i64,
    /// `parent-snapshot-id`
    pub parent_id: Option<i64>,
    /// The snapshot's sequence number.
    pub sequence_number: i64,
}

impl ManifestFile {
    /// A manifest of a version 1 snapshot that has `manifests` instead of a manifest list.
    pub fn without_list(path: impl Into<String>) -> Self {
        Self { path: path.into(), ..Self::default() }
    }

    pub fn is_empty(&self) -> bool {
        self.n_live_files == Some(0)
    }
}

pub fn read_manifest_list(
    input: impl Read,
    manifests_max: usize,
) -> Result<Vec<ManifestFile>, FileError> {
    let listed = read_listed_manifests(input, manifests_max)?;
    Ok(listed.into_iter().map(|listed| listed.manifest).collect())
}

/// Counts the entries of a manifest list without decoding them. Stops at the block that exceeds `enough`.
pub fn count_manifests(input: impl Read, enough: usize) -> Result<usize, FileError> {
    let mut file = Container::open(input)?;
    let mut n_manifests = 0_usize;
    while n_manifests <= enough
        && let Some(block) = file.next_block()?
    {
        n_manifests = n_manifests.saturating_add(block.n_values);
    }
    Ok(n_manifests)
}

/// Like [`read_manifest_list`], with all fields, for writing the next manifest list.
pub fn read_listed_manifests(
    input: impl Read,
    manifests_max: usize,
) -> Result<Vec<ListedManifest>, FileError> {
    let mut file = Container::open(input)?;
    let mut manifests = Vec::new();
    let mut bytes = 0;
    while let Some(block) = file.next_block()? {
        let fields = file.schema.fields(file.schema.root());
        let fields = fields.ok_or_else(|| FileError::invalid("its Avro schema is not a record"))?;
        let mut cursor = Cursor::new(&file.schema, &block.bytes);
        for _ in 0..block.n_values {
            if manifests.len() == manifests_max {
                let what = format!(
                    "it lists more than {manifests_max} manifests: merge them with an engine's rewrite_manifests"
                );
                return Err(FileError::invalid(what));
            }
            let listed = read_manifest(&mut cursor, &file.schema, fields)?;
            bytes += listed.heap_bytes();
            if bytes > LIST_BYTES_MAX {
                let what = format!(
                    "its entries take more than {LIST_BYTES_MAX} bytes: merge the manifests with an engine's rewrite_manifests"
                );
                return Err(FileError::invalid(what));
            }
            manifests.push(listed);
        }
        cursor.finish()?;
    }
    Ok(manifests)
}

fn read_manifest(
    cursor: &mut Cursor<'_>,
    schema: &Schema,
    fields: &[Field],
) -> Result<ListedManifest, FileError> {
    let mut listed = ListedManifest::default();
    let manifest = &mut listed.manifest;
    let mut files = [None; 3];
    let mut rows = [None; 3];
    for field in fields {
        let node = field.node;
        match field.id {
            Some(500) => manifest.path = cursor.text(node)?.unwrap_or_default().to_owned(),
            Some(501) => listed.len = cursor.long(node)?.unwrap_or(0),
            Some(502) => manifest.spec_id = cursor.int(node)?,
            Some(503) => manifest.added_snapshot_id = cursor.long(node)?,
            Some(504) => files[0] = cursor.long(node)?,
            Some(505) => files[1] = cursor.long(node)?,
            Some(506) => files[2] = cursor.long(node)?,
            Some(507) => listed.partitions = read_summaries(cursor, schema, node)?,
            Some(512) => rows[0] = cursor.long(node)?,
            Some(513) => rows[1] = cursor.long(node)?,
            Some(514) => rows[2] = cursor.long(node)?,
            Some(515) => manifest.sequence_number = cursor.long(node)?.unwrap_or(0),
            Some(516) => listed.min_sequence_number = cursor.long(node)?.unwrap_or(0),
            Some(517) => {
                manifest.has_deletes = match cursor.long(node)?.unwrap_or(0) {
                    0 => false,
                    1 => true,
                    other => {
                        let what = format!("manifest content type {other}");
                        return Err(FileError::Unsupported { what });
                    }
                }
            }
            Some(519) => manifest.is_encrypted = cursor.bytes(node)?.is_some(),
            Some(520) => manifest.first_row_id = cursor.long(node)?,
            _ => cursor.skip(node)?,
        }
    }
    if manifest.path.is_empty() {
        return Err(FileError::invalid("it lists a manifest without a path"));
    }
    if let [Some(added), Some(existing), _] = files {
        let n_live: Option<i64> = added.checked_add(existing);
        manifest.n_live_files = n_live.and_then(|n| u64::try_from(n).ok());
    }
    if let ([Some(a), Some(b), Some(c)], [Some(d), Some(e), Some(f)]) = (files, rows) {
        listed.counts = Some(ManifestCounts { files: [a, b, c], rows: [d, e, f] });
    }
    Ok(listed)
}

fn read_summaries(
    cursor: &mut Cursor<'_>,
    schema: &Schema,
    node: NodeId,
) -> Result<Option<Vec<FieldSummary>>, FileError> {
    let mut summaries = Vec::new();
    cursor.items(node, |cursor, item| {
        let fields = schema.fields(item).unwrap_or_default();
        let mut summary = FieldSummary::default();
        for field in fields {
            let node = field.node;
            match field.id {
                Some(509) => summary.has_nulls = cursor.boolean(node)?.unwrap_or(true),
                Some(518) => summary.has_nans = cursor.boolean(node)?,
                Some(510) => summary.lower_bound = cursor.bytes(node)?.map(Into::into),
                Some(511) => summary.upper_bound = cursor.bytes(node)?.map(Into::into),
                _ => cursor.skip(node)?,
            }
        }
        summaries.push(summary);
        Ok(())
    })?;
    // An empty list of summaries says no more than none.
    Ok((!summaries.is_empty()).then_some(summaries))
}

impl ListedManifest {
    fn heap_bytes(&self) -> usize {
        let summary_bytes = |summary: &FieldSummary| {
            let bounds = summary.lower_bound.iter().chain(&summary.upper_bound);
            size_of::<FieldSummary>() + bounds.map(|bound| bound.len()).sum::<usize>()
        };
        let summaries = self.partitions.iter().flatten();
        self.manifest.path.len() + summaries.map(summary_bytes).sum::<usize>()
    }

    /// Assigns `first_row_id`, from `next` on, to the data manifests that have none, and returns
    /// the next row id. Fails if row ids overflow, or a manifest has no row counts.
    pub fn give_row_ids(manifests: &mut [Self], mut next: i64) -> Result<i64, FileError> {
        let without = |m: &&mut Self| !m.manifest.has_deletes && m.manifest.first_row_id.is_none();
        for listed in manifests.iter_mut().filter(without) {
            let counts = listed.counts.ok_or_else(|| uncounted(&listed.manifest))?;
            let [added, existing, _] = counts.rows;
            listed.manifest.first_row_id = Some(next);
            let end = next.checked_add(added).and_then(|end| end.checked_add(existing));
            next = end.ok_or_else(|| FileError::invalid("row ids overflow"))?;
        }
        Ok(next)
    }
}

fn uncounted(manifest: &ManifestFile) -> FileError {
    FileError::invalid(format!("the manifest list has no file counts for {}", manifest.path))
}

impl ManifestList {
    /// Writes the manifest list. `sync` is the Avro sync marker: random, and new for each file.
    /// Fails if a manifest has no file counts or no partition spec id.
    pub fn write(
        &self,
        manifests: &[ListedManifest],
        sync: [u8; 16],
    ) -> Result<Vec<u8>, FileError> {
        let parent = self.parent_id.map(|id| id.to_string());
        let metadata = [
            ("snapshot-id", self.snapshot_id.to_string()),
            ("parent-snapshot-id", parent.unwrap_or_else(|| "null".to_owned())),
            ("sequence-number", self.sequence_number.to_string()),
            ("format-version", self.format_version.to_string()),
        ];
        let metadata = metadata.each_ref().map(|(name, value)| (*name, &**value));
        let schema = avro_schemas::manifest_file(self.format_version);
        let mut writer = ContainerWriter::new(&schema, &metadata, sync);
        for listed in manifests {
            let counts = listed.counts.ok_or_else(|| uncounted(&listed.manifest))?;
            let spec_id = listed.manifest.spec_id;
            let spec_id = spec_id.ok_or_else(|| uncounted(&listed.manifest))?;
            writer.add(|out| self.write_manifest(out, listed, counts, spec_id));
        }
        Ok(writer.finish())
    }

    fn write_manifest(
        &self,
        out: &mut Vec<u8>,
        listed: &ListedManifest,
        counts: ManifestCounts,
        spec_id: i32,
    ) {
        let manifest = &listed.manifest;
        write_bytes(out, manifest.path.as_bytes());
        write_long(out, listed.len);
        write_long(out, spec_id.into());
        if self.format_version >= 2 {
            write_long(out, manifest.has_deletes.into());
            write_long(out, manifest.sequence_number);
            write_long(out, listed.min_sequence_number);
        }
        write_long(out, manifest.added_snapshot_id.unwrap_or(self.snapshot_id));
        let counts = counts.files.into_iter().chain(counts.rows);
        counts.for_each(|count| write_long(out, count));
        let partitions = listed.partitions.as_deref();
        write_optional(out, partitions, |out, summaries| {
            write_items(out, summaries, write_summary);
        });
        // No `key_metadata`.
        out.push(0);
        if self.format_version >= 3 {
            write_optional(out, manifest.first_row_id, write_long);
        }
    }
}

fn write_summary(out: &mut Vec<u8>, summary: &FieldSummary) {
    out.push(summary.has_nulls.into());
    write_optional(out, summary.has_nans, |out, has| out.push(has.into()));
    for bound in [&summary.lower_bound, &summary.upper_bound] {
        write_optional(out, bound.as_deref(), write_bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_list_cannot_fill_the_memory() {
        let lower_bound = Some(vec![0; LIST_BYTES_MAX / 64].into());
        let listed = ListedManifest {
            manifest: ManifestFile { spec_id: Some(0), ..ManifestFile::without_list("s3://b/m") },
            counts: Some(ManifestCounts::default()),
            partitions: Some(vec![FieldSummary { lower_bound, ..FieldSummary::default() }]),
            ..ListedManifest::default()
        };
        let list =
            ManifestList { format_version: 2, snapshot_id: 1, parent_id: None, sequence_number: 1 };
        let file = list.write(&[listed], [7; 16]).unwrap();
        assert_eq!(read_manifest_list(&file[..], 100).unwrap().len(), 1);
        let header = file.windows(16).position(|bytes| bytes == [7; 16]).unwrap() + 16;
        let file = [&file[..header], &file[header..].repeat(64)].concat();
        let refusal = read_manifest_list(&file[..], 100).unwrap_err().to_string();
        assert!(refusal.contains("its entries take more than"), "{refusal}");
    }
}
