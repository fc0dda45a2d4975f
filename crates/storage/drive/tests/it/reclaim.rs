//! Space comes back, and nothing else goes.

use crate::rig::{
    CAPACITY, Rig, SEGMENT, assert_gone, assert_here, contents, get, hashes, id, place, put,
    settings, trailer,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Error, Purpose};
use lakeport_env::sim::SimDrive;
use lakeport_env::{AlignedBuf, DriveIo};

fn n_segments(disk: &SimDrive) -> usize {
    let files = disk.files();
    let segments = files.iter().filter(|(name, _)| name.starts_with("segment."));
    segments.count()
}

async fn free(disk: &SimDrive) -> u64 {
    disk.space().await.unwrap().free
}

#[tokio::test]
async fn dead_extents_are_punched() {
    let rig = Rig::new().await;
    for n in 0..9 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
    }
    let before = free(&rig.disk).await;
    let segments = n_segments(&rig.disk);
    rig.drive.delete(&[id(1)]).await.unwrap();
    rig.maintenance().await;
    assert_eq!(n_segments(&rig.disk), segments);
    let given_back = free(&rig.disk).await - before;
    assert!(given_back >= (BLOCK + 4096) as u64, "{given_back}");
    for n in (0..9).filter(|n| *n != 1) {
        assert_here(&rig.drive, id(n), BLOCK).await;
    }
    assert_gone(&rig.drive, id(1)).await;
}

#[tokio::test]
async fn emptied_segments_go() {
    let rig = Rig::new().await;
    for n in 0..30 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
    }
    let most = n_segments(&rig.disk);
    let all: Vec<_> = (0..30).map(id).collect();
    rig.drive.delete(&all).await.unwrap();
    rig.maintenance().await;
    // The active one, and two released ones kept ready.
    assert!(n_segments(&rig.disk) <= 3, "{} of {most}", n_segments(&rig.disk));
    let space = rig.drive.space();
    assert_eq!(space.live_bytes, 0);
    for n in 0..30 {
        assert_gone(&rig.drive, id(n)).await;
    }
    // With every extent gone the tombstones are not needed either, and "deleted" is forgotten.
    assert_eq!(rig.drive.stat(id(0)).await, Err(Answer::Absent));
    let rig = rig.crash_without_map(0).await;
    for n in 0..30 {
        assert_gone(&rig.drive, id(n)).await;
    }
}

/// A tombstone must outlive the extents it deletes, wherever they lie: the segment it stands in is
/// compacted long before the one of the deleted shard.
#[tokio::test]
async fn a_tombstone_outlives_its_shard() {
    let rig = Rig::new().await;
    // A segment that stays mostly full, with one shard in it that is deleted.
    put(&rig.drive, id(1), 100).await.unwrap();
    for n in 2..5 {
        put(&rig.drive, id(n), BLOCK - 4096).await.unwrap();
    }
    put(&rig.drive, id(5), BLOCK).await.unwrap();
    rig.drive.delete(&[id(1)]).await.unwrap();
    // The rest of the tombstone's segment dies, and that of the segment it is copied to.
    for _ in 0..4 {
        for n in 0..9 {
            put(&rig.drive, id(100 + n), BLOCK).await.unwrap();
        }
        let all: Vec<_> = (0..9).map(|n| id(100 + n)).chain([id(5)]).collect();
        rig.drive.delete(&all).await.unwrap();
        rig.maintenance().await;
    }
    assert_gone(&rig.drive, id(1)).await;
    let rig = rig.crash_without_map(0).await;
    assert_gone(&rig.drive, id(1)).await;
    for n in 2..5 {
        assert_here(&rig.drive, id(n), BLOCK - 4096).await;
    }
}

