//! What is read repeatedly comes from memory, and is never stale or unverified.

use crate::bytes::pattern;
use crate::world::{Shape, World};
use lakeport_object::{RangeSpec, Settings};
use lakeport_shard::testing::ReadFault;

const MIB: usize = 1024 * 1024;

async fn world() -> World {
    let settings = Settings { block_cache_bytes: 16 * MIB, ..Settings::default() };
    Shape::new(2, 1).settings(settings).build().await
}

/// Whether an object can be read while no drive responds.
async fn is_cached(world: &World, name: &str) -> bool {
    fail_drives(world, ReadFault::Failed);
    let read = world.get(name).await;
    world.shards.end_faults();
    read.is_ok()
}

fn fail_drives(world: &World, fault: ReadFault) {
    for drive in &world.drives {
        world.shards.read_fault(*drive, Some(fault));
    }
}

#[tokio::test]
async fn the_second_read_admits_an_object_and_serves_all_its_ranges() {
    for len in [20_000, 100_000, 5 * MIB + 17] {
        let world = world().await;
        let bytes = pattern(1, len);
        world.put("o", &bytes).await.unwrap();
        assert_eq!(world.get("o").await.unwrap(), bytes);
        assert!(!is_cached(&world, "o").await);
        assert_eq!(world.get("o").await.unwrap(), bytes);
        fail_drives(&world, ReadFault::Failed);
        assert_eq!(world.get("o").await.unwrap(), bytes);
        for (first, last) in
            [(0, 0), (len / 3, len / 2), (len / 2 - 1, len - 1), (len - 8, len - 1)]
        {
            let range = RangeSpec::FromTo(first as u64, last as u64);
            let read = world.get_range("o", range).await.unwrap();
            assert_eq!(read, bytes.slice(first..=last), "{first} of {len}");
        }
    }
}

#[tokio::test]
async fn an_overwritten_or_deleted_object_is_not_served() {
    let world = world().await;
    for seed in 0..3 {
        let bytes = pattern(seed, MIB);
        world.put("o", &bytes).await.unwrap();
        for _ in 0..3 {
            assert_eq!(world.get("o").await.unwrap(), bytes);
        }
    }
    world.delete("o").await.unwrap();
    assert!(world.get("o").await.is_err());
}

#[tokio::test]
async fn damaged_blocks_are_not_admitted() {
    let world = world().await;
    let bytes = pattern(1, MIB);
    world.put("o", &bytes).await.unwrap();
    fail_drives(&world, ReadFault::FlippedByte);
    for _ in 0..3 {
        assert!(world.get("o").await.is_err());
    }
    world.shards.end_faults();
    assert_eq!(world.get("o").await.unwrap(), bytes);
}

#[tokio::test]
async fn one_pass_over_much_data_evicts_nothing_and_repeated_passes_stay_bounded() {
    let world = world().await;
    let bytes = pattern(1, 2 * MIB);
    let names: Vec<String> = (0..20).map(|n| n.to_string()).collect();
    for name in &names {
        world.put(name, &bytes).await.unwrap();
    }
    for name in names[..1].iter().chain(&names) {
        world.get(name).await.unwrap();
    }
    assert!(is_cached(&world, "0").await);
    for name in names.iter().chain(&names) {
        assert_eq!(world.get(name).await.unwrap(), bytes);
    }
    let mut n_cached = 0;
    for name in &names {
        n_cached += usize::from(is_cached(&world, name).await);
    }
    assert!((1..8).contains(&n_cached), "{n_cached}");
}
