//! The tables of `tests/data/iceberg.json.gz`. See `make_iceberg.py` beside it.

use crate::support::EPOCH;
use bytes::Bytes;
use lakeport_table_read::{IcebergState, MemoryTableStore, Settings, TableReader};
use lakeport_types::TimestampMs;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;

#[derive(Deserialize)]
struct Data {
    /// Keys, and bytes in hexadecimal.
    files: BTreeMap<String, String>,
    tables: Vec<Story>,
}

/// A table and its versions.
#[derive(Clone, Deserialize)]
pub(crate) struct Story {
    pub(crate) name: String,
    uuid: uuid::Uuid,
    location: String,
    leaves_out: bool,
    pub(crate) versions: Vec<Version>,
}

#[derive(Clone, Deserialize)]
pub(crate) struct Version {
    pub(crate) metadata: String,
    snapshot: Option<i64>,
    schema: i32,
    /// A Parquet file in hexadecimal.
    rows: String,
}

/// A store with all tables in it.
pub(crate) struct Lake {
    pub(crate) store: Arc<MemoryTableStore>,
    pub(crate) reader: Arc<TableReader>,
    pub(crate) stories: Vec<Story>,
}

impl Lake {
    pub(crate) fn new() -> Self {
        let packed = std::fs::read("../table-read/tests/data/iceberg.json.gz").unwrap();
        let mut text = String::new();
        let mut unpacked = flate2::read::GzDecoder::new(&packed[..]);
        unpacked.read_to_string(&mut text).unwrap();
        let data: Data = serde_json::from_str(&text).unwrap();
        let store = Arc::new(MemoryTableStore::new());
        for (key, bytes) in data.files {
            store.put("lake", &key, hex::decode(bytes).unwrap(), TimestampMs(EPOCH));
        }
        Self::of(store, data.tables)
    }

    fn of(store: Arc<MemoryTableStore>, stories: Vec<Story>) -> Self {
        let settings = Settings { threads: 2, ..Settings::default() };
        let handle = tokio::runtime::Handle::current();
        Self {
            reader: TableReader::new(Arc::clone(&store) as _, settings, handle).unwrap(),
            stories,
            store,
        }
    }

    /// The same store for a reader that remembers nothing.
    pub(crate) fn reopened(&self) -> Self {
        Self::of(Arc::clone(&self.store), self.stories.clone())
    }

    pub(crate) fn story(&self, name: &str) -> Story {
        let mut stories = self.stories.iter();
        stories.find(|story| story.name == name).unwrap().clone()
    }
}

impl Story {
    /// A version as the catalog knew it when it was the last one.
    pub(crate) fn state(&self, version: usize) -> IcebergState {
        let at = &self.versions[version];
        IcebergState {
            uuid: self.uuid,
            name: format!("lake/ns/{}", self.name),
            location: self.location.clone(),
            further_locations: Vec::new(),
            metadata_location: at.metadata.clone(),
            version: version as u64,
            timestamp: 1_700_000_000_000 + i64::try_from(version).unwrap(),
            snapshot_id: at.snapshot,
            schema_id: at.schema,
            leaves_out_columns: self.leaves_out,
            used: Default::default(),
            has_column_list: false,
            earlier: None,
        }
    }

    pub(crate) fn last(&self) -> IcebergState {
        self.state(self.versions.len() - 1)
    }

    /// The same version as the catalog knows it now.
    pub(crate) fn state_from_now(&self, version: usize) -> IcebergState {
        IcebergState { metadata_location: self.last().metadata_location, ..self.state(version) }
    }
}

impl Version {
    pub(crate) fn rows(&self) -> Bytes {
        hex::decode(&self.rows).unwrap().into()
    }
}
