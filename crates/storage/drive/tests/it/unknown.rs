//! What can't be known, and what failed, is never told as absent.

use crate::rig::{
    CAPACITY, Rig, assert_gone, assert_here, contents, expect, get, id, place, put, put_bytes,
    settings,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Drive, DriveState, Error, Purpose};
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use lakeport_types::HasClass;
use std::sync::Arc;

#[tokio::test]
async fn unknown_while_starting() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let disk = rig.disk.crash(0);
    let io = Arc::new(disk);
    let kv = Arc::new(MemKv::new());
    let drive = Drive::open(io, kv, expect(), settings()).await.unwrap();
    assert_eq!(drive.state(), DriveState::Starting);
    let is_unknown = |answer: Option<Answer>| matches!(answer, Some(Answer::Unknown { .. }));
    assert!(is_unknown(drive.stat(id(1)).await.err()));
    assert!(is_unknown(drive.read(id(1), 0, 1).await.err()));
    assert!(is_unknown(drive.read(id(2), 0, 1).await.err()));
    assert!(is_unknown(drive.trailer(id(1)).await.err()));
    assert!(is_unknown(drive.verify(id(1)).await.err()));
    let group = place().placement_group;
    assert!(is_unknown(drive.shards_of(group, None, 1).await.err()));
    let refused = drive.begin(id(3), place(), Purpose::Heal).err();
    assert_eq!(refused, Some(Error::NotReady));
    assert_eq!(drive.delete(&[id(1)]).await, Err(Error::NotReady));
    drive.ready().await.unwrap();
    assert_eq!(drive.state(), DriveState::Ok);
    assert_here(&drive, id(1), 100).await;
}

/// The store of the map fails: nothing is absent for that.
#[tokio::test]
async fn unknown_without_the_map() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    rig.kv.fail();
    let is_unknown = |answer: Option<Answer>| matches!(answer, Some(Answer::Unknown { .. }));
    assert!(is_unknown(rig.drive.stat(id(1)).await.err()));
    assert!(is_unknown(rig.drive.read(id(1), 0, 1).await.err()));
    assert!(is_unknown(rig.drive.read(id(2), 0, 1).await.err()));
    assert!(put(&rig.drive, id(2), 10).await.is_err());
    assert!(matches!(rig.drive.state(), DriveState::Failed { .. }));
    assert!(rig.drive.delete(&[id(1)]).await.is_err());
}

/// A sync fails: nobody who waited for it is told success, then or later.
#[tokio::test]
async fn a_failed_sync_is_final() {
    for nth in 0..8 {
        let rig = Rig::new().await;
        put(&rig.drive, id(1), 100).await.unwrap();
        rig.disk.fail_sync(rig.disk.syncs() + nth);
        let mut acknowledged = vec![1];
        for n in 2..30 {
            let put = put(&rig.drive, id(n), BLOCK).await;
            match put {
                Ok(()) => acknowledged.push(n),
                Err(error) => assert!(!error.class().as_str().is_empty()),
            }
        }
        let DriveState::Failed { reason } = rig.drive.state() else {
            panic!("sync {nth} failed and the drive goes on");
        };
        assert!(reason.contains("sync"), "{reason}");
        let refused = rig.drive.begin(id(99), place(), Purpose::Client).err();
        assert!(matches!(refused, Some(Error::Failed { .. })));
        assert!(rig.drive.delete(&[id(1)]).await.is_err());
        assert!(rig.drive.set_epoch(place().placement_group, 9).await.is_err());
        // What is finished can be read on.
        for n in &acknowledged {
            let len = if *n == 1 { 100 } else { BLOCK };
            assert_here(&rig.drive, id(*n), len).await;
        }
        for seed in 0..6 {
            let disk = rig.disk.crash(seed);
            let found = Rig::initialize(disk, MemKv::with_crashes()).await;
            for n in &acknowledged {
                let len = if *n == 1 { 100 } else { BLOCK };
                assert_here(&found.drive, id(*n), len).await;
            }
        }
    }
}

