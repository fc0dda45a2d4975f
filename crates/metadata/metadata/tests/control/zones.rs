//! Zone labels and witnesses.

use crate::levels::PROTECTION;
use crate::world::{World, initialize, join};
use lakeport_metadata::control::WITNESS_POOL;
use lakeport_proto::control::command::Kind;
use lakeport_proto::control::{AddNode, Reason, SetNodeZone};
use lakeport_types::NodeId;

fn world_at(level: u32) -> World {
    let mut command = initialize();
    command.feature_level = level;
    command.nodes[0].feature_level = PROTECTION;
    let mut world = World::empty();
    world.done(Kind::Initialize(command));
    world
}

fn set(node_id: u64, zone: &str) -> Kind {
    let zone = zone.to_owned();
    Kind::SetNodeZone(SetNodeZone { node_id, zone })
}

fn joining(zone: &str, pool_id: u32) -> AddNode {
    let mut add = join(2, &[5]);
    let node = add.node.as_mut().unwrap();
    (node.feature_level, node.zone) = (PROTECTION, zone.to_owned());
    add.drives[0].pool_id = pool_id;
    add
}

fn zone_of(world: &World, node: u64) -> String {
    let map = world.view().map().unwrap().unwrap();
    map.nodes[&NodeId(node)].zone.to_string()
}

#[test]
fn a_labelled_store_admits_only_labelled_nodes() {
    let mut world = world_at(PROTECTION);
    world.refused(set(1, "rack a"), Reason::InvalidCommand);
    world.refused(set(2, "a"), Reason::NoSuchNode);
    world.done(set(1, "a"));
    world.refused(Kind::AddNode(joining("", 1)), Reason::InvalidCommand);
    world.apply(Kind::AddNode(joining("w", WITNESS_POOL.0)));
    assert_eq!([zone_of(&world, 1), zone_of(&world, 2)], ["a", "w"]);
    let map = world.view().map().unwrap().unwrap();
    assert!(map.is_witness(NodeId(2)) && !map.is_witness(NodeId(1)));
    let mut map = (*map).clone();
    for node in map.nodes.values_mut() {
        node.state = lakeport_proto::control::NodeState::NodeUp;
    }
    assert_eq!(map.workers().map(|node| node.id).collect::<Vec<_>>(), [NodeId(1)]);
    world.done(set(1, ""));
    assert_eq!(zone_of(&world, 1), "");
}

#[test]
fn below_their_level_commands_have_the_effect_that_older_nodes_give_them() {
    let mut world = world_at(PROTECTION - 1);
    world.refused(Kind::AddNode(joining("w", WITNESS_POOL.0)), Reason::InvalidCommand);
    world.apply(Kind::AddNode(joining("b", 1)));
    assert_eq!(zone_of(&world, 2), "");
}
