//! A drive that took the place of a lost one is filled by itself, whatever happens meanwhile.

use crate::hooked::Hooked;
use crate::whole::{assert_nothing_is_missed, assert_whole, check, fill};
use crate::world::{World, drive, put_request, run_workers};
use bytes::Bytes;
use lakeport_heal::{Everything, Healer, JobKind, JobState, JobView, Settings};
use lakeport_object::{Deps, Engine, body_of};
use lakeport_proto::index::command;
use lakeport_shard::testing::ReadFault;
use lakeport_types::DriveId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const SECOND: Duration = Duration::from_secs(1);

/// A world in which a drive was lost and replaced; returns the new one.
async fn replaced() -> (World, DriveId) {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    let lost = world.drives[2];
    let new = drive(11);
    world.lose(lost).await;
    world.replace(lost, new).await;
    world.shards.reset_counters();
    (world, new)
}

fn heal_of(healer: &Healer) -> JobView {
    let mut jobs = healer.jobs().into_iter();
    jobs.find(|job| job.kind == JobKind::Heal).unwrap()
}

fn shards_on(world: &World, drive: DriveId) -> usize {
    let shards = world.shards.all_shards();
    shards.iter().filter(|(on, _)| *on == drive).count()
}

#[tokio::test(start_paused = true)]
async fn a_new_drive_is_filled_at_once_and_only_what_is_missing_is_read_for() {
    let (world, new) = replaced().await;
    assert!(world.n_moving().await > 0);
    world.run(3 * SECOND).await;
    assert_eq!(world.n_moving().await, 0);
    assert_whole(&world).await;
    let job = heal_of(&world.healer);
    assert_eq!(
        (job.state.clone(), job.shards_left, job.writes_lost),
        (JobState::Done, 0, 0),
        "{job:?}"
    );
    assert_eq!(job.shards_healed, shards_on(&world, new) as u64);
    assert_eq!((job.groups_done, job.groups_total), (3, 3));
}

/// The map named the new drive, and this node did not know yet where it is: its part of the work began five seconds
/// after that of the others.
#[tokio::test(start_paused = true)]
async fn a_new_drive_that_is_not_found_at_first_is_filled_a_moment_later() {
    let (world, new) = replaced().await;
    world.shards.read_fault(new, Some(ReadFault::Unknown));
    let found = async {
        tokio::time::sleep(SECOND / 5).await;
        assert_eq!(shards_on(&world, new), 0);
        world.shards.end_faults();
    };
    tokio::join!(world.run(4 * SECOND), found);
    assert_eq!(world.n_moving().await, 0);
    assert_whole(&world).await;
}

/// The map names a new drive before every node knows where it is. Once a node is told, nothing waits for the next
/// attempt: half a second of each node was a tenth of what a heal took.
#[tokio::test(start_paused = true)]
async fn a_new_drive_is_filled_as_soon_as_it_is_found() {
    let (world, new) = replaced().await;
    world.shards.read_fault(new, Some(ReadFault::Unknown));
    let found = async {
        tokio::time::sleep(SECOND / 5).await;
        world.shards.end_faults();
        world.healer.drive_was_replaced();
        tokio::time::sleep(SECOND / 10).await;
        assert!(shards_on(&world, new) > 0);
    };
    tokio::join!(world.run(4 * SECOND), found);
    assert_eq!(world.n_moving().await, 0);
    assert_whole(&world).await;
}

/// Each process goes on where the one before was killed, and begins only that shard again that was under way.
#[tokio::test(start_paused = true)]
async fn a_refill_that_is_cut_off_goes_on() {
    let (world, new) = replaced().await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    let mut restarts = 0;
    while world.n_moving().await > 0 {
        restarts += 1;
        assert!(restarts < 50, "it never ends");
        let next = world.healer_over(world.metadata.clone());
        world.run_this(&next, 3 * SECOND).await;
        check(&world).await;
    }
    assert!(restarts > 2, "{restarts}");
    let begun = world.shards.counters(new).begins;
    let shards = shards_on(&world, new) as u64;
    assert!(
        (shards..=shards + restarts).contains(&begun),
        "{begun} of {shards} in {restarts} lives"
    );
    assert_whole(&world).await;
}

/// Also in its first seconds, although many writes are begun at the same time.
#[tokio::test(start_paused = true)]
async fn a_refill_keeps_to_the_speed_that_is_set() {
    let (world, new) = replaced().await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    let started = Instant::now();
    let watch = async {
        while world.n_moving().await > 0 {
            tokio::time::sleep(SECOND / 10).await;
            let jobs = world.healer.jobs();
            let bytes: u64 = jobs.iter().map(|job| job.bytes).sum();
            let allowed = started.elapsed().as_millis() * 1_000;
            assert!(u128::from(bytes) <= allowed, "{bytes} of {allowed}");
        }
    };
    tokio::select! {
        () = run_workers(&world.healer) => {}
        () = watch => {}
    }
    assert!(shards_on(&world, new) > 0);
    assert!(started.elapsed() > 3 * SECOND);
}

/// The writer looked at the map just before the drive was replaced, and its record counts on the lost drive. It
/// is committed when everything else was looked at already.
#[tokio::test(start_paused = true)]
async fn a_write_that_counts_on_the_lost_drive_is_found() {
    let world = Arc::new(World::with_groups(Settings::default(), Arc::new(Everything), 1).await);
    fill(&world).await;
    let theirs = Hooked::new(world.metadata.clone());
    let deps = Deps {
        metadata: theirs.clone(),
        shards: Arc::new(world.watched.clone()),
        write_ids: world.write_ids.clone(),
        clock: world.clock.clone(),
        random: Arc::new(lakeport_env::SeededRandom::new(3)),
    };
    let engine = Engine::new(lakeport_object::Settings::default(), deps);
    let is_commit = |c: &command::Kind| matches!(c, command::Kind::CommitVersion(_));
    let changed = Arc::clone(&world);
    theirs.before_index(is_commit, async move {
        let lost = changed.drives[2];
        changed.lose(lost).await;
        changed.replace(lost, drive(11)).await;
        // By now all that is committed is on the new drive.
        tokio::time::sleep(SECOND + SECOND / 2).await;
        assert!(shards_on(&changed, drive(11)) > 0);
    });
    // More than one cell, so that the shard on the lost drive has bytes.
    let bytes = Bytes::from(vec![7; 1_500_000]);
    let putting = async {
        let put = engine.put(put_request(&world.bucket, "late"), body_of(bytes.clone()));
        put.await.unwrap();
        while world.n_moving().await > 0 {
            tokio::time::sleep(SECOND / 10).await;
        }
    };
    tokio::select! {
        () = run_workers(&world.healer) => {}
        () = putting => {}
    }
    assert_nothing_is_missed(&world).await;
    assert!(world.get("late").await.unwrap() == bytes);
}
