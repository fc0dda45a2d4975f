//! Small shards whose last, partial page is stored in their header page.

use crate::rig::{PACKED, Rig, assert_gone, assert_here, contents, id, put};
use lakeport_checksum::{BLOCK, verify_blocks};
use lakeport_drive::{Answer, small_shard_footprint};

const PAGE: usize = 4096;
/// Beside the trailer of the rig's shards, which has four roots.
const ROOM: usize = 3880 - (16 + 4 * 32);

#[tokio::test]
async fn every_length_reads_back_and_takes_what_is_predicted() {
    let edges = [1, ROOM, ROOM + 1, PAGE - 1, PAGE];
    let lengths = [0, PAGE, BLOCK - PAGE].map(|pages| edges.map(|edge| pages + edge));
    let shards = || (PACKED.start..).map(id).zip(lengths.concat());
    let rig = Rig::new().await;
    for (shard, len) in shards() {
        let before = rig.drive.space().live_bytes;
        put(&rig.drive, shard, len).await.unwrap();
        let taken = (rig.drive.space().live_bytes - before) as usize;
        let is_packed = (1..=ROOM).contains(&(len % PAGE));
        let pages = len.div_ceil(PAGE) + usize::from(!is_packed);
        assert_eq!(taken, pages * PAGE, "{len}");
        assert_eq!(taken, small_shard_footprint(len, 4, 0), "{len}");
        assert_here(&rig.drive, shard, len).await;
    }
    let rig = rig.crash_without_map(0).await;
    for (shard, len) in shards() {
        assert_here(&rig.drive, shard, len).await;
    }
}

#[tokio::test]
async fn nothing_is_packed_unless_allowed() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 100).await.unwrap();
    assert_eq!(rig.drive.space().live_bytes, 2 * PAGE as u64);
}

#[tokio::test]
async fn compaction_copies_them_and_keeps_them_packed() {
    let rig = Rig::new().await;
    let shards: Vec<_> = PACKED.take(70).map(id).collect();
    for shard in &shards {
        put(&rig.drive, *shard, 6_700).await.unwrap();
    }
    let (kept, deleted): (Vec<_>, Vec<_>) = shards.iter().partition(|s| s.write.counter % 10 == 0);
    rig.drive.delete(&deleted).await.unwrap();
    rig.drive.close().await.unwrap();
    let rig = rig.crash(0).await;
    assert!(rig.drive.maintenance_once().await.unwrap().moved_bytes > 0);
    rig.maintenance().await;
    assert_eq!(rig.drive.space().live_bytes, 7 * 2 * PAGE as u64);
    let rig = rig.crash_without_map(1).await;
    for shard in kept {
        assert_here(&rig.drive, shard, 6_700).await;
    }
    for shard in deleted {
        assert_gone(&rig.drive, shard).await;
    }
}

#[tokio::test]
async fn damage_in_either_page_is_found() {
    let rig = Rig::new().await;
    let shard = id(PACKED.start);
    put(&rig.drive, shard, 6_700).await.unwrap();
    for offset in [4096 + 1_000, 2 * 4096 + 1_000] {
        rig.disk.flip("segment.00000000", offset, 1);
        let read = rig.drive.read(shard, 0, 1).await.unwrap();
        assert!(verify_blocks(shard, 0, &read.data, &read.hashes).is_err());
        let verified = rig.drive.verify(shard).await;
        assert!(matches!(verified, Err(Answer::Corrupt { .. })));
        rig.disk.flip("segment.00000000", offset, 1);
    }
    assert!(rig.drive.read(shard, 0, 1).await.unwrap().data[..] == contents(shard, 6_700));
}
