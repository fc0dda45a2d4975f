//! Verify and heal are shared out over all nodes, and count every write once whatever happens to a node.

use crate::whole::writes;
use crate::world::{World, bytes_of, drive};
use bytes::Bytes;
use futures::future::BoxFuture;
use lakeport_heal::{
    Batch, BatchPeers, BatchReport, Everything, Healer, JobId, JobState, JobView, Settings,
};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_object::maintenance::{Depth, WriteRef};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{AddNode, DriveRow, DriveState, NodeRow, StartIncarnation};
use lakeport_shard::testing::ReadFault;
use lakeport_types::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);
const WRITES: u64 = 240;
const OTHERS: [u64; 3] = [2, 3, 4];

/// How node 2 behaves. The others work.
#[derive(Clone, Copy, Debug)]
enum Fault {
    None,
    /// Refuses the call.
    Refuses,
    Hangs,
    /// Reports its first batch, and dies within the others.
    Dies,
    /// Does the work, and its reports never arrive.
    LosesReports,
}

struct Nodes {
    healers: BTreeMap<u64, Healer>,
    fault: Fault,
    /// Batches sent, by node.
    calls: Mutex<BTreeMap<u64, usize>>,
}

impl Nodes {
    fn called(&self) -> Vec<u64> {
        self.calls.lock().unwrap().keys().copied().collect()
    }
}

impl BatchPeers for Nodes {
    fn run(
        &self,
        node: NodeId,
        batch: Batch,
        _timeout: Duration,
    ) -> BoxFuture<'_, Result<BatchReport, String>> {
        let mut calls = self.calls.lock().unwrap();
        let n = *calls.entry(node.0).and_modify(|n| *n += 1).or_insert(1);
        let work = self.healers[&node.0].run_batch(batch);
        let fault = if node.0 == 2 { self.fault } else { Fault::None };
        Box::pin(async move {
            match fault {
                Fault::None => return work.await,
                Fault::Dies if n == 1 => return work.await,
                Fault::Refuses => {}
                Fault::Hangs => std::future::pending().await,
                Fault::Dies => drop(timeout(3 * SECOND, work).await),
                Fault::LosesReports => drop(work.await),
            }
            Err("no report".to_owned())
        })
    }
}

/// Adds three nodes of four drives. They hold no shards, and reach those of the world.
async fn add_nodes(world: &World, fault: Fault) -> Arc<Nodes> {
    for node_id in OTHERS {
        let drives = (0..4).map(|n| DriveRow {
            drive_id: bytes_of(drive(u128::from(node_id) * 10 + n).0),
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..DriveRow::default()
        });
        let add = AddNode {
            node: Some(NodeRow {
                cluster_address: format!("node{node_id}:9010"),
                api_address: format!("node{node_id}:9000"),
                feature_level: FEATURE_LEVEL,
                ..NodeRow::default()
            }),
            drives: drives.collect(),
        };
        world.propose(Kind::AddNode(add)).await;
        let start = StartIncarnation {
            node_id,
            feature_level: FEATURE_LEVEL,
            ..StartIncarnation::default()
        };
        world.propose(Kind::StartIncarnation(start)).await;
    }
    let healers = OTHERS.map(|node| (node, world.healer_over(world.metadata.clone())));
    let nodes = Arc::new(Nodes { healers: healers.into(), fault, calls: Mutex::default() });
    world.healer.join_cluster(NodeId(1), nodes.clone());
    for (node, healer) in &nodes.healers {
        healer.join_cluster(NodeId(*node), nodes.clone());
    }
    nodes
}

async fn empty(n_groups: u32) -> World {
    World::with_groups(Settings::default(), Arc::new(Everything), n_groups).await
}

/// Writes of different sizes in two index groups.
async fn fill(world: &World) {
    for n in 0..WRITES as usize {
        let bucket = [&world.bucket, &world.other][n % 2];
        let bytes = Bytes::from(vec![n as u8; 40_000 + n * 128]);
        world.put_in(bucket, &format!("o{n}"), &bytes).await;
    }
}

/// Checking a write takes seconds, so that batches end in the middle of a page.
async fn slow_world(n_groups: u32) -> World {
    let world = empty(n_groups).await;
    fill(&world).await;
    for drive in &world.drives {
        let slow = ReadFault::Slow(2 * SECOND);
        world.shards.read_fault(*drive, Some(slow));
    }
    world
}

async fn ended(world: &World, id: JobId) -> JobView {
    loop {
        match world.job(id) {
            Some(job) if job.state != JobState::Running => return job,
            _ => sleep(SECOND).await,
        }
    }
}

/// Trailers that were read: one for each check of a shard.
fn checks(world: &World) -> u64 {
    let drives = world.drives.iter();
    drives.map(|d| world.shards.counters(*d).trailers).sum()
}

