//! A bootstrapped store of four drives in memory, with an engine and its maintenance.

use crate::watched::Watched;
use bytes::Bytes;
use lakeport_env::{ManualClock, SeededRandom};
use lakeport_heal::{Duties, Everything, Healer, JobId, JobState, JobView, Settings};
use lakeport_jobs::Runner;
use lakeport_metadata::control::{ClusterMap, FEATURE_LEVEL, basis_revision};
use lakeport_metadata::{Freshness, MemoryMetadata, MetadataClient, WriteIds};
use lakeport_object::{
    BodyChecks, BucketHandle, CreateBucket, DeleteItem, DeleteRequest, Deps, Engine, Error,
    GetRequest, ObjectMeta, Precondition, PutRequest, Versioning, body_of,
};
use lakeport_proto::control::{
    self, AddDrive, AddPlacementGroups, DriveState, MovePosition, OpenLayout, ReplaceDrive,
    SetDriveState, SetSetting, command, outcome,
};
use lakeport_shard::testing::MemShards;
use lakeport_types::{BucketName, DriveId, NodeId, ObjectKey, PlacementGroupId, TimestampMs};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const N_DRIVES: u128 = 4;
const N_GROUPS: u32 = 3;
/// Nodes report the writes that they have in flight so often.
const RENEW_EVERY: Duration = Duration::from_secs(30);

pub(crate) struct World {
    pub(crate) engine: Engine,
    pub(crate) metadata: Arc<MemoryMetadata>,
    pub(crate) shards: MemShards,
    pub(crate) watched: Watched,
    pub(crate) clock: Arc<ManualClock>,
    pub(crate) write_ids: Arc<WriteIds>,
    pub(crate) healer: Healer,
    pub(crate) drives: Vec<DriveId>,
    pub(crate) bucket: BucketHandle,
    /// Of another index group.
    pub(crate) other: BucketHandle,
}

pub(crate) fn drive(n: u128) -> DriveId {
    DriveId(Uuid::from_u128(0x1000 + n))
}

pub(crate) fn bytes_of(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(id.as_bytes())
}

fn drive_row(drive: DriveId) -> control::DriveRow {
    control::DriveRow {
        drive_id: bytes_of(drive.0),
        node_id: 1,
        pool_id: 1,
        capacity_bytes: 1 << 40,
        ..Default::default()
    }
}

/// A placement group over all drives, of a layout with so many data shards.
fn group_row(
    drives: &[DriveId],
    id: u32,
    layout_generation: u32,
    data: u32,
) -> control::PlacementGroupRow {
    let n = drives.len();
    let positions = (0..n).map(|i| control::Position {
        drive_id: bytes_of(drives[(i + id as usize) % n].0),
        ..Default::default()
    });
    control::PlacementGroupRow {
        placement_group: id,
        pool_id: 1,
        storage_class: "STANDARD".to_owned(),
        layout_generation,
        epoch: 1,
        data,
        parity: n as u32 - data,
        most_per_node: 1,
        positions: positions.collect(),
        ..Default::default()
    }
}

