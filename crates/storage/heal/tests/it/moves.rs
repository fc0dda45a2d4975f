//! Positions move while objects are written, read and deleted, and drives die.

use crate::hooked::Hooked;
use crate::whole::{assert_nothing_is_missed, assert_whole, body, check, fill, settle, writes};
use crate::world::{World, drive, put_request};
use bytes::Bytes;
use futures::StreamExt;
use lakeport_heal::{Everything, Settings};
use lakeport_metadata::WriteIds;
use lakeport_object::{BodyStream, Deps, Engine, Error, body_of};
use lakeport_proto::control::{DriveState, command};
use lakeport_proto::index;
use lakeport_shard::testing::{ReadFault, WriteFault};
use lakeport_types::{DriveId, NodeId, PlacementGroupId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
/// The only placement group of most worlds here; position 0 is on the second drive.
const GROUP: u32 = 1;

/// A world with one placement group, and a fifth drive to move to.
async fn one_group() -> (World, DriveId) {
    let world = World::with_groups(Settings::default(), Arc::new(Everything), 1).await;
    world.add(drive(11)).await;
    // Only what a test moves.
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    fill(&world).await;
    (world, drive(11))
}

/// A body that waits in its middle.
fn halting(bytes: &Bytes, go_on: oneshot::Receiver<()>) -> BodyStream {
    let a = bytes.slice(..bytes.len() / 2);
    let b = bytes.slice(bytes.len() / 2..);
    let rest = futures::stream::once(async move {
        go_on.await.unwrap();
        Ok(b)
    });
    Box::pin(futures::stream::iter([Ok(a)]).chain(rest))
}

/// The write began on the drive that its position moves away from, before anybody told that drive. It is
/// committed when all others have long been copied.
#[tokio::test(start_paused = true)]
async fn a_release_waits_for_every_write_that_may_count_on_the_previous_drive() {
    let (world, new) = one_group().await;
    let bytes = body(99, 5_000_000);
    let (go_on, waits) = oneshot::channel();
    let engine = world.engine.clone();
    let bucket = world.bucket.clone();
    let slow = halting(&bytes, waits);
    let put = tokio::spawn(async move { engine.put(put_request(&bucket, "slow"), slow).await });
    while world.shards.open_writers() == 0 {
        tokio::task::yield_now().await;
    }
    world.move_position(GROUP, 0, new).await;
    // Not longer than a client may be silent.
    world.run(MINUTE - SECOND).await;
    let at_home = world.shards.all_shards();
    assert!(at_home.iter().filter(|(d, _)| *d == new).count() >= 16, "copied");
    assert_eq!(world.n_moving().await, 1, "the write is still under way");
    go_on.send(()).unwrap();
    put.await.unwrap().unwrap();
    settle(&world).await;
    assert!(world.get("slow").await.unwrap() == bytes);
    assert_whole(&world).await;
}

/// Another node chose the placement group by an old map, and gets an id for its write, and begins it, when
/// the release is on its way.
async fn late_write(give_up: bool) {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    let theirs = Hooked::new(world.metadata.clone());
    let (may_open, opening) = oneshot::channel::<()>();
    let is_opening =
        |c: &index::command::Kind| matches!(c, index::command::Kind::OpenIncarnation(_));
    theirs.before_index(is_opening, async { opening.await.unwrap() });
    let deps = Deps {
        metadata: theirs.clone(),
        shards: Arc::new(world.watched.clone()),
        write_ids: WriteIds::new(theirs.clone(), NodeId(2), 2),
        clock: world.clock.clone(),
        random: Arc::new(lakeport_env::SeededRandom::new(3)),
    };
    let engine = Engine::new(lakeport_object::Settings::default(), deps);
    let bucket = world.bucket.clone();
    let bytes = body(99, 500_000);
    let late = body_of(bytes.clone());
    let put = tokio::spawn(async move { engine.put(put_request(&bucket, "late"), late).await });
    tokio::time::sleep(SECOND).await;

    let ours = Hooked::new(world.metadata.clone());
    let is_release = |c: &command::Kind| matches!(c, command::Kind::ReleasePrevious(_));
    let (released, is_released) = oneshot::channel();
    ours.before_control(is_release, async move {
        may_open.send(()).unwrap();
        released.send(put.await.unwrap()).unwrap();
    });
    let healer = world.healer_over(ours);
    let running = world.run_this(&healer, 10 * MINUTE);
    let looking = async {
        // A node that starts tells all drives: the write would find no quorum, and nothing be shown. And the
        // filler looks again just behind the move.
        tokio::time::sleep(Duration::from_millis(3_990)).await;
        theirs.confirm().await;
        if give_up {
            world.set_state(previous, DriveState::DriveFailed).await;
        }
        world.move_position(GROUP, 0, new).await;
        is_released.await.unwrap().unwrap();
        while world.n_moving().await > 0 {
            tokio::task::yield_now().await;
        }
        assert_nothing_is_missed(&world).await;
    };
    futures::join!(running, looking);
    assert!(world.get("late").await.unwrap() == bytes);
}

#[tokio::test(start_paused = true)]
async fn a_write_by_an_old_map_is_refused_by_the_previous_drive() {
    late_write(false).await;
}

#[tokio::test(start_paused = true)]
async fn a_shard_on_a_drive_that_was_given_up_does_not_count() {
    late_write(true).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_drive_that_dies_is_replaced_by_another() {
    let (world, new) = one_group().await;
    world.shards.write_fault(new, Some(WriteFault::FailAppend(1)));
    world.move_position(GROUP, 0, new).await;
    world.run(2 * MINUTE).await;
    assert!(world.shards.all_shards().iter().any(|(d, _)| *d == new), "some were written");
    assert_eq!(world.n_moving().await, 1);
    // Written by the new map, so that the previous drive has nothing of it.
    world.shards.end_faults();
    world.put("new", &body(98, 700_000)).await;
    world.lose(new).await;
    world.run(5 * MINUTE).await;
    assert_eq!(world.n_moving().await, 1, "its bytes are expected back");
    check(&world).await;
    world.add(drive(12)).await;
    world.set_state(new, DriveState::DriveFailed).await;
    settle(&world).await;
    let group = world.map().await.placement_groups[&PlacementGroupId(GROUP)].clone();
    assert_ne!(group.positions[0].drive, new);
    assert_whole(&world).await;
}

#[tokio::test(start_paused = true)]
async fn a_previous_drive_that_dies_half_way_is_made_up_for() {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    world.move_position(GROUP, 0, new).await;
    world.run(6 * SECOND).await;
    let copied = |world: &World| {
        let shards = world.shards.all_shards();
        shards.iter().filter(|(d, _)| *d == new).count()
    };
    let half = copied(&world);
    assert!(half > 0 && half < 16, "{half}");
    world.lose(previous).await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "0").await;
    world.run(10 * MINUTE).await;
    assert_eq!(world.n_moving().await, 1, "it may come back");
    world.set_state(previous, DriveState::DriveFailed).await;
    settle(&world).await;
    assert_whole(&world).await;
}

/// A process that dies again and again, later each time.
#[tokio::test(start_paused = true)]
async fn a_filler_that_is_cut_off_is_begun_again() {
    let (world, new) = one_group().await;
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    world.move_position(GROUP, 0, new).await;
    let mut restarts = 0;
    while world.n_moving().await > 0 {
        restarts += 1;
        assert!(restarts < 200, "it never ends");
        let next = world.healer_over(world.metadata.clone());
        world.run_this(&next, SECOND * restarts).await;
        check(&world).await;
        assert_nothing_is_missed(&world).await;
    }
    assert!(restarts > 5, "{restarts}");
    settle(&world).await;
    assert_whole(&world).await;
}

/// Just before the release the position is sent back, with what was written since on the new drive alone.
#[tokio::test(start_paused = true)]
async fn a_release_for_another_epoch_is_refused() {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    world.move_position(GROUP, 0, new).await;
    world.put("new", &body(98, 700_000)).await;
    let world = Arc::new(world);
    let ours = Hooked::new(world.metadata.clone());
    let is_release = |c: &command::Kind| matches!(c, command::Kind::ReleasePrevious(_));
    let turned = Arc::clone(&world);
    ours.before_control(is_release, async move {
        turned.move_position(GROUP, 0, previous).await;
    });
    let healer = world.healer_over(ours);
    while world.map().await.placement_groups[&PlacementGroupId(GROUP)].epoch < 3 {
        world.run_this(&healer, 2 * MINUTE).await;
        assert_nothing_is_missed(&world).await;
    }
    settle(&world).await;
    assert_whole(&world).await;
}

#[tokio::test(start_paused = true)]
async fn two_fillers_at_once_do_no_harm() {
    let (world, new) = one_group().await;
    world.move_position(GROUP, 0, new).await;
    let second = world.healer_over(world.metadata.clone());
    futures::join!(world.run(10 * MINUTE), world.run_this(&second, 10 * MINUTE));
    assert_eq!(world.n_moving().await, 0);
    assert_whole(&world).await;
}

/// Half of the objects are deleted while their shards are on the way, and collected soon after.
#[tokio::test(start_paused = true)]
async fn garbage_is_collected_from_wherever_it_is() {
    let (world, new) = one_group().await;
    for n in 0..20u8 {
        world.put(&format!("g{n}"), &body(n, 900_000)).await;
    }
    // Until the end some of it is on the previous drive alone.
    for n in 0..5u8 {
        world.delete(&format!("g{n}")).await;
    }
    world.set(lakeport_settings::HEAL_SPEED.name(), "1MB").await;
    world.move_position(GROUP, 0, new).await;
    world.run(8 * SECOND).await;
    for n in 5..20u8 {
        world.delete(&format!("g{n}")).await;
        if n == 12 {
            world.grow_old(120 * MINUTE).await;
        }
    }
    settle(&world).await;
    assert_eq!(world.n_moving().await, 0);
    world.grow_old(120 * MINUTE).await;
    // Orphans are searched for every six hours.
    world.run(600 * MINUTE).await;
    world.grow_old(120 * MINUTE).await;
    world.run(600 * MINUTE).await;
    assert_whole(&world).await;
}

/// The drive that a shard belongs to has lost it: the copy that was left behind is the better one.
#[tokio::test(start_paused = true)]
async fn a_copy_is_left_behind_until_it_is_needed_no_more() {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    world.move_position(GROUP, 0, new).await;
    while world.n_moving().await > 0 {
        world.run(SECOND * 20).await;
    }
    let of = |drive| {
        let shards = world.shards.all_shards().into_iter();
        shards.filter(|(d, _)| *d == drive).map(|(_, s)| s).collect::<Vec<_>>()
    };
    let left = of(previous);
    assert_eq!(left.len(), 16, "{left:?}");
    assert!(world.shards.lose(new, left[3]));
    let group = PlacementGroupId(GROUP);
    let found = world.engine.leftovers(previous, group, None).await.unwrap();
    assert_eq!((found.spent.len(), found.kept), (15, 1));
    assert!(!found.spent.contains(&left[3]));
    world.shards.read_fault(new, Some(ReadFault::Unknown));
    let found = world.engine.leftovers(previous, group, None).await.unwrap();
    assert_eq!((found.spent.len(), found.kept), (0, 16));
}

/// What was left behind is being deleted, and the drive is slow to say so, when the position comes back.
#[tokio::test(start_paused = true)]
async fn a_position_that_comes_back_waits_for_the_end_of_deletions() {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    world.move_position(GROUP, 0, new).await;
    world.watched.hold_deletes(true);
    world.run(10 * MINUTE).await;
    assert_eq!(world.watched.held(), 1);
    assert_eq!(world.n_moving().await, 0);
    let healer = world.healer_over(world.metadata.clone());
    let running = world.run_this(&healer, 30 * MINUTE);
    let turning = async {
        while world.watched.held() < 2 {
            tokio::time::sleep(SECOND).await;
        }
        world.move_position(GROUP, 0, previous).await;
        tokio::time::sleep(10 * MINUTE).await;
        assert_eq!(world.n_moving().await, 1);
        world.watched.hold_deletes(false);
    };
    futures::join!(running, turning);
    assert_eq!(world.n_moving().await, 0);
    assert_whole(&world).await;
}

/// A write of which too much is lost keeps no drive from being emptied, unless that drive has some of it.
#[tokio::test(start_paused = true)]
async fn a_lost_write_moves_on_when_nothing_is_left_of_it() {
    let (world, new) = one_group().await;
    let previous = world.drives[1];
    let lost = writes(&world).await[0].id();
    let mut of_lost = world.shards.all_shards();
    of_lost.retain(|(_, shard)| shard.write == lost);
    for (drive, shard) in of_lost.iter().filter(|(drive, _)| *drive != previous) {
        assert!(world.shards.lose(*drive, *shard));
    }
    let (_, last) = *of_lost.iter().find(|(drive, _)| *drive == previous).unwrap();
    assert!(world.shards.rot(previous, last, 7));
    world.move_position(GROUP, 0, new).await;
    world.run(20 * MINUTE).await;
    assert_eq!(world.n_moving().await, 1, "it still has a damaged shard");
    assert!(world.shards.lose(previous, last));
    world.run(20 * MINUTE).await;
    assert_eq!(world.n_moving().await, 0);
    let error = world.get("o0").await.unwrap_err();
    assert!(matches!(error, Error::Corrupt { .. }), "{error}");
}
