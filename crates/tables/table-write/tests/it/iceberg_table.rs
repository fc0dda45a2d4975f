//! An Iceberg table in memory, for the tests of commits.

use crate::catalog::MemoryCatalog;
use lakeport_env::{Clock, SystemClock, SystemRandom};
use lakeport_iceberg_format::{
    IdentityField, ManifestReader, NewDataFile, SimpleType, SingleValue,
};
use lakeport_table_read::MemoryTableStore;
use lakeport_table_write::{
    FileIo, Folder, SnapshotBuilder, SnapshotError, SnapshotOperation, StagedSnapshot,
    current_manifests,
};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::sync::Arc;

/// An Iceberg table, and writers that use the snapshot builder.
pub(crate) struct Table {
    pub(crate) catalog: MemoryCatalog,
    pub(crate) store: Arc<MemoryTableStore>,
    pub(crate) io: FileIo,
}

pub(crate) fn schema() -> Value {
    let field = |id, name, kind| json!({"id": id, "name": name, "type": kind, "required": false});
    json!({"type": "struct", "fields": [field(1, "n", "long"), field(2, "p", "string")]})
}

impl Table {
    pub(crate) fn new(format_version: u8, is_partitioned: bool) -> Self {
        let field = json!({"source-id": 2, "field-id": 1000, "name": "p", "transform": "identity"});
        let catalog = MemoryCatalog::default();
        catalog.create_table(json!({
            "schema": schema(),
            "partition-spec": {"spec-id": 0, "fields": Vec::from_iter(is_partitioned.then_some(field))},
            "properties": {"format-version": format_version.to_string()},
        }));
        let store = Arc::new(MemoryTableStore::new());
        let io = FileIo::new(store.clone());
        Self { catalog, store, io }
    }

    pub(crate) fn builder(&self) -> SnapshotBuilder {
        let table = self.catalog.table();
        let folder = Folder::Metadata.url(&table).unwrap();
        SnapshotBuilder::new(&table, folder, Arc::new(SystemRandom))
    }

    /// Stages files of 100 bytes, each with its name and rows. The first letter of the name is the partition.
    pub(crate) async fn append(&self, files: &[(&str, i64)]) -> StagedSnapshot {
        let table = self.catalog.table();
        let fields = table.default_partition_spec().fields().iter();
        let fields = Vec::from_iter(fields.map(|field| IdentityField {
            id: field.id,
            name: field.name.to_string(),
            kind: SimpleType::String,
        }));
        let files = Vec::from_iter(files.iter().map(|(name, n_records)| {
            let values = vec![Some(SingleValue::Text(&name[..1])); fields.len()];
            let partition = IdentityField::partition(&fields, &values).unwrap();
            (file(name, *n_records), partition)
        }));
        let mut builder = self.builder();
        let partition_type = IdentityField::partition_type(&fields).unwrap();
        builder.append(0, &partition_type, &files).unwrap();
        let staged = builder.finish(SnapshotOperation::Append, &self.io);
        staged.await.unwrap()
    }

    pub(crate) async fn without(&self, name: &str) -> SnapshotBuilder {
        let mut builder = self.builder();
        let manifests = current_manifests(&self.catalog.table(), &self.io).await;
        for listed in manifests.unwrap() {
            let bytes = self.io.read(&listed.manifest.path).await.unwrap();
            let removed = builder.remove(&listed, &bytes, &|file| file.path == name);
            removed.unwrap();
        }
        builder
    }

    pub(crate) async fn request_at(
        &self,
        staged: &StagedSnapshot,
        now: TimestampMs,
    ) -> Result<Value, SnapshotError> {
        let table = self.catalog.table();
        let current = current_manifests(&table, &self.io).await?;
        Ok(staged.apply(&table, current, now, &self.io).await?.request)
    }

    pub(crate) async fn request(&self, staged: &StagedSnapshot) -> Value {
        let now = SystemClock::new().wall();
        self.request_at(staged, now).await.unwrap()
    }

    pub(crate) async fn commit(&self, staged: &StagedSnapshot) {
        self.catalog.apply(&self.request(staged).await).unwrap();
    }

    /// The live files as `NAME PARTITION SEQUENCE_NUMBER FIRST_ROW_ID`, sorted.
    pub(crate) async fn files(&self) -> Vec<String> {
        let mut files = Vec::new();
        let manifests = current_manifests(&self.catalog.table(), &self.io).await;
        for listed in manifests.unwrap() {
            let bytes = self.io.read(&listed.manifest.path).await.unwrap();
            let mut reader = ManifestReader::open(&bytes[..], &listed.manifest).unwrap();
            while let Some(entry) = reader.next_entry().unwrap() {
                if entry.is_live() {
                    assert!(listed.min_sequence_number <= entry.sequence_number);
                    let key = entry.file.partition().unwrap();
                    let values: Vec<&[u8]> = key.values().unwrap().into_iter().flatten().collect();
                    let partition = String::from_utf8(values.concat()).unwrap();
                    let path = entry.file.path;
                    let row_id = entry.file.first_row_id.unwrap_or(-1);
                    files.push(format!("{path} {partition} {} {row_id}", entry.sequence_number));
                }
            }
        }
        files.sort();
        files
    }

    #[track_caller]
    pub(crate) fn check_summary(&self, expected: &[(&str, &str)]) {
        let table = self.catalog.table();
        for (name, value) in expected {
            let found = table.current_snapshot().unwrap().summary(name);
            assert_eq!(found.unwrap_or("absent"), *value, "{name}");
        }
    }
}

pub(crate) fn file(name: &str, n_records: i64) -> NewDataFile {
    NewDataFile { path: name.to_owned(), n_records, size: 100, ..NewDataFile::default() }
}
