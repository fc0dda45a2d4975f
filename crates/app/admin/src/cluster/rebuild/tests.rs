//! Tests the decision on small maps. A drive's number is its node's number times 10 plus its index.

use super::holds::Holds;
use super::*;
use crate::cluster::{DriveSpace, HealBacklog};
use lakeport_metadata::control::{
    ClusterInfo, ClusterMap, Drive, FEATURE_LEVEL, Node, PlacementGroup, Pool, Position,
};
use lakeport_placement::{DriveLocation, build_groups};
use lakeport_proto::control::{DriveRow, DriveState, NodeRow, NodeState};
use lakeport_types::{ClusterId, DriveId, Geometry, NodeId, PlacementGroupId, PoolId, TimestampMs};
use std::collections::BTreeMap;
use uuid::Uuid;

const MINUTE: Duration = Duration::from_secs(60);

fn drive(n: u64) -> DriveId {
    DriveId(Uuid::from_u128(n.into()))
}

fn give_up_drive(n: u64) -> Step {
    Step::GiveUp(Target::Drive(drive(n)))
}

fn give_up_node(n: u64) -> Step {
    Step::GiveUp(Target::Node(NodeId(n)))
}

struct Store {
    map: ClusterMap,
    rules: Rules,
    timers: Timers,
    probes: Probes,
    /// The usage of each drive, out of 100 bytes.
    used_bytes: u64,
    backlog: Option<HealBacklog>,
    /// Drives that respond although they were given up.
    returned: Vec<DriveId>,
}

impl Store {
    /// Builds one node with two drives for each label, and 2+2 groups with one shard per node.
    fn in_zones(zones: &[&str]) -> Self {
        let mut map = ClusterMap {
            cluster: ClusterInfo {
                id: ClusterId(Uuid::from_u128(1)),
                bootstrapped: TimestampMs(0),
                feature_level: FEATURE_LEVEL,
            },
            revision: 1,
            nodes: BTreeMap::new(),
            drives: BTreeMap::new(),
            pools: BTreeMap::new(),
            placement_groups: BTreeMap::new(),
            index_groups: BTreeMap::new(),
            unbegun_groups: BTreeMap::new(),
            retired_groups: BTreeMap::new(),
        };
        let id = PoolId(1);
        let name = String::new();
        map.pools.insert(id, Pool { id, name });
        for (node_id, zone) in (1..).zip(zones) {
            let row = NodeRow {
                node_id,
                state: NodeState::NodeUp.into(),
                zone: (*zone).to_owned(),
                ..NodeRow::default()
            };
            map.nodes.insert(NodeId(node_id), Node::try_from(row).unwrap());
            for id in [drive(node_id * 10), drive(node_id * 10 + 1)] {
                let row = DriveRow {
                    drive_id: id.0.as_bytes().to_vec().into(),
                    node_id,
                    pool_id: 1,
                    capacity_bytes: 100,
                    state: DriveState::DriveOk.into(),
                    ..DriveRow::default()
                };
                map.drives.insert(id, Drive::try_from(row).unwrap());
            }
        }
        add_groups(&mut map);
        let rules = Rules {
            delay: Some(30 * MINUTE),
            max_drives: 4,
            max_nodes: 1,
            holds: Holds::default(),
        };
        Self {
            map,
            rules,
            timers: Timers::default(),
            probes: Probes::default(),
            used_bytes: 20,
            backlog: Some(HealBacklog::default()),
            returned: Vec::new(),
        }
    }

    fn of(n_nodes: usize) -> Self {
        Self::in_zones(&vec![""; n_nodes])
    }

    fn set_drive(&mut self, n: u64, state: DriveState) {
        let drive = self.map.drives.get_mut(&drive(n)).unwrap();
        (drive.state, drive.revision) = (state, drive.revision + 1);
    }

    fn set_node(&mut self, n: u64, state: NodeState) {
        let node = self.map.nodes.get_mut(&NodeId(n)).unwrap();
        (node.state, node.revision) = (state, node.revision + 1);
    }

    fn responding(&self) -> Vec<DriveSpace> {
        let drives = self.map.drives.keys().copied();
        let drives = drives.filter(|d| !self.map.is_known_down(*d) || self.returned.contains(d));
        let space = |drive| DriveSpace {
            drive,
            used_bytes: self.used_bytes,
            free_bytes: 100 - self.used_bytes,
            file_system: None,
        };
        drives.map(space).collect()
    }

