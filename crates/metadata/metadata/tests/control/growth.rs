//! Nodes join and leave, votes move, pools get new layouts.

use crate::levels::{CLOSED_GROUPS_COLOCATED, INDEX_GROUPS_ADDED};
use crate::world::{World, drive, id, initialize, join, uuid};
use lakeport_metadata::control::IndexGroup;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    AddIndexGroups, AddPlacementGroups, DriveState, IndexGroupRow, IndexGroupState, MovePosition,
    NodeState, OpenLayout, RaiseFeatureLevel, Reason, ReleaseFormerVoters, SetDriveState,
    SetIndexGroupState, SetIndexGroupVoters, SetNodeLeaving, SetNodeState, StartIncarnation,
};
use lakeport_types::{DriveId, IndexGroupId, NodeId, PlacementGroupId};
use std::collections::BTreeMap;

fn start(node_id: u64) -> Kind {
    Kind::StartIncarnation(StartIncarnation {
        node_id,
        feature_level: 2,
        ..StartIncarnation::default()
    })
}

fn leaving(node_id: u64, leaving: bool, lost: bool) -> Kind {
    Kind::SetNodeLeaving(SetNodeLeaving { node_id, leaving, lost, based_on: None })
}

fn state(node_id: u64, state: NodeState) -> Kind {
    Kind::SetNodeState(SetNodeState { node_id, state: state.into(), based_on: None })
}

fn voters(index_group: u32, voters: &[u64]) -> Kind {
    Kind::SetIndexGroupVoters(SetIndexGroupVoters {
        index_group,
        voters: voters.to_vec(),
        based_on: None,
    })
}

fn release(index_group: u32) -> Kind {
    Kind::ReleaseFormerVoters(ReleaseFormerVoters { index_group, based_on: None })
}

fn grown() -> World {
    let mut world = World::bootstrapped();
    world.done(start(1));
    world.done(Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: 2 }));
    world
}