#[tokio::test]
async fn copies_forward_keep_their_shards() {
    let rig = Rig::new().await;
    let small = |n: u64| id(1000 + n);
    for n in 0..40 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
        put(&rig.drive, small(n), 300).await.unwrap();
    }
    let before = n_segments(&rig.disk);
    let all: Vec<_> = (0..40).map(id).collect();
    rig.drive.delete(&all).await.unwrap();
    rig.maintenance().await;
    assert!(n_segments(&rig.disk) < before / 2, "{before} segments before");
    for n in 0..40 {
        assert_here(&rig.drive, small(n), 300).await;
    }
    let rig = rig.crash_without_map(0).await;
    for n in 0..40 {
        assert_here(&rig.drive, small(n), 300).await;
        assert_gone(&rig.drive, id(n)).await;
    }
    rig.maintenance().await;
    let rig = rig.crash_without_map(0).await;
    for n in 0..40 {
        assert_here(&rig.drive, small(n), 300).await;
        assert_gone(&rig.drive, id(n)).await;
    }
}

#[tokio::test]
async fn without_punch_segments_are_used_again() {
    let disk = SimDrive::new(CAPACITY);
    disk.forbid_punch();
    let rig = Rig::on(disk, settings()).await;
    // Many times what the drive holds goes through it.
    for round in 0..60_u64 {
        for n in 0..6 {
            put(&rig.drive, id(round * 10 + n), BLOCK).await.unwrap();
        }
        let all: Vec<_> = (0..5).map(|n| id(round * 10 + n)).collect();
        rig.drive.delete(&all).await.unwrap();
        rig.maintenance().await;
    }
    let files = rig.disk.files();
    assert!(files.iter().all(|(name, _)| !name.ends_with("000000ff")));
    for round in 0..60 {
        assert_here(&rig.drive, id(round * 10 + 5), BLOCK).await;
    }
    let rig = rig.crash_without_map(0).await;
    for round in 0..60 {
        assert_here(&rig.drive, id(round * 10 + 5), BLOCK).await;
        assert_gone(&rig.drive, id(round * 10)).await;
    }
}

/// A shard that is being written for a long time lies in sealed segments that are mostly dead.
#[tokio::test]
async fn a_shard_under_way_is_not_reclaimed() {
    let rig = Rig::new().await;
    let bytes = contents(id(1), 8 * BLOCK);
    let all = hashes(id(1), &bytes);
    let mut writer = rig.drive.begin(id(1), place(), Purpose::Client).unwrap();
    for (n, cell) in bytes.chunks(BLOCK).enumerate() {
        writer.append(AlignedBuf::from_slice(cell), vec![all[n]]).await.unwrap();
        for k in 0..3 {
            put(&rig.drive, id(10 + k), BLOCK).await.unwrap();
        }
        rig.drive.delete(&[id(10), id(11), id(12)]).await.unwrap();
        rig.maintenance().await;
    }
    writer.finish(trailer(id(1), &bytes)).await.unwrap();
    assert_here(&rig.drive, id(1), 8 * BLOCK).await;
    let rig = rig.crash(0).await;
    assert_here(&rig.drive, id(1), 8 * BLOCK).await;
}

/// Maintenance looked at the segments of a shard while that was being written, and found nothing to do.
/// Then the shard came to nothing, which changes no count of those segments: their space stayed
/// taken until the next start.
#[tokio::test]
async fn space_of_a_shard_that_came_to_nothing_comes_back() {
    for is_deleted in [false, true] {
        let rig = Rig::new().await;
        let bytes = contents(id(1), 24 * BLOCK);
        let all = hashes(id(1), &bytes);
        let mut writer = rig.drive.begin(id(1), place(), Purpose::Client).unwrap();
        for (n, cell) in bytes.chunks(BLOCK).enumerate() {
            writer.append(AlignedBuf::from_slice(cell), vec![all[n]]).await.unwrap();
        }
        // When this one is finished, what was appended before it is written.
        put(&rig.drive, id(2), 10).await.unwrap();
        rig.maintenance().await;
        let before = n_segments(&rig.disk);
        assert!(before >= 8, "{before}");
        if is_deleted {
            rig.drive.delete(&[id(1)]).await.unwrap();
            let finished = writer.finish(trailer(id(1), &bytes)).await;
            assert_eq!(finished, Err(Error::Deleted));
        } else {
            writer.abort().await;
        }
        rig.maintenance().await;
        // The active one, and two released ones kept ready.
        let after = n_segments(&rig.disk);
        assert!(after <= 3, "{after} of {before}");
        assert_here(&rig.drive, id(2), 10).await;
    }
}