    /// Observes the cluster for this many minutes and then decides.
    fn after(&mut self, minutes: u32) -> Decision {
        let map = &self.map;
        let probes = &self.probes;
        let responding = self.responding();
        self.timers.observe(map, &responding, probes, Duration::ZERO);
        for _ in 0..minutes * 2 {
            self.timers.observe(map, &responding, probes, MINUTE / 2);
        }
        let facts = Facts {
            map,
            responding: &responding,
            timers: &self.timers,
            probes,
            backlog: self.backlog.as_ref(),
        };
        decide(&self.rules, &facts)
    }

    #[track_caller]
    fn waits(&mut self, minutes: u32, expected: &[Wait]) {
        let decision = self.after(minutes);
        assert_eq!(decision.steps, [], "{decision:?}");
        assert_eq!(decision.waits, expected, "{decision:?}");
        assert_eq!(decision.notices.len(), expected.len());
    }

    /// Asserts that the decision is exactly this step, and applies it to the map.
    #[track_caller]
    fn takes(&mut self, minutes: u32, expected: Step) {
        let decision = self.after(minutes);
        assert_eq!(decision.steps, [expected], "{decision:?}");
        for command in expected.commands(&self.map) {
            let id = DriveId(Uuid::from_slice(&command.drive_id).unwrap());
            let drive = self.map.drives.get_mut(&id).unwrap();
            (drive.state, drive.revision) = (command.state(), drive.revision + 1);
            drive.reason = command.reason;
        }
    }

    /// Moves all positions of a drive to another. The moves stay in progress unless `is_done`.
    fn move_all(&mut self, from: u64, to: u64, is_done: bool) {
        let groups = self.map.placement_groups.values_mut();
        for position in groups.flat_map(|group| &mut group.positions) {
            if position.drive == drive(from) {
                position.drive = drive(to);
                position.previous = (!is_done).then_some(drive(from));
            }
        }
    }
}

fn add_groups(map: &mut ClusterMap) {
    let locations = map.drives.values().map(|drive| DriveLocation {
        drive: drive.id,
        node: drive.node,
        zone: map.zone_of(drive.node),
        capacity_bytes: 100,
    });
    let locations = locations.collect::<Vec<_>>();
    let geometry = Geometry::new(2, 2).unwrap();
    let groups = build_groups(&locations, geometry, 1, 24).unwrap();
    for (id, drives) in (0..).map(PlacementGroupId).zip(groups) {
        let previous = None;
        let positions = drives.into_iter().map(|drive| Position { drive, previous });
        let group = PlacementGroup {
            id,
            pool: PoolId(1),
            storage_class: String::new(),
            layout_generation: 1,
            epoch: 1,
            open: true,
            geometry,
            most_per_node: 1,
            positions: positions.collect(),
            revision: 1,
        };
        map.placement_groups.insert(id, group);
    }
}

#[test]
fn a_drive_is_given_up_after_the_delay_and_only_if_that_is_on() {
    let mut store = Store::of(4);
    store.waits(60, &[]);
    store.set_drive(10, DriveState::DriveDown);
    store.waits(29, &[Wait::Delay]);
    let delay = store.rules.delay.take();
    store.waits(1, &[]);
    store.rules.delay = delay;
    store.takes(0, give_up_drive(10));
    assert!(store.map.drives[&drive(10)].is_given_up_automatically());
    store.waits(60, &[]);
}

#[test]
fn nothing_shortens_the_delay() {
    let mut store = Store::of(5);
    store.set_node(2, NodeState::NodeDown);
    store.waits(20, &[Wait::Delay]);
    // A new leader starts from zero.
    store.timers = Timers::default();
    store.waits(20, &[Wait::Delay]);
    // A return between two observations restarts the timer.
    store.set_node(2, NodeState::NodeDown);
    store.waits(20, &[Wait::Delay]);
    // The time during which the leader was suspended counts as one short step.
    let responding = store.responding();
    let hours = 600 * MINUTE;
    store.timers.observe(&store.map, &responding, &store.probes, hours);
    store.waits(9, &[Wait::Delay]);
    store.takes(1, give_up_node(2));
    assert!(store.map.is_node_given_up(&store.map.nodes[&NodeId(2)]));
}

