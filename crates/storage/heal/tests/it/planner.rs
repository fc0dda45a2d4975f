//! Which positions move, when, and how many at a time.

use crate::whole::{assert_whole, check, fill, settle};
use crate::world::{World, bytes_of, drive};
use lakeport_heal::{Duties, Everything, JobKind, JobState, Settings};
use lakeport_metadata::control::FEATURE_LEVEL;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AddNode, AddPlacementGroups, DriveRow, DriveState, NodeRow, OpenLayout, PlacementGroupRow,
    Position, StartIncarnation,
};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn a_new_drive_gets_its_share() {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    world.add(drive(11)).await;
    world.run(MINUTE + 6 * SECOND).await;
    assert!(world.n_moving().await > 0);
    check(&world).await;
    settle(&world).await;
    assert_whole(&world).await;
    let map = world.map().await;
    let groups = map.placement_groups.values();
    let positions = groups.flat_map(|group| &group.positions);
    assert!(positions.filter(|p| p.drive == drive(11)).count() >= 1);
    let mut jobs = world.healer.jobs().into_iter();
    let job = jobs.find(|job| job.kind == JobKind::Move).unwrap();
    assert_eq!((job.state.clone(), job.writes_lost), (JobState::Done, 0), "{job:?}");
    assert!(job.groups_done >= 1 && job.bytes > 0, "{job:?}");
}

#[tokio::test(start_paused = true)]
async fn a_drive_that_is_drained_ends_empty_and_removed() {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    world.add(drive(11)).await;
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    world.run(5 * MINUTE).await;
    assert!(world.map().await.placement_groups.values().all(|g| g.epoch == 1));
    let drained = world.drives[1];
    world.set_state(drained, DriveState::DriveDraining).await;
    settle(&world).await;
    let state = world.map().await.drives[&drained].state;
    assert_eq!(state, DriveState::DriveRemoved);
    // What it had was copied: the others were not read for it.
    assert!(world.shards.counters(drained).reads > 0);
    world.shards.remove(drained);
    assert_whole(&world).await;
    world.lose(world.drives[0]).await;
    world.lose(world.drives[2]).await;
    check(&world).await;
}

/// Closes the groups of a world by new ones, of which one drive is on a second node.
async fn grow(world: &World, new: DriveId) {
    world.shards.add(new);
    let commands = [
        Kind::AddNode(AddNode {
            node: Some(NodeRow {
                cluster_address: "second:9010".to_owned(),
                api_address: "second:9000".to_owned(),
                feature_level: FEATURE_LEVEL,
                ..NodeRow::default()
            }),
            drives: vec![DriveRow {
                drive_id: bytes_of(new.0),
                pool_id: 1,
                capacity_bytes: 1 << 40,
                ..DriveRow::default()
            }],
        }),
        Kind::StartIncarnation(StartIncarnation {
            node_id: 2,
            feature_level: FEATURE_LEVEL,
            ..StartIncarnation::default()
        }),
        Kind::AddPlacementGroups(AddPlacementGroups {
            groups: vec![PlacementGroupRow {
                placement_group: 10,
                pool_id: 1,
                storage_class: "STANDARD".to_owned(),
                layout_generation: 2,
                data: 1,
                parity: 1,
                most_per_node: 1,
                positions: [world.drives[1], new]
                    .map(|drive| Position { drive_id: bytes_of(drive.0), ..Position::default() })
                    .to_vec(),
                ..PlacementGroupRow::default()
            }],
        }),
        Kind::OpenLayout(OpenLayout { layout_generation: 2, close_older: true }),
    ];
    for command in commands {
        world.propose(command).await;
    }
}

/// A drive was only away for a moment, and what would have gone there stood closer for good.
#[tokio::test(start_paused = true)]
async fn closed_groups_wait_for_a_drive_that_is_down() {
    let world = World::new(Settings::default()).await;
    fill(&world).await;
    world.set(lakeport_settings::REBALANCE.name(), "off").await;
    let away = drive(11);
    world.add(away).await;
    world.lose(away).await;
    grow(&world, drive(21)).await;
    let drained = world.drives[0];
    world.set_state(drained, DriveState::DriveDraining).await;
    let moved = async || {
        let map = world.map().await;
        map.placement_groups[&PlacementGroupId(1)].epoch > 1
    };
    let looking = async {
        tokio::time::sleep(15 * MINUTE).await;
        assert!(!moved().await);
        // It seems to be gone for longer.
        tokio::time::sleep(2 * MINUTE).await;
        assert!(moved().await);
    };
    futures::join!(world.run(20 * MINUTE), looking);
    check(&world).await;
}

/// A hundred positions have to leave, and one drive can take them.
#[tokio::test(start_paused = true)]
async fn only_so_many_positions_move_to_a_drive_at_a_time() {
    let world = World::with_groups(Settings::default(), Arc::new(Everything), 100).await;
    fill(&world).await;
    world.add(drive(11)).await;
    let drained = world.drives[0];
    world.set_state(drained, DriveState::DriveDraining).await;
    let mut most = 0;
    let looking = async {
        loop {
            most = most.max(world.n_moving().await);
            tokio::time::sleep(SECOND).await;
        }
    };
    let _ =
        tokio::time::timeout(60 * MINUTE, futures::future::join(looking, world.run(60 * MINUTE)))
            .await;
    assert_eq!(most, 64);
    let state = world.map().await.drives[&drained].state;
    assert_eq!(state, DriveState::DriveRemoved);
    check(&world).await;
}

/// Leads the cluster when a test says so.
#[derive(Default)]
struct Leading(AtomicBool);

impl Duties for Leading {
    fn tends(&self, _home: IndexGroupId) -> bool {
        true
    }

    fn tends_drive(&self, _drive: DriveId) -> bool {
        true
    }

    fn tends_cluster(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

#[tokio::test(start_paused = true)]
async fn who_has_just_begun_to_lead_moves_nothing() {
    let leading = Arc::new(Leading::default());
    let world = World::of(Settings::default(), leading.clone()).await;
    world.add(drive(11)).await;
    let moved = async || {
        let map = world.map().await;
        map.placement_groups.values().any(|group| group.epoch > 1)
    };
    let changing = async {
        for _ in 0..10 {
            assert!(!moved().await);
            leading.0.store(true, Ordering::Relaxed);
            tokio::time::sleep(55 * SECOND).await;
            assert!(!moved().await);
            leading.0.store(false, Ordering::Relaxed);
            tokio::time::sleep(10 * SECOND).await;
        }
        leading.0.store(true, Ordering::Relaxed);
        tokio::time::sleep(75 * SECOND).await;
        assert!(moved().await);
    };
    futures::join!(world.run(15 * MINUTE), changing);
}
