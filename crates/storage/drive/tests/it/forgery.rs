//! Bytes of users never pass as headers: not the image of a drive uploaded as a shard, not pages of
//! an earlier use of a segment, not those of another drive.

use crate::rig::{Rig, SEGMENT, assert_gone, assert_here, hashes, id, place, put, trailer};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Drive, Purpose};
use lakeport_env::AlignedBuf;
use lakeport_env::sim::SimDrive;
use lakeport_kv::MemKv;
use lakeport_types::ShardId;
use std::sync::Arc;

async fn put_raw(drive: &Arc<Drive>, shard: ShardId, bytes: &[u8]) {
    let all = hashes(shard, bytes);
    let mut writer = drive.begin(shard, place(), Purpose::Client).unwrap();
    for (n, cell) in bytes.chunks(BLOCK).enumerate() {
        writer.append(AlignedBuf::from_slice(cell), vec![all[n]]).await.unwrap();
    }
    writer.finish(trailer(shard, bytes)).await.unwrap();
}

/// All files of a drive, one behind the other.
fn image(disk: &SimDrive) -> Vec<u8> {
    let mut image = Vec::new();
    for (name, len) in disk.files() {
        image.extend(disk.peek(&name, 0, usize::try_from(len).unwrap()));
    }
    image
}

async fn read_raw(drive: &Drive, shard: ShardId) -> Vec<u8> {
    let n = drive.stat(shard).await.unwrap().shard_len.div_ceil(BLOCK as u64);
    let mut bytes = Vec::new();
    for block in 0..n {
        bytes.extend_from_slice(&drive.read(shard, block, 1).await.unwrap().data);
    }
    bytes
}

/// The owner of a drive backs its image up into the store that lives on it. The image is full of
/// valid headers, of shards that are deleted meanwhile too.
#[tokio::test]
async fn the_image_of_the_drive_as_a_shard() {
    let rig = Rig::new().await;
    for n in 0..8 {
        put(&rig.drive, id(n), 20_000).await.unwrap();
    }
    let image = image(&rig.disk);
    rig.drive.delete(&[id(0), id(3)]).await.unwrap();
    put_raw(&rig.drive, id(100), &image).await;
    rig.maintenance().await;
    let check = async |drive: &Drive| {
        assert_gone(drive, id(0)).await;
        assert_gone(drive, id(3)).await;
        for n in [1, 2, 4, 5, 6, 7] {
            assert_here(drive, id(n), 20_000).await;
        }
        assert!(read_raw(drive, id(100)).await == image);
        drive.verify(id(100)).await.unwrap();
        let listed = drive.shards_of(place().placement_group, None, 1000).await.unwrap();
        assert_eq!(listed.len(), 7);
    };
    check(&rig.drive).await;
    let rig = rig.crash_without_map(1).await;
    check(&rig.drive).await;
    // Also when the headers that would make a scan step over the image are damaged.
    let disk = rig.disk.crash(1);
    for (name, len) in disk.files() {
        if !name.starts_with("segment.") || name == "segment.00000000" {
            continue;
        }
        for page in 0..len / 4096 {
            let bytes = disk.peek(&name, page * 4096, 4096);
            // The shard's number stands in each of its headers.
            let is_header = bytes.starts_with(b"LKPEXTNT") && bytes[32 + 4 + 27] == 100;
            let is_footer = bytes.starts_with(b"LKPSEALD");
            if is_header || is_footer {
                disk.flip(&name, page * 4096 + 4090, 1);
            }
        }
    }
    let found = Rig::initialize(disk, MemKv::with_crashes()).await;
    for n in [0, 3] {
        assert_gone(&found.drive, id(n)).await;
    }
    let listed = found.drive.shards_of(place().placement_group, None, 1000).await;
    assert_eq!(listed.unwrap().len(), 6, "the image itself is lost, nothing came out of it");
}

/// Pages are put where the drive will look for headers: in the free space of a segment in use.
#[tokio::test]
async fn headers_of_other_locations_are_refused() {
    let rig = Rig::new().await;
    for n in 0..3 {
        put(&rig.drive, id(n), 9000).await.unwrap();
    }
    rig.drive.delete(&[id(0)]).await.unwrap();
    let disk = rig.disk.crash(1);
    let name = "segment.00000000";
    let extent = disk.peek(name, 4096, 16384);
    assert!(extent.starts_with(b"LKPEXTNT"));
    for at in (SEGMENT / 2..SEGMENT - 65536).step_by(16384) {
        disk.poke(name, at, &extent);
    }
    let found = Rig::initialize(disk, MemKv::with_crashes()).await;
    assert_gone(&found.drive, id(0)).await;
    for n in 1..3 {
        assert_here(&found.drive, id(n), 9000).await;
    }
}

/// A segment of an earlier use must not come back: its pages are put back after its space was
/// released, in the same place.
#[tokio::test]
async fn a_segment_of_the_past_is_refused() {
    let disk = SimDrive::new(crate::rig::CAPACITY);
    disk.forbid_punch();
    let rig = Rig::on(disk, crate::rig::settings()).await;
    for n in 0..3 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
    }
    let name = "segment.00000000";
    let past = rig.disk.peek(name, 4096, usize::try_from(SEGMENT).unwrap() - 4096);
    put(&rig.drive, id(3), BLOCK).await.unwrap();
    rig.drive.delete(&[id(0), id(1), id(2)]).await.unwrap();
    rig.maintenance().await;
    // Its file is used again; all but the new header is put back as it was.
    rig.disk.poke(name, 4096, &past);
    let rig = rig.crash_without_map(1).await;
    for n in 0..3 {
        assert_gone(&rig.drive, id(n)).await;
    }
    assert_here(&rig.drive, id(3), BLOCK).await;
}

/// The segments of another drive are copied over, under free names.
#[tokio::test]
async fn segments_of_another_drive_are_left_alone() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 9000).await.unwrap();
    let other = Rig::new().await;
    put(&other.drive, id(2), 9000).await.unwrap();
    let disk = rig.disk.crash(1);
    let segment = other.disk.peek("segment.00000000", 0, usize::try_from(SEGMENT).unwrap());
    lakeport_env::DriveIo::create(&disk, "segment.00000009", SEGMENT).await.unwrap();
    // Same ids and key in this test, but another number; and damaged, as of another key.
    disk.poke("segment.00000009", 0, &segment);
    let found = Rig::initialize(disk, MemKv::with_crashes()).await;
    assert_here(&found.drive, id(1), 9000).await;
    assert_gone(&found.drive, id(2)).await;
    put(&found.drive, id(3), 9000).await.unwrap();
    let names: Vec<String> = found.disk.files().into_iter().map(|f| f.0).collect();
    assert!(names.contains(&"segment.00000009".to_owned()), "never removed");
    let kept = found.disk.peek("segment.00000009", 0, segment.len());
    assert!(kept == segment, "never written to");
}
