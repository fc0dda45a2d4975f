//! A real file system that is really full, with the drive and its map on it, and all sizes as they
//! are by default.

use crate::rig::{contents, expect, hashes, id, identity, place, put_bytes, trailer};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, DriveState, Error, FAMILIES, Purpose, Settings};
use lakeport_env::{AlignedBuf, SeededRandom};
use lakeport_kv::Kv;
use lakeport_kv_rocksdb::{RocksKv, RocksMemory, RocksOptions};
use lakeport_types::{ErrorClass, HasClass, ShardId};
use lakeport_uring::{Choice, open_drive_io};
use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use tempfile::TempDir;

/// Enough for RocksDB's logs beside eight segments and the reserve.
const SIZE: &str = "size=512m";
const SHARD: usize = 8 << 20;
const CELL: usize = 1 << 20;

/// A memory file system of its own; `None` where tests may not mount one.
struct Mounted(TempDir);

impl Mounted {
    fn new() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let mounted = Command::new("mount")
            .args(["-t", "tmpfs", "-o", SIZE, "lakeport-test"])
            .arg(dir.path())
            .output();
        let mounted = mounted.is_ok_and(|output| output.status.success());
        mounted.then_some(Self(dir))
    }

    fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let unmounted = Command::new("umount").arg(self.0.path()).status();
        assert!(unmounted.is_ok_and(|status| status.success()));
    }
}

async fn formatted(mount: &Path, choice: Choice) -> (Arc<Drive>, Arc<RocksKv>) {
    std::fs::create_dir(mount.join("data")).unwrap();
    let opened = open_drive_io(&mount.join("data"), choice).unwrap();
    let options =
        RocksOptions { memory: RocksMemory::new(8 << 20, 8 << 20), ..RocksOptions::default() };
    let kv = RocksKv::open(&mount.join("map"), &FAMILIES, options);
    let io = opened.io;
    let kv = Arc::new(kv.unwrap());
    let settings = Settings { maintenance_every: None, ..Settings::default() };
    let random = SeededRandom::new(7);
    Drive::format(io.clone(), kv.clone(), identity(), &settings, &random).await.unwrap();
    let drive = Drive::open(io, kv.clone(), expect(), settings).await.unwrap();
    drive.ready().await.unwrap();
    (drive, kv)
}

async fn wait_until(what: &str, condition: impl Fn() -> bool) {
    let poll = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), poll).await.expect(what);
}

async fn put(drive: &Arc<Drive>, shard: ShardId) -> Result<(), Error> {
    let bytes = contents(shard, SHARD);
    let all = hashes(shard, &bytes);
    let mut writer = drive.begin(shard, place(), Purpose::Client)?;
    for (n, cell) in bytes.chunks(CELL).enumerate() {
        let first = n * CELL / BLOCK;
        let hashes = all[first..first + CELL / BLOCK].to_vec();
        writer.append(AlignedBuf::from_slice(cell), hashes).await?;
    }
    writer.finish(trailer(shard, &bytes)).await
}

async fn maintenance(drive: &Arc<Drive>) {
    while drive.maintenance_once().await.unwrap().is_unfinished {}
}

/// Takes everything that is left, as another program on the same file system may.
fn fill_up(mount: &Path) -> std::path::PathBuf {
    let path = mount.join("of-somebody-else");
    let mut file = File::options().create(true).append(true).open(&path).unwrap();
    let piece = vec![1; 1 << 20];
    while file.write_all(&piece).is_ok() {}
    path
}

async fn full_and_back(mount: &Path, choice: Choice) {
    let (drive, map) = formatted(mount, choice).await;
    let mut n = 0;
    let refused = loop {
        match put(&drive, id(n)).await {
            Ok(()) => n += 1,
            Err(error) => break error,
        }
    };
    assert_eq!(refused, Error::OutOfSpace);
    assert!(n > 20, "{n} shards");
    assert_eq!(drive.state(), DriveState::Full);
    // Healing and deletes have space of their own, and so has the map.
    let healed = contents(id(1000), BLOCK);
    put_bytes(&drive, id(1000), &healed, Purpose::Heal).await.unwrap();
    for k in 0..n / 2 {
        drive.delete(&[id(k)]).await.unwrap();
    }
    maintenance(&drive).await;
    drive.maintenance_once().await.unwrap();
    assert_eq!(drive.state(), DriveState::Ok, "recovers by itself");
    put(&drive, id(2000)).await.unwrap();

    // Others take all there is: no way to write, and everything that is here is here.
    let filler = fill_up(mount);
    let refused = loop {
        let shard = id(3000);
        match put(&drive, shard).await {
            Ok(()) => drive.delete(&[shard]).await.unwrap_or_default(),
            Err(error) => break error,
        }
    };
    assert_eq!(refused.class(), ErrorClass::OutOfSpace, "{refused}");
    let _ = drive.maintenance_once().await;
    assert_eq!(drive.state(), DriveState::Full);
    // The map measures its free space once a second, independently of the drive.
    wait_until("the map is out of space", || {
        fill_up(mount);
        map.check_space().is_err()
    })
    .await;
    for k in (n / 2..n).chain([1000, 2000]) {
        drive.verify(id(k)).await.unwrap();
    }
    std::fs::remove_file(filler).unwrap();
    wait_until("the map has space again", || map.check_space().is_ok()).await;
    maintenance(&drive).await;
    drive.maintenance_once().await.unwrap();
    assert_eq!(drive.state(), DriveState::Ok);
    put(&drive, id(4000)).await.unwrap();
    for k in (n / 2..n).chain([1000, 2000, 4000]) {
        drive.verify(id(k)).await.unwrap();
    }
}

#[test]
fn a_full_file_system() {
    for choice in [Choice::Uring, Choice::Threads] {
        let mounted = Mounted::new()
            .expect("needs permission to mount; `make unit` skips this test without it");
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(2)
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(full_and_back(mounted.path(), choice));
        drop(runtime);
    }
}
