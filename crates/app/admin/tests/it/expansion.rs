//! New placement groups over nodes that have come.

use crate::world::{World, drive_id};
use lakeport_metadata::control::{FEATURE_LEVEL, PlacementGroup};
use lakeport_proto::control::{
    AddNode, AddPlacementGroups, DriveRow, NodeRow, PlacementGroupRow, Position, StartIncarnation,
    command,
};
use serde_json::{Value, json};

/// Four nodes that became eight.
async fn grown() -> World {
    let world = World::of(4, 2).await;
    for node_id in 5..=8 {
        let drives = (1..=2).map(|n| DriveRow {
            drive_id: drive_id(node_id, n).0.as_bytes().to_vec().into(),
            pool_id: 1,
            capacity_bytes: 1 << 40,
            ..DriveRow::default()
        });
        let node = NodeRow {
            cluster_address: format!("node{node_id}:9010"),
            api_address: format!("http://node{node_id}:9000"),
            feature_level: FEATURE_LEVEL,
            ..NodeRow::default()
        };
        let add = AddNode { node: Some(node), drives: drives.collect() };
        world.command(command::Kind::AddNode(add)).await;
        let start = StartIncarnation {
            node_id,
            feature_level: FEATURE_LEVEL,
            ..StartIncarnation::default()
        };
        world.command(command::Kind::StartIncarnation(start)).await;
    }
    world
}