/// Damaged bytes are not copied under a new header, and the segment that holds them stays until
/// they are written again.
#[tokio::test]
async fn damage_stops_compaction_of_a_segment_only() {
    let rig = Rig::new().await;
    for n in 0..12 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
        put(&rig.drive, id(100 + n), 200).await.unwrap();
    }
    // The first extent of the second shard, behind the first one's 68 KiB.
    rig.disk.flip("segment.00000000", 4096 + 69632 + 4096 + 5, 1);
    let all: Vec<_> = (0..12).map(id).collect();
    rig.drive.delete(&all).await.unwrap();
    // The round that meets the damage says so, the next ones go on.
    let mut errors = 0;
    for _ in 0..200 {
        match rig.drive.maintenance_once().await {
            Ok(round) if !round.is_unfinished => break,
            Ok(_) => {}
            Err(_) => errors += 1,
        }
    }
    assert!(errors > 0);
    let mut damaged = 0;
    for n in 0..12 {
        match rig.drive.verify(id(100 + n)).await {
            Ok(()) => assert_here(&rig.drive, id(100 + n), 200).await,
            Err(answer) => {
                assert!(matches!(answer, Answer::Corrupt { .. }), "{answer}");
                damaged += 1;
                put(&rig.drive, id(100 + n), 200).await.unwrap();
            }
        }
    }
    assert_eq!(damaged, 1);
    rig.maintenance().await;
    for n in 0..12 {
        assert_here(&rig.drive, id(100 + n), 200).await;
    }
    assert!(rig.disk.files().iter().all(|(name, _)| name != "segment.00000000"));
}

/// Readers look the map up, and the bytes move or go before the device gives them.
#[tokio::test]
async fn readers_race_with_maintenance() {
    for seed in 0..20 {
        let disk = SimDrive::new(CAPACITY);
        let rig = Rig::on(disk, settings()).await;
        for n in 0..20 {
            put(&rig.drive, id(n), BLOCK).await.unwrap();
            put(&rig.drive, id(100 + n), 300).await.unwrap();
        }
        rig.disk.shuffle(seed, 40);
        let mut readers = tokio::task::JoinSet::new();
        for reader in 0..8 {
            let drive = rig.drive.clone();
            readers.spawn(async move {
                for n in 0..60 {
                    let kept = id(100 + (n * 7 + reader) % 20);
                    assert_here(&drive, kept, 300).await;
                    let dying = id((n * 3 + reader) % 20);
                    match get(&drive, dying).await {
                        Ok(bytes) => assert!(bytes == contents(dying, BLOCK)),
                        Err(answer) => assert!(answer.is_gone(), "{answer}"),
                    }
                }
            });
        }
        for n in 0..20 {
            rig.drive.delete(&[id(n)]).await.unwrap();
            rig.drive.maintenance_once().await.unwrap();
        }
        rig.maintenance().await;
        readers.join_all().await;
        assert!(n_segments(&rig.disk) < 4 + 20 * BLOCK / SEGMENT as usize);
    }
}

#[tokio::test]
async fn a_purge_punches_what_maintenance_leaves() {
    let rig = Rig::new().await;
    for n in 0..3 {
        put(&rig.drive, id(n), 9_000).await.unwrap();
    }
    rig.drive.delete(&[id(1)]).await.unwrap();
    rig.maintenance().await;
    let before = rig.drive.space().reclaimable_bytes;
    rig.drive.purge().await.unwrap();
    assert!(rig.drive.space().reclaimable_bytes + 9_000 <= before);
    put(&rig.drive, id(3), 9_000).await.unwrap();
    for n in [0, 2, 3] {
        assert_here(&rig.drive, id(n), 9_000).await;
    }
    assert_gone(&rig.drive, id(1)).await;
}
