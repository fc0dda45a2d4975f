//! Tables written by hand.

use lakeport_table_read::{At, FileBatch, MemoryTableStore, Settings, TableReader, TableRef};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::path::Path;
use std::sync::Arc;

/// Time of commit 0; each further commit comes a minute later.
pub(crate) const EPOCH: u64 = 1_700_000_000_000;

pub(crate) struct Lake {
    pub(crate) store: Arc<MemoryTableStore>,
    pub(crate) reader: Arc<TableReader>,
    pub(crate) table: TableRef,
}

impl Lake {
    pub(crate) fn new() -> Self {
        Self::with(Settings { threads: 2, ..Settings::default() })
    }

    pub(crate) fn with(settings: Settings) -> Self {
        let store = Arc::new(MemoryTableStore::new());
        let handle = tokio::runtime::Handle::current();
        let reader = TableReader::new(Arc::clone(&store) as _, settings, handle).unwrap();
        Self { store, reader, table: TableRef::new("lake", "some/table") }
    }

    pub(crate) fn put(&self, key: &str, bytes: impl Into<bytes::Bytes>) {
        self.store.put("lake", &self.table.key(key), bytes, TimestampMs(EPOCH));
    }

    /// Writes a commit at a time.
    pub(crate) fn commit_at(&self, version: u64, time: u64, actions: &[Value]) {
        let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
        let key = self.table.key(&format!("_delta_log/{version:020}.json"));
        self.store.put("lake", &key, lines.join("\n"), TimestampMs(time));
    }

    /// Writes a commit.
    pub(crate) fn commit(&self, version: u64, actions: &[Value]) {
        self.commit_at(version, EPOCH + version * 60_000, actions);
    }

    pub(crate) async fn version(&self) -> u64 {
        self.reader.open(&self.table, At::Latest).await.unwrap().version
    }

    /// The paths of all files at a version, sorted.
    pub(crate) async fn paths(&self, at: At) -> Result<Vec<String>, lakeport_table_read::Error> {
        let snapshot = self.reader.open(&self.table, at).await?;
        let mut stream = self.reader.files(&snapshot).await?;
        let mut paths = Vec::new();
        while let Some(batch) = stream.next().await {
            paths.extend(rows(&batch?));
        }
        paths.sort();
        Ok(paths)
    }
}

fn rows(batch: &FileBatch) -> Vec<String> {
    batch.rows().map(|row| row.path().to_owned()).collect()
}

pub(crate) fn protocol() -> Value {
    json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}})
}

pub(crate) fn metadata() -> Value {
    metadata_with(&["p"], json!({}))
}

pub(crate) fn metadata_with(partitions: &[&str], configuration: Value) -> Value {
    let field = |name: &str, kind: &str| json!({"name": name, "type": kind, "nullable": true, "metadata": {}});
    let schema = json!({"type": "struct", "fields": [field("n", "long"), field("p", "string")]});
    json!({"metaData": {
        "id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9",
        "format": {"provider": "parquet", "options": {}},
        "schemaString": schema.to_string(),
        "partitionColumns": partitions,
        "configuration": configuration,
        "createdTime": 1_700_000_000_000_u64,
    }})
}

pub(crate) fn add(path: &str, p: &str, min: i64, max: i64) -> Value {
    let stats = json!({"numRecords": 10, "minValues": {"n": min}, "maxValues": {"n": max}, "nullCount": {"n": 0}});
    json!({"add": {"path": path, "partitionValues": {"p": p}, "size": 100, "dataChange": true,
        "modificationTime": 1_700_000_000_000_u64, "stats": stats.to_string()}})
}

pub(crate) fn remove(path: &str) -> Value {
    json!({"remove": {"path": path, "dataChange": true, "deletionTimestamp": 1_700_000_000_000_u64}})
}

/// Puts a log of `tests/data` into the lake; the answer is its files.
pub(crate) fn load(lake: &Lake, name: &str) -> Vec<String> {
    let root = Path::new("../table-read/tests/data").join(name);
    let mut folders = vec![root.join("_delta_log")];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let key = path.strip_prefix(&root).unwrap().to_str().unwrap().to_owned();
            lake.put(&key, std::fs::read(&path).unwrap());
        }
    }
    let expected = std::fs::read_to_string(root.join("expected.txt")).unwrap();
    expected.lines().map(str::to_owned).collect()
}