async fn layout(world: &World, generation: u32) -> Vec<PlacementGroup> {
    let map = world.map().await;
    let groups = map.placement_groups.values();
    let groups = groups.filter(|group| group.layout_generation == generation);
    groups.cloned().collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_has_grown_gets_wider_groups() {
    let world = grown().await;
    let plan = world.done("root", "GET", "/cluster/expansion", &Value::Null).await;
    let expected = json!({
        "nodes": 8, "drives": 16, "storageClass": "STANDARD",
        "geometryNow": "2+2", "groupsNow": 64, "geometry": "4+4",
        "summary": "64 new placement groups of 4+4, which replace the existing ones",
        "mayBeLost": "any 4 drives or any 2 nodes", "newGroups": 64, "newIndexGroups": 7, "closesOlder": true,
        "obstacles": [],
    });
    assert_eq!(plan, expected);
    assert!(layout(&world, 2).await.is_empty(), "nothing was done");

    world.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    let old = layout(&world, 1).await;
    let new = layout(&world, 2).await;
    assert!(old.iter().all(|group| !group.open));
    assert!(new.iter().all(|group| group.open));
    assert_eq!((new.len(), new[0].id.0), (64, 64), "ids go on");
    let again = world.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    assert_eq!(again["newGroups"], 0);
    assert_eq!(layout(&world, 3).await.len(), 0);
}

fn row(group: &PlacementGroup) -> PlacementGroupRow {
    let positions = group.positions.iter().map(|position| Position {
        drive_id: position.drive.0.as_bytes().to_vec().into(),
        ..Position::default()
    });
    PlacementGroupRow {
        placement_group: group.id.0,
        pool_id: group.pool.0,
        storage_class: group.storage_class.clone(),
        layout_generation: group.layout_generation,
        data: u32::from(group.geometry.data),
        parity: u32::from(group.geometry.parity),
        most_per_node: u32::from(group.most_per_node),
        positions: positions.collect(),
        ..PlacementGroupRow::default()
    }
}

/// Whoever applies it may die behind any of its commands.
#[tokio::test(flavor = "multi_thread")]
async fn an_expansion_that_was_cut_off_goes_on() {
    let whole = grown().await;
    whole.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    let expected = layout(&whole, 2).await;

    let world = grown().await;
    let groups = expected[..20].iter().map(row).collect();
    let add = AddPlacementGroups { groups };
    world.command(command::Kind::AddPlacementGroups(add)).await;
    world.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    let positions = |groups: Vec<PlacementGroup>| {
        let groups = groups.into_iter();
        let groups = groups.map(|group| (group.id, group.open, group.positions));
        groups.collect::<Vec<_>>()
    };
    let found = positions(layout(&world, 2).await);
    assert_eq!(found, positions(expected));
}

/// What was begun for nodes that have gone since is left alone.
#[tokio::test(flavor = "multi_thread")]
async fn an_expansion_that_fits_no_more_is_begun_again() {
    let world = grown().await;
    let mut group = row(&layout(&world, 1).await[0]);
    (group.placement_group, group.layout_generation) = (64, 2);
    let add = AddPlacementGroups { groups: vec![group] };
    world.command(command::Kind::AddPlacementGroups(add)).await;
    world.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    assert!(!layout(&world, 2).await[0].open);
    let new = layout(&world, 3).await;
    assert_eq!((new.len(), new[0].id.0), (64, 65));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_laid_out_over_drives_that_are_down() {
    let world = grown().await;
    let down = lakeport_proto::control::SetNodeState {
        node_id: 8,
        state: lakeport_proto::control::NodeState::NodeDown.into(),
        based_on: None,
    };
    world.command(command::Kind::SetNodeState(down)).await;
    let (status, error) = world.ask("root", "POST", "/cluster/expansion", &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("DriveDown")));
}

async fn set(world: &World, key: &str, value: &str) {
    let path = format!("/config/{key}");
    let value = json!({ "value": value });
    world.done("root", "PUT", &path, &value).await;
}

/// Operators may want more space or more safety than fits the drives by itself, for each storage class.
#[tokio::test(flavor = "multi_thread")]
async fn an_operator_chooses_the_geometry() {
    let world = World::of(4, 4).await;
    let path = "/cluster/expansion";
    let nothing = Value::Null;
    set(&world, "storage.standard", "8+4").await;
    let plan = world.done("root", "POST", path, &nothing).await;
    assert_eq!((&plan["geometry"], &plan["closesOlder"]), (&json!("8+4"), &json!(true)));
    assert!(layout(&world, 1).await.iter().all(|group| !group.open));
    let fits = world.done("root", "GET", path, &nothing).await;
    assert_eq!((&fits["geometryNow"], &fits["newGroups"]), (&json!("8+4"), &json!(0)));

    // What would not survive a node is made only for who insists.
    set(&world, "storage.reduced_redundancy", "14+2").await;
    let plan = world.done("root", "GET", path, &nothing).await;
    assert_eq!(plan["storageClass"], "REDUCED_REDUNDANCY");
    assert_eq!(plan["obstacles"][0]["canBeForced"], true);
    let (status, error) = world.ask("root", "POST", path, &nothing).await;
    let refused = (status, &error["error"]["code"]);
    assert_eq!(refused, (412, &json!("NodeLossLosesData")));
    // Nor would anybody like a store that takes no writes while a node is restarted.
    set(&world, "storage.reduced_redundancy", "12+4").await;
    let (_, error) = world.ask("root", "POST", path, &nothing).await;
    assert_eq!(error["error"]["code"], "NodeLossStopsWrites");

    set(&world, "storage.reduced_redundancy", "14+2").await;
    let order = json!({ "force": true });
    world.done("root", "POST", path, &order).await;
    let new = layout(&world, 3).await;
    assert!(new.iter().all(|group| group.open && group.storage_class == "REDUCED_REDUNDANCY"));
    assert!(layout(&world, 2).await.iter().all(|group| group.open), "they are for others");
    // Taken back, the setting had no end: such objects went on to be less safe than all others.
    let key = "/config/storage.reduced_redundancy";
    world.done("root", "PUT", key, &json!({})).await;
    let plan = world.done("root", "GET", path, &nothing).await;
    assert_eq!(
        (&plan["storageClass"], &plan["geometry"]),
        (&json!("REDUCED_REDUNDANCY"), &json!("8+4"))
    );

    for bad in ["8", "14+4", "1+4"] {
        let value = json!({ "value": bad });
        let (status, _) = world.ask("root", "PUT", "/config/storage.standard", &value).await;
        assert_eq!(status, 400, "{bad}");
    }
}
