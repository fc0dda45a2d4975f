//! Something fails half way, the drive goes on, and later all that is left is the extents. What was
//! deleted must not come back.

use crate::refusing_kv::RefusingKv;
use crate::rig::{
    CAPACITY, Rig, assert_gone, assert_here, expect, format, id, open, put, settings,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, DriveState, Error};
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use std::sync::Arc;

/// Every operation of an maintenance fails once, or two in a row do: those that write, flush, punch and
/// remove. Found by the model: a segment was being released and its file could not be removed, so
/// it stayed with all its extents; but the map had already forgotten that they lay there, the
/// tombstones were no longer kept for them, and a map made again found deleted shards alive.
#[tokio::test]
async fn an_maintenance_that_fails_brings_nothing_back() {
    for punch in [true, false] {
        for failures in 1..3 {
            for nth in 0.. {
                if !fail_maintenance(punch, nth, failures).await {
                    assert!(nth >= 3, "maintenance did nothing");
                    break;
                }
            }
        }
    }
}

/// Whether there was an operation to fail.
async fn fail_maintenance(punch: bool, nth: u64, failures: u64) -> bool {
    let disk = SimDrive::new(CAPACITY);
    if !punch {
        disk.forbid_punch();
    }
    let rig = Rig::on(disk, settings()).await;
    for n in 0..7 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
    }
    let deleted = [0, 1, 2, 4].map(id);
    rig.drive.delete(&deleted).await.unwrap();
    let first = rig.disk.ops() + nth;
    for op in first..first + failures {
        rig.disk.fail_op(op);
    }
    settle(&rig.drive).await;
    let goes_on = !matches!(rig.drive.state(), DriveState::Failed { .. });
    if goes_on && rig.disk.ops() < first + failures {
        return false;
    }
    // Then the segment with the tombstones dies.
    if goes_on {
        for n in 7..10 {
            put(&rig.drive, id(n), BLOCK).await.unwrap();
        }
        rig.drive.delete(&[id(5), id(6)]).await.unwrap();
        settle(&rig.drive).await;
    }
    let rig = rig.crash_without_map(nth).await;
    for shard in deleted {
        assert_gone(&rig.drive, shard).await;
    }
    assert_here(&rig.drive, id(3), BLOCK).await;
    if goes_on {
        assert_gone(&rig.drive, id(5)).await;
        assert_here(&rig.drive, id(9), BLOCK).await;
    }
    true
}

/// Maintenance until it has nothing to do, whatever fails in between.
async fn settle(drive: &Arc<Drive>) {
    for _ in 0..200 {
        match drive.maintenance_once().await {
            Ok(round) if !round.is_unfinished => return,
            Err(Error::Failed { .. }) => return,
            _ => {}
        }
    }
    panic!("maintenance never ends");
}

/// A release that failed is taken up again: the space comes back without a restart.
#[tokio::test]
async fn a_failed_release_is_taken_up_again() {
    for nth in 0..6 {
        let rig = Rig::new().await;
        for n in 0..7 {
            put(&rig.drive, id(n), BLOCK).await.unwrap();
        }
        let all: Vec<_> = (0..7).map(id).collect();
        rig.drive.delete(&all).await.unwrap();
        rig.disk.fail_op(rig.disk.ops() + nth);
        rig.disk.fail_op(rig.disk.ops() + nth + 1);
        settle(&rig.drive).await;
        if matches!(rig.drive.state(), DriveState::Failed { .. }) {
            continue;
        }
        rig.maintenance().await;
        let files = rig.disk.files();
        let segments = files.iter().filter(|(n, _)| n.starts_with("segment."));
        // The active one, and two kept ready.
        assert!(segments.count() <= 3, "after {nth}: {files:?}");
    }
}

/// A shard is complete on the drive, the map refuses it, and it is deleted then. The tombstone lies
/// before a mark, so a start does not look at it again, and no row of the map names the shard yet:
/// the shard came back to boot, as the map of the next start knew it as being written.
#[tokio::test]
async fn a_delete_counts_for_a_shard_that_the_map_did_not_take() {
    for maintenance_before_crash in [false, true] {
        for map_is_lost in [false, true] {
            let disk = SimDrive::new(CAPACITY);
            let mem = MemKv::with_crashes();
            format(&disk, &mem, &settings()).await.unwrap();
            let kv = RefusingKv::new(mem.clone());
            let io = Arc::new(disk.clone());
            let map = Arc::new(kv.clone());
            let drive = Drive::open(io, map, expect(), settings()).await.unwrap();
            drive.ready().await.unwrap();
            put(&drive, id(1), 100).await.unwrap();
            kv.refuse_after(0);
            let refused = put(&drive, id(2), 100).await;
            assert!(matches!(refused, Err(Error::Map(_))), "{refused:?}");
            drive.delete(&[id(2)]).await.unwrap();
            assert_gone(&drive, id(2)).await;
            if maintenance_before_crash {
                drive.maintenance_once().await.unwrap();
            }
            drive.checkpoint().await.unwrap();
            let found = if map_is_lost { MemKv::with_crashes() } else { mem.crash() };
            let drive = open(&disk.crash(0), &found).await.unwrap();
            assert_gone(&drive, id(2)).await;
            assert_here(&drive, id(1), 100).await;
        }
    }
}