fn initialize(drives: &[DriveId], n_groups: u32) -> control::Initialize {
    let group = |id| group_row(drives, id, 1, 2);
    control::Initialize {
        cluster_id: bytes_of(Uuid::from_u128(42)),
        feature_level: FEATURE_LEVEL,
        nodes: vec![control::NodeRow {
            node_id: 1,
            feature_level: FEATURE_LEVEL,
            ..Default::default()
        }],
        pools: vec![control::PoolRow { pool_id: 1, name: "all".to_owned(), ..Default::default() }],
        drives: drives.iter().copied().map(drive_row).collect(),
        placement_groups: (1..=n_groups).map(group).collect(),
        index_groups: (1..=2)
            .map(|index_group| control::IndexGroupRow {
                index_group,
                voters: vec![1],
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    }
}

async fn make_bucket(engine: &Engine, name: &str) -> BucketHandle {
    let create = CreateBucket {
        name: BucketName::new(name).unwrap(),
        owner: "alice".to_owned(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    };
    engine.create_bucket(create).await.unwrap()
}

/// A request without anything special.
pub(crate) fn put_request<'a>(bucket: &'a BucketHandle, name: &str) -> PutRequest<'a> {
    PutRequest {
        bucket,
        key: ObjectKey::new(name).unwrap(),
        meta: ObjectMeta { owner: "alice".to_owned(), ..ObjectMeta::default() },
        size: None,
        precondition: Precondition::default(),
        retry: None,
        checks: BodyChecks::default(),
    }
}

impl World {
    pub(crate) async fn new(settings: Settings) -> Self {
        Self::of(settings, Arc::new(Everything)).await
    }

    pub(crate) async fn of(settings: Settings, duties: Arc<dyn Duties>) -> Self {
        Self::with_groups(settings, duties, N_GROUPS).await
    }

    /// With so many placement groups; of one, a test knows where its writes go.
    pub(crate) async fn with_groups(
        settings: Settings,
        duties: Arc<dyn Duties>,
        n_groups: u32,
    ) -> Self {
        let clock = Arc::new(ManualClock::at(TimestampMs(1_795_132_800_000)));
        let metadata = Arc::new(MemoryMetadata::with_clock(3, clock.clone()));
        let drives: Vec<DriveId> = (1..=N_DRIVES).map(drive).collect();
        let bootstrapped = metadata
            .propose_control(command::Kind::Initialize(initialize(&drives, n_groups)))
            .await
            .unwrap();
        assert!(matches!(bootstrapped, outcome::Kind::Done(_)), "{bootstrapped:?}");
        let shards = MemShards::new(&drives);
        let watched = Watched::new(shards.clone());
        let write_ids = WriteIds::new(metadata.clone(), NodeId(1), 1);
        let engine = Engine::new(
            lakeport_object::Settings::default(),
            Deps {
                metadata: metadata.clone(),
                shards: Arc::new(watched.clone()),
                write_ids: write_ids.clone(),
                clock: clock.clone(),
                random: Arc::new(SeededRandom::new(7)),
            },
        );
        let bucket = make_bucket(&engine, "bucket").await;
        let other = make_bucket(&engine, "other").await;
        assert_ne!(bucket.group, other.group, "writes have several homes");
        let healer = Healer::new(settings, engine.clone(), metadata.clone(), clock.clone(), duties);
        Self { engine, metadata, shards, watched, clock, write_ids, healer, drives, bucket, other }
    }

    pub(crate) async fn put(&self, name: &str, bytes: &Bytes) {
        self.put_in(&self.bucket, name, bytes).await;
    }

    pub(crate) async fn put_in(&self, bucket: &BucketHandle, name: &str, bytes: &Bytes) {
        let mut request = put_request(bucket, name);
        request.size = Some(bytes.len() as u64);
        let body = body_of(bytes.clone());
        self.engine.put(request, body).await.unwrap();
    }

    /// Deletes an object.
    pub(crate) async fn delete(&self, name: &str) {
        let request = DeleteRequest {
            bucket: &self.bucket,
            item: DeleteItem {
                key: ObjectKey::new(name).unwrap(),
                version_id: None,
                precondition: Precondition::default(),
                bypass_governance: false,
            },
            owner: "alice".to_owned(),
            retry: None,
        };
        self.engine.delete(&request).await.unwrap();
    }

    /// Lets time pass, and the fence every write.
    pub(crate) async fn grow_old(&self, by: Duration) {
        for _ in 0..3 {
            self.write_ids.renew_all().await.unwrap();
        }
        self.clock.advance(by);
    }

    /// Lets the maintenance run for a while. The store's own clock stands still meanwhile.
    pub(crate) async fn run(&self, time: Duration) {
        self.run_this(&self.healer, time).await;
    }

    /// Lets an maintenance run for a while, and the node report its writes.
    pub(crate) async fn run_this(&self, healer: &Healer, time: Duration) {
        let renewals = async {
            loop {
                self.write_ids.renew_all().await.unwrap();
                tokio::time::sleep(RENEW_EVERY).await;
            }
        };
        let workers = pin!(run_workers(healer));
        let renewals = pin!(renewals);
        let both = futures::future::select(workers, renewals);
        let ended = tokio::time::timeout(time, both).await;
        assert!(ended.is_err(), "the workers never end");
    }

    /// Another maintenance of the same node, as after a restart; it reaches metadata through this client.
    pub(crate) fn healer_over(&self, metadata: Arc<dyn MetadataClient>) -> Healer {
        Healer::new(
            Settings::default(),
            self.engine.clone(),
            metadata,
            self.clock.clone(),
            Arc::new(Everything),
        )
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes, Error> {
        self.get_from(&self.bucket, name).await
    }

    pub(crate) async fn get_from(&self, bucket: &BucketHandle, name: &str) -> Result<Bytes, Error> {
        let request = GetRequest::new(bucket, ObjectKey::new(name).unwrap());
        let answer = self.engine.get(&request).await?;
        answer.body.collect(u64::MAX).await
    }

    pub(crate) async fn map(&self) -> Arc<ClusterMap> {
        let view = self.metadata.control(Freshness::Linearizable).await;
        view.unwrap().map().unwrap().unwrap()
    }

    /// Loses a drive and everybody knows.
    pub(crate) async fn lose(&self, lost: DriveId) {
        self.shards.remove(lost);
        self.set_state(lost, DriveState::DriveDown).await;
    }

    pub(crate) async fn set_state(&self, drive: DriveId, state: DriveState) {
        let set = command::Kind::SetDriveState(SetDriveState {
            drive_id: bytes_of(drive.0),
            state: state.into(),
            reason: "as ordered".to_owned(),
            based_on: basis_revision(self.map().await.drives[&drive].revision),
        });
        self.propose(set).await;
    }

    /// Adds an empty drive.
    pub(crate) async fn add(&self, new: DriveId) {
        self.shards.add(new);
        let add = command::Kind::AddDrive(AddDrive { drive: Some(drive_row(new)) });
        self.propose(add).await;
    }

    /// Has a position move.
    pub(crate) async fn move_position(&self, group: u32, position: u32, to: DriveId) {
        let map = self.map().await;
        let step = command::Kind::MovePosition(MovePosition {
            placement_group: group,
            based_on_epoch: map.placement_groups[&PlacementGroupId(group)].epoch,
            position,
            to_drive_id: bytes_of(to.0),
        });
        self.propose(step).await;
    }

    /// Has new objects lie in groups of another layout, which have three data shards.
    pub(crate) async fn expand(&self, groups: std::ops::Range<u32>) {
        self.expand_to(groups, 3).await;
    }

    pub(crate) async fn expand_to(&self, groups: std::ops::Range<u32>, data: u32) {
        let groups = groups.map(|id| group_row(&self.drives, id, 2, data)).collect();
        let add = command::Kind::AddPlacementGroups(AddPlacementGroups { groups });
        self.propose(add).await;
        let open =
            command::Kind::OpenLayout(OpenLayout { layout_generation: 2, close_older: true });
        self.propose(open).await;
    }

    /// Changes a setting.
    pub(crate) async fn set(&self, key: &str, value: &str) {
        let set = command::Kind::SetSetting(SetSetting {
            key: key.to_owned(),
            value: value.to_owned(),
            source: "admin".to_owned(),
            changed_by: "alice".to_owned(),
            ..SetSetting::default()
        });
        self.propose(set).await;
    }

    /// Puts an empty drive in the place of a lost one.
    pub(crate) async fn replace(&self, lost: DriveId, new: DriveId) {
        self.shards.add(new);
        let replace = command::Kind::ReplaceDrive(ReplaceDrive {
            old_drive_id: bytes_of(lost.0),
            new_drive: Some(drive_row(new)),
            based_on: basis_revision(self.map().await.drives[&lost].revision),
        });
        self.propose(replace).await;
    }

    pub(crate) async fn propose(&self, command: command::Kind) {
        let outcome = self.metadata.propose_control(command).await.unwrap();
        assert!(!matches!(outcome, outcome::Kind::Refused(_)), "{outcome:?}");
    }

    pub(crate) fn job(&self, id: JobId) -> Option<JobView> {
        let mut jobs = self.healer.jobs().into_iter();
        jobs.find(|job| job.id == id.to_string())
    }

    /// Waits for the end of a job. Time is the runtime's, which stands still while work is done.
    pub(crate) async fn ended(&self, id: JobId) -> JobView {
        loop {
            match self.job(id) {
                Some(job) if job.state != JobState::Running => return job,
                _ => tokio::time::sleep(Duration::from_millis(1)).await,
            }
        }
    }

    /// Positions that still name the drive they came from.
    pub(crate) async fn n_moving(&self) -> usize {
        let map = self.map().await;
        let positions = map.placement_groups.values().flat_map(|g| &g.positions);
        positions.filter(|p| p.previous.is_some()).count()
    }
}

/// Runs a healer's workers until it is dropped. A worker that crashes fails the test.
pub(crate) async fn run_workers(healer: &Healer) {
    let runner = Runner::default();
    let mut jobs = runner.job_set();
    healer.start(&mut jobs);
    loop {
        tokio::time::sleep(Duration::from_secs(10)).await;
        for status in runner.statuses() {
            assert_eq!(status.restarts, 0, "{status:?}");
        }
    }
}
