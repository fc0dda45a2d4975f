//! Drives change their node, and nodes report their metadata copies.

use crate::golden::assert_history;
use crate::levels::NODES_REJOIN;
use crate::world::{World, drive, id, initialize, join, uuid};
use lakeport_metadata::control::ClusterMap;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AddDrive, AttachDrive, DriveRow, DriveState, MetadataCopies, MovePosition, NodeRow, NodeState,
    Reason, RejoinNode, ReplaceDrive, SetDriveState, SetMetadataCopies, SetNodeLeaving,
    SetNodeState, StartIncarnation,
};
use lakeport_types::{DriveId, NodeId};
use std::sync::Arc;

fn node_at(address: u16) -> NodeRow {
    NodeRow { feature_level: NODES_REJOIN, ..join(address, &[]).node.unwrap() }
}

/// Node 1 has drives 1 and 2, node 2 has drives 3 and 4; a group has two positions on each.
fn pair() -> World {
    let mut command = initialize();
    command.feature_level = NODES_REJOIN;
    command.nodes = [1, 2].map(|n: u16| NodeRow { node_id: n.into(), ..node_at(n) }).into();
    command.drives[2..].iter_mut().for_each(|d| d.node_id = 2);
    for group in &mut command.placement_groups {
        group.most_per_node = 2;
    }
    let mut world = World::empty();
    world.done(Kind::Initialize(command));
    world
}

fn map(world: &World) -> Arc<ClusterMap> {
    world.view().map().unwrap().unwrap()
}

fn down(node_id: u64) -> Kind {
    Kind::SetNodeState(SetNodeState { node_id, state: NodeState::NodeDown.into(), based_on: None })
}

fn rejoin(address: u16, drives: &[u128]) -> Kind {
    Kind::RejoinNode(RejoinNode {
        former_node_id: 1,
        based_on: None,
        node: Some(node_at(address)),
        drives: drives.iter().map(|n| drive(*n)).collect(),
    })
}

fn owner_and_state(world: &World, drive: u128) -> (u64, DriveState) {
    let drive = &map(world).drives[&DriveId(uuid(drive))];
    (drive.node.0, drive.state)
}

#[test]
fn a_node_rejoins_under_a_new_id_with_all_its_drives() {
    let mut world = pair();
    world.refused(rejoin(1, &[2]), Reason::WrongState);
    world.done(down(1));
    world.refused(rejoin(9, &[2]), Reason::WrongState);
    world.refused(rejoin(1, &[2, 3]), Reason::WrongState);
    world.done(rejoin(1, &[2]));
    assert!(map(&world).nodes[&NodeId(1)].lost);
    assert_eq!(owner_and_state(&world, 1), (3, DriveState::DriveDown));
    assert_eq!(owner_and_state(&world, 2), (3, DriveState::DriveOk));
    // A delayed duplicate finds the drives with their new node.
    world.refused(rejoin(1, &[2]), Reason::WrongState);
}

#[test]
fn a_lost_node_rejoins_anywhere_and_only_present_drives_count_again() {
    let mut world = pair();
    world.done(down(1));
    world.done(Kind::SetNodeLeaving(SetNodeLeaving {
        node_id: 1,
        leaving: true,
        lost: true,
        based_on: None,
    }));
    world.done(rejoin(9, &[2]));
    assert!(map(&world).nodes[&NodeId(3)].leaving_since.is_none());
    assert_eq!(owner_and_state(&world, 1), (3, DriveState::DriveFailed));
    assert_eq!(owner_and_state(&world, 2), (3, DriveState::DriveDown));
}

#[test]
fn a_group_with_attached_drives_can_be_healed_but_gathers_no_further() {
    let mut world = pair();
    let attach = Kind::AttachDrive(AttachDrive {
        drive_id: id(1),
        node_id: 2,
        label: "/mnt/guest".to_owned(),
        based_on: None,
    });
    world.refused(attach.clone(), Reason::InUse);
    world.done(down(1));
    world.done(attach);
    assert_eq!(owner_and_state(&world, 1), (2, DriveState::DriveDown));
    let on_second = |n| Some(DriveRow { node_id: 2, ..drive(n) });
    world.done(Kind::ReplaceDrive(ReplaceDrive {
        old_drive_id: id(3),
        new_drive: on_second(5),
        based_on: None,
    }));
    world.done(Kind::AddDrive(AddDrive { drive: on_second(6) }));
    let group = map(&world).placement_groups.values().next().cloned().unwrap();
    let gather = Kind::MovePosition(MovePosition {
        placement_group: group.id.0,
        based_on_epoch: group.epoch,
        position: 1,
        to_drive_id: id(6),
    });
    world.refused(gather, Reason::InvalidCommand);
}

#[test]
fn reported_copies_protect_their_last_drive_and_end_with_a_restart() {
    let mut world = pair();
    world.done(Kind::AddDrive(AddDrive { drive: Some(drive(5)) }));
    let report = Kind::SetMetadataCopies(SetMetadataCopies {
        node_id: 1,
        incarnation: 0,
        copies: Some(MetadataCopies { drive_ids: vec![id(5)], ..MetadataCopies::default() }),
    });
    let remove = Kind::SetDriveState(SetDriveState {
        drive_id: id(5),
        state: DriveState::DriveRemoved.into(),
        ..SetDriveState::default()
    });
    world.done(report.clone());
    world.refused(remove, Reason::InUse);
    world.done(Kind::StartIncarnation(StartIncarnation {
        node_id: 1,
        feature_level: NODES_REJOIN,
        ..StartIncarnation::default()
    }));
    assert_eq!(map(&world).nodes[&NodeId(1)].metadata_copies, None);
    world.refused(report, Reason::StaleRevision);
}

/// With the rows of nodes, drives and placement groups.
#[test]
fn released_commands_still_give_the_released_rows() {
    let copies = MetadataCopies { drive_ids: vec![id(3), id(4)], ..MetadataCopies::default() };
    let commands = vec![
        Kind::SetMetadataCopies(SetMetadataCopies {
            node_id: 2,
            incarnation: 0,
            copies: Some(copies),
        }),
        down(1),
        Kind::AttachDrive(AttachDrive {
            drive_id: id(1),
            node_id: 2,
            label: "/mnt/guest".to_owned(),
            based_on: None,
        }),
        rejoin(1, &[2]),
    ];
    let mut world = pair();
    for command in commands.clone() {
        world.done(command);
    }
    let path = "tests/data/v1/control-custody.txt";
    assert_history(pair(), commands, 0x10..0x14, path);
}
