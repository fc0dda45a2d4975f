//! The process dies in the middle of writes: over a real cluster node and real drives, whose stores
//! and media are simulated, so that what dies is all that was in memory.

use crate::bytes::{pattern, stuck_after};
use crate::world::{Shape, key, make_bucket, put_request};
use bytes::Bytes;
use lakeport_cluster::{Bootstrap, ClusterNode};
use lakeport_drive::{Drive, Expect, Identity};
use lakeport_env::sim::SimDrive;
use lakeport_env::{DriveIo, ManualClock, SeededRandom};
use lakeport_kv::MemKv;
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_object::maintenance::GarbageWalk;
use lakeport_object::{
    BodyChecks, BucketHandle, CreateUpload, Deps, Engine, Error, GetRequest, ListParts, ObjectMeta,
    PutPart, Settings, UploadId, Versioning, body_of,
};
use lakeport_proto::index::{GroupStatus, answer, query};
use lakeport_shard::{Limits, LocalShards, ShardStore};
use lakeport_types::{
    BucketName, ClusterId, DriveId, IndexGroupId, NodeId, PlacementGroupId, TimestampMs, WriteId,
};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use uuid::Uuid;

const MIB: usize = 1024 * 1024;
const HOUR: Duration = Duration::from_secs(3_600);
const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(42));
const GROUP: PlacementGroupId = PlacementGroupId(0);

/// What outlives a process.
struct Remains {
    meta: MemKv,
    drives: Vec<(DriveId, Arc<SimDrive>, MemKv)>,
    clock: Arc<ManualClock>,
}

/// How an incarnation ends.
#[derive(Clone, Copy, Debug)]
enum End {
    /// The process is killed: what it wrote is there.
    Killed,
    /// The power fails: only what was flushed is there.
    PowerCut,
}

/// A process: everything that is in its memory, and the threads that work on it.
struct Process {
    runtime: Runtime,
    node: Arc<ClusterNode>,
    engine: Engine,
    store: LocalShards,
    drives: Vec<Arc<Drive>>,
}

impl Remains {
    fn new() -> Self {
        let drive = |n| {
            let id = DriveId(Uuid::from_u128(n));
            let sim = Arc::new(SimDrive::new(512 * MIB as u64));
            (id, sim, MemKv::with_crashes())
        };
        Self {
            meta: MemKv::with_crashes(),
            drives: (1..=4).map(drive).collect(),
            clock: Arc::new(ManualClock::at(TimestampMs(1_795_132_800_000))),
        }
    }

    /// Starts a process on it; the first one bootstraps the cluster.
    fn begin_incarnation(&self, founds: bool) -> Process {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        let (node, store, drives) = runtime.block_on(async {
            let store = LocalShards::new(Limits::default());
            let mut drives = Vec::new();
            for (id, sim, kv) in &self.drives {
                let drive = open_drive(*id, sim, kv, founds).await;
                store.add(drive.clone());
                drives.push(drive);
            }
            (self.start_node(founds).await, store, drives)
        });
        let deps = Deps {
            metadata: node.client(),
            shards: Arc::new(store.clone()),
            write_ids: node.write_ids(),
            clock: self.clock.clone(),
            random: Arc::new(SeededRandom::new(7)),
        };
        Process { runtime, node, engine: Engine::new(Settings::default(), deps), store, drives }
    }

    async fn start_node(&self, founds: bool) -> Arc<ClusterNode> {
        let mut settings = lakeport_cluster::Settings::new(|_| {});
        settings.feature_level = FEATURE_LEVEL;
        let kv = Arc::new(self.meta.clone());
        let deps = lakeport_cluster::Deps::alone(kv, self.clock.clone());
        if !founds {
            return ClusterNode::start(settings, deps).await.unwrap();
        }
        let ids: Vec<DriveId> = self.drives.iter().map(|(id, ..)| *id).collect();
        let mut command = Shape::new(2, 2).initialize(&ids);
        // One node with all drives: it votes alone.
        command.nodes.truncate(1);
        command.drives.iter_mut().for_each(|drive| drive.node_id = 1);
        let bootstrap = Bootstrap { node: NodeId(1), command };
        ClusterNode::initialize(bootstrap, settings, deps).await.unwrap()
    }

