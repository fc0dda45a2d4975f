use bytes::Bytes;
use lakeport_cluster::{Bootstrap, ClusterNode, Deps, Error, FAMILIES, Settings};
use lakeport_env::{Clock, ManualClock, SystemClock};
use lakeport_kv::{Durability, Error as KvError, Family, Kv, MemKv, Rows, WriteBatch};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_metadata::{MetadataClient, MetadataError};
use lakeport_proto::control::{IndexGroupRow, Initialize, NodeRow, PoolRow};
use lakeport_proto::index::{
    BucketSettings, CreateBucket, GetBucket, answer::Kind as Answer, command::Kind as Command,
    outcome::Kind as Outcome, query::Kind as Query,
};
use lakeport_types::{IndexGroupId, NodeId, TimestampMs};
use parking_lot::{Condvar, Mutex};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

pub const GROUP: IndexGroupId = IndexGroupId(2);

/// A cluster of one with `n` index groups.
pub fn bootstrap(n: u32) -> Bootstrap {
    let index_group =
        |index_group| IndexGroupRow { index_group, voters: vec![1], ..IndexGroupRow::default() };
    let node = NodeRow {
        node_id: 1,
        cluster_address: "127.0.0.1:9010".into(),
        api_address: "127.0.0.1:9000".into(),
        feature_level: FEATURE_LEVEL,
        ..NodeRow::default()
    };
    let pool = PoolRow { pool_id: 1, name: "default".into(), ..PoolRow::default() };
    let command = Initialize {
        cluster_id: Bytes::from_static(b"sixteen bytes id"),
        feature_level: FEATURE_LEVEL,
        nodes: vec![node],
        pools: vec![pool],
        index_groups: (1..=n).map(index_group).collect(),
        ..Initialize::default()
    };
    Bootstrap { node: NodeId(1), command }
}

pub type Reports = Arc<Mutex<Vec<String>>>;

pub fn settings() -> (Settings, Reports) {
    let reports = Reports::default();
    let seen = reports.clone();
    let settings = Settings::new(move |report| seen.lock().push(report.to_string()));
    (settings, reports)
}

pub fn deps(kv: &Arc<dyn Kv>) -> Deps {
    deps_on(kv, Arc::new(SystemClock::new()))
}

pub fn deps_on(kv: &Arc<dyn Kv>, clock: Arc<dyn Clock>) -> Deps {
    Deps::alone(kv.clone(), clock)
}

pub fn manual_clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::at(TimestampMs(1_700_000_000_000)))
}

pub async fn initialize(kv: &Arc<dyn Kv>) -> Arc<ClusterNode> {
    ClusterNode::initialize(bootstrap(3), settings().0, deps(kv)).await.unwrap()
}

pub async fn start(kv: &Arc<dyn Kv>) -> Result<Arc<ClusterNode>, Error> {
    ClusterNode::start(settings().0, deps(kv)).await
}

pub fn create(bucket_id: u64) -> Command {
    Command::CreateBucket(CreateBucket {
        bucket_id,
        name: format!("bucket-{bucket_id}"),
        settings: Some(BucketSettings::default()),
        owner: "test".into(),
    })
}

/// Creates a bucket and holds the outcome against the command.
pub async fn create_bucket(client: &dyn MetadataClient, id: u64) -> Result<(), MetadataError> {
    match client.propose_index(GROUP, create(id)).await? {
        Outcome::Bucket(row) => assert_eq!(row.bucket_id, id, "an outcome of another command"),
        other => panic!("{other:?}"),
    }
    Ok(())
}

pub async fn bucket_exists(client: &dyn MetadataClient, bucket_id: u64) -> bool {
    let query = Query::GetBucket(GetBucket { bucket_id });
    match client.query_index(GROUP, query).await.unwrap() {
        Answer::Bucket(row) => {
            assert_eq!(row.bucket_id, bucket_id);
            true
        }
        Answer::Missing(_) => false,
        other => panic!("{other:?}"),
    }
}

/// All rows of a store, in a new one.
pub fn copy(kv: &dyn Kv) -> Arc<dyn Kv> {
    let new = MemKv::with_crashes();
    let mut batch = WriteBatch::new();
    for family in FAMILIES {
        let rows = kv.rows(family);
        let scan = rows.scan(Bound::Unbounded, Bound::Unbounded, lakeport_kv::Direction::Forward);
        for row in scan {
            let (key, value) = row.unwrap();
            batch.put(family, key, value);
        }
    }
    new.write(batch, Durability::Synced).unwrap();
    Arc::new(new)
}

/// A store that can be made to wait: with its synced writes, and with its snapshots.
pub struct GatedKv {
    inner: MemKv,
    gates: Mutex<Gates>,
    moved: Condvar,
}

#[derive(Default)]
struct Gates {
    writes_closed: bool,
    snapshots_closed: bool,
    writes_waiting: usize,
}

impl GatedKv {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { inner: MemKv::new(), gates: Mutex::default(), moved: Condvar::new() })
    }

    pub fn close_writes(&self, closed: bool) {
        self.gates.lock().writes_closed = closed;
        self.moved.notify_all();
    }

    pub fn close_snapshots(&self, closed: bool) {
        self.gates.lock().snapshots_closed = closed;
        self.moved.notify_all();
    }

    /// Waits until a write waits at the closed gate.
    pub async fn until_write_waits(&self) {
        while self.gates.lock().writes_waiting == 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

impl Kv for GatedKv {
    fn rows(&self, family: Family) -> Arc<dyn Rows> {
        self.inner.rows(family)
    }

    fn snapshot(&self, family: Family) -> Result<Arc<dyn Rows>, KvError> {
        let mut gates = self.gates.lock();
        while gates.snapshots_closed {
            self.moved.wait(&mut gates);
        }
        drop(gates);
        self.inner.snapshot(family)
    }

    fn write(&self, batch: WriteBatch, durability: Durability) -> Result<(), KvError> {
        let mut gates = self.gates.lock();
        gates.writes_waiting += 1;
        while gates.writes_closed && durability == Durability::Synced {
            self.moved.wait(&mut gates);
        }
        gates.writes_waiting -= 1;
        drop(gates);
        self.inner.write(batch, durability)
    }

    fn flush(&self) -> Result<(), KvError> {
        self.inner.flush()
    }
}
