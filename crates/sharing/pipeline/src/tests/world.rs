//! A pipeline over tables, metadata and drives in memory, and what a recipient gets from it.

use super::tables::{DataFile, Table};
use crate::Granted;
use crate::{Pipeline, SourceItem};
use bytes::Bytes;
use futures::TryStreamExt;
use lakeport_env::{SeededRandom, SystemClock};
use lakeport_gateway::{Attributes, Gateway, GatewaySettings, RootCredentials, Sealer};
use lakeport_metadata::control::{FEATURE_LEVEL, SharedTable, TableOptions, TableSource};
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient, WriteIds};
use lakeport_object::Engine;
use lakeport_proto::control::{
    DriveRow, IndexGroupRow, Initialize, NodeRow, PlacementGroupRow, PoolRow, Position, command,
    outcome,
};
use lakeport_shard::testing::MemShards;
use lakeport_sharing_history::ResolvedTable;
use lakeport_sharing_policy::Rules;
use lakeport_table_read::{
    At, FileBatch, MemoryTableStore, TableMetadata, TableReader, TableRef, TableSnapshot,
};
use lakeport_types::{ByteRange, DriveId, NodeId, Secret, TimestampMs};
use serde_json::{Value, json};
use std::sync::Arc;
use uuid::Uuid;

pub(super) const BUCKET: &str = "lake";
const DRIVE: Uuid = Uuid::from_u128(7);

pub(super) struct World {
    pub(super) store: Arc<MemoryTableStore>,
    pub(super) pipeline: Arc<Pipeline>,
    shards: Arc<MemShards>,
    pub(super) recipient: Attributes,
}

/// The response to a query.
pub(super) struct Listing {
    pub(super) metadata: TableMetadata,
    pub(super) files: Vec<ListedFile>,
}

#[derive(Debug)]
pub(super) struct ListedFile {
    pub(super) path: String,
    /// Its name in the cache.
    pub(super) rewritten: Option<String>,
    pub(super) partition_values: Vec<(String, Option<String>)>,
    pub(super) stats: String,
    pub(super) has_vector: bool,
}

fn bootstrap() -> Initialize {
    let drive_id = Bytes::copy_from_slice(DRIVE.as_bytes());
    Initialize {
        cluster_id: Bytes::from_static(&[1; 16]),
        feature_level: FEATURE_LEVEL,
        nodes: vec![NodeRow { node_id: 1, feature_level: FEATURE_LEVEL, ..NodeRow::default() }],
        pools: vec![PoolRow { pool_id: 1, name: "all".into(), ..PoolRow::default() }],
        drives: vec![DriveRow {
            drive_id: drive_id.clone(),
            node_id: 1,
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..DriveRow::default()
        }],
        placement_groups: vec![PlacementGroupRow {
            placement_group: 1,
            pool_id: 1,
            storage_class: "STANDARD".into(),
            layout_generation: 1,
            data: 1,
            most_per_node: 1,
            positions: vec![Position { drive_id, ..Position::default() }],
            ..PlacementGroupRow::default()
        }],
        index_groups: vec![IndexGroupRow {
            index_group: 1,
            voters: vec![1],
            ..IndexGroupRow::default()
        }],
        ..Initialize::default()
    }
}

impl World {
    pub(super) async fn new() -> Self {
        let metadata = Arc::new(MemoryMetadata::new(2));
        let outcome = metadata.propose_control(command::Kind::Initialize(bootstrap()));
        let outcome = outcome.await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
        let clock = Arc::new(SystemClock::new());
        let random = Arc::new(SeededRandom::new(1));
        let shards = Arc::new(MemShards::new(&[DriveId(DRIVE)]));
        let deps = lakeport_object::Deps {
            metadata: metadata.clone(),
            shards: shards.clone(),
            write_ids: WriteIds::new(metadata.clone(), NodeId(1), 1),
            clock: clock.clone(),
            random: random.clone(),
        };
        let engine = Engine::new(lakeport_object::Settings::default(), deps);
        let deps = lakeport_gateway::Deps {
            sealer: Arc::new(Sealer::new(&Secret::new([7; 32]), random.clone())),
            root: RootCredentials {
                access_key: "root".into(),
                secret_key: Secret::new("rootrootroot".into()),
            },
            metadata,
            clock,
            random,
        };
        let gateway = Gateway::new(GatewaySettings::default(), deps);
        let store = Arc::new(MemoryTableStore::new());
        let handle = tokio::runtime::Handle::current();
        let reader = TableReader::new(store.clone(), Default::default(), handle).unwrap();
        let pipeline = Pipeline::new(reader, engine, gateway, 2);
        Self { store, pipeline, shards, recipient: Attributes::default() }
    }

    /// Another node of the same cluster.
    pub(super) fn other_node(&self) -> Self {
        let reader = Arc::clone(&self.pipeline.reader);
        let cache = &self.pipeline.resources.cache;
        Self {
            store: Arc::clone(&self.store),
            shards: Arc::clone(&self.shards),
            recipient: self.recipient.clone(),
            pipeline: Pipeline::new(reader, cache.engine.clone(), Arc::clone(&cache.gateway), 2),
        }
    }

    /// Leaves no free space on the drive.
    pub(super) async fn fill_drive(&self) {
        let body = lakeport_object::body_of(Bytes::from(vec![0; 100_000]));
        let cache = &self.pipeline.resources.cache;
        let put = cache.put("other/", "filler", Default::default(), Default::default(), None, body);
        put.await.unwrap();
        self.shards.set_capacity(DriveId(DRIVE), 100_000);
    }

    fn put(&self, table: &Table, path: &str, bytes: Vec<u8>) {
        let key = format!("{}/{path}", table.location);
        self.store.put(BUCKET, &key, bytes, TimestampMs(1));
    }

