//! Right bytes or an error, whatever drives answer.

use crate::bytes::pattern;
use crate::world::{Shape, World, key};
use crate::writes::set_state;
use futures::StreamExt;
use lakeport_object::{Error, Finding, GetRequest, RangeSpec, Settings};
use lakeport_proto::control::DriveState;
use lakeport_shard::testing::ReadFault;
use lakeport_types::{DriveId, HasClass, ShardId};
use proptest::prelude::*;
use std::time::Duration;
use tokio::time::Instant;

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;

const FAULTS: [ReadFault; 8] = [
    ReadFault::Absent,
    ReadFault::Deleted,
    ReadFault::Unknown,
    ReadFault::Failed,
    ReadFault::Corrupt,
    ReadFault::FlippedByte,
    ReadFault::FlippedHash,
    ReadFault::Misdirected,
];

/// Two objects, so that a misdirected read finds another one's shard.
async fn stored(shape: Shape, len: usize) -> (World, bytes::Bytes) {
    let world = shape.build().await;
    world.put("other", &pattern(99, len)).await.unwrap();
    let bytes = pattern(5, len);
    world.put("o", &bytes).await.unwrap();
    (world, bytes)
}

/// The shard of an object on a drive; the younger write of two.
fn shard_on(world: &World, drive: DriveId) -> ShardId {
    let all = world.shards.all_shards();
    let on_drive = all.into_iter().filter(|(d, _)| *d == drive);
    on_drive.map(|(_, s)| s).max_by_key(|s| s.write).unwrap()
}

#[tokio::test]
async fn any_m_faults_of_any_kind_are_made_up_for() {
    for len in [20 * KIB, 100 * KIB, 3 * MIB + 17, 9 * MIB] {
        let (world, bytes) = stored(Shape::new(3, 2), len).await;
        for fault in FAULTS {
            for a in 0..5 {
                for b in 0..5 {
                    world.shards.end_faults();
                    world.shards.read_fault(world.drives[a], Some(fault));
                    world.shards.read_fault(world.drives[b], Some(ReadFault::Absent));
                    let got = world.get("o").await;
                    assert!(got.as_ref() == Ok(&bytes), "{fault:?} {a} {b} {len}: {got:?}");
                }
            }
        }
    }
}

#[tokio::test]
async fn more_than_m_losses_are_an_error_and_the_right_one() {
    let (world, bytes) = stored(Shape::new(3, 2), 9 * MIB).await;
    let three = |fault| {
        for drive in &world.drives[..3] {
            world.shards.read_fault(*drive, Some(fault));
        }
    };
    // Right bytes with a wrong hash are no loss: the parity shards know the right one.
    let losses = FAULTS.into_iter().filter(|f| *f != ReadFault::FlippedHash);
    for fault in losses {
        three(fault);
        let got = world.get("o").await;
        if fault == ReadFault::FlippedHash {
            // Their bytes are right, and what is made of them is checked against hashes that others have.
            assert!(got.as_ref() == Ok(&bytes), "right bytes are not used");
            continue;
        }
        let error = match got {
            Ok(got) => panic!("{fault:?} is no error; are the bytes right? {}", got == bytes),
            Err(error) => error,
        };
        // Silence is not loss: the drives may come back.
        let silent = matches!(fault, ReadFault::Unknown | ReadFault::Failed);
        let expected = if silent {
            lakeport_types::ErrorClass::Unavailable
        } else {
            lakeport_types::ErrorClass::Corruption
        };
        assert_eq!(error.class(), expected, "{fault:?}: {error}");
    }
    world.shards.end_faults();
    assert!(world.get("o").await.unwrap() == bytes, "nothing was deleted");
}

#[tokio::test]
async fn without_parity_damage_is_found() {
    let (world, bytes) = stored(Shape::new(1, 0), MIB).await;
    for fault in FAULTS {
        world.shards.read_fault(world.drives[0], Some(fault));
        assert!(world.get("o").await.is_err(), "{fault:?}");
    }
    world.shards.end_faults();
    assert!(world.get("o").await.unwrap() == bytes);
}

#[tokio::test]
async fn rot_is_repaired_for_the_reader_and_noted_for_heal() {
    let (world, bytes) = stored(Shape::new(4, 2), 8 * MIB).await;
    let notes = world.engine.heal_notes();
    let rotten = shard_on(&world, world.drives[1]);
    assert!(world.shards.rot(world.drives[1], rotten, 70_000));
    assert!(world.get("o").await.unwrap() == bytes);
    assert!(world.get("o").await.unwrap() == bytes);
    let note = notes.try_next().unwrap();
    assert_eq!((note.write, note.shard), (rotten.write, rotten.index));
    assert_eq!(note.finding, Finding::Damaged);
    assert_eq!(notes.try_next(), None, "one note, however often it is met");
    // Blocks that are whole are still read from the drive.
    world.shards.reset_counters();
    let range = RangeSpec::FromTo(0, 100);
    assert!(world.get_range("o", range).await.unwrap() == bytes.slice(..101));
    let reads: u64 = world.drives.iter().map(|d| world.shards.counters(*d).reads).sum();
    assert_eq!(reads, 1);
}

