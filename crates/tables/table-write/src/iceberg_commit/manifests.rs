//! Writes the manifests of a new snapshot.
//!
//! A manifest that names a removed file is rewritten, as are those that the caller merges. Rewritten manifests of one
//! kind become one. All others stay.

use super::bounds::PartitionBounds;
use super::summary::Changes;
use super::{SnapshotError, SnapshotOperation, StagedSnapshot};
use crate::{FileIo, Partition};
use lakeport_env::Randomness;
use lakeport_iceberg_format::{
    DataFile, DeletedAs, Entry, FieldSummary, FileError, Json, ListedManifest, ManifestHead,
    ManifestReader, ManifestWriter, NewDataFile, PartitionKey, TableMetadata,
};
use lakeport_table_read::low_level::Scope;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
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
    open: HashMap<Kind, OpenManifest>,
    /// New manifests, with their bytes.
    closed: Vec<(Vec<u8>, ListedManifest)>,
    /// The paths of the manifests that they replace, with their first row ids.
    replaced: HashMap<String, Option<i64>>,
    /// The manifest kind and the partition of each removed file that a new one may replace, by its path.
    vacated: HashMap<String, (Arc<Kind>, PartitionTuple)>,
    changes: Changes,
}

/// What the files of one manifest have in common.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Kind {
    has_deletes: bool,
    spec_id: i32,
    partition_type: Arc<str>,
    /// The summaries of the manifest that they come from, where none can be computed.
    partitions: Option<Vec<FieldSummary>>,
}

struct OpenManifest {
    writer: ManifestWriter,
    bounds: Option<PartitionBounds>,
}

/// The partition of a new file, with the Avro type that it is encoded in.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PartitionTuple {
    spec_id: i32,
    key: PartitionKey,
    avro_type: Arc<str>,
    avro: Vec<u8>,
}

/// The positions of all deleted rows of one data file.
#[derive(Clone, Debug)]
pub struct NewDeletes {
    /// A position delete file, or the Puffin file of `vector`.
    pub file: NewDataFile,
    pub vector: Option<DeletedAs>,
    pub data_file: Box<str>,
    pub partition: PartitionTuple,
}

impl PartitionTuple {
    pub(crate) fn computed(spec_id: i32, partition: Partition, avro_type: &Arc<str>) -> Self {
        Self {
            spec_id,
            key: partition.key,
            avro_type: Arc::clone(avro_type),
            avro: partition.tuple,
        }
    }

    pub(crate) fn of(file: &DataFile<'_>, scope: Scope, avro_type: &Arc<str>) -> Self {
        let (spec_id, key) = scope;
        Self { spec_id, key, avro_type: Arc::clone(avro_type), avro: file.raw_partition().to_vec() }
    }
}

