use crate::bytes::pattern;
use crate::world::{Shape, World};
use lakeport_object::maintenance::{Depth, ShardFinding, WriteRef};
use lakeport_object::{Error, Finding};
use lakeport_shard::testing::{ReadFault, WriteFault};
use lakeport_types::PlacementGroupId;

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;
const GROUP: PlacementGroupId = PlacementGroupId(0);

async fn writes(world: &World, only_degraded: bool) -> Vec<WriteRef> {
    let home = world.bucket.group;
    let page = world.engine.references(home, GROUP, None, 100, only_degraded).await.unwrap();
    assert_eq!(page.next_after, None);
    if only_degraded {
        let owing = world.engine.owing_groups(home).await.unwrap();
        assert_eq!(owing.contains(&GROUP), !page.writes.is_empty());
    }
    page.writes
}

async fn findings(world: &World, write: &WriteRef, depth: Depth) -> Vec<ShardFinding> {
    let checks = world.engine.census(write, depth).await.unwrap();
    checks.into_iter().map(|c| c.finding).collect()
}

/// Whether every shard is good, read whole.
async fn is_whole(world: &World, write: &WriteRef) -> bool {
    let found = findings(world, write, Depth::Verify).await;
    found.iter().all(|f| matches!(f, ShardFinding::Good | ShardFinding::Empty))
}

#[tokio::test]
async fn the_backlog_is_healed() {
    for len in [20 * KIB, 200 * KIB, 3 * MIB, 9 * MIB + 5] {
        for bad in [0, 2, 4] {
            let world = Shape::new(3, 2).build().await;
            let drive = world.drives[bad];
            world.shards.write_fault(drive, Some(WriteFault::FailFinish));
            let bytes = pattern(1, len);
            world.put("o", &bytes).await.unwrap();
            let backlogged = writes(&world, true).await;
            if world.shards.counters(drive).begins == 0 {
                assert!(backlogged.is_empty(), "the shard on this drive has no bytes");
                continue;
            }
            let [write] = &backlogged[..] else { panic!("{backlogged:?}") };
            assert_eq!(write.backlog(), 1 << bad);
            let left = world.engine.rebuild_write(write, write.backlog()).await.unwrap();
            assert_eq!((left.healed, left.left), (0, 1 << bad), "the drive is still ill");
            assert_eq!(writes(&world, true).await.len(), 1);
            world.shards.end_faults();
            let healed = world.engine.rebuild_write(write, write.backlog()).await.unwrap();
            assert_eq!((healed.healed, healed.left), (1 << bad, 0));
            assert!(healed.bytes > 0);
            assert!(writes(&world, true).await.is_empty());
            let write = &writes(&world, false).await[0];
            assert!(is_whole(&world, write).await);
            // The healed shard carries its part: all others but k - 1 may go.
            for n in 0..5 {
                let fault = (n != bad && n < 2).then_some(ReadFault::Absent);
                world.shards.read_fault(world.drives[n], fault);
            }
            assert!(world.get("o").await.unwrap() == bytes);
        }
    }
}

/// What lies in this node comes without the network.
#[tokio::test]
async fn a_shard_is_made_from_the_nearest_others() {
    for far in 1..5 {
        let world = Shape::new(3, 2).build().await;
        world.put("o", &pattern(1, 7 * MIB)).await.unwrap();
        let write = &writes(&world, false).await[0];
        world.shards.add(world.drives[0]);
        world.shards.set_far(world.drives[far]);
        world.shards.reset_counters();
        let healed = world.engine.rebuild_write(write, 1).await.unwrap();
        assert_eq!((healed.healed, healed.left), (1, 0));
        let reads = |n: usize| world.shards.counters(world.drives[n]).reads;
        assert!((1..5).all(|n| (reads(n) == 0) == (n == far)), "{far}");
        assert!(is_whole(&world, write).await);
    }
}

#[tokio::test]
async fn any_m_lost_shards_are_written_again() {
    for len in [100 * KIB, 7 * MIB + 99] {
        for a in 0..5 {
            for b in a + 1..5 {
                let world = Shape::new(3, 2).build().await;
                let bytes = pattern(1, len);
                world.put("o", &bytes).await.unwrap();
                let write = &writes(&world, false).await[0];
                world.shards.add(world.drives[a]);
                for (drive, shard) in world.shards.all_shards() {
                    if drive == world.drives[b] {
                        assert!(world.shards.rot(drive, shard, 70));
                    }
                }
                let found = findings(&world, write, Depth::Verify).await;
                let ill = |f: &ShardFinding| f.needs_heal();
                let bits = found.iter().enumerate().filter(|(_, f)| ill(f));
                let bits = bits.fold(0u32, |bits, (n, _)| bits | (1 << n));
                assert_eq!(bits & !((1 << a) | (1 << b)), 0);
                let healed = world.engine.rebuild_write(write, bits).await.unwrap();
                assert_eq!((healed.healed, healed.left), (bits, 0), "{a} {b}");
                assert!(is_whole(&world, write).await);
                assert!(world.get("o").await.unwrap() == bytes);
            }
        }
    }
}

