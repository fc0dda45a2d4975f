//! Feature level 17: placement groups of superseded layouts are retired.

use crate::golden::assert_history;
use crate::levels::RETIRED_LAYOUTS;
use crate::world::{World, initialize};
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{
    AddPlacementGroups, OpenLayout, PlacementGroupState, Reason, RetirePlacementGroups,
    SetPlacementGroupState,
};
use lakeport_types::PlacementGroupId;

fn add(id: u32, generation: u32) -> Kind {
    let mut group = initialize().placement_groups.remove(0);
    (group.placement_group, group.layout_generation) = (id, generation);
    Kind::AddPlacementGroups(AddPlacementGroups { groups: vec![group] })
}

fn open(layout_generation: u32) -> Kind {
    Kind::OpenLayout(OpenLayout { layout_generation, close_older: true })
}

fn retire(ids: &[u32]) -> Kind {
    Kind::RetirePlacementGroups(RetirePlacementGroups { placement_groups: ids.to_vec() })
}

/// Groups 1 and 2 are superseded, 3 is open, and 4 has yet to be opened.
fn expanded(level: u32) -> World {
    let mut world = World::empty();
    let mut first = initialize();
    (first.feature_level, first.nodes[0].feature_level) = (level, level);
    for command in [Kind::Initialize(first), add(3, 2), open(2), add(4, 3)] {
        world.done(command);
    }
    world
}

#[test]
fn only_superseded_groups_are_retired_and_their_ids_stay_taken() {
    let mut world = expanded(RETIRED_LAYOUTS);
    world.refused(retire(&[1, 3]), Reason::WrongState);
    world.refused(retire(&[4]), Reason::WrongState);
    world.refused(retire(&[9]), Reason::NoSuchPlacementGroup);
    let revision = world.done(retire(&[1]));
    assert_eq!(world.done(retire(&[1])), revision);
    let map = world.view().map().unwrap().unwrap();
    assert_eq!(map.placement_groups.keys().map(|id| id.0).collect::<Vec<_>>(), [2, 3, 4]);
    assert_eq!(map.group_or_retired(PlacementGroupId(1)).unwrap().positions.len(), 4);
    world.refused(add(1, 3), Reason::InvalidCommand);
}

#[test]
fn a_superseded_group_is_not_opened_again() {
    let mut world = expanded(RETIRED_LAYOUTS);
    world.refused(open(1), Reason::WrongState);
    let state = PlacementGroupState::PlacementGroupOpen.into();
    let set = SetPlacementGroupState { placement_group: 1, state, based_on: None };
    world.refused(Kind::SetPlacementGroupState(set), Reason::WrongState);
    world.done(open(3));

    let mut older = expanded(RETIRED_LAYOUTS - 1);
    older.done(open(1));
}

#[test]
fn retirement_gives_the_recorded_rows() {
    let path = "tests/data/v1/control-level-17.txt";
    assert_history(expanded(RETIRED_LAYOUTS), vec![retire(&[1])], 0x13..0x16, path);
}
