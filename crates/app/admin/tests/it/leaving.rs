//! Nodes and drives that are told to leave.

use crate::world::{World, drive_id, secret_of};
use lakeport_metadata::control::{Drive, Node};
use lakeport_proto::control::{DriveState, NodeState, SetDriveState, SetNodeState, command};
use lakeport_types::NodeId;
use serde_json::{Value, json};

async fn set_down(world: &World, node_id: u64) {
    let state = NodeState::NodeDown.into();
    let down = SetNodeState { node_id, state, based_on: None };
    world.command(command::Kind::SetNodeState(down)).await;
}

async fn node(world: &World, id: u64) -> Node {
    world.map().await.nodes[&NodeId(id)].clone()
}

async fn drive(world: &World, node: u64, n: u64) -> Drive {
    world.map().await.drives[&drive_id(node, n)].clone()
}

/// Asks what would follow, and gives the codes of what is in the way.
async fn obstacles(world: &World, path: &str) -> Vec<String> {
    let plan = world.done("root", "GET", path, &Value::Null).await;
    let obstacles = plan["obstacles"].as_array().unwrap().iter();
    let codes = obstacles.map(|obstacle| obstacle["code"].as_str().unwrap().to_owned());
    codes.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_consequences_are_previewed() {
    let world = World::of(5, 2).await;
    let plan = world.done("root", "GET", "/nodes/5/drain", &Value::Null).await;
    let positions = plan["positions"].as_u64().unwrap();
    let takers = plan["takers"].as_array().unwrap();
    let taken = takers.iter().map(|taker| taker["positions"].as_u64().unwrap());
    assert_eq!(taken.sum::<u64>(), positions);
    assert!(takers.iter().all(|taker| taker["node"] != 5), "{plan}");
    // Two drives with a GiB each.
    assert_eq!(plan["bytes"], 2_u64 << 30);
    assert_eq!(plan["obstacles"], json!([]));
    assert_eq!((&plan["canLoseDrives"], &plan["canLoseNodes"]), (&json!(2), &json!(1)));
    let plan = world.done("root", "GET", "/nodes/1/drain", &Value::Null).await;
    assert_eq!((&plan["indexGroups"], &plan["votesInControl"]), (&json!([1]), &json!(true)));
    assert_eq!(node(&world, 1).await.leaving_since, None, "nobody was told anything");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_leaves_and_may_stay_after_all() {
    let world = World::of(5, 2).await;
    let told = world.done("root", "POST", "/nodes/5/drain", &Value::Null).await;
    assert_eq!(told["isTold"], false);
    let response = world.done("root", "GET", "/nodes/5", &Value::Null).await;
    assert!(response["leavingSince"].is_string(), "{response}");
    assert_eq!(drive(&world, 5, 1).await.state, DriveState::DriveDraining);
    let again = world.done("root", "POST", "/nodes/5/drain", &Value::Null).await;
    assert_eq!(again["isTold"], true);

    // Whoever looked before has not seen that it leaves.
    let revision = told["revision"].to_string();
    let keep = world.ask_on("root", "POST", "/nodes/5/keep", &Value::Null, &revision);
    let (status, error) = keep.await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("Changed")));
    world.done("root", "POST", "/nodes/5/keep", &Value::Null).await;
    assert_eq!(node(&world, 5).await.leaving_since, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_can_t_end_well_is_refused() {
    let world = World::of(4, 2).await;
    // Three nodes can't take groups of four with one position on each.
    assert_eq!(obstacles(&world, "/nodes/4/drain").await, ["NoPlace"]);
    let (status, error) = world.ask("root", "POST", "/nodes/4/drain", &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("NoPlace")));
    assert!(error["error"]["remedy"].as_str().unwrap().contains("--force"), "{error}");
    let force = json!({ "force": true });
    world.done("root", "POST", "/nodes/4/drain", &force).await;
    assert!(node(&world, 4).await.leaving_since.is_some());
    let expected = ["TooFewNodes", "NoPlace"];
    assert_eq!(obstacles(&world, "/nodes/3/drain").await, expected);

    // The last one has nobody to give anything to.
    let alone = World::new().await;
    let (status, error) = alone.ask("root", "POST", "/nodes/1/drain", &force).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("LastNode")));
}

/// Four nodes with a shard each of every object could never become three.
#[tokio::test(flavor = "multi_thread")]
async fn new_groups_for_those_that_stay_make_place() {
    let world = World::of(4, 2).await;
    let force = json!({ "force": true });
    world.done("root", "POST", "/nodes/4/drain", &force).await;
    assert_eq!(obstacles(&world, "/nodes/4/drain").await, ["NoPlace"]);
    let made = world.done("root", "POST", "/cluster/expansion", &Value::Null).await;
    assert_eq!((&made["geometry"], &made["closesOlder"]), (&json!("1+2"), &json!(true)));
    assert_eq!(obstacles(&world, "/nodes/4/drain").await, [""; 0]);
    let plan = world.done("root", "GET", "/nodes/4/drain", &Value::Null).await;
    let takers = plan["takers"].as_array().unwrap().iter();
    let taken = takers.map(|taker| taker["positions"].as_u64().unwrap());
    assert_eq!(taken.sum::<u64>(), plan["positions"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_what_is_down_is_lost_and_not_more_than_can_be_borne() {
    let world = World::of(5, 2).await;
    let force = json!({ "force": true });
    let (status, error) = world.ask("root", "POST", "/nodes/5/lost", &force).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("NotLost")));

    for down in [4, 5] {
        set_down(&world, down).await;
    }
    assert_eq!(obstacles(&world, "/nodes/5/drain").await[0], "NotAnswering");
    assert_eq!(obstacles(&world, "/nodes/5/lost").await, [""; 0]);
    world.done("root", "POST", "/nodes/5/lost", &Value::Null).await;
    assert!(node(&world, 5).await.lost);
    assert_eq!(drive(&world, 5, 1).await.state, DriveState::DriveFailed);

    // With a third one some groups would have a single shard left.
    set_down(&world, 3).await;
    let (status, error) = world.ask("root", "POST", "/nodes/4/lost", &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("DataLost")));
}