    /// Ends an incarnation. Whatever its threads still do reaches nothing.
    fn end(self, process: Process, how: End) -> Self {
        let (seed, keeps) = match how {
            End::Killed => (1, true),
            End::PowerCut => (0, false),
        };
        let crash = |kv: &MemKv| kv.crash_keeping(if keeps { kv.n_buffered() } else { 0 });
        let meta = crash(&self.meta);
        let drives = self.drives.iter();
        let drives = drives.map(|(id, sim, kv)| (*id, Arc::new(sim.crash(seed)), crash(kv)));
        let drives = drives.collect();
        process.runtime.shutdown_background();
        Self { meta, drives, clock: self.clock }
    }
}

async fn open_drive(id: DriveId, sim: &Arc<SimDrive>, kv: &MemKv, format: bool) -> Arc<Drive> {
    let io: Arc<dyn DriveIo> = sim.clone();
    let kv = Arc::new(kv.clone());
    let settings = lakeport_drive::Settings { maintenance_every: None, ..Default::default() };
    if format {
        let identity = Identity { cluster: CLUSTER, drive: id };
        let random = SeededRandom::new(1);
        Drive::format(io.clone(), kv.clone(), identity, &settings, &random).await.unwrap();
    }
    let expect = Expect { cluster: CLUSTER, drive: Some(id) };
    let drive = Drive::open(io, kv, expect, settings).await.unwrap();
    drive.ready().await.unwrap();
    drive
}

impl Process {
    async fn bucket(&self) -> BucketHandle {
        let name = BucketName::new("first").unwrap();
        self.engine.bucket(&name).await.unwrap()
    }

    async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let bucket = self.bucket().await;
        let request = GetRequest::new(&bucket, key(name));
        let answer = self.engine.get(&request).await?;
        answer.body.collect(u64::MAX).await
    }

    async fn put(&self, name: &str, bytes: &Bytes) -> Result<(), Error> {
        let bucket = self.bucket().await;
        let request = put_request(&bucket, name, Some(bytes.len() as u64));
        let put = self.engine.put(request, body_of(bytes.clone())).await;
        put.map(|_| ())
    }

    /// Begins a PUT that never ends.
    fn begin_put(&self, name: &'static str, bytes: Bytes) {
        let engine = self.engine.clone();
        self.runtime.spawn(async move {
            let bucket = engine.bucket(&BucketName::new("first").unwrap()).await;
            let bucket = bucket.unwrap();
            let request = put_request(&bucket, name, None);
            engine.put(request, stuck_after(&bytes)).await.unwrap_err();
        });
    }

    /// Begins a part that never ends.
    fn begin_part(&self, name: &'static str, upload: UploadId, number: u32, bytes: Bytes) {
        let engine = self.engine.clone();
        self.runtime.spawn(async move {
            let bucket = engine.bucket(&BucketName::new("first").unwrap()).await;
            let bucket = bucket.unwrap();
            let request = part(&bucket, name, upload, number);
            let put = engine.put_part(request, stuck_after(&bytes)).await;
            put.map(|_| ()).unwrap_err();
        });
    }

    /// The writes that a drive has shards of.
    async fn writes(&self) -> BTreeSet<WriteId> {
        let mut writes = BTreeSet::new();
        for drive in &self.drives {
            let id = drive.identity().drive;
            let listed = self.store.shards_of(id, GROUP, None, 1_000).await;
            writes.extend(listed.unwrap().into_iter().map(|(shard, _)| shard.write));
        }
        writes
    }

    fn live_bytes(&self) -> u64 {
        self.drives.iter().map(|d| d.space().live_bytes).sum()
    }

    async fn status(&self, group: IndexGroupId) -> lakeport_proto::index::Status {
        let ask = query::Kind::GroupStatus(GroupStatus {});
        match self.node.client().query_index(group, ask).await.unwrap() {
            answer::Kind::Status(status) => status,
            other => panic!("{other:?}"),
        }
    }

    /// Waits until no incarnation but this one holds a fence.
    async fn earlier_incarnations_are_ended(&self) {
        let me = self.node.write_ids().incarnation();
        for group in self.node.index_groups() {
            while self
                .status(group)
                .await
                .incarnation_rows
                .iter()
                .any(|process| process.incarnation != me)
            {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// One round of what `heal` does all the time: orphans are reported, old garbage is removed.
    async fn collect(&self, grace: Duration) {
        self.node.write_ids().renew_all().await.unwrap();
        self.node.write_ids().renew_all().await.unwrap();
        for drive in &self.drives {
            let id = drive.identity().drive;
            let step = self.engine.orphan_step(id, GROUP, None, 1_000).await;
            assert_eq!(step.unwrap().next_after, None);
        }
        for group in self.node.index_groups() {
            let mut walk = GarbageWalk::new(group, grace);
            while self.engine.garbage_step(&mut walk, 100).await.unwrap().more {}
        }
    }
}

fn part<'a>(bucket: &'a BucketHandle, name: &str, upload: UploadId, number: u32) -> PutPart<'a> {
    PutPart {
        bucket,
        key: key(name),
        upload,
        number,
        size: None,
        checks: BodyChecks::default(),
        customer_key: None,
    }
}

