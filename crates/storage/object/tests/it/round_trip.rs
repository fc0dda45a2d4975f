use crate::bytes::{in_pieces, pattern};
use crate::world::{Shape, World};
use lakeport_object::Settings;
use lakeport_object::limits::INLINE_MAX;
use lakeport_shard::testing::ReadFault;
use proptest::prelude::*;

const KIB: usize = 1024;
const MIB: usize = 1024 * 1024;

async fn check(world: &World, len: usize, piece: usize, announced: bool) {
    let bytes = pattern(len as u64 + 1, len);
    let name = format!("{len}/{piece}/{announced}");
    let committed = if announced {
        world.put(&name, &bytes).await
    } else {
        world.put_stream(&name, in_pieces(&bytes, piece)).await
    };
    let committed = committed.unwrap();
    assert_eq!(committed.size, len as u64, "{name}");
    assert!(world.get(&name).await.unwrap() == bytes, "{name}");
}

fn borders() -> Vec<usize> {
    let around = |n: usize| [n - 1, n, n + 1];
    let mut sizes = vec![0, 1, 100];
    for border in [INLINE_MAX, 64 * KIB, 128 * KIB, MIB, 2 * MIB, 4 * MIB, 8 * MIB] {
        sizes.extend(around(border));
    }
    sizes
}

#[tokio::test]
async fn sizes_around_every_border_come_back() {
    for (k, m) in [(1, 0), (1, 1), (2, 1), (2, 2), (4, 2), (8, 4)] {
        let world = Shape::new(k, m).build().await;
        for len in borders() {
            check(&world, len, 70_001, true).await;
            check(&world, len, 70_001, false).await;
        }
    }
}

/// Without memory for whole stripes an upload spools them; the shards are the same byte by byte, as each of them is
/// rebuilt from the others.
#[tokio::test]
async fn uploads_short_of_memory_store_the_same() {
    let settings = Settings { upload_memory_bytes: 8 * MIB, ..Settings::default() };
    for (k, m) in [(1, 1), (4, 2), (8, 4)] {
        let world = Shape::new(k, m).settings(settings.clone()).build().await;
        for len in [64 * KIB + 1, 3 * MIB + 5, 19 * MIB + 70_001] {
            check(&world, len, 70_001, true).await;
            check(&world, len, 70_001, false).await;
            let name = format!("{len}/70001/false");
            for lost in &world.drives {
                let absent = Some(ReadFault::Absent);
                world.shards.read_fault(*lost, absent);
                let bytes = pattern(len as u64 + 1, len);
                assert!(world.get(&name).await.unwrap() == bytes, "{name} {k}+{m}");
                world.shards.end_faults();
            }
        }
    }
}

#[tokio::test]
async fn a_body_of_unknown_size_gets_the_cells_of_its_size() {
    for (k, m) in [(2, 2), (8, 4)] {
        let world = Shape::new(k, m).build().await;
        for len in [20_000, 100_000, 500 * KIB, MIB + 1, 3 * MIB + 5, 9 * MIB] {
            let mut n_cells = Vec::<u64>::new();
            for announced in [true, false] {
                world.shards.reset_counters();
                check(&world, len, 70_001, announced).await;
                n_cells.push(world.drives.iter().map(|d| world.shards.counters(*d).appends).sum());
            }
            assert_eq!(n_cells[0], n_cells[1], "{len} bytes at {k}+{m}");
        }
    }
}

#[tokio::test]
async fn what_is_stored_is_the_code_and_no_more() {
    let world = Shape::new(4, 2).build().await;
    world.put("large", &pattern(1, 8 * MIB)).await.unwrap();
    let appended: u64 = world.drives.iter().map(|d| world.shards.counters(*d).appends).sum();
    assert_eq!(appended, 12, "two stripes of six cells");
    // 100 KiB are spread over three cells; the absent one is not written at all.
    world.shards.reset_counters();
    world.put("small", &pattern(1, 100 * KIB)).await.unwrap();
    let finished: u64 = world.drives.iter().map(|d| world.shards.counters(*d).finishes).sum();
    assert_eq!(finished, 5);
    // Inline objects touch no drive.
    world.shards.reset_counters();
    world.put("inline", &pattern(1, INLINE_MAX)).await.unwrap();
    assert!(world.get("inline").await.is_ok());
    for drive in &world.drives {
        assert_eq!(world.shards.counters(*drive), Default::default());
    }
}

#[tokio::test]
async fn objects_spread_over_placement_groups() {
    let world = Shape::new(2, 1).drives(6).groups(6).build().await;
    for n in 0..40 {
        world.put(&format!("{n}"), &pattern(n, 100 * KIB)).await.unwrap();
    }
    for drive in &world.drives {
        assert!(world.shards.counters(*drive).finishes > 0, "{drive}");
    }
    for n in 0..40 {
        assert!(world.get(&format!("{n}")).await.unwrap() == pattern(n, 100 * KIB));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn any_size_in_any_pieces_comes_back(
        len in 0usize..5 * MIB,
        piece in 1usize..300_000,
        announced: bool,
        shape in prop::sample::select(vec![(1u8, 0u8), (2, 2), (3, 1), (4, 2)]),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let world = Shape::new(shape.0, shape.1).build().await;
            let piece = piece.max(len / 2_000);
            check(&world, len, piece, announced).await;
        });
    }
}
