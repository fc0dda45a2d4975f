//! A drive remembers that it may have lost shards, and only then.

use crate::rig::{Rig, id, put};
use lakeport_env::DriveIo;

async fn filled() -> Rig {
    let rig = Rig::new().await;
    for n in 0..10 {
        put(&rig.drive, id(n), 60_000).await.unwrap();
    }
    rig
}

#[tokio::test]
async fn a_power_cut_marks_nothing() {
    for seed in 0..10 {
        let rig = filled().await.crash(seed).await;
        assert_eq!(rig.drive.unchecked(), None, "seed {seed}");
    }
}

#[tokio::test]
async fn a_lost_segment_marks_the_drive_until_it_is_checked() {
    let rig = filled().await;
    rig.drive.close().await.unwrap();
    rig.disk.remove("segment.00000000").await.unwrap();
    let rig = Rig::initialize(rig.disk, rig.kv).await;
    assert!(rig.drive.unchecked().is_some());

    // The rebuilt map matches the files, so only the mark is left to tell.
    let rig = rig.crash(1).await;
    let first = rig.drive.unchecked().unwrap();
    rig.drive.mark_unchecked().await.unwrap();
    rig.drive.mark_checked(first).await.unwrap();
    let second = rig.drive.unchecked().expect("marked during the check");
    rig.drive.mark_checked(second).await.unwrap();
    assert_eq!(rig.crash(2).await.drive.unchecked(), None);
}