    fn get(&self, table: &Table, path: &str) -> Bytes {
        let key = format!("{}/{path}", table.location);
        self.store.get(BUCKET, &key).unwrap()
    }

    /// Writes the data files and version 0.
    pub(super) fn create(&self, table: &Table) {
        let mut actions = table.head().to_vec();
        for file in &table.files {
            self.put(table, &file.path, table.parquet(file));
            actions.push(json!({"add": self.action(table, file)}));
        }
        self.commit(table, 0, &actions);
    }

    pub(super) fn commit(&self, table: &Table, version: u64, actions: &[Value]) {
        let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
        self.put(table, &format!("_delta_log/{version:020}.json"), lines.join("\n").into());
    }

    /// The content of an `add` or a `remove`. An odd number of deleted rows is inline, an even number in an object.
    pub(super) fn action(&self, table: &Table, file: &DataFile) -> Value {
        let mut action = table.action(file, self.get(table, &file.path).len());
        let n_deleted = file.deleted.len();
        let inline = file.deleted.to_inline();
        let mut vector = json!({"storageType": "i", "pathOrInlineDv": inline.text,
            "sizeInBytes": inline.len, "cardinality": n_deleted});
        if n_deleted.is_multiple_of(2) {
            let path = format!("{}.{n_deleted}.bin", file.path);
            self.put(table, &path, [vec![1], file.deleted.to_blob()].concat());
            vector["storageType"] = json!("p");
            vector["pathOrInlineDv"] = json!(format!("s3://{BUCKET}/{}/{path}", table.location));
            vector["offset"] = json!(1);
        }
        if n_deleted > 0 {
            action["deletionVector"] = vector;
        }
        action
    }

    /// The latest version and its files, as the owner has them.
    pub(super) async fn source(&self, table: &Table) -> (Arc<TableSnapshot>, Vec<FileBatch>) {
        let reader = &self.pipeline.reader;
        let table_ref = TableRef::new(BUCKET, &table.location);
        let snapshot = reader.open(&table_ref, At::Latest).await.unwrap();
        let mut files = reader.files(&snapshot).await.unwrap();
        let mut batches = Vec::new();
        while let Some(batch) = files.next().await {
            batches.push(batch.unwrap());
        }
        (snapshot, batches)
    }

    pub(super) async fn share(&self, table: &Table, mut options: TableOptions) -> SharedTable {
        let source = TableSource::at(BUCKET, &table.location);
        let checked = self.pipeline.validator.check(&source, &options).await;
        options.schema_binding = checked.unwrap_or_else(|e| panic!("{options:?}: {e}")).0;
        SharedTable {
            id: Uuid::nil(),
            schema: "s".to_owned(),
            name: "t".to_owned(),
            history: true,
            start_version: 0,
            generation: 1,
            added: TimestampMs(1),
            description: String::new(),
            discovered: false,
            buckets: Vec::new(),
            publishing: Default::default(),
            published: None,
            timeline: Default::default(),
            source,
            options,
        }
    }

    pub(super) fn rules(&self, options: &TableOptions) -> Rules {
        Rules::of_owner(&self.pipeline.gateway, options).unwrap()
    }

    pub(super) async fn granted(&self, shared: &SharedTable) -> Granted {
        let view =
            self.pipeline.resources.cache.gateway.metadata().control(Freshness::Confirmed).await;
        Granted {
            view: view.unwrap(),
            share: Uuid::nil(),
            table: shared.clone(),
            is_for_iceberg: false,
            since: lakeport_types::TimestampMs(0),
            chain_of: None,
        }
    }

    pub(super) async fn resolve(&self, shared: &SharedTable) -> ResolvedTable {
        let Granted { view, share, table, .. } = self.granted(shared).await;
        self.pipeline.tables.resolve(&view, share, table, &self.recipient).await.unwrap()
    }

    /// Queries a version as the sharing API does.
    pub(super) async fn query(&self, shared: &SharedTable, at: At) -> Listing {
        self.query_resolved(&self.resolve(shared).await, at).await
    }

    pub(super) async fn query_resolved(&self, table: &ResolvedTable, at: At) -> Listing {
        let source = self.pipeline.tables.open(table, at).await.unwrap();
        let view = source.view(None).await.unwrap();
        let mut files = source.files(Uuid::nil(), false).await.unwrap();
        let mut listed = Vec::new();
        while let Some(SourceItem::Files(batch, _)) = files.next(&view).await.unwrap() {
            let all = (0..batch.n_files()).collect();
            let crate::ListedFiles { batch, rows, .. } = view.list(*batch, all).await.unwrap();
            listed.extend(rows.into_iter().map(|at| batch.row(at)).map(|row| {
                let values = row.partition_values();
                let values =
                    values.map(|(name, value)| (name.to_owned(), value.map(str::to_owned)));
                ListedFile {
                    path: row.path().to_owned(),
                    rewritten: row.rewritten_path().map(str::to_owned),
                    partition_values: values.collect(),
                    stats: row.stats().unwrap_or_default().to_owned(),
                    has_vector: row.deletion_vector().is_some(),
                }
            }));
        }
        Listing { metadata: view.snapshot().metadata.clone(), files: listed }
    }

    pub(super) async fn download(
        &self,
        table: &Table,
        shared: &SharedTable,
        file: &ListedFile,
    ) -> Bytes {
        let Some(name) = &file.rewritten else {
            return self.get(table, &file.path);
        };
        let file =
            self.pipeline.downloads.download(self.granted(shared).await, name).await.unwrap();
        let start = 0;
        let end = file.size();
        let body = file.read(ByteRange { start, end }).await.unwrap();
        body.try_collect::<Vec<_>>().await.unwrap().concat().into()
    }
}
