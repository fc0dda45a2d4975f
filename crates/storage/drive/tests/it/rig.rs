//! What the tests share: a drive over a simulated device, and shards with known contents.

use lakeport_checksum::{BLOCK, Hash, block_hashes, shard_root, verify_blocks};
use lakeport_drive::{
    Answer, Drive, Error, Expect, Identity, Purpose, Settings, ShardPlacement, Trailer,
};
use lakeport_env::sim::SimDrive;
use lakeport_env::{AlignedBuf, SeededRandom};
use lakeport_kv::MemKv;
use lakeport_types::{ClusterId, DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use std::sync::Arc;
use uuid::Uuid;

/// Small, so that short histories fill segments.
pub(crate) const SEGMENT: u64 = 256 * 1024;
pub(crate) const CAPACITY: u64 = 48 * SEGMENT;

/// Whether the crash tests try as many cases as the release check has time for.
pub(crate) fn is_long() -> bool {
    std::env::var_os("LAKEPORT_LONG_TESTS").is_some()
}

pub(crate) fn identity() -> Identity {
    Identity { cluster: ClusterId(Uuid::from_u128(0xc1)), drive: DriveId(Uuid::from_u128(0xd1)) }
}

pub(crate) fn expect() -> Expect {
    Expect { cluster: identity().cluster, drive: Some(identity().drive) }
}

pub(crate) fn settings() -> Settings {
    Settings {
        segment_bytes: Some(SEGMENT),
        reserve_bytes: Some(64 * 1024),
        maintenance_every: None,
        ..Settings::default()
    }
}

pub(crate) fn id(counter: u64) -> ShardId {
    ShardId {
        write: WriteId { group: IndexGroupId(1), epoch: 2, incarnation: 3, counter },
        index: 0,
    }
}

pub(crate) fn place() -> ShardPlacement {
    ShardPlacement { placement_group: PlacementGroupId(7), group_epoch: 5 }
}

/// Bytes that differ between shards and between blocks.
pub(crate) fn contents(shard: ShardId, len: usize) -> Vec<u8> {
    let seed = shard.write.counter * 31 + u64::from(shard.index);
    let mut out = vec![0; len];
    blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof().fill(&mut out);
    out
}

pub(crate) fn hashes(shard: ShardId, bytes: &[u8]) -> Vec<Hash> {
    block_hashes(&shard.write, shard.index, 0, bytes)
}

pub(crate) fn trailer(shard: ShardId, bytes: &[u8]) -> Trailer {
    let blocks = hashes(shard, bytes);
    let root = shard_root(&shard.write, shard.index, bytes.len() as u64, &blocks);
    // Of the other shards of the write any hash will do here.
    let mut roots = vec![[9; 32]; 4];
    roots[usize::from(shard.index)] = root;
    Trailer { shard_len: bytes.len() as u64, roots, all_blocks: Vec::new() }
}

/// A trailer as a parity shard has it, too long for a header page.
pub(crate) fn long_trailer(shard: ShardId, bytes: &[u8], n_blocks: usize) -> Trailer {
    let mut trailer = trailer(shard, bytes);
    trailer.all_blocks = vec![vec![[8; 32]; n_blocks]; 4];
    trailer
}

/// Shards with these numbers are written packed where they fit.
pub(crate) const PACKED: std::ops::Range<u64> = 500_000..600_000;

fn is_packed(shard: ShardId) -> bool {
    PACKED.contains(&shard.write.counter)
}

/// How a test writes a shard: bytes per append.
pub(crate) const CELL: usize = BLOCK;

pub(crate) async fn put(drive: &Arc<Drive>, shard: ShardId, len: usize) -> Result<(), Error> {
    put_bytes(drive, shard, &contents(shard, len), Purpose::Client).await
}

pub(crate) async fn put_bytes(
    drive: &Arc<Drive>,
    shard: ShardId,
    bytes: &[u8],
    purpose: Purpose,
) -> Result<(), Error> {
    put_with(drive, shard, bytes, purpose, trailer(shard, bytes)).await
}

pub(crate) async fn put_with(
    drive: &Arc<Drive>,
    shard: ShardId,
    bytes: &[u8],
    purpose: Purpose,
    trailer: Trailer,
) -> Result<(), Error> {
    let mut writer = drive.begin(shard, place(), purpose)?;
    if is_packed(shard) {
        writer.allow_packing();
    }
    let all = hashes(shard, bytes);
    for (n, cell) in bytes.chunks(CELL).enumerate() {
        let first = n * CELL / BLOCK;
        let hashes = all[first..first + cell.len().div_ceil(BLOCK)].to_vec();
        writer.append(AlignedBuf::from_slice(cell), hashes).await?;
    }
    writer.finish(trailer).await
}

/// Reads all of a shard in small steps, verifies every block as a reader would, and the trailer.
pub(crate) async fn get(drive: &Drive, shard: ShardId) -> Result<Vec<u8>, Answer> {
    let stat = drive.stat(shard).await?;
    let mut bytes = Vec::new();
    let n_blocks = stat.shard_len.div_ceil(BLOCK as u64);
    for block in 0..n_blocks {
        let read = drive.read(shard, block, 1).await?;
        assert_eq!(read.shard_len, stat.shard_len);
        verify_blocks(shard, block, &read.data, &read.hashes).expect("bytes of this block");
        bytes.extend_from_slice(&read.data);
    }
    let trailer = drive.trailer(shard).await?;
    assert_eq!(trailer.shard_len, stat.shard_len);
    drive.verify(shard).await?;
    Ok(bytes)
}

/// Asserts that a shard is here, whole.
pub(crate) async fn assert_here(drive: &Drive, shard: ShardId, len: usize) {
    match get(drive, shard).await {
        Ok(bytes) => assert!(bytes == contents(shard, len), "{shard}: other bytes"),
        Err(answer) => panic!("{shard} of {len} bytes: {answer}"),
    }
}

/// Asserts that a shard is not here.
pub(crate) async fn assert_gone(drive: &Drive, shard: ShardId) {
    let answer = get(drive, shard).await.expect_err("the shard is here");
    assert!(answer.is_gone(), "{shard}: {answer}");
    let listed = drive.shards_of(place().placement_group, None, usize::MAX).await;
    assert!(listed.unwrap().iter().all(|(found, _)| *found != shard));
}

/// A drive over a device and a store.
pub(crate) struct Rig {
    pub(crate) disk: SimDrive,
    pub(crate) kv: MemKv,
    pub(crate) drive: Arc<Drive>,
}

impl Rig {
    pub(crate) async fn new() -> Self {
        Self::on(SimDrive::new(CAPACITY), settings()).await
    }

    pub(crate) async fn on(disk: SimDrive, settings: Settings) -> Self {
        let kv = MemKv::with_crashes();
        format(&disk, &kv, &settings).await.unwrap();
        let drive = open(&disk, &kv).await.unwrap();
        Self { disk, kv, drive }
    }

    /// What is found after the power went: the map loses what was not synced.
    pub(crate) async fn crash(self, seed: u64) -> Self {
        let disk = self.disk.crash(seed);
        let kv = self.kv.crash();
        Self::initialize(disk, kv).await
    }

    /// What is found after the power went and the map was lost.
    pub(crate) async fn crash_without_map(self, seed: u64) -> Self {
        let disk = self.disk.crash(seed);
        Self::initialize(disk, MemKv::with_crashes()).await
    }

    pub(crate) async fn initialize(disk: SimDrive, kv: MemKv) -> Self {
        let drive = open(&disk, &kv).await.unwrap();
        drive.ready().await.unwrap();
        Self { disk, kv, drive }
    }

    /// Maintenance until there is nothing left to do.
    pub(crate) async fn maintenance(&self) {
        maintenance(&self.drive).await.unwrap();
    }
}

pub(crate) async fn format(disk: &SimDrive, kv: &MemKv, settings: &Settings) -> Result<(), Error> {
    let io = Arc::new(disk.clone());
    let kv = Arc::new(kv.clone());
    let random = SeededRandom::new(5);
    Drive::format(io, kv, identity(), settings, &random).await
}

/// Opens and waits for the start to end.
pub(crate) async fn open(disk: &SimDrive, kv: &MemKv) -> Result<Arc<Drive>, Error> {
    let io = Arc::new(disk.clone());
    let kv = Arc::new(kv.clone());
    let drive = Drive::open(io, kv, expect(), settings()).await?;
    drive.ready().await?;
    Ok(drive)
}

pub(crate) async fn maintenance(drive: &Arc<Drive>) -> Result<(), Error> {
    // Far above what these drives can need: a round that never ends is a fault.
    for _ in 0..1000 {
        if !drive.maintenance_once().await?.is_unfinished {
            return Ok(());
        }
    }
    panic!("maintenance never ends");
}
