//! Who a drive is, and what is never formatted.

use crate::rig::{CAPACITY, Rig, assert_here, expect, format, id, identity, open, put, settings};
use lakeport_drive::{Drive, Error, Expect};
use lakeport_env::DriveIo;
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use lakeport_types::{ClusterId, DriveId};
use std::sync::Arc;
use uuid::Uuid;

#[tokio::test]
async fn an_empty_drive_is_unformatted() {
    let disk = SimDrive::new(CAPACITY);
    let kv = MemKv::new();
    assert_eq!(open(&disk, &kv).await.err(), Some(Error::Unformatted));
    assert!(disk.files().is_empty(), "looking changes nothing");
}

#[tokio::test]
async fn formatted_once() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let again = format(&rig.disk, &rig.kv, &settings()).await;
    let already = Error::AlreadyFormatted { cluster: identity().cluster, drive: identity().drive };
    assert_eq!(again, Err(already));
    assert_here(&rig.drive, id(1), 100).await;
}

#[tokio::test]
async fn a_foreign_drive_is_refused() {
    let rig = Rig::new().await;
    let foreign = Error::Foreign { cluster: identity().cluster, drive: identity().drive };
    let others = [
        Expect { cluster: ClusterId(Uuid::from_u128(99)), drive: None },
        Expect { drive: Some(DriveId(Uuid::from_u128(99))), ..expect() },
    ];
    let before = rig.disk.ops();
    for other in others {
        let io = Arc::new(rig.disk.clone());
        let kv = Arc::new(MemKv::new());
        let result = Drive::open(io, kv, other, settings()).await;
        assert_eq!(result.err(), Some(foreign.clone()));
    }
    assert_eq!(rig.disk.ops(), before, "looking changes nothing");
}

/// One copy of the superblock is enough, and the other is repaired.
#[tokio::test]
async fn either_copy_serves() {
    for lost in 0..2 {
        let rig = Rig::new().await;
        put(&rig.drive, id(1), 100).await.unwrap();
        rig.disk.flip(&format!("superblock.{lost}"), 50, 4);
        let rig = rig.crash(0).await;
        assert_here(&rig.drive, id(1), 100).await;
        rig.disk.flip(&format!("superblock.{}", 1 - lost), 50, 4);
        let rig = rig.crash(0).await;
        assert_here(&rig.drive, id(1), 100).await;
        rig.disk.remove(&format!("superblock.{lost}")).await.unwrap();
        let rig = rig.crash(0).await;
        assert_here(&rig.drive, id(1), 100).await;
        rig.disk.remove(&format!("superblock.{}", 1 - lost)).await.unwrap();
        let rig = rig.crash(0).await;
        assert_here(&rig.drive, id(1), 100).await;
    }
}

/// Both copies lost with data on the drive: neither opened nor formatted, and nothing is touched.
#[tokio::test]
async fn a_lost_superblock_is_not_an_empty_drive() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let disk = rig.disk.crash(0);
    for copy in 0..2 {
        disk.flip(&format!("superblock.{copy}"), 4096 + 1, 1);
    }
    let kv = MemKv::new();
    let lost = Error::SuperblockLost { n_segments: 1 };
    let before = disk.ops();
    assert_eq!(open(&disk, &kv).await.err(), Some(lost.clone()));
    assert_eq!(format(&disk, &kv, &settings()).await, Err(lost));
    assert_eq!(disk.ops(), before);
}

/// A drive that can't be read is not an empty one either.
#[tokio::test]
async fn an_unreadable_superblock_is_not_an_empty_drive() {
    let rig = Rig::new().await;
    let disk = rig.disk.crash(0);
    for copy in 0..2 {
        disk.fail_reads_of(&format!("superblock.{copy}"), 0..1);
    }
    let kv = MemKv::new();
    let error = open(&disk, &kv).await.err();
    assert!(matches!(error, Some(Error::Io { .. })), "{error:?}");
    let error = format(&disk, &kv, &settings()).await;
    assert!(matches!(error, Err(Error::Io { .. })), "{error:?}");
    // One copy that can be read is enough.
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let disk = rig.disk.crash(0);
    disk.fail_reads_of("superblock.0", 0..1);
    let drive = open(&disk, &kv).await.unwrap();
    assert_here(&drive, id(1), 100).await;
}

#[tokio::test]
async fn a_later_version_is_refused() {
    let rig = Rig::new().await;
    let disk = rig.disk.crash(0);
    for copy in 0..2 {
        disk.poke(&format!("superblock.{copy}"), 8, &2_u32.to_le_bytes());
    }
    let unknown = Error::UnknownVersion { found: 2 };
    let kv = MemKv::new();
    assert_eq!(open(&disk, &kv).await.err(), Some(unknown.clone()));
    assert_eq!(format(&disk, &kv, &settings()).await, Err(unknown));
}

/// A drive moves to another slot or node as it is: nothing but its files counts.
#[tokio::test]
async fn any_drive_of_the_cluster_will_do_when_none_is_named() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    let disk = rig.disk.crash(0);
    let any = Expect { drive: None, ..expect() };
    let io = Arc::new(disk);
    let kv = Arc::new(MemKv::new());
    let drive = Drive::open(io, kv, any, settings()).await.unwrap();
    drive.ready().await.unwrap();
    assert_eq!(drive.identity(), identity());
    assert_here(&drive, id(1), 100).await;
}
