//! When garbage goes, and who is asked for it.

use crate::world::{World, run_workers};
use bytes::Bytes;
use lakeport_heal::{Duties, Settings};
use lakeport_shard::testing::ReadFault;
use lakeport_types::{DriveId, IndexGroupId};
use std::sync::Arc;
use std::time::Duration;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);
const N_DRIVES: usize = 4;

/// Puts objects, deletes them, and lets time pass.
async fn delete_some(world: &World, n: usize, age: Duration) {
    for n in 0..n {
        let name = format!("o{n}");
        world.put(&name, &Bytes::from(vec![7; 100_000])).await;
        world.delete(&name).await;
    }
    world.grow_old(age).await;
}

/// A drive was away for days, and every minute the others were asked to delete all that they had
/// deleted before.
#[tokio::test(start_paused = true)]
async fn healthy_drives_are_asked_once() {
    let world = World::new(Settings::default()).await;
    world.put("late", &Bytes::from(vec![7; 100_000])).await;
    delete_some(&world, 5, 2 * HOUR).await;
    let away = world.drives[1];
    world.shards.read_fault(away, Some(ReadFault::Unknown));
    let healer = world.healer.clone();
    let running = tokio::spawn(async move { run_workers(&healer).await });
    tokio::time::sleep(10 * MINUTE).await;
    let mut requested = 5 * N_DRIVES;
    assert_eq!(world.watched.deletes(), requested);

    // What is deleted meanwhile goes from the others in its time. The drive is not asked.
    world.delete("late").await;
    world.watched.set_free(9);
    world.grow_old(10 * MINUTE).await;
    tokio::time::sleep(10 * MINUTE).await;
    requested += N_DRIVES - 1;
    assert_eq!(world.watched.deletes(), requested);
    let left = world.shards.all_shards();
    assert!(left.len() == 6 && left.iter().all(|(drive, _)| *drive == away));

    // Now and then everything is looked at again, whatever is known of the drive.
    world.clock.advance(HOUR);
    tokio::time::sleep(10 * MINUTE).await;
    requested += 6 * N_DRIVES;
    assert_eq!(world.watched.deletes(), requested);

    world.shards.end_faults();
    tokio::time::sleep(2 * MINUTE).await;
    assert_eq!(world.shards.all_shards(), Vec::new());
    running.abort();
}

/// Whether garbage of this age is collected from drives with so much free.
async fn is_collected(grace: Option<&str>, free_percent: u64, age: Duration) -> bool {
    let world = World::new(Settings::default()).await;
    if let Some(grace) = grace {
        world.set(lakeport_settings::GARBAGE_GRACE.name(), grace).await;
    }
    delete_some(&world, 1, age).await;
    world.watched.set_free(free_percent);
    world.run(10 * MINUTE).await;
    world.shards.all_shards().is_empty()
}

/// A store that was full stayed so for an hour after everything in it had been deleted.
#[tokio::test(start_paused = true)]
async fn garbage_waits_less_on_full_drives() {
    assert!(!is_collected(None, 50, HOUR / 2).await);
    assert!(is_collected(None, 50, 2 * HOUR).await);
    assert!(!is_collected(None, 9, 4 * MINUTE).await);
    assert!(is_collected(None, 9, 6 * MINUTE).await);
    assert!(is_collected(None, 4, 2 * MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn an_operator_says_how_long_garbage_waits() {
    assert!(is_collected(Some("2m"), 50, 3 * MINUTE).await);
    assert!(!is_collected(Some("12h"), 50, 2 * HOUR).await);
    assert!(is_collected(Some("12h"), 4, 2 * MINUTE).await);
}

#[tokio::test(start_paused = true)]
async fn what_a_backup_needs_is_kept_while_there_is_room() {
    use lakeport_env::Clock;

    let world = World::new(Settings::default()).await;
    delete_some(&world, 1, 2 * HOUR).await;
    let backup = lakeport_types::TimestampMs(world.clock.wall().0 - 60_000);
    world.healer.hold_garbage(Box::new(move |_| Ok(Some(backup))));
    delete_some(&world, 2, 2 * HOUR).await;
    world.run(10 * MINUTE).await;
    assert_eq!(world.shards.all_shards().len(), 2 * N_DRIVES);
    world.watched.set_free(9);
    world.run(10 * MINUTE).await;
    assert!(world.shards.all_shards().is_empty());
}

/// The duties of a node whose neighbours do everything.
struct Nothing;

impl Duties for Nothing {
    fn tends(&self, _home: IndexGroupId) -> bool {
        false
    }

    fn tends_drive(&self, _drive: DriveId) -> bool {
        false
    }

    fn tends_cluster(&self) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn what_is_the_duty_of_others_is_left_to_them() {
    let world = World::of(Settings::default(), Arc::new(Nothing)).await;
    delete_some(&world, 1, 2 * HOUR).await;
    world.run(7 * HOUR).await;
    assert_eq!(world.watched.deletes(), 0);
}

#[tokio::test(start_paused = true)]
async fn nothing_is_collected_before_a_restore_is_confirmed() {
    use lakeport_metadata::control::RESTORE_SETTING;
    use lakeport_proto::control::{SetSetting, command};

    let world = World::new(Settings::default()).await;
    world.set(RESTORE_SETTING, "{}").await;
    delete_some(&world, 2, 2 * HOUR).await;
    world.run(7 * HOUR).await;
    assert_eq!(world.shards.all_shards().len(), 2 * N_DRIVES);
    let jobs = world.healer.jobs();
    assert!(jobs.iter().all(|job| job.kind != lakeport_heal::JobKind::Orphans));

    let confirm = SetSetting {
        key: RESTORE_SETTING.to_owned(),
        unset: true,
        source: "admin".to_owned(),
        ..SetSetting::default()
    };
    world.propose(command::Kind::SetSetting(confirm)).await;
    // The workers start again here, and with them the interval of the orphan search.
    world.run(7 * HOUR).await;
    assert_eq!(world.shards.all_shards(), Vec::new());
    let jobs = world.healer.jobs();
    assert!(jobs.iter().any(|job| job.kind == lakeport_heal::JobKind::Orphans));
}
