//! What a drive promises, on any device.

use super::subject::Subject;
use crate::rig::{
    CELL, SEGMENT, assert_gone, assert_here, contents, id, long_trailer, maintenance, place, put,
    put_bytes, put_with,
};
use lakeport_checksum::BLOCK;
use lakeport_drive::{Answer, Damage, Drive, DriveState, Error, Purpose};
use lakeport_types::{PlacementGroupId, ShardId};
use std::sync::Arc;

/// Lengths around everything that is rounded.
const LENGTHS: [usize; 9] = [0, 1, 4095, 4096, 4097, BLOCK - 1, BLOCK, 3 * BLOCK + 5, 12 * BLOCK];

pub(super) fn shards_are_read_as_written(subject: impl Fn() -> Subject) {
    let subject = subject();
    let check = async |drive: &Arc<Drive>| {
        for (n, len) in LENGTHS.into_iter().enumerate() {
            assert_here(drive, id(n as u64), len).await;
        }
    };
    subject.boot(async |drive| {
        for (n, len) in LENGTHS.into_iter().enumerate() {
            put(drive, id(n as u64), len).await.unwrap();
        }
        check(drive).await;
    });
    subject.boot(check);
    subject.lose_map();
    subject.boot(async |drive| {
        check(drive).await;
        drive.close().await.unwrap();
    });
    subject.boot(check);
}

pub(super) fn ranges_of_blocks(subject: impl Fn() -> Subject) {
    let len = 5 * BLOCK + 100;
    let all = contents(id(1), len);
    subject().boot(async |drive| {
        put(drive, id(1), len).await.unwrap();
        for first in 0..6 {
            for n in 1..8 {
                let read = drive.read(id(1), first, n).await.unwrap();
                let from = first as usize * BLOCK;
                let to = (from + n as usize * BLOCK).min(len);
                assert!(read.data[..] == all[from..to], "{n} blocks from {first}");
            }
        }
        let outside = drive.read(id(1), 6, 1).await;
        assert!(matches!(outside, Err(Answer::OutOfBounds { .. })));
    });
}

pub(super) fn long_trailers(subject: impl Fn() -> Subject) {
    let subject = subject();
    let cases = [(1, 0, 1), (2, 100, 40), (3, 2 * BLOCK, 5000)];
    let of = |n, len, n_blocks| long_trailer(id(n), &contents(id(n), len), n_blocks);
    subject.boot(async |drive| {
        for (n, len, n_blocks) in cases {
            let bytes = contents(id(n), len);
            let trailer = of(n, len, n_blocks);
            put_with(drive, id(n), &bytes, Purpose::Client, trailer).await.unwrap();
        }
    });
    subject.lose_map();
    subject.boot(async |drive| {
        for (n, len, n_blocks) in cases {
            let found = drive.trailer(id(n)).await.unwrap();
            assert_eq!(found, of(n, len, n_blocks));
            assert_here(drive, id(n), len).await;
        }
    });
}

pub(super) fn deleted_is_not_absent(subject: impl Fn() -> Subject) {
    let subject = subject();
    let check = async |drive: &Arc<Drive>| {
        assert_eq!(drive.stat(id(1)).await, Err(Answer::Deleted));
        assert_gone(drive, id(1)).await;
        assert_eq!(drive.stat(id(2)).await, Err(Answer::Absent));
        assert_here(drive, id(3), 1000).await;
        for n in 4..60 {
            assert_gone(drive, id(n)).await;
        }
    };
    subject.boot(async |drive| {
        for n in [1].into_iter().chain(3..60) {
            put(drive, id(n), 1000).await.unwrap();
        }
        drive.delete(&[id(1), id(2)]).await.unwrap();
        let many: Vec<ShardId> = (4..60).map(id).collect();
        drive.delete(&many).await.unwrap();
        check(drive).await;
    });
    subject.boot(check);
    subject.lose_map();
    subject.boot(async |drive| {
        check(drive).await;
        // A shard that moves away and back is written under the same name.
        put(drive, id(1), 1000).await.unwrap();
    });
    subject.lose_map();
    subject.boot(async |drive| assert_here(drive, id(1), 1000).await);
}

pub(super) fn epochs_outlive_the_process(subject: impl Fn() -> Subject) {
    let subject = subject();
    let group = place().placement_group;
    let stale = Error::StaleEpoch { group, known: 6, given: 5 };
    subject.boot(async |drive| {
        drive.set_epoch(group, 5).await.unwrap();
        put(drive, id(1), 10).await.unwrap();
        drive.set_epoch(group, 6).await.unwrap();
        assert_eq!(put(drive, id(2), 10).await, Err(stale.clone()));
    });
    subject.lose_map();
    subject.boot(async |drive| assert_eq!(put(drive, id(2), 10).await, Err(stale.clone())));
}