async fn assert_no_damage(world: &World) {
    world.shards.end_faults();
    for write in writes(world).await {
        let found = world.engine.census(&write, Depth::Verify).await.unwrap();
        assert!(found.iter().all(|c| c.finding.is_well()), "{found:?}");
    }
}

const FAULTS: [Fault; 5] =
    [Fault::None, Fault::Refuses, Fault::Hangs, Fault::Dies, Fault::LosesReports];

#[tokio::test(start_paused = true)]
async fn verify_counts_every_write_once() {
    for fault in FAULTS {
        let world = slow_world(6).await;
        let nodes = add_nodes(&world, fault).await;
        let bytes: u64 = writes(&world).await.iter().map(WriteRef::stored_bytes).sum();
        world.shards.reset_counters();
        let job = ended(&world, world.healer.start_census()).await;
        assert_eq!(job.state, JobState::Done, "{fault:?}: {job:?}");
        assert_eq!((job.writes, job.bytes), (WRITES, bytes), "{fault:?}");
        assert_eq!((job.groups_done, job.groups_total), (6, 6), "{fault:?}");
        let census = job.census.unwrap();
        assert_eq!(census.margins, [0, 0, WRITES], "{fault:?}");
        assert_eq!(nodes.called(), OTHERS, "{fault:?}");
        // Only a batch without a report is read twice.
        if !matches!(fault, Fault::Dies | Fault::LosesReports) {
            assert_eq!(checks(&world), census.shards, "{fault:?}");
        }
        assert!(checks(&world) >= census.shards, "{fault:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn heal_reaches_every_write() {
    for fault in FAULTS {
        let world = slow_world(6).await;
        add_nodes(&world, fault).await;
        // Every write loses its first shard.
        for (drive, shard) in world.shards.all_shards() {
            assert!(shard.index != 0 || world.shards.lose(drive, shard));
        }
        let job = ended(&world, world.healer.start_heal()).await;
        assert_eq!(job.state, JobState::Done, "{fault:?}: {job:?}");
        let counts = (job.writes, job.shards_left, job.writes_lost);
        assert_eq!(counts, (WRITES, 0, 0), "{fault:?}: {job:?}");
        if !matches!(fault, Fault::Dies | Fault::LosesReports) {
            assert_eq!(job.shards_healed, WRITES, "{fault:?}");
        }
        assert_no_damage(&world).await;
    }
}

#[tokio::test(start_paused = true)]
async fn more_nodes_verify_faster() {
    let world = slow_world(24).await;
    let time = async || {
        let began = Instant::now();
        let job = ended(&world, world.healer.start_census()).await;
        assert_eq!(job.writes, WRITES);
        began.elapsed()
    };
    let alone = time().await;
    add_nodes(&world, Fault::None).await;
    let shared = time().await;
    assert!(shared * 2 < alone, "{shared:?} against {alone:?}");
}

#[tokio::test(start_paused = true)]
async fn stopping_a_job_stops_every_node() {
    let world = slow_world(6).await;
    let nodes = add_nodes(&world, Fault::None).await;
    let id = world.healer.start_census();
    sleep(5 * SECOND).await;
    assert_eq!(nodes.called(), OTHERS);
    world.healer.stop(id).unwrap();
    let job = ended(&world, id).await;
    assert_eq!(job.state, JobState::Stopped);
    assert!(job.writes < WRITES, "{job:?}");
    let before = checks(&world);
    sleep(60 * SECOND).await;
    assert_eq!(checks(&world), before);
}

/// A wait for the speed limit must not look like a node that hangs.
#[tokio::test(start_paused = true)]
async fn a_low_speed_limit_repeats_no_batch() {
    let world = empty(6).await;
    fill(&world).await;
    add_nodes(&world, Fault::None).await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    world.shards.reset_counters();
    let began = Instant::now();
    let job = ended(&world, world.healer.start_census()).await;
    assert_eq!(checks(&world), job.census.unwrap().shards);
    // The limit is for each of the four nodes.
    let one_node = Duration::from_micros(job.bytes);
    let took = began.elapsed();
    assert!(took > one_node / 5 && took < one_node, "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn the_heal_backlog_is_shared_out() {
    let world = empty(6).await;
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    let away = world.drives[2];
    world.lose(away).await;
    fill(&world).await;
    let nodes = add_nodes(&world, Fault::Refuses).await;
    world.shards.add(away);
    world.set_state(away, DriveState::DriveOk).await;
    world.run(30 * SECOND).await;
    assert_eq!(nodes.called(), OTHERS);
    assert!(writes(&world).await.iter().all(|w| w.backlog() == 0));
    assert_no_damage(&world).await;
}