fn add(world: &mut World, address: u16, drives: &[u128]) -> u64 {
    match world.apply(Kind::AddNode(join(address, drives))) {
        Outcome::NodeAdded(added) => added.node_id,
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_node_joins_once_however_often_it_asks() {
    let mut world = grown();
    assert_eq!(add(&mut world, 2, &[20, 21]), 2);
    assert_eq!(add(&mut world, 2, &[20, 21]), 2, "asked again");
    let map = world.view().map().unwrap().unwrap();
    let node = &map.nodes[&NodeId(2)];
    assert_eq!((node.state, node.incarnation), (NodeState::NodeDown, 0));
    assert_eq!(map.drives[&DriveId(uuid(20))].node, NodeId(2));
    // Its drives were emptied before it ever lived: what had joined is gone, and its id with it.
    assert_eq!(add(&mut world, 2, &[22]), 3);
    let map = world.view().map().unwrap().unwrap();
    assert_eq!(map.nodes[&NodeId(2)].state, NodeState::NodeRemoved);
    let former = &map.drives[&DriveId(uuid(20))];
    assert_eq!(former.state, DriveState::DriveRemoved);
    world.done(start(3));
    world.refused(Kind::AddNode(join(2, &[23])), Reason::AlreadyExists);
    world.refused(Kind::AddNode(join(4, &[22])), Reason::AlreadyExists);
    world.refused(Kind::AddNode(join(4, &[])), Reason::InvalidCommand);
    let mut old = join(5, &[50]);
    old.node.as_mut().unwrap().feature_level = 1;
    world.refused(Kind::AddNode(old), Reason::WrongState);
}

#[test]
fn a_lost_node_makes_room_at_its_address() {
    let mut world = grown();
    add(&mut world, 2, &[20]);
    world.done(start(2));
    world.refused(leaving(2, true, true), Reason::WrongState);
    world.done(state(2, NodeState::NodeDown));
    world.done(leaving(2, true, true));
    let lost = world.view().drive(DriveId(uuid(20))).unwrap().unwrap();
    assert_eq!(lost.state, DriveState::DriveFailed);
    world.refused(start(2), Reason::WrongState);
    assert_eq!(add(&mut world, 2, &[21]), 3);
    world.done(state(2, NodeState::NodeRemoved));
    world.refused(leaving(2, false, false), Reason::WrongState);
}

#[test]
fn a_node_may_stay_after_all() {
    let mut world = grown();
    world.done(leaving(1, true, false));
    let state = |world: &World| world.view().drive(DriveId(uuid(1))).unwrap().unwrap().state;
    assert_eq!(state(&world), DriveState::DriveDraining);
    world.refused(
        Kind::SetNodeState(SetNodeState {
            node_id: 1,
            state: NodeState::NodeRemoved.into(),
            based_on: None,
        }),
        Reason::InUse,
    );
    world.done(leaving(1, false, false));
    assert_eq!(state(&world), DriveState::DriveOk);
    let node = world.view().node(NodeId(1)).unwrap().unwrap();
    assert_eq!(node.leaving_since, None);
}

#[test]
fn votes_move_one_change_at_a_time() {
    let mut world = grown();
    add(&mut world, 2, &[20]);
    add(&mut world, 3, &[30]);
    world.refused(voters(0, &[]), Reason::InvalidCommand);
    world.refused(voters(0, &[1, 1]), Reason::InvalidCommand);
    world.refused(voters(0, &[9]), Reason::NoSuchNode);
    world.refused(voters(7, &[1]), Reason::NoSuchIndexGroup);
    world.done(voters(0, &[1, 2]));
    world.done(voters(0, &[2, 3]));
    let group = |world: &World| {
        let map = world.view().map().unwrap().unwrap();
        let group = map.index_groups[&IndexGroupId(0)].clone();
        (group.voters, group.former_voters)
    };
    assert_eq!(group(&world), (vec![NodeId(2), NodeId(3)], vec![NodeId(1)]));
    world.refused(voters(0, &[3]), Reason::WrongState);
    world.refused(state(3, NodeState::NodeRemoved), Reason::InUse);
    world.done(release(0));
    world.done(voters(0, &[3]));
    world.refused(state(2, NodeState::NodeRemoved), Reason::InUse);
    world.done(release(0));
    world.done(state(2, NodeState::NodeRemoved));
    world.refused(voters(0, &[2, 3]), Reason::WrongState);
}

#[test]
fn index_groups_are_added_and_begin_once() {
    use IndexGroupState::{
        IndexGroupAbandoned, IndexGroupClosed, IndexGroupForming, IndexGroupOpen,
    };
    let mut world = grown();
    let more = |ids: &[u32], voters: &[u64]| {
        let group = |id: &u32| IndexGroupRow {
            index_group: *id,
            voters: voters.to_vec(),
            ..IndexGroupRow::default()
        };
        let groups = ids.iter().map(group).collect();
        Kind::AddIndexGroups(AddIndexGroups { groups })
    };
    let set = |index_group, state: IndexGroupState| {
        Kind::SetIndexGroupState(SetIndexGroupState {
            index_group,
            state: state.into(),
            based_on: None,
        })
    };
    world.done(Kind::StartIncarnation(StartIncarnation {
        node_id: 1,
        feature_level: INDEX_GROUPS_ADDED,
        ..StartIncarnation::default()
    }));
    world.done(Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level: INDEX_GROUPS_ADDED }));
    world.refused(more(&[], &[1]), Reason::InvalidCommand);
    world.refused(more(&[7], &[9]), Reason::NoSuchNode);
    world.refused(more(&[7], &[]), Reason::InvalidCommand);
    let revision = world.done(more(&[7, 8], &[1]));
    assert_eq!(world.done(more(&[7, 8], &[1])), revision, "asked again");
    let seen = |world: &World| {
        let map = world.view().map().unwrap().unwrap();
        let ids = |groups: &BTreeMap<IndexGroupId, IndexGroup>| -> Vec<u32> {
            groups.keys().map(|id| id.0).filter(|id| *id > 6).collect()
        };
        (ids(&map.index_groups), ids(&map.unbegun_groups))
    };
    assert_eq!(seen(&world), (vec![], vec![7, 8]));
    world.refused(voters(7, &[2]), Reason::WrongState);
    world.refused(state(1, NodeState::NodeRemoved), Reason::InUse);

    world.done(set(7, IndexGroupOpen));
    world.done(set(8, IndexGroupAbandoned));
    assert_eq!(seen(&world), (vec![7], vec![8]));
    let map = world.view().map().unwrap().unwrap();
    assert_eq!(map.unbegun_groups[&IndexGroupId(8)].voters, []);
    for refused in [
        set(7, IndexGroupForming),
        set(7, IndexGroupAbandoned),
        set(8, IndexGroupOpen),
        set(8, IndexGroupForming),
    ] {
        world.refused(refused, Reason::WrongState);
    }
    world.done(set(7, IndexGroupClosed));
}

#[test]
fn a_layout_is_used_when_it_is_whole() {
    let mut world = grown();
    let mut group = initialize().placement_groups[0].clone();
    (group.placement_group, group.layout_generation) = (3, 2);
    let add = |groups| Kind::AddPlacementGroups(AddPlacementGroups { groups });
    world.refused(add(vec![]), Reason::InvalidCommand);
    let revision = world.done(add(vec![group.clone()]));
    assert_eq!(world.done(add(vec![group.clone()])), revision, "asked again");
    let open = |world: &World| {
        let map = world.view().map().unwrap().unwrap();
        let groups = map.placement_groups.values();
        groups.map(|group| group.open).collect::<Vec<_>>()
    };
    assert_eq!(open(&world), [true, true, false]);
    let layout = |layout_generation, close_older| {
        Kind::OpenLayout(OpenLayout { layout_generation, close_older })
    };
    world.refused(layout(3, true), Reason::NoSuchPlacementGroup);
    world.done(layout(2, false));
    assert_eq!(open(&world), [true, true, true]);
    world.done(layout(2, true));
    assert_eq!(open(&world), [false, false, true]);
    group.positions.truncate(2);
    group.placement_group = 4;
    world.refused(add(vec![group]), Reason::InvalidCommand);
}