/// A tombstone that the map refused kept its segment from being sealed, and a close waited for that
/// for ever. Found by the model with a map that refuses.
#[tokio::test]
async fn a_close_ends_with_a_map_that_refuses() {
    for refuse_again in [false, true] {
        let disk = SimDrive::new(CAPACITY);
        let mem = MemKv::with_crashes();
        format(&disk, &mem, &settings()).await.unwrap();
        let kv = RefusingKv::new(mem.clone());
        let io = Arc::new(disk.clone());
        let map = Arc::new(kv.clone());
        let drive = Drive::open(io, map, expect(), settings()).await.unwrap();
        drive.ready().await.unwrap();
        for n in 0..3 {
            put(&drive, id(n), 100).await.unwrap();
        }
        kv.refuse_after(0);
        assert!(drive.delete(&[id(1)]).await.is_err());
        // Enough to fill the segment: sealing it begins, and waits.
        for n in 3..7 {
            put(&drive, id(n), BLOCK).await.unwrap();
        }
        if refuse_again {
            kv.refuse_after(0);
        }
        let closing = tokio::time::timeout(std::time::Duration::from_secs(60), drive.close());
        let closed = closing.await.expect("a close that never ends");
        assert_eq!(closed.is_err(), refuse_again, "{closed:?}");
        let drive = open(&disk.crash(0), &mem.crash()).await.unwrap();
        assert_gone(&drive, id(1)).await;
        assert_here(&drive, id(0), 100).await;
        assert_here(&drive, id(6), BLOCK).await;
    }
}

/// A map without space takes nothing, and the drive asks before it writes: what it could not enter
/// would wait in memory for ever.
#[tokio::test]
async fn without_space_for_the_map_nothing_is_begun() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let disk = rig.disk.crash(0);
    let kv = FullKv(rig.kv.crash());
    let io = Arc::new(disk.clone());
    let kv = Arc::new(kv);
    let drive = Drive::open(io, kv, expect(), settings()).await.unwrap();
    drive.ready().await.unwrap();
    let before = disk.ops();
    let is_full = |result| matches!(result, Err(Error::Map(lakeport_kv::Error::OutOfSpace { .. })));
    assert!(is_full(put(&drive, id(2), 100).await));
    assert!(is_full(drive.delete(&[id(1)]).await));
    assert_eq!(disk.ops(), before);
    assert_eq!(drive.state(), DriveState::Ok);
    assert_here(&drive, id(1), 100).await;
}

/// A store whose file system is as good as full.
struct FullKv(MemKv);

impl lakeport_kv::Kv for FullKv {
    fn rows(&self, family: lakeport_kv::Family) -> Arc<dyn lakeport_kv::Rows> {
        self.0.rows(family)
    }

    fn snapshot(
        &self,
        family: lakeport_kv::Family,
    ) -> Result<Arc<dyn lakeport_kv::Rows>, lakeport_kv::Error> {
        self.0.snapshot(family)
    }

    fn write(
        &self,
        batch: lakeport_kv::WriteBatch,
        durability: lakeport_kv::Durability,
    ) -> Result<(), lakeport_kv::Error> {
        self.0.write(batch, durability)
    }

    fn flush(&self) -> Result<(), lakeport_kv::Error> {
        self.0.flush()
    }

    fn check_space(&self) -> Result<(), lakeport_kv::Error> {
        Err(lakeport_kv::Error::OutOfSpace { store: "test".into(), free_bytes: 0, floor_bytes: 1 })
    }
}

/// Chaos found it: a disk that was full when it was mounted again had space a moment later, and was of no use until the next restart.
#[tokio::test]
async fn a_start_without_space_may_be_tried_again() {
    let rig = Rig::new().await;
    for n in 1..=5 {
        put(&rig.drive, id(n), 100_000).await.unwrap();
    }
    let mut lacked = 0;
    for writes in 0..20 {
        let kv = RefusingKv::new(rig.kv.crash());
        kv.refuse_after(writes);
        let io = Arc::new(rig.disk.crash(0));
        // Some of them are refused before there is a drive.
        let Ok(drive) = Drive::open(io, Arc::new(kv), expect(), settings()).await else {
            continue;
        };
        let started = drive.ready().await;
        assert_eq!(drive.should_reopen(), started.is_err(), "{started:?}");
        lacked += u32::from(started.is_err());
    }
    assert!(lacked > 0, "a start writes something");
}
