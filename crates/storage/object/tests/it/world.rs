//! A bootstrapped cluster in memory, with an engine on it.

use bytes::Bytes;
use lakeport_env::{ManualClock, SeededRandom};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{MemoryMetadata, MetadataClient, WriteIds};
use lakeport_object::maintenance::GarbageWalk;
use lakeport_object::{
    BodyChecks, BodyStream, BucketHandle, Committed, CreateBucket, DeleteItem, DeleteRequest,
    DeletedObject, Deps, Engine, Error, GetRequest, ObjectMeta, Precondition, PutRequest,
    RangeSpec, Settings, Versioning, body_of,
};
use lakeport_proto::control::{self, command, outcome};
use lakeport_shard::testing::MemShards;
use lakeport_types::{
    BucketName, DriveId, IndexGroupId, NodeId, ObjectKey, PlacementGroupId, TimestampMs,
};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

/// Index groups of every world.
pub const INDEX_GROUPS: u32 = 2;

/// 2026-11-20, so that times look like times.
const START: TimestampMs = TimestampMs(1_795_132_800_000);

/// A cluster of as many nodes as drives.
pub struct World {
    pub engine: Engine,
    pub metadata: Arc<MemoryMetadata>,
    pub shards: MemShards,
    pub clock: Arc<ManualClock>,
    pub write_ids: Arc<WriteIds>,
    pub drives: Vec<DriveId>,
    pub bucket: BucketHandle,
}

/// What a world is made of.
pub struct Shape {
    pub data: u8,
    pub parity: u8,
    pub drives: u8,
    pub groups: u32,
    /// s: shards of an object that the loss of one node may take.
    pub most_per_node: u32,
    pub settings: Settings,
}

impl Shape {
    /// Exactly as many drives as a placement group is wide, and one group.
    pub fn new(data: u8, parity: u8) -> Self {
        Self {
            data,
            parity,
            drives: data + parity,
            groups: 1,
            most_per_node: 1,
            settings: Settings::default(),
        }
    }

    pub fn groups(mut self, groups: u32) -> Self {
        self.groups = groups;
        self
    }

    pub fn most_per_node(mut self, most: u32) -> Self {
        self.most_per_node = most;
        self
    }

    pub fn drives(mut self, drives: u8) -> Self {
        self.drives = drives;
        self
    }

    pub fn settings(mut self, settings: Settings) -> Self {
        self.settings = settings;
        self
    }

    pub async fn build(self) -> World {
        let clock = Arc::new(ManualClock::at(START));
        let metadata = MemoryMetadata::with_clock(INDEX_GROUPS, clock.clone());
        let metadata = Arc::new(metadata);
        let drives: Vec<DriveId> = (1..=self.drives).map(drive).collect();
        let found = command::Kind::Initialize(self.initialize(&drives));
        let outcome = metadata.propose_control(found).await.unwrap();
        assert!(matches!(outcome, outcome::Kind::Done(_)), "{outcome:?}");
        let shards = MemShards::new(&drives);
        let write_ids = WriteIds::new(metadata.clone(), NodeId(1), 1);
        let deps = Deps {
            metadata: metadata.clone(),
            shards: Arc::new(shards.clone()),
            write_ids: write_ids.clone(),
            clock: clock.clone(),
            random: Arc::new(SeededRandom::new(7)),
        };
        let engine = Engine::new(self.settings, deps);
        let bucket = make_bucket(&engine, "first", Versioning::Unversioned).await;
        World { engine, metadata, shards, clock, write_ids, drives, bucket }
    }

    pub fn initialize(&self, drives: &[DriveId]) -> control::Initialize {
        let width = usize::from(self.data + self.parity);
        let node = |n: u64| control::NodeRow {
            node_id: n,
            feature_level: FEATURE_LEVEL,
            ..Default::default()
        };
        let drive_row = |(drive, n): (&DriveId, u64)| control::DriveRow {
            drive_id: uuid_bytes(drive.0),
            node_id: n,
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..Default::default()
        };
        let group = |id: u32| control::PlacementGroupRow {
            placement_group: id,
            pool_id: 1,
            storage_class: "STANDARD".to_owned(),
            layout_generation: 1,
            data: self.data.into(),
            parity: self.parity.into(),
            most_per_node: self.most_per_node,
            positions: (0..width)
                .map(|i| control::Position {
                    drive_id: uuid_bytes(drives[(i + id as usize) % drives.len()].0),
                    ..Default::default()
                })
                .collect(),
            ..Default::default()
        };
        let index_group =
            |id| control::IndexGroupRow { index_group: id, voters: vec![1], ..Default::default() };
        control::Initialize {
            cluster_id: uuid_bytes(Uuid::from_u128(42)),
            feature_level: FEATURE_LEVEL,
            nodes: (1..=drives.len() as u64).map(node).collect(),
            pools: vec![control::PoolRow {
                pool_id: 1,
                name: "all".to_owned(),
                ..Default::default()
            }],
            drives: drives.iter().zip(1..).map(drive_row).collect(),
            placement_groups: (0..self.groups).map(group).collect(),
            index_groups: (0..INDEX_GROUPS).map(index_group).collect(),
            ..Default::default()
        }
    }
}

