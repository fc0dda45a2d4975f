//! Bytes change on the medium: right bytes, or a loud answer; never other bytes, never "absent".

use crate::rig::{Rig, SEGMENT, assert_here, contents, get, id, put, put_bytes};
use lakeport_checksum::{BLOCK, verify_blocks};
use lakeport_drive::{Answer, Damage, Drive, Purpose};
use lakeport_env::ALIGN;
use lakeport_kv::MemKv;

const FIRST: &str = "segment.00000000";

/// What a careful reader of this crate gets: verified bytes, or the answer.
async fn read_verified(drive: &Drive, n: u64, len: usize) -> Result<Vec<u8>, Answer> {
    let mut bytes = Vec::new();
    for block in 0..len.div_ceil(BLOCK) as u64 {
        let read = drive.read(id(n), block, 1).await?;
        if verify_blocks(id(n), block, &read.data, &read.hashes).is_err() {
            return Err(Answer::corrupt(Damage::Block { block }));
        }
        bytes.extend_from_slice(&read.data);
    }
    Ok(bytes)
}

#[tokio::test]
async fn scrub_finds_every_kind_of_damage() {
    let rig = Rig::new().await;
    // Data in two extents and a trailer in a page of its own.
    let len = BLOCK + 100;
    put(&rig.drive, id(1), len).await.unwrap();
    rig.drive.verify(id(1)).await.unwrap();
    let extent = |n: usize| (4096 + n * (4096 + BLOCK)) as u64;
    let trailer = extent(1) + 2 * 4096;
    let cases = [
        (extent(0) + 100, Answer::corrupt(Damage::Header)),
        (extent(0) + 4096 + 7, Answer::corrupt(Damage::Block { block: 0 })),
        (extent(1) + 4000, Answer::corrupt(Damage::Header)),
        (extent(1) + 4096 + 99, Answer::corrupt(Damage::Block { block: 1 })),
        (trailer + 700, Answer::corrupt(Damage::Header)),
    ];
    for (offset, expected) in cases {
        rig.disk.flip(FIRST, offset, 0x10);
        assert_eq!(rig.drive.verify(id(1)).await, Err(expected), "at {offset}");
        rig.disk.flip(FIRST, offset, 0x10);
    }
    rig.drive.verify(id(1)).await.unwrap();
    // Padding belongs to nobody.
    rig.disk.flip(FIRST, extent(1) + 4096 + 101, 1);
    rig.drive.verify(id(1)).await.unwrap();
    // Of a trailer its own damage is told.
    rig.disk.flip(FIRST, trailer + 700, 1);
    let answer = rig.drive.trailer(id(1)).await.unwrap_err();
    assert_eq!(answer, Answer::corrupt(Damage::Header));
}

/// Every page of a segment is damaged in turn, with the drive running, after a restart, and with
/// the map lost. Whatever is served is right; what the map knows is never absent.
#[tokio::test]
async fn any_page_of_a_segment() {
    let lengths = [100, BLOCK, 5000, BLOCK + 100, 9000];
    let make = async || {
        let rig = Rig::new().await;
        for (n, len) in lengths.into_iter().enumerate() {
            put(&rig.drive, id(n as u64), len).await.unwrap();
        }
        rig.drive.checkpoint().await.unwrap();
        rig
    };
    for page in 0..SEGMENT / ALIGN as u64 {
        let rig = make().await;
        for offset in [0, 33, 1000, 4095] {
            rig.disk.flip(FIRST, page * ALIGN as u64 + offset, 0x81);
        }
        let mut n_damaged = 0;
        for (n, len) in lengths.into_iter().enumerate() {
            match read_verified(&rig.drive, n as u64, len).await {
                Ok(bytes) => assert!(bytes == contents(id(n as u64), len)),
                Err(answer) => {
                    assert!(matches!(answer, Answer::Corrupt { .. }), "{answer}");
                    n_damaged += 1;
                }
            }
        }
        assert!(n_damaged <= 1);
        let disk = rig.disk.crash(0);
        for (kv, map_is_lost) in [(rig.kv.crash(), false), (MemKv::with_crashes(), true)] {
            let found = Rig::initialize(disk.crash(0), kv).await;
            let mut n_lost = 0;
            for (n, len) in lengths.into_iter().enumerate() {
                match read_verified(&found.drive, n as u64, len).await {
                    Ok(bytes) => assert!(bytes == contents(id(n as u64), len)),
                    Err(answer) => {
                        assert!(
                            map_is_lost || !answer.is_gone(),
                            "page {page}, shard {n}: {answer}"
                        );
                        n_lost += 1;
                    }
                }
            }
            assert!(n_lost <= 1, "page {page}: {n_lost} lost");
            // What is lost can be written again, and maintenance eats nothing else.
            for (n, len) in lengths.into_iter().enumerate() {
                let shard = id(n as u64);
                if found.drive.verify(shard).await.is_err() {
                    let bytes = contents(shard, len);
                    put_bytes(&found.drive, shard, &bytes, Purpose::Heal).await.unwrap();
                }
            }
            for _ in 0..50 {
                let _ = found.drive.maintenance_once().await;
            }
            for (n, len) in lengths.into_iter().enumerate() {
                assert_here(&found.drive, id(n as u64), len).await;
            }
        }
    }
}

