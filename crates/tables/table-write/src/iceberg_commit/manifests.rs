//! Writes the manifests of a new snapshot.
//!
//! A manifest that names a removed file is rewritten, and rewritten manifests of one kind are merged. All others stay.

use super::summary::Changes;
use super::{SnapshotError, SnapshotOperation, StagedSnapshot};
use crate::FileIo;
use lakeport_env::Randomness;
use lakeport_iceberg_format::{
    DataFile, FieldSummary, FileError, Json, ListedManifest, ManifestHead, ManifestReader,
    ManifestWriter, NewDataFile, TableMetadata,
};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use uuid::Uuid;

/// The size at which a manifest is closed: Iceberg's default.
const MANIFEST_BYTES: usize = 8 * 1024 * 1024;

/// Collects the files that a snapshot adds and removes. Nothing is stored before [`SnapshotBuilder::finish`].
pub struct SnapshotBuilder {
    table: TableMetadata,
    snapshot_id: i64,
    /// The URL of the metadata folder.
    folder: String,
    random: Arc<dyn Randomness>,
    open: HashMap<Kind, ManifestWriter>,
    /// New manifests, with their bytes.
    closed: Vec<(Vec<u8>, ListedManifest)>,
    /// The paths of the manifests that they replace.
    replaced: HashSet<String>,
    /// The manifest kind and the partition of each removed file that a new one may replace, by its path.
    vacated: HashMap<String, (Arc<Kind>, Vec<u8>)>,
    changes: Changes,
}

/// What the files of one manifest have in common. The partition summary stays valid for any subset of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kind {
    has_deletes: bool,
    spec_id: i32,
    partition_type: String,
    partitions: Option<Vec<FieldSummary>>,
}

impl SnapshotBuilder {
    /// A snapshot with a new id, whose manifests go into the folder with the URL `folder`.
    pub fn new(table: &TableMetadata, folder: String, random: Arc<dyn Randomness>) -> Self {
        Self {
            table: table.clone(),
            // Ids are not negative.
            snapshot_id: random.next_u64().cast_signed() & i64::MAX,
            folder,
            random,
            open: HashMap::new(),
            closed: Vec::new(),
            replaced: HashSet::new(),
            vacated: HashMap::new(),
            changes: Changes::default(),
        }
    }

    /// Adds data files with new rows. Each comes with its partition, in Avro of the record type `partition_type`.
    pub fn append(
        &mut self,
        spec_id: i32,
        partition_type: &str,
        files: &[(NewDataFile, Vec<u8>)],
    ) -> Result<(), FileError> {
        let kind = Kind {
            has_deletes: false,
            spec_id,
            partition_type: partition_type.to_owned(),
            partitions: None,
        };
        for (file, partition) in files {
            // The entry inherits its sequence number, so the manifest is valid for every attempt.
            self.add(&kind, file, partition, None)?;
            self.changes.partitions.insert((spec_id, partition.clone()));
        }
        Ok(())
    }

