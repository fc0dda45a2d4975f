//! Bootstrap, nodes, drives and groups.

use crate::world::{T0, World, drive, id, initialize, sealed, uuid};
use lakeport_metadata::control::{ControlCache, ControlMachine, ControlView, basis_revision};
use lakeport_metadata::{ApplyContext, ApplyError, Overlay, StateMachine};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::outcome::Kind as Outcome;
use lakeport_proto::control::{
    AddDrive, Command, DriveState, IndexGroupState, Initialize, MovePosition, NodeState,
    PlacementGroupState, RaiseFeatureLevel, Reason, ReleasePrevious, ReplaceDrive, RootKey,
    SealedSecretRow, SetDriveState, SetIndexGroupState, SetNodeState, SetPlacementGroupState,
    SettingRow, SettingValue, StartIncarnation,
};
use lakeport_types::{DriveId, NodeId, PlacementGroupId, TimestampMs};
use prost::Message;
use std::sync::Arc;

fn start(node_id: u64, feature_level: u32) -> Kind {
    Kind::StartIncarnation(StartIncarnation {
        node_id,
        feature_level,
        ..StartIncarnation::default()
    })
}

#[test]
fn nothing_comes_before_the_bootstrap_and_none_comes_twice() {
    let mut world = World::empty();
    assert_eq!(world.view().cluster().unwrap(), None);
    assert!(world.view().map().unwrap().is_none());
    world.refused(start(1, 1), Reason::NotBootstrapped);
    world.done(Kind::Initialize(initialize()));
    let cluster = world.view().cluster().unwrap().unwrap();
    assert_eq!(cluster.id.0, uuid(0xc1));
    assert_eq!(cluster.bootstrapped, TimestampMs(T0));
    world.refused(Kind::Initialize(initialize()), Reason::AlreadyBootstrapped);
}

#[test]
fn the_bootstrap_brings_all_it_was_given() {
    let mut world = World::empty();
    let mut command = initialize();
    command.root_key =
        Some(RootKey { access_key_id: "minioadmin".to_owned(), secret: sealed("root") });
    command.sealed_secrets.push(SealedSecretRow {
        name: "token-hash".to_owned(),
        secret: sealed("hmac"),
        ..SealedSecretRow::default()
    });
    command.settings.push(SettingRow {
        key: "delta-sharing/endpoint".to_owned(),
        current: Some(SettingValue {
            is_set: true,
            value: "http://localhost:9000".to_owned(),
            source: "founding".to_owned(),
            ..SettingValue::default()
        }),
        ..SettingRow::default()
    });
    world.done(Kind::Initialize(command));
    let view = world.view();
    let root = view.root_key().unwrap().unwrap();
    assert_eq!((root.id.as_str(), root.user), ("minioadmin", None));
    assert_eq!(view.current_signing_key().unwrap().unwrap().access_key_id, "LPSHARE1");
    assert_eq!(view.sealed_secret("token-hash").unwrap().unwrap().sealed_by, "node");
    let endpoint = view.setting_value("delta-sharing/endpoint").unwrap();
    assert_eq!(endpoint.as_deref(), Some("http://localhost:9000"));
    let map = view.map().unwrap().unwrap();
    assert_eq!((map.drives.len(), map.placement_groups.len()), (4, 2));
    assert_eq!((map.nodes.len(), map.index_groups.len()), (1, 2));
    let group = &map.placement_groups[&PlacementGroupId(1)];
    assert!(group.open);
    assert_eq!((group.epoch, map.known_down(group)), (1, 0));
}

#[test]
fn a_bootstrap_that_does_not_fit_together_is_refused() {
    let check = |change: &dyn Fn(&mut Initialize), reason| {
        let mut command = initialize();
        change(&mut command);
        World::empty().refused(Kind::Initialize(command), reason);
    };
    use Reason::{AlreadyExists, InvalidCommand, NoSuchDrive, NoSuchNode};
    check(&|f| f.cluster_id.clear(), InvalidCommand);
    check(&|f| f.cluster_id = id(0), InvalidCommand);
    check(&|f| f.feature_level = 0, InvalidCommand);
    check(&|f| f.feature_level = 2, InvalidCommand);
    check(&|f| f.nodes.clear(), InvalidCommand);
    check(&|f| f.nodes.push(f.nodes[0].clone()), InvalidCommand);
    check(&|f| f.pools.clear(), InvalidCommand);
    check(&|f| f.drives[0].node_id = 2, NoSuchNode);
    check(&|f| f.drives[0].pool_id = 2, InvalidCommand);
    check(&|f| f.drives.push(drive(1)), AlreadyExists);
    check(&|f| drop(f.drives.pop()), NoSuchDrive);
    check(&|f| f.index_groups.clear(), InvalidCommand);
    check(&|f| f.index_groups[0].voters.clear(), InvalidCommand);
    check(&|f| f.index_groups[0].voters = vec![2], InvalidCommand);
    check(&|f| f.index_groups[0].index_group = 1, InvalidCommand);
    check(&|f| f.placement_groups[0].data = 3, InvalidCommand);
    check(&|f| f.placement_groups[0].data = 300, InvalidCommand);
    check(&|f| f.placement_groups[0].most_per_node = 0, InvalidCommand);
    check(&|f| f.placement_groups[0].storage_class.clear(), InvalidCommand);
    check(&|f| f.placement_groups[0].positions[0].drive_id = id(2), InvalidCommand);
    check(&|f| f.signing_key = sealed(""), InvalidCommand);
}

