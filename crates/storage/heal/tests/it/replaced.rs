//! Heals on request, of drives that were lost and replaced above all.

use crate::whole::body;
use crate::world::{World, drive};
use lakeport_heal::{JobState, Settings};
use lakeport_shard::testing::ReadFault;
use std::time::Duration;

async fn filled(settings: Settings) -> World {
    let world = World::new(settings).await;
    for n in 0..12u8 {
        world.put(&format!("o{n}"), &body(n, 100_000 + usize::from(n) * 333_333)).await;
    }
    world
}

async fn check(world: &World) {
    for n in 0..12u8 {
        let found = world.get(&format!("o{n}")).await.unwrap();
        assert!(found == body(n, 100_000 + usize::from(n) * 333_333), "o{n}");
    }
}

/// Found over the real server: heal reported "done" in no time with nothing healed, because the lost
/// drive, still named as the one the positions came from, did not answer, and "unknown" was passed
/// over in silence. Then the other two drives were lost, and with them the data.
#[tokio::test(start_paused = true)]
async fn two_replaced_drives_are_written_again() {
    let world = filled(Settings::default()).await;
    let lost = [world.drives[0], world.drives[2]];
    for (lost, new) in lost.into_iter().zip([drive(11), drive(12)]) {
        world.lose(lost).await;
        world.replace(lost, new).await;
    }
    check(&world).await;
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!(
        (job.state.clone(), job.shards_left, job.writes_lost),
        (JobState::Done, 0, 0),
        "{job:?}"
    );
    assert!(job.shards_healed >= 24, "{job:?}");
    world.run(Duration::from_secs(5)).await;
    assert_eq!(world.n_moving().await, 0, "the lost drives are still named");
    for old in [world.drives[1], world.drives[3]] {
        world.lose(old).await;
    }
    check(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_drive_that_does_not_answer_is_no_healthy_one() {
    let world = filled(Settings::default()).await;
    let silent = world.drives[1];
    world.shards.read_fault(silent, Some(ReadFault::Unknown));
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!((&job.state, job.shards_left), (&JobState::Failed, 12), "{job:?}");
    assert!(!job.message.is_empty());
    world.shards.end_faults();
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!((job.shards_left, job.shards_healed), (0, 0), "{job:?}");
    assert!(job.message.is_empty(), "{job:?}");
}

/// The second replacement comes while the heal of the first is past some groups.
#[tokio::test(start_paused = true)]
async fn a_heal_asked_for_during_a_heal_goes_round_again() {
    let world = filled(Settings::default()).await;
    // Slow, so that the pass takes some of the runtime's time.
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    let first = world.drives[0];
    let second = world.drives[1];
    world.lose(first).await;
    world.replace(first, drive(11)).await;
    let id = world.healer.start_heal();
    while world.job(id).is_none_or(|job| job.groups_done == 0) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    world.lose(second).await;
    world.replace(second, drive(12)).await;
    assert_eq!(world.healer.start_heal(), id, "one heal at a time");
    let job = world.ended(id).await;
    assert_eq!(
        (job.state.clone(), job.shards_left, job.writes_lost),
        (JobState::Done, 0, 0),
        "{job:?}"
    );
    world.lose(world.drives[2]).await;
    world.lose(world.drives[3]).await;
    check(&world).await;
}

#[tokio::test(start_paused = true)]
async fn rot_is_found_by_a_heal_alone() {
    let world = filled(Settings::default()).await;
    let mut rotten = 0;
    for (drive, shard) in world.shards.all_shards() {
        if drive == world.drives[0] || drive == world.drives[1] {
            assert!(world.shards.rot(drive, shard, 1_000));
            rotten += 1;
        }
    }
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!((job.shards_healed, job.shards_left, job.writes_lost), (rotten, 0, 0), "{job:?}");
    world.lose(world.drives[2]).await;
    world.lose(world.drives[3]).await;
    check(&world).await;
}

/// More than the code makes up for: reported as lost, and nothing is touched.
#[tokio::test(start_paused = true)]
async fn what_can_not_be_healed_is_reported() {
    let world = filled(Settings::default()).await;
    let (_, victim) = world.shards.all_shards()[0];
    let mut n = 0;
    for (drive, shard) in world.shards.all_shards() {
        if shard.write == victim.write && n < 3 {
            assert!(world.shards.lose(drive, shard));
            n += 1;
        }
    }
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!((job.writes_lost, job.shards_left), (1, 0), "{job:?}");
    let job = world.ended(world.healer.start_heal()).await;
    assert_eq!(job.state, JobState::Failed, "{job:?}");
    assert_eq!(job.writes_lost, 1, "a second look finds it again: {job:?}");
}