/// Any page of a sealed segment, with the map lost: the directory vouches for damaged extents, and
/// the extents stand in for a damaged directory.
#[tokio::test]
async fn any_page_of_a_sealed_segment_without_the_map() {
    let make = async || {
        let rig = Rig::new().await;
        for n in 0..3 {
            put(&rig.drive, id(n), BLOCK).await.unwrap();
        }
        rig.drive.close().await.unwrap();
        rig
    };
    for page in 0..SEGMENT / ALIGN as u64 {
        let rig = make().await;
        rig.disk.flip(FIRST, page * ALIGN as u64 + 50, 0x81);
        rig.disk.flip(FIRST, page * ALIGN as u64 + 1000, 0x81);
        let found = rig.crash_without_map(0).await;
        let mut n_lost = 0;
        for n in 0..3 {
            match get_verified(&found.drive, n).await {
                Ok(()) => {}
                Err(answer) => {
                    assert!(matches!(answer, Answer::Corrupt { .. }), "page {page}: {answer}");
                    n_lost += 1;
                }
            }
        }
        assert!(n_lost <= 1, "page {page}: {n_lost} lost");
    }
}

async fn get_verified(drive: &Drive, n: u64) -> Result<(), Answer> {
    let bytes = read_verified(drive, n, BLOCK).await?;
    assert!(bytes == contents(id(n), BLOCK));
    drive.verify(id(n)).await
}

/// Whole extents of equal shape are exchanged on the medium, headers and all.
#[tokio::test]
async fn swapped_extents_are_seen() {
    let rig = Rig::new().await;
    put(&rig.drive, id(1), 5000).await.unwrap();
    put(&rig.drive, id(2), 5000).await.unwrap();
    let extent = 4096 + 8192;
    rig.disk.swap(FIRST, 4096, FIRST, 4096 + extent, 12288);
    for n in 1..3 {
        let answer = read_verified(&rig.drive, n, 5000).await.unwrap_err();
        assert_eq!(answer, Answer::corrupt(Damage::Block { block: 0 }));
        let answer = rig.drive.verify(id(n)).await.unwrap_err();
        assert_eq!(answer, Answer::corrupt(Damage::Header));
    }
    // From the extents alone neither is one of this place: gone, not exchanged.
    let found = rig.crash_without_map(0).await;
    for n in 1..3 {
        let answer = get(&found.drive, id(n)).await.unwrap_err();
        assert!(answer.is_gone());
    }
}

/// A segment file is lost by hand. Its shards are told as lost, the others are served.
#[tokio::test]
async fn a_segment_file_is_deleted() {
    let rig = Rig::new().await;
    for n in 0..9 {
        put(&rig.drive, id(n), BLOCK).await.unwrap();
    }
    rig.drive.close().await.unwrap();
    let disk = rig.disk.crash(0);
    lakeport_env::DriveIo::remove(&disk, FIRST).await.unwrap();
    let found = Rig::initialize(disk, rig.kv.crash()).await;
    let mut n_lost = 0;
    for n in 0..9 {
        match get(&found.drive, id(n)).await {
            Ok(bytes) => assert!(bytes == contents(id(n), BLOCK)),
            Err(_) => n_lost += 1,
        }
    }
    assert_eq!(n_lost, 3);
}
