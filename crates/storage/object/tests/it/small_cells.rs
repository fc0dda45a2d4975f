//! Objects in one stripe of cells below 64 KiB.

use crate::bytes::pattern;
use crate::world::{Shape, World};
use lakeport_object::RangeSpec;
use lakeport_object::maintenance::{Depth, WriteRef};
use lakeport_types::PlacementGroupId;

const SIZES: [usize; 5] = [16_385, 20_000, 65_537, 100_000, 324_001];

async fn only_write(world: &World) -> WriteRef {
    let home = world.bucket.group;
    let group = PlacementGroupId(0);
    let page = world.engine.references(home, group, None, 10, false).await;
    page.unwrap().writes.remove(0)
}

#[tokio::test]
async fn ranges_are_right_and_heal_works_after_the_loss_of_any_four_shards() {
    for size in SIZES {
        let world = Shape::new(8, 4).build().await;
        let bytes = pattern(size as u64, size);
        world.put("o", &bytes).await.unwrap();
        let write = only_write(&world).await;
        let cell = write.bytes_of(1) as usize;
        assert!(cell < 65_536 && cell < size, "{size} in cells of {cell}");
        let stored = world.shards.all_shards();
        let fours = (0u32..1 << stored.len()).filter(|set| set.count_ones() == 4);
        // All sets of the small objects, and a spread of the 330 of the large ones.
        let step = if size <= 20_000 { 1 } else { 47 };
        for set in fours.step_by(step) {
            let mut lost = 0;
            for (n, (drive, shard)) in stored.iter().enumerate() {
                if set & (1 << n) != 0 {
                    assert!(world.shards.lose(*drive, *shard));
                    lost |= 1 << shard.index;
                }
            }
            assert!(world.get("o").await.unwrap() == bytes, "{size} {lost:b}");
            for (from, to) in [(0, 0), (cell - 1, cell), (cell + 5, size - 2), (size - 1, size - 1)]
            {
                let range = RangeSpec::FromTo(from as u64, to as u64);
                let found = world.get_range("o", range).await.unwrap();
                assert!(found == bytes[from..=to], "{size} {lost:b} {from}-{to}");
            }
            let healed = world.engine.rebuild_write(&write, lost).await.unwrap();
            assert_eq!((healed.written, healed.left), (lost, 0));
        }
        let checks = world.engine.census(&write, Depth::Verify).await.unwrap();
        assert!(checks.iter().all(|check| check.finding.is_well()));
    }
}