/// A write fails: its shard is not acknowledged, the others go on.
#[tokio::test]
async fn a_failed_write_fails_its_shard() {
    for nth in 0..12 {
        let rig = Rig::new().await;
        put(&rig.drive, id(1), 100).await.unwrap();
        let first = rig.disk.ops();
        rig.disk.fail_op(first + nth);
        let mut lost = Vec::new();
        let mut kept = vec![1];
        for n in 2..8 {
            match put(&rig.drive, id(n), 3 * BLOCK / 2).await {
                Ok(()) => kept.push(n),
                Err(_) => lost.push(n),
            }
        }
        assert!(lost.len() <= 1 || matches!(rig.drive.state(), DriveState::Failed { .. }));
        let check = async |drive: &Drive| {
            for n in &kept {
                let len = if *n == 1 { 100 } else { 3 * BLOCK / 2 };
                assert_here(drive, id(*n), len).await;
            }
            for n in &lost {
                match get(drive, id(*n)).await {
                    Ok(bytes) => assert!(bytes == contents(id(*n), 3 * BLOCK / 2)),
                    Err(answer) => assert!(answer.is_gone(), "{answer}"),
                }
            }
        };
        check(&rig.drive).await;
        for seed in 0..4 {
            let disk = rig.disk.crash(seed);
            let found = Rig::initialize(disk, MemKv::with_crashes()).await;
            check(&found.drive).await;
        }
    }
}

/// A bad sector fails the reads that need it, and is told as failed.
#[tokio::test]
async fn a_bad_sector_is_a_failure() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 3 * BLOCK).await.unwrap();
    put(&rig.drive, id(2), 100).await.unwrap();
    let segment = "segment.00000000";
    let middle_block = (4096 + 4096 + BLOCK + 4096) as u64;
    rig.disk.fail_reads_of(segment, middle_block..middle_block + 1);
    let is_failed = |answer: Option<Answer>| matches!(answer, Some(Answer::Failed { .. }));
    assert!(rig.drive.read(id(1), 0, 1).await.is_ok());
    assert!(is_failed(rig.drive.read(id(1), 1, 1).await.err()));
    assert!(is_failed(rig.drive.read(id(1), 0, 3).await.err()));
    assert!(is_failed(rig.drive.verify(id(1)).await.err()));
    assert_here(&rig.drive, id(2), 100).await;
    assert_eq!(rig.drive.state(), DriveState::Ok);
    // Healed by writing it again.
    let bytes = contents(id(1), 3 * BLOCK);
    put_bytes(&rig.drive, id(1), &bytes, Purpose::Heal).await.unwrap();
    assert_here(&rig.drive, id(1), 3 * BLOCK).await;
}

/// A drive whose cache lies loses what it acknowledged. It must say so, never serve other bytes.
#[tokio::test]
async fn a_lying_cache_is_detected() {
    for seed in 0..12 {
        let rig = Rig::new().await;
        put(&rig.drive, id(1), BLOCK).await.unwrap();
        rig.disk.lie_about_sync(true);
        for n in 2..12 {
            put(&rig.drive, id(n), BLOCK).await.unwrap();
        }
        rig.drive.checkpoint().await.unwrap();
        let disk = rig.disk.crash(seed);
        // The map says that they are there.
        let kv = rig.kv.crash();
        let drive = crate::rig::open(&disk, &kv).await.unwrap();
        assert_here(&drive, id(1), BLOCK).await;
        for n in 2..12 {
            if let Ok(()) = drive.verify(id(n)).await {
                assert_here(&drive, id(n), BLOCK).await;
            }
        }
    }
}

#[tokio::test]
async fn closed_is_closed() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    rig.drive.delete(&[id(2)]).await.unwrap();
    rig.drive.close().await.unwrap();
    assert_eq!(rig.drive.state(), DriveState::Closed);
    assert_eq!(put(&rig.drive, id(3), 1).await, Err(Error::Closed));
    assert_eq!(rig.drive.delete(&[id(1)]).await, Err(Error::Closed));
    assert!(matches!(rig.drive.stat(id(1)).await, Err(Answer::Unknown { .. })));
    let rig = rig.crash(0).await;
    assert_here(&rig.drive, id(1), 100).await;
    assert_gone(&rig.drive, id(2)).await;
}

#[tokio::test]
async fn writers_are_limited() {
    let rig = Rig::on(SimDrive::new(CAPACITY), settings()).await;
    let mut writers = Vec::new();
    for n in 0..lakeport_drive::MAX_WRITERS as u64 {
        writers.push(rig.drive.begin(id(n), place(), Purpose::Client).unwrap());
    }
    let refused = rig.drive.begin(id(99_999), place(), Purpose::Client).err();
    assert!(matches!(refused, Some(Error::TooManyWriters { .. })));
    writers.pop();
    rig.drive.begin(id(99_999), place(), Purpose::Client).unwrap();
}