#[tokio::test]
async fn a_degraded_range_reads_k_times_the_range_and_no_more() {
    let (world, bytes) = stored(Shape::new(4, 2), 8 * MIB).await;
    let lost = shard_on(&world, world.drives[2]);
    assert!(world.shards.lose(world.drives[2], lost));
    let from = usize::from(lost.index % 4) * MIB;
    world.shards.reset_counters();
    let range = RangeSpec::FromTo(from as u64, from as u64 + 65_535);
    let got = world.get_range("o", range).await.unwrap();
    assert!(got == bytes.slice(from..from + 65_536));
    let blocks: u64 = world.drives.iter().map(|d| world.shards.counters(*d).blocks).sum();
    assert!(blocks <= 1 + 4, "{blocks}");
}

/// A node with three shards of each object is down. Cell by cell a reader of all of it took almost three times its bytes.
#[tokio::test(start_paused = true)]
async fn with_a_node_down_a_reader_of_all_reads_it_once() {
    let shape = Shape::new(8, 4).most_per_node(3);
    let (world, bytes) = stored(shape, 20 * MIB + 77).await;
    for drive in &world.drives[..3] {
        set_state(&world, *drive, DriveState::DriveDown).await;
        let silent = Some(ReadFault::Unknown);
        world.shards.read_fault(*drive, silent);
    }
    world.shards.reset_counters();
    assert!(world.get("o").await.unwrap() == bytes);
    let counters = world.drives.iter().map(|d| world.shards.counters(*d));
    let blocks: u64 = counters.map(|c| c.blocks).sum();
    let once = bytes.len().div_ceil(65_536) as u64;
    assert_eq!(blocks, once);

    // Parts of stripes, and another drive that has rotted.
    let rotten = shard_on(&world, world.drives[5]);
    assert!(world.shards.rot(world.drives[5], rotten, MIB + 70_000));
    let ends = [0, 1, 65_536, MIB - 1, 3 * MIB + 5, 9 * MIB, 20 * MIB + 76];
    for (n, from) in ends.into_iter().enumerate() {
        for to in ends.into_iter().skip(n) {
            let range = RangeSpec::FromTo(from as u64, to as u64);
            let got = world.get_range("o", range).await.unwrap();
            assert!(got == bytes.slice(from..=to), "{from} to {to}");
        }
    }
    let other = world.get("other").await.unwrap();
    assert!(other == pattern(99, 20 * MIB + 77));
}

#[tokio::test]
async fn damage_behind_the_first_cell_cuts_the_body() {
    let (world, bytes) = stored(Shape::new(2, 1), 8 * MIB).await;
    // The second cell of both data shards is gone: two losses with one parity.
    for drive in &world.drives {
        let shard = shard_on(&world, *drive);
        if shard.index < 2 {
            assert!(world.shards.rot(*drive, shard, MIB + 5));
        }
    }
    let request = GetRequest::new(&world.bucket, key("o"));
    let mut body = world.engine.get(&request).await.unwrap().body;
    let mut good = 0;
    let error = loop {
        match body.next().await {
            Some(Ok(part)) => {
                assert!(part == bytes.slice(good..good + part.len()));
                good += part.len();
            }
            Some(Err(error)) => break error,
            None => panic!("a body that can't be finished must not end cleanly"),
        }
    };
    assert_eq!(good, 2 * MIB);
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    assert!(body.next().await.is_none());
}