    /// Removes the files of a manifest that `is_removed` selects. A manifest without counts in its
    /// list is rewritten in any case, since the new list needs them. Blocks. Fails if the manifest
    /// is invalid, or names an encrypted file.
    pub fn remove(
        &mut self,
        listed: &ListedManifest,
        bytes: &[u8],
        is_removed: &dyn Fn(&DataFile<'_>) -> bool,
    ) -> Result<(), FileError> {
        if listed.counts.is_some() && !has_live(listed, bytes, is_removed)? {
            return Ok(());
        }
        let mut reader = ManifestReader::open(bytes, &listed.manifest)?;
        let kind = Arc::new(Kind {
            has_deletes: listed.manifest.has_deletes,
            spec_id: reader.spec_id(),
            partition_type: reader.partition_type()?,
            partitions: listed.partitions.clone(),
        });
        let mut writer = self.take_writer(&kind)?;
        while let Some(entries) = reader.next_block()? {
            for entry in entries {
                let entry = entry?;
                let file = &entry.file;
                if !entry.is_live() {
                    continue;
                }
                if file.is_encrypted {
                    let what = "an encrypted file".to_owned();
                    return Err(FileError::Unsupported { what });
                }
                if !is_removed(file) {
                    writer.keep(&entry);
                    continue;
                }
                writer.remove(&entry);
                self.changes.remove(file);
                if !kind.has_deletes {
                    // Writers encode one partition in several ways; its key is always the same.
                    let key = file.partition()?.as_bytes().to_vec();
                    self.changes.partitions.insert((kind.spec_id, key));
                    let vacancy = (Arc::clone(&kind), file.raw_partition().to_vec());
                    self.vacated.insert(file.path.to_owned(), vacancy);
                }
            }
        }
        self.put_back(&kind, writer);
        self.replaced.insert(listed.manifest.path.clone());
        Ok(())
    }

    /// Adds files to the partition of the removed data file `old`. Their rows keep the data
    /// sequence number `sequence_number`, so that later deletes apply to them. Fails if `old` was
    /// not removed.
    pub fn replace(
        &mut self,
        old: &str,
        files: &[NewDataFile],
        sequence_number: i64,
    ) -> Result<(), FileError> {
        let Some((kind, partition)) = self.vacated.remove(old) else {
            let what = format!("the file to replace, '{old}', is not in any manifest");
            return Err(FileError::Invalid { what });
        };
        let mut files = files.iter();
        files.try_for_each(|file| self.add(&kind, file, &partition, Some(sequence_number)))
    }

    /// Stores the new manifests.
    pub async fn finish(
        mut self,
        operation: SnapshotOperation,
        io: &FileIo,
    ) -> Result<StagedSnapshot, SnapshotError> {
        for (kind, writer) in std::mem::take(&mut self.open) {
            self.close(&kind, writer);
        }
        let mut manifests = Vec::new();
        for (bytes, listed) in self.closed {
            io.write(&listed.manifest.path, bytes.into()).await?;
            manifests.push(listed);
        }
        Ok(StagedSnapshot {
            id: self.snapshot_id,
            operation,
            folder: self.folder,
            random: self.random,
            manifests,
            replaced: self.replaced,
            changes: self.changes,
        })
    }

    fn add(
        &mut self,
        kind: &Kind,
        file: &NewDataFile,
        partition: &[u8],
        sequence_number: Option<i64>,
    ) -> Result<(), FileError> {
        let mut writer = self.take_writer(kind)?;
        writer.add(file, partition, sequence_number);
        self.put_back(kind, writer);
        self.changes.add(file);
        Ok(())
    }

    fn take_writer(&mut self, kind: &Kind) -> Result<ManifestWriter, FileError> {
        if let Some(writer) = self.open.remove(kind) {
            return Ok(writer);
        }
        let specs = self.table.partition_specs();
        let spec = specs.iter().find(|spec| spec.id() == kind.spec_id);
        let unknown = || FileError::Invalid {
            what: format!("the table has no partition spec {}", kind.spec_id),
        };
        let fields = spec.ok_or_else(unknown)?.json().get("fields");
        let schema = self.table.current_schema();
        let head = ManifestHead {
            format_version: self.table.format_version(),
            has_deletes: kind.has_deletes,
            schema: &Json::Object(schema.json().clone()).to_string(),
            schema_id: schema.id(),
            spec_fields: &fields.map_or_else(|| "[]".to_owned(), Json::to_string),
            spec_id: kind.spec_id,
            partition_type: &kind.partition_type,
            snapshot_id: self.snapshot_id,
        };
        ManifestWriter::new(&head, self.random.uuid_bytes())
    }

    fn put_back(&mut self, kind: &Kind, writer: ManifestWriter) {
        match writer.len() < MANIFEST_BYTES {
            true => drop(self.open.insert(kind.clone(), writer)),
            false => self.close(kind, writer),
        }
    }

    fn close(&mut self, kind: &Kind, writer: ManifestWriter) {
        if writer.is_empty() {
            return;
        }
        let name = Uuid::from_bytes(self.random.uuid_bytes());
        let path = format!("{}/{name}-m{}.avro", self.folder, self.closed.len());
        // Each attempt to commit sets its own sequence number.
        let (bytes, mut listed) = writer.finish(path, i64::MAX);
        listed.partitions.clone_from(&kind.partitions);
        self.closed.push((bytes, listed));
    }
}

fn has_live(
    listed: &ListedManifest,
    bytes: &[u8],
    is_wanted: &dyn Fn(&DataFile<'_>) -> bool,
) -> Result<bool, FileError> {
    let mut reader = ManifestReader::open(bytes, &listed.manifest)?;
    while let Some(entries) = reader.next_block()? {
        for entry in entries {
            let entry = entry?;
            if entry.is_live() && is_wanted(&entry.file) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