/// The first incarnation: an object that is acknowledged, an upload with one part, then a PUT and a part
/// that are in the middle when it ends. Returns what the drives held when only the former were there.
fn first_incarnation(remains: &Remains) -> (Process, UploadId, u64) {
    let process = remains.begin_incarnation(true);
    let (upload, live_bytes) = process.runtime.block_on(async {
        let bucket = make_bucket(&process.engine, "first", Versioning::Unversioned).await;
        process.put("whole", &pattern(1, 5 * MIB)).await.unwrap();
        let upload = process
            .engine
            .create_upload(CreateUpload {
                bucket: &bucket,
                key: key("parts"),
                meta: ObjectMeta::default(),
                checksum: None,
            })
            .await
            .unwrap();
        let request = part(&bucket, "parts", upload, 1);
        let body = body_of(pattern(2, 6 * MIB));
        process.engine.put_part(request, body).await.unwrap();
        let live_bytes = process.live_bytes();
        assert_eq!(process.writes().await.len(), 2);

        let ops = || -> Vec<u64> { remains.drives.iter().map(|(_, sim, _)| sim.ops()).collect() };
        let before = ops();
        process.begin_put("torn", pattern(3, 20 * MIB));
        process.begin_part("parts", upload, 2, pattern(4, 20 * MIB));
        // Twenty cells come to each drive; most of them are there.
        while ops().iter().zip(&before).any(|(now, was)| now - was < 16) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        (upload, live_bytes)
    });
    (process, upload, live_bytes)
}

#[test]
fn what_a_killed_process_left_open_is_given_back() {
    for how in [End::Killed, End::PowerCut] {
        let remains = Remains::new();
        let (process, upload, live_bytes) = first_incarnation(&remains);
        let remains = remains.end(process, how);
        let process = remains.begin_incarnation(false);
        process.runtime.block_on(async {
            assert!(process.get("whole").await.unwrap() == pattern(1, 5 * MIB));
            let torn = process.get("torn").await;
            assert!(matches!(torn, Err(Error::NoSuchKey { .. })), "{how:?}");
            let bucket = process.bucket().await;
            let listed = process
                .engine
                .list_parts(&ListParts {
                    bucket: &bucket,
                    key: key("parts"),
                    upload,
                    after: 0,
                    max_parts: 10,
                })
                .await
                .unwrap();
            assert_eq!(listed.parts.len(), 1, "{how:?}");

            process.earlier_incarnations_are_ended().await;
            process.collect(HOUR).await;
            remains.clock.advance(2 * HOUR);
            process.collect(HOUR).await;
            assert_eq!(process.writes().await.len(), 2, "{how:?}");
            assert_eq!(process.live_bytes(), live_bytes, "{how:?}");

            process.engine.abort_upload(&bucket, &key("parts"), upload).await.unwrap();
            remains.clock.advance(2 * HOUR);
            process.collect(HOUR).await;
            assert_eq!(process.writes().await.len(), 1, "{how:?}");
            assert!(process.get("whole").await.unwrap() == pattern(1, 5 * MIB));
        });
        process.runtime.shutdown_background();
    }
}