pub(super) fn census_by_placement_group(subject: impl Fn() -> Subject) {
    let subject = subject();
    let group = place().placement_group;
    subject.boot(async |drive| {
        for n in 0..10 {
            put(drive, id(n), n as usize).await.unwrap();
        }
        drive.delete(&[id(0)]).await.unwrap();
    });
    subject.boot(async |drive| {
        let mut seen = Vec::new();
        let mut after = None;
        loop {
            let page = drive.shards_of(group, after, 4).await.unwrap();
            after = page.last().map(|(shard, _)| shard.write);
            let is_last = page.len() < 4;
            seen.extend(page.into_iter().map(|(s, stat)| (s, stat.shard_len)));
            if is_last {
                break;
            }
        }
        let expected: Vec<_> = (1..10).map(|n| (id(n), n)).collect();
        assert_eq!(seen, expected);
        let other = PlacementGroupId(group.0 + 1);
        assert_eq!(drive.shards_of(other, None, 4).await, Ok(vec![]));
    });
}

/// Compaction: segments with little left in them are copied forward and released.
pub(super) fn emptied_segments_go(subject: impl Fn() -> Subject) {
    let subject = subject();
    let small = |n: u64| id(1000 + n);
    let check = async |drive: &Arc<Drive>| {
        for n in 0..24 {
            assert_here(drive, small(n), 300).await;
            assert_gone(drive, id(n)).await;
        }
    };
    subject.boot(async |drive| {
        for n in 0..24 {
            put(drive, id(n), BLOCK).await.unwrap();
            put(drive, small(n), 300).await.unwrap();
        }
    });
    let before = (subject.segments().len(), subject.allocated());
    subject.boot(async |drive| {
        let all: Vec<ShardId> = (0..24).map(id).collect();
        drive.delete(&all).await.unwrap();
        maintenance(drive).await.unwrap();
        check(drive).await;
    });
    let after = (subject.segments().len(), subject.allocated());
    assert!(after.0 < before.0, "{before:?} {after:?}");
    assert!(after.1 < before.1, "{before:?} {after:?}");
    subject.boot(check);
    subject.lose_map();
    subject.boot(check);
}

/// Punching: the rest of the segment stays where it is.
pub(super) fn dead_extents_are_punched(subject: impl Fn() -> Subject) {
    let subject = subject();
    let check = async |drive: &Arc<Drive>| {
        for n in (0..9).filter(|n| *n != 1) {
            assert_here(drive, id(n), BLOCK).await;
        }
        assert_gone(drive, id(1)).await;
    };
    subject.boot(async |drive| {
        for n in 0..9 {
            put(drive, id(n), BLOCK).await.unwrap();
        }
        drive.close().await.unwrap();
    });
    let before = subject.allocated();
    subject.boot(async |drive| {
        drive.delete(&[id(1)]).await.unwrap();
        maintenance(drive).await.unwrap();
        drive.close().await.unwrap();
    });
    // The tombstone took a segment of its own, which is trimmed.
    let most = before - (BLOCK as u64 + 4096) + 5 * 4096;
    let after = subject.allocated();
    assert!(after <= most, "{before} before, {after} after");
    subject.boot(check);
    subject.lose_map();
    subject.boot(check);
}

/// The owner of a drive backs its image up into the store that lives on it. The image is full of
/// valid headers, of shards that are deleted meanwhile too. It must not be able to forge.
pub(super) fn the_image_of_the_drive_as_a_shard(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| {
        for n in 0..8 {
            put(drive, id(n), 20_000).await.unwrap();
        }
    });
    let files = subject.image().into_iter();
    let image: Vec<u8> = files.flat_map(|(_, bytes)| bytes).collect();
    assert!(image.len() > usize::try_from(SEGMENT).unwrap());
    let check = async |drive: &Arc<Drive>| {
        for n in [0, 3] {
            assert_gone(drive, id(n)).await;
        }
        for n in [1, 2, 4, 5, 6, 7] {
            assert_here(drive, id(n), 20_000).await;
        }
        drive.verify(id(100)).await.unwrap();
        for (n, bytes) in image.chunks(BLOCK).enumerate() {
            let read = drive.read(id(100), n as u64, 1).await.unwrap();
            assert!(read.data[..] == *bytes, "block {n}");
        }
        let listed = drive.shards_of(place().placement_group, None, 1000).await;
        assert_eq!(listed.unwrap().len(), 7);
    };
    subject.boot(async |drive| {
        drive.delete(&[id(0), id(3)]).await.unwrap();
        put_bytes(drive, id(100), &image, Purpose::Client).await.unwrap();
        maintenance(drive).await.unwrap();
    });
    subject.lose_map();
    subject.boot(check);
}

/// A byte changes on the medium: told as damage, and right again when it is written again.
pub(super) fn damage_is_told(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| {
        put(drive, id(1), 2 * BLOCK).await.unwrap();
        put(drive, id(2), 100).await.unwrap();
    });
    let segment = subject.segments().remove(0);
    // Segment header, extent header, then data.
    subject.flip(&segment, 4096 + 4096 + 77, 0x20);
    let damaged = Answer::Corrupt { damage: Damage::Block { block: 0 } };
    subject.boot(async |drive| {
        assert_eq!(drive.verify(id(1)).await, Err(damaged.clone()));
        assert_here(drive, id(2), 100).await;
        let bytes = contents(id(1), 2 * BLOCK);
        put_bytes(drive, id(1), &bytes, Purpose::Heal).await.unwrap();
    });
    subject.lose_map();
    subject.boot(async |drive| assert_here(drive, id(1), 2 * BLOCK).await);
}

