//! Whoever finds damage records it in the heal backlog, and it is repaired without an operator.

use crate::hooked::Hooked;
use crate::whole::{assert_whole, body, fill, writes};
use crate::world::World;
use lakeport_heal::{Everything, Healer, Settings};
use lakeport_object::maintenance::{AtRisk, WriteRef};
use lakeport_object::{Deps, Engine};
use lakeport_shard::ShardStore;
use lakeport_shard::testing::WriteFault;
use lakeport_types::WriteId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);

async fn n_backlogged(world: &World) -> usize {
    let writes = writes(world).await;
    let bits = writes.iter().map(|write| write.backlog().count_ones());
    bits.sum::<u32>() as usize
}

/// Objects of this size, all in one placement group.
async fn with_objects(n: u8, len: usize) -> (World, Vec<WriteRef>) {
    let world = World::with_groups(Settings::default(), Arc::new(Everything), 1).await;
    for n in 0..n {
        world.put(&format!("o{n}"), &body(n, len)).await;
    }
    let writes = writes(&world).await;
    (world, writes)
}

fn lose(world: &World, write: WriteId, shards: u32) {
    for (drive, shard) in world.shards.all_shards() {
        if shard.write == write && shards & (1 << shard.index) != 0 {
            assert!(world.shards.lose(drive, shard));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn what_a_verify_finds_is_repaired() {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    let shards = world.shards.all_shards();
    let first = shards[0];
    let last = shards[shards.len() - 1];
    assert!(world.shards.lose(first.0, first.1));
    assert!(world.shards.rot(last.0, last.1, 10));
    assert_eq!(n_backlogged(&world).await, 0);
    world.ended(world.healer.start_census()).await;
    assert_eq!(n_backlogged(&world).await, 2);
    world.run(MINUTE).await;
    assert_eq!(n_backlogged(&world).await, 0);
    assert_whole(&world).await;
}

#[tokio::test(start_paused = true)]
async fn the_check_of_a_drive_records_exactly_what_it_lacks() {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    let damaged = world.drives[1];
    assert_eq!(world.healer.check_drive(damaged).await.unwrap(), 0);
    let mut lost = world.shards.all_shards();
    lost.retain(|(drive, _)| *drive == damaged);
    lost.truncate(lost.len() / 2);
    for (drive, shard) in &lost {
        assert!(world.shards.lose(*drive, *shard));
    }
    let n_missing = world.healer.check_drive(damaged).await.unwrap();
    assert_eq!(n_missing, lost.len() as u64);
    assert_eq!(n_backlogged(&world).await, lost.len());
    world.run(MINUTE).await;
    assert_whole(&world).await;

    world.shards.remove(damaged);
    assert!(world.healer.check_drive(damaged).await.is_err());
    assert_eq!(n_backlogged(&world).await, 0, "silence is not loss");
}

/// The clock is paused and a query takes one second, so elapsed seconds count round trips.
#[tokio::test(start_paused = true)]
async fn drive_checks_scan_the_index_concurrently_within_bounds() {
    let world = World::with_groups(Settings::default(), Arc::new(Everything), 64).await;
    fill(&world).await;
    let slow = Hooked::with_query_delay(world.metadata.clone(), Some(Duration::from_secs(1)));
    let deps = Deps {
        metadata: slow.clone(),
        shards: Arc::new(world.watched.clone()),
        write_ids: world.write_ids.clone(),
        clock: world.clock.clone(),
        random: Arc::new(lakeport_env::SeededRandom::new(3)),
    };
    let engine = Engine::new(lakeport_object::Settings::default(), deps);
    let healer =
        Healer::new(Settings::default(), engine, slow, world.clock.clone(), Arc::new(Everything));
    let n_scans = 64 * world.map().await.index_groups.len() as u64;

    let began = Instant::now();
    let checks = world.drives.iter().cycle().take(24).map(|drive| healer.check_drive(*drive));
    assert_eq!(futures::future::try_join_all(checks).await.unwrap(), [0; 24]);
    assert_eq!(began.elapsed().as_secs(), 24 * n_scans / 64);

    let mut lost = world.shards.all_shards();
    lost.retain(|(drive, shard)| *drive == world.drives[1] && world.shards.lose(*drive, *shard));
    assert!(lost.len() > 1);
    let began = Instant::now();
    assert_eq!(healer.check_drive(world.drives[1]).await.unwrap(), lost.len() as u64);
    assert_eq!(began.elapsed().as_secs(), n_scans / 16);
    assert_eq!(n_backlogged(&world).await, lost.len());
}

#[tokio::test(start_paused = true)]
async fn what_a_read_finds_stays_recorded_until_it_is_repaired() {
    let (world, writes) = with_objects(1, 3 << 20).await;
    lose(&world, writes[0].id(), 0b1);
    for drive in &world.drives {
        world.shards.write_fault(*drive, Some(WriteFault::FailFinish));
    }
    assert!(world.get("o0").await.unwrap() == body(0, 3 << 20));
    world.run(MINUTE).await;
    assert_eq!(n_backlogged(&world).await, 1);
    world.shards.end_faults();
    world.run(MINUTE).await;
    assert_eq!(n_backlogged(&world).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_backlog_lists_each_class_once_and_the_least_redundant_first() {
    let (world, writes) = with_objects(5, 500_000).await;
    let home = world.bucket.group;
    let ids = writes.iter().map(WriteRef::id);
    let damage: Vec<_> = ids.zip([0b0001, 0b0001, 0b1000, 0b0110, 0b0001]).collect();
    world.engine.record_damage(&damage).await.unwrap();
    let list = async |part: AtRisk<'_>| {
        let page = world.engine.writes_at_risk(home, part).await;
        page.unwrap().writes
    };
    let bits = |writes: &[WriteRef]| writes.iter().map(WriteRef::backlog).collect::<Vec<_>>();
    let classes = list(AtRisk::Classes(None)).await;
    assert_eq!(bits(&classes), [0b0110, 0b1000, 0b0001]);
    assert_eq!(bits(&list(AtRisk::Classes(classes.get(1))).await), [0b0001]);
    assert_eq!(list(AtRisk::ClassOf(&classes[0], None)).await.len(), 1);
    assert_eq!(list(AtRisk::ClassOf(&classes[2], None)).await.len(), 3);

    // A write changes its class when a shard is healed, and leaves the list when it is deleted.
    let worst = &classes[0];
    world.engine.rebuild_write(worst, 0b0100).await.unwrap();
    let classes = list(AtRisk::Classes(None)).await;
    assert_eq!(bits(&classes), [0b1000, 0b0010, 0b0001]);
    for n in 0..5 {
        world.delete(&format!("o{n}")).await;
    }
    world.engine.record_damage(&damage).await.unwrap();
    assert!(list(AtRisk::Classes(None)).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_least_redundant_object_is_repaired_first() {
    let (world, writes) = with_objects(200, 200_000).await;
    let worst = writes[199].id();
    let shards_of = |id: WriteId| if id == worst { 0b11 } else { 0b1 };
    let damage: Vec<_> = writes.iter().map(|w| (w.id(), shards_of(w.id()))).collect();
    for (write, shards) in &damage {
        lose(&world, *write, *shards);
    }
    world.engine.record_damage(&damage).await.unwrap();
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    // The first round begins after 10 s, and all of it would take 20 s more.
    world.run(Duration::from_secs(12)).await;
    let mut left = crate::whole::writes(&world).await;
    left.retain(|write| write.backlog() != 0);
    assert!(!left.is_empty());
    assert!(left.iter().all(|write| write.id() != worst));
}

#[tokio::test(start_paused = true)]
async fn more_corrupt_shards_than_parity_are_repaired_if_each_stripe_has_enough() {
    let (world, _) = with_objects(1, 8 << 20).await;
    let shards = world.shards.all_shards();
    for (drive, shard) in shards.iter().filter(|(_, shard)| shard.index < 3) {
        let offset = (usize::from(shard.index) << 20) + 100;
        assert!(world.shards.rot(*drive, *shard, offset));
    }
    world.ended(world.healer.start_census()).await;
    assert_eq!(n_backlogged(&world).await, 3);
    world.run(MINUTE).await;
    assert_eq!(n_backlogged(&world).await, 0);
    for (drive, shard) in shards {
        assert_eq!(world.shards.verify(drive, shard).await, Ok(()));
    }
}