#[test]
fn every_life_of_a_node_has_its_own_number() {
    let mut world = World::bootstrapped();
    let mut seen = Vec::new();
    for _ in 0..3 {
        match world.apply(start(1, 1)) {
            Outcome::Incarnation(incarnation) => seen.push(incarnation.number),
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(seen, [1, 2, 3]);
    let node = world.view().node(NodeId(1)).unwrap().unwrap();
    assert_eq!((node.incarnation, node.started), (3, TimestampMs(T0)));
    assert_eq!(node.cluster_address, "127.0.0.1:9010", "kept when none is given");
    world.refused(start(2, 1), Reason::NoSuchNode);
    world.refused(start(1, 0), Reason::WrongState);
}

#[test]
fn a_forced_raise_waits_for_no_node_but_ends_at_level_20() {
    let mut world = World::bootstrapped();
    let force = |feature_level| Kind::ForceFeatureLevel(RaiseFeatureLevel { feature_level });
    world.done(crate::world::create_share(1, "sales", vec![]));
    world.refused(force(21), Reason::InvalidCommand);
    let revision = world.done(force(20));
    assert_eq!(world.done(force(20)), revision);
    assert_eq!(world.view().cluster().unwrap().unwrap().feature_level, 20);
    assert!(world.view().share_history().is_some(), "the migrations of a raise have run");
    world.refused(start(1, 18), Reason::WrongState);
    world.done(start(1, 21));
}

#[test]
fn a_feature_level_waits_for_every_node() {
    let mut world = World::bootstrapped();
    let raise = |feature_level| Kind::RaiseFeatureLevel(RaiseFeatureLevel { feature_level });
    world.refused(raise(2), Reason::WrongState);
    world.done(start(1, 2));
    world.done(raise(2));
    assert_eq!(world.view().cluster().unwrap().unwrap().feature_level, 2);
    world.done(raise(1));
    assert_eq!(world.view().cluster().unwrap().unwrap().feature_level, 2);
    world.refused(start(1, 1), Reason::WrongState);
}

#[test]
fn node_states() {
    let mut world = World::bootstrapped();
    let set = |state: NodeState, revision| {
        Kind::SetNodeState(SetNodeState {
            node_id: 1,
            state: state.into(),
            based_on: basis_revision(revision),
        })
    };
    let revision = world.view().node(NodeId(1)).unwrap().unwrap().revision;
    let down = world.done(set(NodeState::NodeDown, revision));
    world.refused(set(NodeState::NodeUp, revision), Reason::StaleRevision);
    let map = world.view().map().unwrap().unwrap();
    assert_eq!(map.known_down(&map.placement_groups[&PlacementGroupId(1)]), 4);
    assert_eq!(world.done(set(NodeState::NodeDown, 0)), down, "no change, no revision");
    world.refused(set(NodeState::Unspecified, 0), Reason::InvalidCommand);
    world.refused(set(NodeState::NodeRemoved, 0), Reason::InUse);
    world.done(start(1, 1));
    let node = world.view().node(NodeId(1)).unwrap().unwrap();
    assert_eq!(node.state, NodeState::NodeUp, "a node that starts is up");
}

fn set_drive(n: u128, state: DriveState, revision: u64) -> Kind {
    Kind::SetDriveState(SetDriveState {
        drive_id: id(n),
        state: state.into(),
        reason: "told so".to_owned(),
        based_on: basis_revision(revision),
    })
}

#[test]
fn drive_states() {
    let mut world = World::bootstrapped();
    let revision = world.view().drive(DriveId(uuid(2))).unwrap().unwrap().revision;
    let failed = world.done(set_drive(2, DriveState::DriveFailed, revision));
    world.refused(set_drive(2, DriveState::DriveOk, revision), Reason::StaleRevision);
    assert_eq!(world.done(set_drive(2, DriveState::DriveFailed, 0)), failed);
    let map = world.view().map().unwrap().unwrap();
    let group = &map.placement_groups[&PlacementGroupId(1)];
    assert_eq!((map.known_down(group), map.margin(group)), (1, 1));
    let sources = group.positions.iter().map(|p| map.source(p).is_some());
    assert_eq!(sources.filter(|has| !has).count(), 1, "what failed is lost");
    assert!(map.is_known_down(DriveId(uuid(99))), "an unknown drive does not answer");
    world.refused(set_drive(2, DriveState::DriveReplaced, 0), Reason::InvalidCommand);
    world.refused(set_drive(9, DriveState::DriveOk, 0), Reason::NoSuchDrive);
    world.done(set_drive(2, DriveState::DriveDraining, 0));
    let map = world.view().map().unwrap().unwrap();
    assert_eq!(map.known_down(group), 0, "a draining drive still answers");
}

fn replace(old: u128, new: u128) -> Kind {
    Kind::ReplaceDrive(ReplaceDrive {
        old_drive_id: id(old),
        new_drive: Some(drive(new)),
        based_on: None,
    })
}

#[test]
fn a_replaced_drive_hands_on_every_position() {
    let mut world = World::bootstrapped();
    world.done(replace(2, 5));
    let map = world.view().map().unwrap().unwrap();
    for group in map.placement_groups.values() {
        assert_eq!(group.epoch, 2);
        assert_eq!(group.positions[1].drive, DriveId(uuid(5)));
        assert_eq!(group.positions[1].previous, Some(DriveId(uuid(2))));
        assert_eq!(group.positions[0].previous, None);
    }
    let old = &map.drives[&DriveId(uuid(2))];
    assert_eq!(old.state, DriveState::DriveReplaced);
    assert_eq!(old.replaced_by, Some(DriveId(uuid(5))));
    world.refused(replace(2, 6), Reason::WrongState);
    world.refused(replace(5, 1), Reason::AlreadyExists);
    world.refused(set_drive(2, DriveState::DriveOk, 0), Reason::WrongState);

    // The new one dies while it is filled: the first one still has the whole position.
    world.done(replace(5, 6));
    let map = world.view().map().unwrap().unwrap();
    let position = map.placement_groups[&PlacementGroupId(1)].positions[1];
    assert_eq!(position.drive, DriveId(uuid(6)));
    assert_eq!(position.previous, Some(DriveId(uuid(2))));
}

#[test]
fn positions_move_and_are_released() {
    let mut world = World::bootstrapped();
    let go = |epoch, position, to| {
        Kind::MovePosition(MovePosition {
            placement_group: 1,
            based_on_epoch: epoch,
            position,
            to_drive_id: id(to),
        })
    };
    let release = |epoch, position| {
        Kind::ReleasePrevious(ReleasePrevious {
            placement_group: 1,
            based_on_epoch: epoch,
            position,
        })
    };
    world.done(Kind::AddDrive(AddDrive { drive: Some(drive(5)) }));
    world.refused(go(2, 0, 5), Reason::StaleRevision);
    world.refused(go(1, 4, 5), Reason::InvalidCommand);
    world.refused(go(1, 0, 2), Reason::InvalidCommand);
    world.refused(go(1, 0, 1), Reason::WrongState);
    world.refused(go(1, 0, 9), Reason::NoSuchDrive);
    world.refused(release(1, 0), Reason::WrongState);
    world.done(go(1, 0, 5));
    world.refused(go(2, 0, 2), Reason::WrongState);
    world.done(go(2, 0, 1));
    let map = world.view().map().unwrap().unwrap();
    let position = map.placement_groups[&PlacementGroupId(1)].positions[0];
    assert_eq!((position.drive.0, position.previous), (uuid(1), Some(DriveId(uuid(5)))));
    world.done(release(3, 0));
    let map = world.view().map().unwrap().unwrap();
    let group = &map.placement_groups[&PlacementGroupId(1)];
    assert_eq!((group.positions[0].previous, group.epoch), (None, 4));
    world.done(set_drive(5, DriveState::DriveDown, 0));
    world.refused(go(4, 0, 5), Reason::WrongState);
}

// On a single node s counts shards per drive. The check counted them per node, and refused to found
// every cluster of one.
#[test]
fn a_single_node_holds_every_position_and_one_of_two_does_not() {
    let mut alone = initialize();
    for group in &mut alone.placement_groups {
        group.most_per_node = 1;
    }
    let mut world = World::empty();
    world.done(Kind::Initialize(alone.clone()));
    world.done(replace(2, 5));

    let mut pair = alone;
    pair.nodes.push(lakeport_proto::control::NodeRow {
        node_id: 2,
        feature_level: 1,
        ..Default::default()
    });
    World::empty().refused(Kind::Initialize(pair.clone()), Reason::InvalidCommand);
    for group in &mut pair.placement_groups {
        (group.data, group.parity) = (1, 1);
        group.positions.truncate(2);
    }
    pair.drives[1].node_id = 2;
    let mut world = World::empty();
    world.done(Kind::Initialize(pair));
    let gather = Kind::MovePosition(MovePosition {
        placement_group: 1,
        based_on_epoch: 1,
        position: 1,
        to_drive_id: id(3),
    });
    world.refused(gather, Reason::InvalidCommand);
    // Drive 2 is node 2's, and its successor would be node 1's.
    world.refused(replace(2, 5), Reason::InvalidCommand);
}

#[test]
fn groups_open_and_close() {
    let mut world = World::bootstrapped();
    let placement = |state: PlacementGroupState| {
        Kind::SetPlacementGroupState(SetPlacementGroupState {
            placement_group: 1,
            state: state.into(),
            based_on: None,
        })
    };
    world.done(placement(PlacementGroupState::PlacementGroupClosed));
    assert!(!world.view().map().unwrap().unwrap().placement_groups[&PlacementGroupId(1)].open);
    world.refused(placement(PlacementGroupState::Unspecified), Reason::InvalidCommand);
    let index = |index_group, state: IndexGroupState| {
        Kind::SetIndexGroupState(SetIndexGroupState {
            index_group,
            state: state.into(),
            based_on: None,
        })
    };
    world.done(index(0, IndexGroupState::IndexGroupClosed));
    world.refused(index(7, IndexGroupState::IndexGroupOpen), Reason::NoSuchIndexGroup);
    let open = world.view().map().unwrap().unwrap();
    let open: Vec<_> = open.index_groups.values().map(|g| g.open).collect();
    assert_eq!(open, [false, true]);
}

// A view that shared a stale map would send writes to drives that are gone.
#[test]
fn the_shared_map_follows_its_revision() {
    let mut world = World::bootstrapped();
    let cache = ControlCache::default();
    let view = |world: &World| {
        ControlView::with_cache(Arc::new(world.rows.clone()), world.index, &cache).unwrap()
    };
    let old = view(&world);
    let first = old.map().unwrap().unwrap();
    assert!(Arc::ptr_eq(&first, &view(&world).map().unwrap().unwrap()));
    world.done(replace(2, 5));
    let second = view(&world).map().unwrap().unwrap();
    assert!(second.drives.contains_key(&DriveId(uuid(5))));
    // An older view that is still in use keeps what it saw.
    assert_eq!(*old.map().unwrap().unwrap(), *first);
}

#[test]
fn committed_time_never_falls() {
    let mut world = World::bootstrapped();
    world.stamp_ms = T0 + 1000;
    world.done(start(1, 1));
    world.stamp_ms = T0 - 5000;
    world.done(start(1, 1));
    let view = world.view();
    assert_eq!(view.committed_time(), TimestampMs(T0 + 1000));
    assert_eq!(view.now(TimestampMs(T0)), TimestampMs(T0 + 1000));
    assert_eq!(view.now(TimestampMs(T0 + 9000)), TimestampMs(T0 + 9000));
}

#[test]
fn what_a_newer_version_wrote_stops_the_node() {
    let world = World::bootstrapped();
    let ctx = ApplyContext { index: 9, term: 1, stamp: TimestampMs(T0) };
    let apply = |command: &[u8]| {
        let mut overlay = Overlay::new(&world.rows);
        let result = ControlMachine.apply(&mut overlay, ctx, command);
        assert!(overlay.is_empty());
        result
    };
    let newer = Command { version: 2, kind: Some(start(1, 1)) };
    let unknown = |result| matches!(result, Err(ApplyError::UnknownCommand { .. }));
    assert!(unknown(apply(&newer.encode_to_vec())));
    // Version 1 and field 9,999, of length 0.
    assert!(unknown(apply(&[0x08, 0x01, 0xfa, 0xf0, 0x04, 0x00])));
    assert!(unknown(apply(&[])));
    let corrupt = apply(&[0xff, 0xff]);
    assert!(matches!(corrupt, Err(ApplyError::Corrupt { .. })));
    let query = ControlMachine.query(&world.rows, &[]);
    assert!(matches!(query, Err(ApplyError::UnknownQuery { .. })));
}