/// Six different things that a drive says of a shard, all of them in one boot.
pub(super) fn the_six_answers(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| {
        for n in 1..5 {
            put(drive, id(n), BLOCK).await.unwrap();
        }
        drive.delete(&[id(2)]).await.unwrap();
    });
    let segment = subject.segments().remove(0);
    // The third extent of four of 68 KiB; the first two pages of it are header and data.
    subject.flip(&segment, 4096 + 2 * 69_632 + 100, 1);
    let lived = subject.raw_boot(async |drive| {
        // The start runs beside: it has ended, or nothing is known.
        let early = drive.verify(id(1)).await;
        assert!(matches!(early, Ok(()) | Err(Answer::Unknown { .. })), "{early:?}");
        drive.ready().await.unwrap();
        assert_eq!(drive.verify(id(1)).await, Ok(()));
        assert_eq!(drive.verify(id(2)).await, Err(Answer::Deleted));
        let corrupt = drive.verify(id(3)).await;
        let header = Answer::Corrupt { damage: Damage::Header };
        assert_eq!(corrupt, Err(header));
        assert_eq!(drive.verify(id(9)).await, Err(Answer::Absent));
        subject.hand().break_device();
        let failed = drive.verify(id(4)).await;
        assert!(matches!(failed, Err(Answer::Failed { .. })), "{failed:?}");
        // Queries that need only the map are still answered.
        assert_eq!(drive.verify(id(2)).await, Err(Answer::Deleted));
        Ok(())
    });
    lived.unwrap();
}

/// Many writers, readers, deletes, and maintenance that punches and copies under them.
pub(super) fn everything_at_once(subject: impl Fn() -> Subject) {
    let subject = subject();
    let len = |n: u64| [100, 5000, BLOCK, 2 * BLOCK + 1][usize::try_from(n % 4).unwrap()];
    let check = async |drive: &Arc<Drive>| {
        for task in 0..8 {
            for n in 0..10 {
                let shard = id(task * 100 + n);
                match n % 3 {
                    0 => assert_here(drive, shard, len(n)).await,
                    _ => assert_gone(drive, shard).await,
                }
            }
        }
    };
    subject.boot(async |drive| {
        let mut work = tokio::task::JoinSet::new();
        for task in 0..8_u64 {
            let drive = drive.clone();
            work.spawn(async move {
                for n in 0..10 {
                    let shard = id(task * 100 + n);
                    put(&drive, shard, len(n)).await.unwrap();
                    assert_here(&drive, shard, len(n)).await;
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
        check(drive).await;
    });
    subject.boot(check);
    subject.lose_map();
    subject.boot(check);
}

/// A full drive refuses clients; heals, deletes and maintenance work, and it comes back by itself.
pub(super) fn a_full_drive_is_not_dead(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| {
        let mut n = 0;
        let refused = loop {
            match put(drive, id(n), CELL).await {
                Ok(()) => n += 1,
                Err(error) => break error,
            }
        };
        assert_eq!(refused, Error::OutOfSpace);
        assert!(n > 50, "{n}");
        assert_eq!(drive.state(), DriveState::Full);
        let healed = id(10_000);
        put_bytes(drive, healed, &contents(healed, CELL), Purpose::Heal).await.unwrap();
        for k in 0..n {
            assert_here(drive, id(k), CELL).await;
            drive.delete(&[id(k)]).await.unwrap();
        }
        maintenance(drive).await.unwrap();
        drive.maintenance_once().await.unwrap();
        assert_eq!(drive.state(), DriveState::Ok, "recovers by itself");
        for k in 0..n / 2 {
            put(drive, id(20_000 + k), CELL).await.unwrap();
        }
        assert_here(drive, healed, CELL).await;
    });
}

pub(super) fn a_formatted_drive_is_never_formatted_again(subject: impl Fn() -> Subject) {
    let subject = subject();
    subject.boot(async |drive| put(drive, id(1), 100).await.unwrap());
    let before = subject.image();
    let again = subject.format();
    assert!(matches!(again, Err(Error::AlreadyFormatted { .. })), "{again:?}");
    // Not with its superblocks lost either.
    for copy in 0..2 {
        subject.flip(&format!("superblock.{copy}"), 4097, 1);
    }
    let lost = subject.format();
    assert!(matches!(lost, Err(Error::SuperblockLost { .. })), "{lost:?}");
    for copy in 0..2 {
        subject.flip(&format!("superblock.{copy}"), 4097, 1);
    }
    assert!(subject.image() == before, "looking changes nothing");
    subject.boot(async |drive| assert_here(drive, id(1), 100).await);
}