fn set_drive(n: u128, state: DriveState) -> Kind {
    Kind::SetDriveState(SetDriveState {
        drive_id: id(n),
        state: state.into(),
        reason: String::new(),
        based_on: None,
    })
}

// A position on its way to a drive that died stood still for ever: "the position is still moving".
#[test]
fn a_move_whose_target_is_given_up_goes_elsewhere() {
    let mut world = grown();
    for n in [5, 6] {
        let drive = Some(drive(n));
        world.done(Kind::AddDrive(lakeport_proto::control::AddDrive { drive }));
    }
    let go = |based_on_epoch, to| {
        Kind::MovePosition(MovePosition {
            placement_group: 1,
            based_on_epoch,
            position: 0,
            to_drive_id: id(to),
        })
    };
    world.done(go(1, 5));
    world.refused(go(2, 6), Reason::WrongState);
    world.done(set_drive(5, DriveState::DriveFailed));
    world.done(go(2, 6));
    let map = world.view().map().unwrap().unwrap();
    let position = map.placement_groups[&PlacementGroupId(1)].positions[0];
    let to = DriveId(uuid(6));
    let from = Some(DriveId(uuid(1)));
    assert_eq!((position.drive, position.previous), (to, from));
    world.refused(set_drive(1, DriveState::DriveRemoved), Reason::InUse);
    world.done(set_drive(5, DriveState::DriveRemoved));
    world.refused(set_drive(5, DriveState::DriveOk), Reason::WrongState);
}

/// Four nodes could never become three: each had one shard of every object, and none might have two.
#[test]
fn positions_of_closed_groups_may_stand_closer_to_empty_a_node() {
    let mut world = grown();
    for node in [2, 3, 4] {
        let first = u128::from(node) * 10;
        add(&mut world, node, &[first, first + 1, first + 2]);
    }
    let layout = |n: u32, drives: [u128; 4]| {
        let mut group = initialize().placement_groups[0].clone();
        (group.placement_group, group.layout_generation) = (n, n);
        group.most_per_node = 1;
        for (position, drive) in group.positions.iter_mut().zip(drives) {
            position.drive_id = id(drive);
        }
        let groups = vec![group];
        Kind::AddPlacementGroups(AddPlacementGroups { groups })
    };
    // One over four nodes, and one from when there was a single node.
    world.done(layout(3, [1, 20, 30, 40]));
    world.done(layout(4, [1, 2, 3, 4]));
    let go = |placement_group, based_on_epoch, position, to| {
        Kind::MovePosition(MovePosition {
            placement_group,
            based_on_epoch,
            position,
            to_drive_id: id(to),
        })
    };
    world.refused(go(3, 1, 3, 21), Reason::InvalidCommand);
    world.refused(go(4, 1, 0, 20), Reason::InvalidCommand);
    for node_id in 1..=4 {
        world.done(Kind::StartIncarnation(StartIncarnation {
            node_id,
            feature_level: CLOSED_GROUPS_COLOCATED,
            ..StartIncarnation::default()
        }));
    }
    world.done(Kind::RaiseFeatureLevel(RaiseFeatureLevel {
        feature_level: CLOSED_GROUPS_COLOCATED,
    }));

    // As many as the group can lose, and no more.
    world.done(go(3, 1, 3, 21));
    world.refused(go(3, 2, 2, 22), Reason::InvalidCommand);
    // Back, and within a node.
    world.done(go(3, 2, 3, 40));
    world.done(go(4, 1, 0, 20));
    world.done(go(4, 2, 1, 21));
    world.refused(go(4, 3, 2, 22), Reason::InvalidCommand);
    world.done(go(4, 3, 2, 30));
    world.done(go(4, 4, 3, 31));

    // What is written to has to bear the loss of a node with room to spare, and what is about to be.
    let open = |layout_generation, close_older| {
        Kind::OpenLayout(OpenLayout { layout_generation, close_older })
    };
    world.done(open(3, false));
    world.refused(go(3, 3, 1, 31), Reason::InvalidCommand);
    let loosened = |world: &World| {
        let map = world.view().map().unwrap().unwrap();
        let groups = map.loosened_groups().into_iter();
        groups.map(|(id, n)| (id.0, n)).collect::<Vec<_>>()
    };
    assert_eq!(loosened(&world), []);
    world.done(open(4, true));
    assert_eq!(loosened(&world), [(1, 2), (2, 2), (3, 2)]);
}