#[tokio::test]
async fn damage_in_the_first_cell_is_an_error_and_no_body() {
    let (world, _) = stored(Shape::new(2, 1), 8 * MIB).await;
    for drive in &world.drives {
        let shard = shard_on(&world, *drive);
        if shard.index < 2 {
            assert!(world.shards.rot(*drive, shard, 5));
        }
    }
    let request = GetRequest::new(&world.bucket, key("o"));
    assert!(matches!(world.engine.get(&request).await, Err(Error::Corrupt { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_slow_drive_is_hedged() {
    let settings = Settings {
        hedge_floor: Duration::from_millis(10),
        hedge_ceiling: Duration::from_millis(50),
        ..Settings::default()
    };
    let (world, bytes) = stored(Shape::new(4, 2).settings(settings), 4 * MIB).await;
    world.shards.read_fault(world.drives[1], Some(ReadFault::Slow(Duration::from_secs(3))));
    let began = Instant::now();
    assert!(world.get("o").await.unwrap() == bytes);
    assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
    // A drive that never answers is no worse.
    world.shards.read_fault(world.drives[1], Some(ReadFault::Hang));
    let began = Instant::now();
    assert!(world.get("o").await.unwrap() == bytes);
    assert!(began.elapsed() < Duration::from_millis(200), "{:?}", began.elapsed());
}

/// A node that has just started has no idea of what drives take.
#[tokio::test(start_paused = true)]
async fn the_first_read_of_a_node_does_not_wait_long_for_a_slow_drive() {
    let (world, bytes) = stored(Shape::new(2, 2), MIB).await;
    for drive in &world.drives[..2] {
        world.shards.end_faults();
        let slow = ReadFault::Slow(Duration::from_secs(3));
        world.shards.read_fault(*drive, Some(slow));
        let began = Instant::now();
        assert!(world.get("o").await.unwrap() == bytes);
        let took = began.elapsed();
        assert!(took < Duration::from_millis(200), "{took:?}");
    }
}

/// A drive that is much slower than the others is read around after a few reads, tried out while
/// nobody waits for it, and read again when it is well.
#[tokio::test(start_paused = true)]
async fn a_slow_drive_is_read_around_until_it_is_well() {
    let (world, bytes) = stored(Shape::new(2, 2), MIB).await;
    let all = world.shards.all_shards();
    let holds_data = |(_, shard): &&(DriveId, ShardId)| shard.index == 0;
    let (slow, _) = *all.iter().find(holds_data).unwrap();
    let reads = || world.shards.counters(slow).reads;
    // Returns what the longest of some reads took.
    let read = async |n: usize| {
        let mut longest = Duration::ZERO;
        for _ in 0..n {
            let began = Instant::now();
            assert!(world.get("o").await.unwrap() == bytes);
            longest = longest.max(began.elapsed());
        }
        longest
    };
    read(100).await;
    let fault = ReadFault::Slow(Duration::from_secs(1));
    world.shards.read_fault(slow, Some(fault));
    assert!(read(10).await > Duration::ZERO);
    let before = reads();
    assert_eq!(read(1_000).await, Duration::ZERO, "nobody waits for it");
    assert_eq!(reads(), before, "and nobody asks it");
    // After a while it is asked, and still nobody waits.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(read(100).await, Duration::ZERO);
    assert!(reads() > before && reads() < before + 20, "{}", reads());

    tokio::time::sleep(Duration::from_secs(2)).await;
    world.shards.end_faults();
    tokio::time::sleep(Duration::from_secs(10)).await;
    assert_eq!(read(100).await, Duration::ZERO);
    let before = reads();
    read(100).await;
    assert!(reads() >= before + 100, "it is read again");
}

/// What is rebuilt is checked by hashes that a parity shard has.
#[tokio::test(start_paused = true)]
async fn a_slow_parity_drive_does_not_hold_up_a_degraded_read() {
    let (world, bytes) = stored(Shape::new(2, 2), MIB).await;
    for drive in &world.drives {
        let fault = match shard_on(&world, *drive).index {
            0 => ReadFault::Absent,
            2 => ReadFault::Slow(Duration::from_secs(3)),
            _ => continue,
        };
        world.shards.read_fault(*drive, Some(fault));
    }
    let began = Instant::now();
    assert!(world.get("o").await.unwrap() == bytes);
    let took = began.elapsed();
    assert!(took < Duration::from_millis(200), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn when_all_drives_are_slow_the_read_is_slow_and_right() {
    let (world, bytes) = stored(Shape::new(4, 2), 4 * MIB).await;
    for drive in &world.drives {
        world.shards.read_fault(*drive, Some(ReadFault::Slow(Duration::from_secs(2))));
    }
    assert!(world.get("o").await.unwrap() == bytes);
}

#[tokio::test]
async fn a_trailer_that_lies_is_not_believed() {
    let (world, bytes) = stored(Shape::new(2, 2), 4 * MIB).await;
    // One data shard is gone, and one parity drive answers with a trailer of another write.
    let gone = world.drives.iter().find(|d| shard_on(&world, **d).index == 0).unwrap();
    let liar = world.drives.iter().find(|d| shard_on(&world, **d).index == 2).unwrap();
    world.shards.read_fault(*gone, Some(ReadFault::Absent));
    world.shards.read_fault(*liar, Some(ReadFault::Misdirected));
    assert!(world.get("o").await.unwrap() == bytes);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn any_rot_within_m_shards_gives_the_right_bytes(
        len in 17_000usize..4 * MIB,
        shards in prop::collection::vec((0usize..6, any::<prop::sample::Index>()), 0..24),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let (world, bytes) = stored(Shape::new(4, 2), len).await;
            // Any number of flipped bytes, all in two shards at most.
            let mut hurt: Vec<usize> = Vec::new();
            for (n, at) in shards {
                if !hurt.contains(&n) && hurt.len() < 2 {
                    hurt.push(n);
                }
                if hurt.contains(&n) {
                    let all = world.shards.all_shards();
                    let mut on_drive = all.iter().filter(|(d, _)| *d == world.drives[n]);
                    if let Some((drive, shard)) = on_drive.next_back() {
                        world.shards.rot(*drive, *shard, at.index(len / 4 + 1));
                    }
                }
            }
            assert!(world.get("o").await.unwrap() == bytes);
        });
    }
}
