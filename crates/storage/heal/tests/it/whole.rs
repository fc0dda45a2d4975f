//! Objects to move about, and the proof that they are all there.

use crate::world::World;
use bytes::Bytes;
use lakeport_object::maintenance::{Depth, ShardFinding, WriteRef};
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);

pub(crate) fn body(seed: u8, len: usize) -> Bytes {
    // Copying is much faster than a loop over each byte, since this crate is not optimised.
    let period: Vec<u8> = (0..=u8::MAX).map(|i| i.wrapping_mul(31) ^ seed).collect();
    Bytes::from(period.repeat(len.div_ceil(period.len()))).slice(..len)
}

/// Objects in buckets of two index groups.
pub(crate) async fn fill(world: &World) {
    for n in 0..8u8 {
        let bytes = body(n, 100_000 + usize::from(n) * 333_333);
        world.put(&format!("o{n}"), &bytes).await;
        world.put_in(&world.other, &format!("o{n}"), &bytes).await;
    }
}

pub(crate) async fn check(world: &World) {
    for n in 0..8u8 {
        let bytes = body(n, 100_000 + usize::from(n) * 333_333);
        for bucket in [&world.bucket, &world.other] {
            let found = world.get_from(bucket, &format!("o{n}")).await.unwrap();
            assert!(found == bytes, "o{n}");
        }
    }
}

/// Every write that is referred to.
pub(crate) async fn writes(world: &World) -> Vec<WriteRef> {
    let map = world.map().await;
    let mut writes = Vec::new();
    for home in map.index_groups.keys() {
        for group in map.placement_groups.keys() {
            let page = world.engine.references(*home, *group, None, 1_000, false);
            writes.extend(page.await.unwrap().writes);
        }
    }
    writes
}

/// What is missing is known to be missing: heal will see to it. And what moves is on either drive.
pub(crate) async fn assert_nothing_is_missed(world: &World) {
    for write in writes(world).await {
        for found in world.engine.census(&write, Depth::Verify).await.unwrap() {
            let is_backlogged = write.backlog() & (1 << found.shard) != 0;
            let is_there = found.finding.is_well() || found.finding == ShardFinding::OnPrevious;
            assert!(is_there || is_backlogged, "{found:?} of {}", write.id());
        }
    }
}

/// Every shard is where it belongs, and nowhere else.
pub(crate) async fn assert_whole(world: &World) {
    let mut shards = 0;
    for write in writes(world).await {
        for found in world.engine.census(&write, Depth::Verify).await.unwrap() {
            assert!(found.finding.is_well(), "{found:?} of {}", write.id());
            shards += usize::from(found.finding == ShardFinding::Good);
        }
    }
    assert_eq!(world.shards.all_shards().len(), shards, "leftovers");
    check(world).await;
}

/// Lets the maintenance run until no position moves any more.
pub(crate) async fn settle(world: &World) {
    for _ in 0..6 {
        // Also until what was left behind is taken off its drive.
        world.run(10 * MINUTE).await;
        if world.n_moving().await == 0 {
            return;
        }
    }
    panic!("positions move for an hour: {:?}", world.healer.jobs());
}
