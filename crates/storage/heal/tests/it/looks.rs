//! Scrub and census: who looks at what, and what they say.

use crate::world::World;
use bytes::Bytes;
use lakeport_heal::{Healer, JobId, JobKind, JobState, Settings};
use lakeport_proto::control::DriveState;
use lakeport_shard::testing::ReadFault;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(86_400);
/// Large enough to have a shard on every drive.
const LEN: usize = 500_000;

async fn filled() -> World {
    let world = World::new(Settings::default()).await;
    for n in 0..12u8 {
        world.put(&format!("o{n}"), &Bytes::from(vec![n; LEN])).await;
    }
    world
}

#[tokio::test(start_paused = true)]
async fn a_census_counts_and_writes_no_shard() {
    let world = filled().await;
    let census = async || {
        let job = world.ended(world.healer.start_census()).await;
        assert_eq!((job.kind.clone(), job.state.clone()), (JobKind::Verify, JobState::Done));
        assert_eq!(job.writes, 12);
        job.census.unwrap()
    };
    let whole = census().await;
    assert_eq!((whole.shards, whole.least_margin), (48, Some(2)));
    assert_eq!(whole.margins, [0, 0, 12]);
    assert_eq!((whole.missing, whole.damaged, whole.unknown), (0, 0, 0));

    let shards = world.shards.all_shards();
    let of_first: Vec<_> = shards.iter().filter(|(_, s)| s.write == shards[0].1.write).collect();
    let (drive, shard) = of_first[0];
    assert!(world.shards.lose(*drive, *shard));
    let (drive, shard) = of_first[1];
    assert!(world.shards.rot(*drive, *shard, 70_000));
    let before = world.shards.all_shards();
    for _ in 0..2 {
        let found = census().await;
        assert_eq!((found.missing, found.damaged, found.unknown), (1, 1, 0));
        assert_eq!(found.margins, [1, 0, 11]);
    }
    assert_eq!(world.shards.all_shards(), before);

    world.shards.read_fault(world.drives[3], Some(ReadFault::Unknown));
    let found = census().await;
    assert_eq!(found.unknown, 12);
    assert_eq!((found.unreadable, found.least_margin), (1, Some(-1)));
}

#[tokio::test(start_paused = true)]
async fn one_census_at_a_time() {
    let world = filled().await;
    let first = world.healer.start_census();
    assert_eq!(world.healer.start_census(), first);
    world.ended(first).await;
    assert_ne!(world.healer.start_census(), first);
}

#[tokio::test(start_paused = true)]
async fn what_was_asked_for_can_be_stopped() {
    let world = filled().await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    let begins: [fn(&Healer) -> JobId; 2] = [Healer::start_census, Healer::start_heal];
    for begin in begins {
        let id = begin(&world.healer);
        world.healer.stop(id).unwrap();
        let job = world.ended(id).await;
        assert_eq!(job.state, JobState::Stopped, "{job:?}");
        assert!(job.writes < 12, "{job:?}");
        let next = begin(&world.healer);
        assert_ne!(next, id, "it begins anew");
        assert_eq!(world.ended(next).await.writes, 12);
    }
}

/// Nothing was to be seen of it once.
#[tokio::test(start_paused = true)]
async fn what_a_drive_has_missed_is_healed_for_all_to_see() {
    let world = World::new(Settings::default()).await;
    let backlog = || {
        let jobs = world.healer.jobs().into_iter();
        let backlog = jobs.filter(|job| job.kind == JobKind::HealBacklog);
        backlog.map(|job| job.shards_healed).collect::<Vec<_>>()
    };
    let away = world.drives[2];
    world.lose(away).await;
    world.put("o", &Bytes::from(vec![7; LEN])).await;
    world.run(3 * MINUTE).await;
    assert!(backlog().is_empty(), "rounds that could do nothing");
    world.shards.add(away);
    world.set_state(away, DriveState::DriveOk).await;
    world.healer.drive_came_back();
    world.run(Duration::from_secs(10)).await;
    assert_eq!(backlog(), [1]);
}

/// Each was asked for by itself: with many groups a round took longer than there was between two.
#[tokio::test(start_paused = true)]
async fn groups_that_lack_shards_are_found_at_once() {
    let world = World::new(Settings::default()).await;
    let engine = &world.engine;
    let home = world.bucket.group;
    assert!(engine.owing_groups(home).await.unwrap().is_empty());
    world.lose(world.drives[0]).await;
    for n in 0..1_000 {
        world.put(&format!("o{n}"), &Bytes::from(vec![7; 40_000])).await;
    }
    let mut n_backlogged = 0;
    let mut expected = BTreeSet::new();
    for group in world.map().await.placement_groups.keys() {
        let page = engine.references(home, *group, None, 1_000, true).await;
        let backlogged = page.unwrap().writes.len();
        n_backlogged += backlogged;
        expected.extend((backlogged > 0).then_some(*group));
    }
    assert!(n_backlogged > 500 && expected.len() > 1, "more than one page");
    assert_eq!(engine.owing_groups(home).await.unwrap(), expected);
}

/// Rots a shard of every write, and says how many are still rotten after these days.
async fn rotten_after(days: u32, every: Option<&str>) -> usize {
    let world = filled().await;
    if let Some(every) = every {
        world.set(lakeport_settings::SCRUB_EVERY.name(), every).await;
    }
    let rotten = world.drives[0];
    for (drive, shard) in world.shards.all_shards() {
        assert!(drive != rotten || world.shards.rot(drive, shard, 1_000));
    }
    for _ in 0..days {
        world.run(5 * MINUTE).await;
        world.clock.advance(DAY);
    }
    let mut left = 0;
    for (drive, shard) in world.shards.all_shards() {
        use lakeport_shard::ShardStore;
        left += usize::from(world.shards.verify(drive, shard).await.is_err());
    }
    left
}

#[tokio::test(start_paused = true)]
async fn everything_is_scrubbed_within_the_interval() {
    let some = rotten_after(2, None).await;
    assert!(some > 0 && some < 12, "one group of three has had its turn: {some}");
    assert_eq!(rotten_after(31, None).await, 0);
    assert_eq!(rotten_after(4, Some("3d")).await, 0);
    assert_eq!(rotten_after(31, Some("off")).await, 12);
}

#[tokio::test(start_paused = true)]
async fn an_operator_sets_the_speed_while_it_runs() {
    let world = filled().await;
    let time = async || {
        let started = Instant::now();
        let job = world.ended(world.healer.start_census()).await;
        (started.elapsed(), job.bytes)
    };
    assert!(time().await.0 < Duration::from_secs(1));
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    let (took, bytes) = time().await;
    let expected = Duration::from_millis(bytes / 1_000);
    // Each write is rounded down to a millisecond.
    let least = expected * 9 / 10;
    assert!(took > least && took <= expected, "{took:?} for {bytes}");
}