#[tokio::test]
async fn permanent_loss_is_reported_and_nothing_is_invented() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, 4 * MIB)).await.unwrap();
    let write = &writes(&world, false).await[0];
    for drive in &world.drives[..3] {
        world.shards.add(*drive);
    }
    let before = world.shards.all_shards();
    let error = world.engine.rebuild_write(write, 0b111).await.unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
    assert_eq!(world.shards.all_shards(), before);
    assert_eq!(world.shards.open_writers(), 0);
}

#[tokio::test]
async fn drives_that_do_not_answer_are_not_healed_over() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, 4 * MIB)).await.unwrap();
    let write = &writes(&world, false).await[0];
    world.shards.read_fault(world.drives[1], Some(ReadFault::Unknown));
    assert_eq!(findings(&world, write, Depth::Stat).await[1], ShardFinding::Unknown);
    world.shards.reset_counters();
    let result = world.engine.rebuild_write(write, 0b10).await.unwrap();
    assert_eq!((result.healed, result.left), (0, 0b10));
    assert_eq!(world.shards.counters(world.drives[1]).begins, 0);
}

/// While a node was down each census read all that there is twice.
#[tokio::test]
async fn a_silent_drive_has_nobody_else_asked_again() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, 4 * MIB)).await.unwrap();
    let write = &writes(&world, false).await[0];
    let silent = Some(ReadFault::Unknown);
    world.shards.read_fault(world.drives[1], silent);
    world.shards.reset_counters();
    let found = findings(&world, write, Depth::Verify).await;
    for (drive, found) in world.drives.iter().zip(found) {
        let expected = if *drive == world.drives[1] {
            (ShardFinding::Unknown, 0)
        } else {
            (ShardFinding::Good, 1)
        };
        assert_eq!((found, world.shards.counters(*drive).trailers), expected);
    }
}

#[tokio::test]
async fn a_good_shard_is_not_written_again() {
    let world = Shape::new(3, 2).build().await;
    world.put("o", &pattern(1, 4 * MIB)).await.unwrap();
    let write = &writes(&world, false).await[0];
    world.shards.reset_counters();
    let result = world.engine.rebuild_write(write, 0b11111).await.unwrap();
    assert_eq!((result.healed, result.bytes), (0b11111, 0));
}

#[tokio::test]
async fn a_note_leads_to_the_write() {
    let world = Shape::new(3, 2).build().await;
    for n in 0..5 {
        world.put(&format!("{n}"), &pattern(n, 4 * MIB)).await.unwrap();
    }
    let (drive, shard) = world.shards.all_shards()[2];
    assert!(world.shards.lose(drive, shard));
    for n in 0..5 {
        assert!(world.get(&format!("{n}")).await.unwrap() == pattern(n, 4 * MIB));
    }
    let note = world.engine.heal_notes().next().await;
    assert_eq!(
        (note.write, note.shard, note.finding),
        (shard.write, shard.index, Finding::Missing)
    );
    let write = world.engine.reference(note.write, note.group).await.unwrap().unwrap();
    assert_eq!(write.id(), note.write);
    let healed = world.engine.rebuild_write(&write, 1 << note.shard).await.unwrap();
    assert_eq!(healed.healed, 1 << note.shard);
    world.delete("0").await.unwrap();
    let page = world.engine.references(world.bucket.group, GROUP, None, 2, false).await.unwrap();
    assert_eq!((page.writes.len(), page.next_after.is_some()), (2, true));
}

/// Found over the real server with two drives wiped: objects whose parity shards lay on just those
/// were read right, and heal called them lost, because the block hashes of all shards stand in
/// parity shards alone.
#[tokio::test]
async fn all_parity_shards_are_made_again_from_the_data() {
    for (k, m) in [(1, 1), (2, 2), (3, 2)] {
        for len in [17 * KIB, 70 * KIB, 2 * MIB, 9 * MIB + 5] {
            let world = Shape::new(k, m).build().await;
            let bytes = pattern(1, len);
            world.put("o", &bytes).await.unwrap();
            let write = &writes(&world, false).await[0];
            let parity: u32 = (k..k + m).map(|shard| 1 << shard).sum();
            for (drive, shard) in world.shards.all_shards() {
                if shard.index >= k {
                    assert!(world.shards.lose(drive, shard));
                }
            }
            assert!(world.get("o").await.unwrap() == bytes);
            let healed = world.engine.rebuild_write(write, parity).await.unwrap();
            assert_eq!((healed.healed, healed.left), (parity, 0), "{k}+{m}, {len}");
            assert!(is_whole(&world, write).await);
            for n in 0..usize::from(k.min(m)) {
                let absent = Some(ReadFault::Absent);
                world.shards.read_fault(world.drives[n], absent);
            }
            assert!(world.get("o").await.unwrap() == bytes, "{k}+{m}, {len}");
        }
    }
}
