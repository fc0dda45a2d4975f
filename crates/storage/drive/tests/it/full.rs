//! A full drive refuses clients, and is not dead.

use crate::rig::{CAPACITY, Rig, assert_gone, assert_here, contents, id, put, put_bytes, settings};
use lakeport_checksum::BLOCK;
use lakeport_drive::{DriveState, Error, Purpose, Settings};
use lakeport_env::DriveIo;
use lakeport_env::sim::SimDrive;

/// Writes shards until the drive refuses; returns how many went in.
async fn fill(rig: &Rig) -> u64 {
    for n in 0.. {
        match put(&rig.drive, id(n), BLOCK).await {
            Ok(()) => {}
            Err(Error::OutOfSpace) => return n,
            Err(error) => panic!("{error}"),
        }
    }
    unreachable!()
}

async fn fill_and_empty(rig: Rig) {
    let n = fill(&rig).await;
    assert!(n > 50, "{n}");
    assert_eq!(rig.drive.state(), DriveState::Full);
    assert_eq!(rig.drive.space().free_bytes, 0);
    for k in 0..n {
        assert_here(&rig.drive, id(k), BLOCK).await;
    }
    // Healing has space of its own, if not without end.
    let mut healed = 0;
    loop {
        let shard = id(10_000 + healed);
        match put_bytes(&rig.drive, shard, &contents(shard, BLOCK), Purpose::Heal).await {
            Ok(()) => healed += 1,
            Err(Error::OutOfSpace) => break,
            Err(error) => panic!("{error}"),
        }
    }
    assert!(healed > 0);
    // Deletes always work, one by one and while nothing is reclaimed.
    for k in 0..n {
        rig.drive.delete(&[id(k)]).await.unwrap();
    }
    assert_eq!(rig.drive.state(), DriveState::Full);
    rig.maintenance().await;
    rig.drive.maintenance_once().await.unwrap();
    assert_eq!(rig.drive.state(), DriveState::Ok, "recovers by itself");
    for k in 0..n / 2 {
        put(&rig.drive, id(20_000 + k), BLOCK).await.unwrap();
    }
    let rig = rig.crash_without_map(0).await;
    for k in 0..n {
        assert_gone(&rig.drive, id(k)).await;
    }
    for k in 0..healed {
        assert_here(&rig.drive, id(10_000 + k), BLOCK).await;
    }
    for k in 0..n / 2 {
        assert_here(&rig.drive, id(20_000 + k), BLOCK).await;
    }
}

#[tokio::test]
async fn full_is_not_dead() {
    fill_and_empty(Rig::new().await).await;
}

#[tokio::test]
async fn full_is_not_dead_without_punch() {
    let disk = SimDrive::new(CAPACITY);
    disk.forbid_punch();
    fill_and_empty(Rig::on(disk, settings()).await).await;
}

/// A little dies in every segment of a full drive: none can be released whole.
#[tokio::test]
async fn scattered_deletes_make_room() {
    for punch in [true, false] {
        let disk = SimDrive::new(CAPACITY);
        if !punch {
            disk.forbid_punch();
        }
        let rig = Rig::on(disk, settings()).await;
        let n = fill(&rig).await;
        for k in (0..n).filter(|k| k % 3 != 0) {
            rig.drive.delete(&[id(k)]).await.unwrap();
        }
        rig.maintenance().await;
        rig.drive.maintenance_once().await.unwrap();
        assert_eq!(rig.drive.state(), DriveState::Ok, "punch: {punch}");
        for k in (0..n).filter(|k| k % 3 == 0) {
            assert_here(&rig.drive, id(k), BLOCK).await;
        }
        let mut refused = 0;
        for k in 0..n / 3 {
            while put(&rig.drive, id(20_000 + k), BLOCK).await.is_err() {
                // As it would run beside.
                refused += 1;
                assert!(refused < 20);
                rig.maintenance().await;
            }
        }
    }
}

/// The file system fills up by other hands: no segment can be made, what is here works.
#[tokio::test]
async fn space_taken_by_others() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let free = rig.disk.space().await.unwrap().free;
    rig.disk.set_capacity(CAPACITY - free);
    rig.maintenance().await;
    assert_eq!(rig.drive.state(), DriveState::Full);
    assert_eq!(put(&rig.drive, id(2), 100).await, Err(Error::OutOfSpace));
    assert_here(&rig.drive, id(1), 100).await;
    rig.drive.delete(&[id(1)]).await.unwrap();
    assert_gone(&rig.drive, id(1)).await;
    rig.disk.set_capacity(CAPACITY);
    rig.maintenance().await;
    assert_eq!(rig.drive.state(), DriveState::Ok);
    put(&rig.drive, id(2), 100).await.unwrap();
}

/// An upload that runs out of space half way leaves nothing behind.
#[tokio::test]
async fn a_shard_larger_than_the_drive() {
    let rig = Rig::new().await;
    let len = 2 * usize::try_from(CAPACITY).unwrap();
    assert_eq!(put(&rig.drive, id(1), len).await, Err(Error::OutOfSpace));
    rig.maintenance().await;
    rig.drive.maintenance_once().await.unwrap();
    assert_eq!(rig.drive.state(), DriveState::Ok);
    assert_eq!(rig.drive.space().live_bytes, 0);
    put(&rig.drive, id(2), BLOCK).await.unwrap();
}

#[tokio::test]
async fn a_drive_too_small_is_refused() {
    let disk = SimDrive::new(CAPACITY / 8);
    let kv = lakeport_kv::MemKv::new();
    let result = crate::rig::format(&disk, &kv, &settings()).await;
    assert!(matches!(result, Err(Error::BadSettings { .. })), "{result:?}");
    let odd = Settings { segment_bytes: Some(100_000), ..settings() };
    let disk = SimDrive::new(CAPACITY);
    let result = crate::rig::format(&disk, &kv, &odd).await;
    assert!(matches!(result, Err(Error::BadSettings { .. })), "{result:?}");
    assert!(disk.files().is_empty());
}