fn drive(n: u8) -> DriveId {
    DriveId(Uuid::from_u128(0x1000 + u128::from(n)))
}

pub fn uuid_bytes(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

pub fn key(text: &str) -> ObjectKey {
    ObjectKey::new(text).unwrap()
}

pub async fn make_bucket(engine: &Engine, name: &str, versioning: Versioning) -> BucketHandle {
    let request = CreateBucket {
        name: BucketName::new(name).unwrap(),
        owner: "alice".to_owned(),
        versioning,
        tags: Vec::new(),
        object_lock: false,
    };
    engine.create_bucket(request).await.unwrap()
}

/// A request without anything special.
pub fn put_request<'a>(bucket: &'a BucketHandle, name: &str, size: Option<u64>) -> PutRequest<'a> {
    PutRequest {
        bucket,
        key: key(name),
        meta: ObjectMeta { owner: "alice".to_owned(), ..ObjectMeta::default() },
        size,
        precondition: Precondition::default(),
        retry: None,
        checks: BodyChecks::default(),
    }
}

impl World {
    pub async fn put(&self, name: &str, bytes: &Bytes) -> Result<Committed, Error> {
        self.put_in(&self.bucket, name, bytes).await
    }

    pub async fn put_in(
        &self,
        bucket: &BucketHandle,
        name: &str,
        bytes: &Bytes,
    ) -> Result<Committed, Error> {
        let request = put_request(bucket, name, Some(bytes.len() as u64));
        self.engine.put(request, body_of(bytes.clone())).await
    }

    /// A put whose size is not announced.
    pub async fn put_stream(&self, name: &str, body: BodyStream) -> Result<Committed, Error> {
        let request = put_request(&self.bucket, name, None);
        self.engine.put(request, body).await
    }

    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        self.get_from(&self.bucket, name).await
    }

    pub async fn get_from(&self, bucket: &BucketHandle, name: &str) -> Result<Bytes, Error> {
        let request = GetRequest::new(bucket, key(name));
        self.engine.get(&request).await?.body.collect(u64::MAX).await
    }

    pub async fn get_range(&self, name: &str, range: RangeSpec) -> Result<Bytes, Error> {
        let request = GetRequest::new(&self.bucket, key(name)).with_range(range);
        self.engine.get(&request).await?.body.collect(u64::MAX).await
    }

    pub async fn delete(&self, name: &str) -> Result<DeletedObject, Error> {
        self.delete_version(&self.bucket, name, None).await
    }

    pub async fn delete_version(
        &self,
        bucket: &BucketHandle,
        name: &str,
        version: Option<&str>,
    ) -> Result<DeletedObject, Error> {
        let request = DeleteRequest {
            bucket,
            item: DeleteItem {
                key: key(name),
                version_id: version.map(str::to_owned),
                precondition: Precondition::default(),
                bypass_governance: false,
            },
            owner: "alice".to_owned(),
            retry: None,
        };
        self.engine.delete(&request).await
    }

    /// Lets an hour pass and runs every step of garbage collection until nothing moves: first the
    /// orphans are reported, then what is queued is deleted.
    pub async fn collect_garbage(&self) {
        for _ in 0..3 {
            self.write_ids.renew_all().await.unwrap();
        }
        for drive in &self.drives {
            for group in 0..64 {
                let group = PlacementGroupId(group);
                // A drive that is ill reports nothing, and keeps what it has.
                let _ = self.engine.orphan_step(*drive, group, None, 1_000).await;
            }
        }
        self.clock.advance(Duration::from_secs(2 * 3_600));
        for home in 0..INDEX_GROUPS {
            let mut walk = GarbageWalk::new(IndexGroupId(home), Duration::from_secs(3_600));
            while self.engine.garbage_step(&mut walk, 100).await.unwrap().more {}
        }
    }

    /// No shard, no open writer, nothing.
    pub fn assert_no_bytes(&self) {
        assert_eq!(self.shards.all_shards(), Vec::new());
        assert_eq!(self.shards.open_writers(), 0);
    }

    /// Waits for what runs in the background after a refused or broken write.
    pub async fn settle(&self) {
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
}
