use lakeport_drive::{Drive, Expect, FAMILIES, Identity, Settings};
use lakeport_env::sim::SimDrive;
use lakeport_env::{DriveIo, SeededRandom};
use lakeport_kv::MemKv;
use lakeport_shard::{Answer, DriveState, Error, Limits, LocalShards, Purpose, ShardStore, suite};
use lakeport_types::{ClusterId, DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const CLUSTER: ClusterId = ClusterId(Uuid::from_u128(42));
const MIB: u64 = 1024 * 1024;

async fn open(n: u128) -> (Arc<SimDrive>, Arc<Drive>) {
    let _ = FAMILIES;
    let sim = Arc::new(SimDrive::new(512 * MIB));
    let io: Arc<dyn DriveIo> = sim.clone();
    let kv = Arc::new(MemKv::new());
    let identity = Identity { cluster: CLUSTER, drive: DriveId(Uuid::from_u128(n)) };
    let settings = Settings { maintenance_every: None, ..Settings::default() };
    let random = SeededRandom::new(1);
    Drive::format(io.clone(), kv.clone(), identity, &settings, &random).await.unwrap();
    let expect = Expect { cluster: CLUSTER, drive: Some(identity.drive) };
    let drive = Drive::open(io, kv, expect, settings).await.unwrap();
    drive.ready().await.unwrap();
    (sim, drive)
}

fn id(drive: &Drive) -> DriveId {
    drive.identity().drive
}

fn shard(counter: u64) -> ShardId {
    ShardId {
        write: WriteId { group: IndexGroupId(0), epoch: 1, incarnation: 1, counter },
        index: 0,
    }
}

fn place() -> lakeport_shard::ShardPlacement {
    lakeport_shard::ShardPlacement { placement_group: PlacementGroupId(1), group_epoch: 1 }
}

#[tokio::test]
async fn drives_of_a_node_pass_the_suite() {
    let store = LocalShards::new(Limits::default());
    let mut drives = Vec::new();
    for n in 1..=3 {
        let (_, drive) = open(n).await;
        drives.push(id(&drive));
        store.add(drive);
    }
    suite::run(&store, &drives).await;
}

#[tokio::test]
async fn drives_come_and_go() {
    let store = LocalShards::new(Limits::default());
    let (_, drive) = open(1).await;
    let drive_id = id(&drive);
    let stat = async || store.stat(drive_id, shard(1)).await.unwrap_err();
    assert!(matches!(stat().await, Answer::Unknown { .. }));
    store.add(drive);
    assert_eq!(stat().await, Answer::Absent);
    let drive = store.remove(drive_id).unwrap();
    assert!(matches!(stat().await, Answer::Unknown { .. }), "gone is not empty");
    assert!(store.drives().is_empty());
    drive.close().await.unwrap();
    store.add(drive);
    assert!(matches!(stat().await, Answer::Unknown { .. } | Answer::Failed { .. }));
    assert_ne!(store.drives()[0].state, DriveState::Ok);
}

#[tokio::test]
async fn writers_beyond_the_limit_are_refused_at_once() {
    let limits = Limits { open_writers: 2, ..Limits::default() };
    let store = LocalShards::new(limits);
    let (_, drive) = open(1).await;
    let drive_id = id(&drive);
    store.add(drive);
    let begin = |n| store.begin(drive_id, shard(n), place(), Purpose::Client);
    let first = begin(1).await.unwrap();
    let _second = begin(2).await.unwrap();
    let busy = Error::Busy { drive: drive_id, limit: 2 };
    assert_eq!(begin(3).await.err(), Some(busy));
    first.abort().await;
    assert!(begin(3).await.is_ok());
}

#[tokio::test]
async fn a_drive_without_power_fails_and_says_nothing_about_its_shards() {
    let limits = Limits {
        read_deadline: Duration::from_millis(500),
        flush_deadline: Duration::from_millis(500),
        append_deadline: Duration::from_millis(500),
        ..Limits::default()
    };
    let store = LocalShards::new(limits);
    let (sim, drive) = open(1).await;
    let drive_id = id(&drive);
    store.add(drive);
    let mut writer = store.begin(drive_id, shard(1), place(), Purpose::Client).await.unwrap();
    let data = lakeport_env::AlignedBuf::zeroed(1024 * 1024);
    let hashes = lakeport_checksum::block_hashes(&shard(1).write, 0, 0, &data);
    let root = lakeport_checksum::shard_root(&shard(1).write, 0, MIB, &hashes);
    writer.append(data, hashes).await.unwrap();
    let trailer =
        lakeport_shard::Trailer { shard_len: MIB, roots: vec![root], all_blocks: Vec::new() };
    writer.finish(trailer).await.unwrap();
    assert_eq!(store.verify(drive_id, shard(1)).await, Ok(()));
    sim.cut_power();
    let answer = store.read(drive_id, shard(1), 0, 1).await.unwrap_err();
    assert!(!answer.is_gone() && !matches!(answer, Answer::Corrupt { .. }), "{answer}");
    assert!(store.delete(drive_id, &[shard(1)]).await.is_err());
}
