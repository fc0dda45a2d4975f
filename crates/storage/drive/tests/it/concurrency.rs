//! Many tasks at once, with completions in any order.

use crate::rig::{CAPACITY, Rig, assert_gone, assert_here, id, place, put, settings};
use lakeport_checksum::BLOCK;
use lakeport_drive::{MAX_BYTES_IN_FLIGHT, Purpose, Settings};
use lakeport_env::AlignedBuf;
use lakeport_env::sim::SimDrive;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[tokio::test]
async fn writers_share_syncs() {
    let rig = Rig::new().await;
    put(&rig.drive, id(0), 100).await.unwrap();
    rig.disk.shuffle(1, 20);
    let before = rig.disk.syncs();
    let mut puts = tokio::task::JoinSet::new();
    for n in 1..=30 {
        let drive = rig.drive.clone();
        puts.spawn(async move { put(&drive, id(n), 1000).await });
    }
    for result in puts.join_all().await {
        result.unwrap();
    }
    let syncs = rig.disk.syncs() - before;
    assert!(syncs <= 15, "{syncs} syncs for 30 shards");
    let rig = rig.crash(0).await;
    for n in 0..=30 {
        assert_here(&rig.drive, id(n), 1000.min(if n == 0 { 100 } else { 1000 })).await;
    }
}

#[tokio::test]
async fn everything_at_once() {
    for seed in 0..10 {
        let rig = Rig::new().await;
        rig.disk.shuffle(seed, 10);
        let mut work = tokio::task::JoinSet::new();
        for task in 0..16_u64 {
            let drive = rig.drive.clone();
            work.spawn(async move {
                for n in 0..12 {
                    let shard = id(task * 100 + n);
                    let len = [100, 5000, BLOCK, 2 * BLOCK + 1][(n % 4) as usize];
                    put(&drive, shard, len).await.unwrap();
                    assert_here(&drive, shard, len).await;
                    if n % 3 != 0 {
                        drive.delete(&[shard]).await.unwrap();
                        assert_gone(&drive, shard).await;
                    }
                    if n % 4 == task % 4 {
                        drive.maintenance_once().await.unwrap();
                    }
                }
            });
        }
        work.join_all().await;
        let rig = rig.crash(seed).await;
        for task in 0..16 {
            for n in 0..12 {
                let shard = id(task * 100 + n);
                let len = [100, 5000, BLOCK, 2 * BLOCK + 1][(n % 4) as usize];
                match n % 3 {
                    0 => assert_here(&rig.drive, shard, len).await,
                    _ => assert_gone(&rig.drive, shard).await,
                }
            }
        }
    }
}

/// Appends wait when the device does not keep up: the bytes on their way are bounded.
#[tokio::test]
async fn appends_wait_for_the_device() {
    const LARGE: usize = 1 << 20;
    let disk = SimDrive::new(2 << 30);
    let settings = Settings { segment_bytes: Some(64 << 20), ..settings() };
    let rig = Rig::on(disk, settings).await;
    put(&rig.drive, id(0), 10).await.unwrap();
    // So slow that nothing completes while the writers get ahead.
    rig.disk.shuffle(3, 1_000_000);
    let accepted = Arc::new(AtomicUsize::new(0));
    let mut writers = tokio::task::JoinSet::new();
    for n in 1..=8 {
        let drive = rig.drive.clone();
        let accepted = accepted.clone();
        writers.spawn(async move {
            let mut writer = drive.begin(id(n), place(), Purpose::Client).unwrap();
            for _ in 0..32 {
                let data = AlignedBuf::zeroed(LARGE);
                if writer.append(data, vec![[0; 32]; 16]).await.is_err() {
                    return;
                }
                accepted.fetch_add(LARGE, Ordering::Relaxed);
            }
        });
    }
    for _ in 0..2000 {
        tokio::task::yield_now().await;
    }
    let taken = accepted.load(Ordering::Relaxed);
    assert!(taken <= MAX_BYTES_IN_FLIGHT, "{taken}");
    assert!(taken >= MAX_BYTES_IN_FLIGHT / 2, "{taken}");
    rig.disk.cut_power();
    writers.abort_all();
}

/// Two healers write the same shard at once. Both are told success, one of them is kept.
#[tokio::test]
async fn the_same_shard_twice_at_once() {
    for seed in 0..10 {
        let rig = Rig::on(SimDrive::new(CAPACITY), settings()).await;
        rig.disk.shuffle(seed, 10);
        let mut puts = tokio::task::JoinSet::new();
        for _ in 0..3 {
            let drive = rig.drive.clone();
            puts.spawn(async move { put(&drive, id(1), 2 * BLOCK).await });
        }
        for result in puts.join_all().await {
            result.unwrap();
        }
        assert_here(&rig.drive, id(1), 2 * BLOCK).await;
        let space = rig.drive.space();
        assert!(space.live_bytes < 3 * BLOCK as u64, "{space:?}");
        rig.drive.delete(&[id(1)]).await.unwrap();
        let rig = rig.crash_without_map(seed).await;
        assert_gone(&rig.drive, id(1)).await;
    }
}