impl OpenManifest {
    /// Returns the writer for an entry of this partition. An unknown partition ends the bounds.
    fn writer_for(&mut self, partition: Option<&PartitionKey>) -> &mut ManifestWriter {
        self.bounds = self.bounds.take().and_then(|bounds| bounds.with(partition?));
        &mut self.writer
    }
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
            replaced: HashMap::new(),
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
            partition_type: partition_type.into(),
            partitions: None,
        };
        for (file, partition) in files {
            // The entry inherits its sequence number, so the manifest is valid for every attempt.
            self.add(&kind, file, partition, None, None)?;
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
        self.rewrite(listed, bytes, false, &mut |entry| is_removed(&entry.file))
    }

    /// The same by entries. With `merges`, the manifest is rewritten even if it loses no file.
    /// `is_removed` sees each live entry at least once.
    pub fn rewrite(
        &mut self,
        listed: &ListedManifest,
        bytes: &[u8],
        merges: bool,
        is_removed: &mut dyn FnMut(&Entry<'_>) -> bool,
    ) -> Result<(), FileError> {
        if !merges && listed.counts.is_some() && !has_live(listed, bytes, is_removed)? {
            return Ok(());
        }
        let mut reader = ManifestReader::open(bytes, &listed.manifest)?;
        let mut kind = Kind {
            has_deletes: listed.manifest.has_deletes,
            spec_id: reader.spec_id(),
            partition_type: reader.partition_type()?.into(),
            partitions: None,
        };
        if !merges && self.bounds(&kind).is_none() {
            kind.partitions.clone_from(&listed.partitions);
        }
        let mut open = self.take_writer(&kind)?;
        let kind = Arc::new(kind);
        while let Some(entry) = reader.next_entry()? {
            let file = &entry.file;
            if !entry.is_live() {
                continue;
            }
            if file.is_encrypted {
                let what = "an encrypted file".to_owned();
                return Err(FileError::Unsupported { what });
            }
            // Writers encode one partition in several ways; its key is always the same.
            let key = file.partition()?;
            let writer = open.writer_for(Some(&key));
            if !is_removed(&entry) {
                writer.keep(&entry);
                continue;
            }
            writer.remove(&entry);
            self.changes.remove(file);
            self.changes.partitions.insert((kind.spec_id, key.as_bytes().to_vec()));
            if !kind.has_deletes {
                let tuple = PartitionTuple::of(file, (kind.spec_id, key), &kind.partition_type);
                self.vacated.insert(file.path.to_owned(), (Arc::clone(&kind), tuple));
            }
        }
        self.put_back(&kind, open);
        self.replaced.insert(listed.manifest.path.clone(), listed.manifest.first_row_id);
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
        let key = Some(&partition.key);
        files
            .try_for_each(|file| self.add(&kind, file, &partition.avro, key, Some(sequence_number)))
    }

    /// Adds a file with rows of a removed one to another partition. They keep the data sequence number `sequence_number`.
    pub fn add_moved(
        &mut self,
        file: &NewDataFile,
        partition: &PartitionTuple,
        sequence_number: i64,
    ) -> Result<(), FileError> {
        let PartitionTuple { spec_id, key, avro_type, avro } = partition;
        let partition_type = Arc::clone(avro_type);
        let kind = Kind { has_deletes: false, spec_id: *spec_id, partition_type, partitions: None };
        self.changes.partitions.insert((*spec_id, key.as_bytes().to_vec()));
        self.add(&kind, file, avro, Some(key), Some(sequence_number))
    }

    /// Adds position deletes with the data sequence number `sequence_number`. The caller removes
    /// the data file's earlier deletion vector.
    pub fn add_deletes(&mut self, new: &NewDeletes, sequence_number: i64) -> Result<(), FileError> {
        let PartitionTuple { spec_id, key, avro_type, avro } = &new.partition;
        let partition_type = Arc::clone(avro_type);
        let kind = Kind { has_deletes: true, spec_id: *spec_id, partition_type, partitions: None };
        let mut open = self.take_writer(&kind)?;
        let writer = open.writer_for(Some(key));
        writer.add_deletes(&new.file, &new.data_file, new.vector, avro, sequence_number);
        self.put_back(&kind, open);
        self.changes.add_deletes(&new.file, new.vector);
        self.changes.partitions.insert((*spec_id, key.as_bytes().to_vec()));
        Ok(())
    }

    /// Whether it adds or removes a file, or leaves the table with fewer manifests.
    pub fn has_effect(&self) -> bool {
        !self.changes.partitions.is_empty()
            || self.open.len() + self.closed.len() < self.replaced.len()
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
        key: Option<&PartitionKey>,
        sequence_number: Option<i64>,
    ) -> Result<(), FileError> {
        let mut open = self.take_writer(kind)?;
        open.writer_for(key).add(file, partition, sequence_number);
        self.put_back(kind, open);
        self.changes.add(file);
        Ok(())
    }

    fn bounds(&self, kind: &Kind) -> Option<PartitionBounds> {
        let spec = self.table.partition_specs().iter().find(|spec| spec.id() == kind.spec_id)?;
        let ids: Vec<i32> = spec.fields().iter().map(|field| field.id).collect();
        PartitionBounds::new(&ids, &kind.partition_type)
    }

    fn take_writer(&mut self, kind: &Kind) -> Result<OpenManifest, FileError> {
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
        let writer = ManifestWriter::new(&head, self.random.uuid_bytes())?;
        Ok(OpenManifest { writer, bounds: self.bounds(kind) })
    }

    fn put_back(&mut self, kind: &Kind, open: OpenManifest) {
        if open.writer.len() < MANIFEST_BYTES {
            drop(self.open.insert(kind.clone(), open))
        } else {
            self.close(kind, open)
        }
    }

    fn close(&mut self, kind: &Kind, OpenManifest { writer, bounds }: OpenManifest) {
        if writer.is_empty() {
            return;
        }
        let name = Uuid::from_bytes(self.random.uuid_bytes());
        let path = format!("{}/{name}-m{}.avro", self.folder, self.closed.len());
        // Each attempt to commit sets its own sequence number.
        let (bytes, mut listed) = writer.finish(path, i64::MAX);
        listed.partitions = bounds.map(PartitionBounds::finish).or_else(|| kind.partitions.clone());
        self.closed.push((bytes, listed));
    }
}

fn has_live(
    listed: &ListedManifest,
    bytes: &[u8],
    is_wanted: &mut dyn FnMut(&Entry<'_>) -> bool,
) -> Result<bool, FileError> {
    let mut reader = ManifestReader::open(bytes, &listed.manifest)?;
    while let Some(entry) = reader.next_entry()? {
        if entry.is_live() && is_wanted(&entry) {
            return Ok(true);
        }
    }
    Ok(false)
}