#[tokio::test(flavor = "multi_thread")]
async fn drives_leave_as_nodes_do() {
    let world = World::of(5, 2).await;
    let id = drive_id(2, 1);
    let path = |tail: &str| format!("/drives/{id}{tail}");
    let plan = world.done("root", "POST", &path("/drain"), &Value::Null).await;
    assert_eq!(plan["bytes"], 1_u64 << 30);
    assert_eq!((&plan["votesInControl"], &plan["obstacles"]), (&json!(false), &json!([])));
    assert_eq!(drive(&world, 2, 1).await.state, DriveState::DriveDraining);

    let (status, error) = world.ask("root", "DELETE", &path(""), &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("InUse")), "{error}");
    world.done("root", "POST", &path("/keep"), &Value::Null).await;
    assert_eq!(drive(&world, 2, 1).await.state, DriveState::DriveOk);
    let (status, _) = world.ask("root", "DELETE", &path(""), &Value::Null).await;
    assert_eq!(status, 412, "it was not told to leave");

    let (status, error) = world.ask("root", "POST", &path("/lost"), &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("NotLost")));
    let down = SetDriveState {
        drive_id: id.0.as_bytes().to_vec().into(),
        state: DriveState::DriveDown.into(),
        ..SetDriveState::default()
    };
    world.command(command::Kind::SetDriveState(down)).await;
    assert_eq!(obstacles(&world, "/nodes/2/drain").await, ["DriveDown"]);
    world.done("root", "POST", &path("/lost"), &Value::Null).await;
    assert_eq!(obstacles(&world, "/nodes/2/drain").await, [""; 0]);
    assert_eq!(drive(&world, 2, 1).await.state, DriveState::DriveFailed);
    world.done("root", "POST", &path("/keep"), &Value::Null).await;
    assert_eq!(drive(&world, 2, 1).await.state, DriveState::DriveDown, "until it answers");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drive_of_a_leaving_node_leaves_with_it() {
    let world = World::of(5, 2).await;
    world.done("root", "POST", "/nodes/5/drain", &Value::Null).await;
    let path = format!("/drives/{}/keep", drive_id(5, 1));
    let (status, error) = world.ask("root", "POST", &path, &Value::Null).await;
    assert_eq!((status, &error["error"]["code"]), (412, &json!("WrongState")));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drive_joins_a_node() {
    let world = World::of(4, 1).await;
    let status = async |node: &str, path: Value| {
        let route = format!("/nodes/{node}/drives");
        world.ask("root", "POST", &route, &json!({ "path": path })).await.0
    };
    assert_eq!(status("2", json!("/mnt/d5")).await, 201);
    assert_eq!(status("9", json!("/mnt/d5")).await, 404);
    for bad in [json!("d5"), json!("/mnt/../etc"), json!(""), json!(5)] {
        assert_eq!(status("2", bad.clone()).await, 400, "{bad}");
    }
}

/// Routes that change something, with what they are asked about.
const CHANGES: [(&str, &str); 10] = [
    ("POST", "/nodes/{node}/drain"),
    ("POST", "/nodes/{node}/lost"),
    ("POST", "/nodes/{node}/keep"),
    ("POST", "/nodes/{node}/drives"),
    ("POST", "/drives/{drive}/drain"),
    ("POST", "/drives/{drive}/lost"),
    ("POST", "/drives/{drive}/keep"),
    ("DELETE", "/drives/{drive}"),
    ("GET", "/nodes/{node}/drain"),
    ("GET", "/drives/{drive}/drain"),
];

#[tokio::test(flavor = "multi_thread")]
async fn who_is_not_there_can_t_leave() {
    let world = World::of(4, 1).await;
    let body = json!({ "path": "/mnt/d5" });
    for (method, path) in CHANGES {
        for (node, drive, expected) in
            [("7", drive_id(7, 1).to_string(), 404), ("x", "x".to_owned(), 400)]
        {
            let path = path.replace("{node}", node).replace("{drive}", &drive);
            let body = if path.ends_with("/drives") { &body } else { &Value::Null };
            let (status, error) = world.ask("root", method, &path, body).await;
            assert_eq!(status, expected, "{method} {path}: {error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_moves_nodes_without_the_right_to() {
    let world = World::of(4, 1).await;
    let key = json!({ "accessKey": "reader", "secretKey": secret_of("reader") });
    let user = json!({ "policies": ["readwrite"] });
    world.done("root", "PUT", "/users/reader", &user).await;
    world.done("root", "POST", "/users/reader/keys", &key).await;
    let expansion = [("POST", "/cluster/expansion"), ("GET", "/cluster")];
    for (method, path) in CHANGES.into_iter().chain(expansion) {
        let path = path.replace("{node}", "4");
        let path = path.replace("{drive}", &drive_id(4, 1).to_string());
        let (status, _) = world.ask("reader", method, &path, &Value::Null).await;
        assert_eq!(status, 403, "{method} {path}");
    }
    assert_eq!(node(&world, 4).await.leaving_since, None);
}