#[test]
fn a_hold_covers_its_scope_until_it_expires() {
    let mut store = Store::of(5);
    store.set_drive(20, DriveState::DriveDown);
    for held in [r#"{"cluster":11}"#, r#"{"2":11}"#, "unreadable"] {
        store.rules.holds = Holds::parse(held, TimestampMs(10));
        store.waits(60, &[Wait::Hold]);
    }
    store.rules.holds = Holds::parse(r#"{"cluster":10,"2":9,"3":11}"#, TimestampMs(10));
    store.takes(0, give_up_drive(20));
}

#[test]
fn nothing_is_given_up_while_a_peer_reaches_a_down_node_or_does_not_report() {
    let mut store = Store::of(6);
    store.set_node(2, NodeState::NodeDown);
    store.set_drive(30, DriveState::DriveDown);
    store.probes.unanswered.insert(NodeId(4));
    store.waits(60, &[Wait::Partition; 2]);
    store.probes = Probes::default();
    store.probes.reached.insert(NodeId(2), NodeId(4));
    store.waits(60, &[Wait::Partition; 2]);
    // The node's delay starts only when no peer reaches it.
    store.probes = Probes::default();
    store.takes(0, give_up_drive(30));
    store.waits(29, &[Wait::Delay]);
}

#[test]
fn several_nodes_or_a_whole_zone_are_a_partition() {
    let mut store = Store::in_zones(&["a", "a", "b", "b", "c", "c", "d", "d"]);
    store.set_node(1, NodeState::NodeDown);
    store.set_node(3, NodeState::NodeDown);
    store.waits(60, &[Wait::Partition; 2]);
    store.rules.max_nodes = 8;
    assert_eq!(store.after(0).steps, [give_up_node(1)]);
    store.set_node(3, NodeState::NodeUp);
    store.set_node(2, NodeState::NodeDown);
    store.waits(60, &[Wait::Partition; 2]);
}

#[test]
fn a_drive_waits_for_the_rebuilds_that_fill_the_limit() {
    let mut store = Store::of(5);
    store.rules.max_drives = 1;
    store.set_drive(10, DriveState::DriveDown);
    store.set_drive(20, DriveState::DriveDown);
    store.takes(30, give_up_drive(10));
    store.waits(60, &[Wait::Limit]);
    store.move_all(10, 11, true);
    store.takes(0, give_up_drive(20));
}

#[test]
fn a_rebuild_that_waits_for_a_dead_drive_does_not_keep_that_from_being_given_up() {
    let mut store = Store::of(5);
    store.rules.max_drives = 1;
    store.set_drive(10, DriveState::DriveDown);
    store.takes(30, give_up_drive(10));
    store.move_all(10, 11, false);
    store.set_drive(11, DriveState::DriveDown);
    store.takes(30, give_up_drive(11));
}

#[test]
fn a_limit_of_zero_leaves_nodes_to_the_operator() {
    let mut store = Store::of(5);
    store.rules.max_nodes = 0;
    store.set_node(1, NodeState::NodeDown);
    store.waits(60, &[Wait::Limit]);
    store.set_drive(20, DriveState::DriveDown);
    store.takes(30, give_up_drive(20));
}

#[test]
fn what_may_hold_needed_shards_is_not_given_up() {
    let mut store = Store::of(4);
    store.set_drive(10, DriveState::DriveDown);
    store.backlog = None;
    store.waits(60, &[Wait::Unreadable]);
    let mut groups = store.map.placement_groups.values();
    let at = |group: &PlacementGroup| group.positions.iter().position(|p| p.drive == drive(10));
    let (group, at) = groups.find_map(|group| Some((group.id, at(group)?))).unwrap();
    let with_shards = |shards: u32| {
        let mut backlog = HealBacklog::default();
        backlog.found.insert((group, shards));
        Some(backlog)
    };
    // One write has only two shards, and one of them is on that drive.
    store.backlog = with_shards((1 << at) | (1 << ((at + 1) % 4)));
    store.waits(0, &[Wait::Unreadable]);
    // A write that is lost in any case does not block the rebuild.
    store.backlog = with_shards(1 << at);
    assert_eq!(store.after(0).steps, [give_up_drive(10)]);
    for n in [20, 21, 30, 31] {
        store.set_drive(n, DriveState::DriveDown);
    }
    store.waits(60, &[Wait::Unreadable; 5]);
}

#[test]
fn a_rebuild_needs_room_on_the_drives_that_take_the_shards() {
    // The cluster has plenty of space, but only the node's other drive can take the shards.
    let mut store = Store::of(4);
    store.set_drive(10, DriveState::DriveDown);
    store.used_bytes = 55;
    store.waits(60, &[Wait::NoSpace]);
    store.used_bytes = 35;
    store.takes(0, give_up_drive(10));
}

#[test]
fn a_drive_whose_shards_have_no_place_is_to_be_replaced_at_once() {
    let mut store = Store::of(4);
    store.set_drive(11, DriveState::DriveRemoved);
    store.move_all(11, 10, true);
    store.set_drive(10, DriveState::DriveDown);
    store.waits(0, &[Wait::NoPlace]);
    let command = format!("`lakeport admin drive replace ALIAS {}`", drive(10));
    assert!(store.after(0).notices[0].contains(&command));
}

#[test]
fn a_rebuild_never_concentrates_shards() {
    let mut store = Store::of(4);
    store.set_node(1, NodeState::NodeDown);
    store.waits(60, &[Wait::NoPlace]);
    // The planner would put two shards of a closed group on one node.
    let mut newer = store.map.placement_groups[&PlacementGroupId(0)].clone();
    (newer.id, newer.layout_generation) = (PlacementGroupId(99), 2);
    newer.positions.retain(|p| store.map.drives[&p.drive].node != NodeId(1));
    newer.geometry = Geometry::new(2, 1).unwrap();
    store.map.placement_groups.values_mut().for_each(|group| group.open = false);
    store.map.placement_groups.insert(newer.id, newer);
    store.waits(0, &[Wait::NoPlace]);

    // The planner would put three shards of 2+2 into zone b.
    let mut store = Store::in_zones(&["a", "a", "b", "b", "b"]);
    store.set_node(1, NodeState::NodeDown);
    store.waits(60, &[Wait::NoPlace]);
    store.set_node(1, NodeState::NodeUp);
    store.set_node(3, NodeState::NodeDown);
    store.takes(30, give_up_node(3));
}

#[test]
fn a_drive_that_returns_is_readmitted_unless_an_operator_gave_it_up() {
    let mut store = Store::of(5);
    store.set_drive(10, DriveState::DriveDown);
    store.takes(30, give_up_drive(10));
    store.set_drive(20, DriveState::DriveFailed);
    store.returned = vec![drive(10), drive(20)];
    store.rules.delay = None;
    store.waits(0, &[]);
    store.takes(1, Step::Readmit(drive(10)));
    assert_eq!(store.map.drives[&drive(10)].state, DriveState::DriveDown);
    store.waits(60, &[]);
}

#[test]
fn a_drain_continues_when_its_drive_returns() {
    let mut store = Store::of(5);
    store.set_drive(10, DriveState::DriveDraining);
    store.waits(60, &[]);
    store.set_node(1, NodeState::NodeDown);
    store.takes(30, give_up_node(1));
    store.returned = vec![drive(10)];
    store.waits(60, &[]);
    store.set_node(1, NodeState::NodeUp);
    store.takes(1, Step::Readmit(drive(10)));
    assert_eq!(store.map.drives[&drive(10)].state, DriveState::DriveDraining);
}

#[test]
fn a_node_in_maintenance_is_no_sign_of_a_partition() {
    let mut store = Store::of(8);
    store.set_node(1, NodeState::NodeDown);
    store.set_node(2, NodeState::NodeDown);
    store.waits(60, &[Wait::Partition; 2]);
    store.rules.holds = Holds::parse(r#"{"1":11}"#, TimestampMs(10));
    // It responds while it starts.
    store.probes.reached.insert(NodeId(1), NodeId(3));
    store.takes(0, give_up_node(2));
}

#[test]
fn a_drive_is_rebuilt_beside_a_zone_in_maintenance_if_enough_shards_remain() {
    let mut store = Store::in_zones(&["a", "a", "b", "b", "c", "c", "d", "d"]);
    store.set_node(1, NodeState::NodeDown);
    store.set_node(2, NodeState::NodeDown);
    store.set_drive(30, DriveState::DriveDown);
    store.waits(60, &[Wait::Partition; 3]);
    for held in [r#"{"1":11,"2":11}"#, r#"{"1":11}"#] {
        store.rules.holds = Holds::parse(held, TimestampMs(10));
        assert_eq!(store.after(0).steps, [give_up_drive(30)], "{held}");
    }
    // The zone's other node may only be cut off.
    assert!(store.after(0).waits.contains(&Wait::Partition));
    store.set_node(5, NodeState::NodeDown);
    store.set_node(6, NodeState::NodeDown);
    store.rules.holds = Holds::parse(r#"{"1":11,"2":11,"5":11,"6":11}"#, TimestampMs(10));
    let decision = store.after(60);
    assert!(
        decision.steps.is_empty() && decision.waits.contains(&Wait::Unreadable),
        "{decision:?}"
    );
}
