//! What the API says of nodes.

use crate::world::World;
use lakeport_metadata::control::FEATURE_LEVEL;
use serde_json::{Value, json};

#[tokio::test(flavor = "multi_thread")]
async fn a_node_is_described_by_the_map_and_by_who_votes() {
    let world = World::new().await;
    let mut expected = json!([{
        "id": 1, "doorAddress": "", "clusterAddress": "", "state": "ok", "incarnation": 0,
        "featureLevel": FEATURE_LEVEL, "drives": 1, "positions": 32, "lost": false, "votesInControl": true,
        "votesInIndexGroups": [1],
    }]);
    assert_eq!(world.done("root", "GET", "/nodes", &Value::Null).await["nodes"], expected);
    expected[0]["version"] = json!("1.2.3");
    expected[0]["commit"] = json!("0123abcd");
    assert_eq!(world.done("root", "GET", "/info", &Value::Null).await["nodes"], expected);
}

/// A node that most others heard and this one did not was fine, and everything that needed it failed.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_silent_here_is_suspect() {
    let world = World::of(9, 1).await;
    let state = async |id: u64| {
        let path = format!("/nodes/{id}");
        world.done("root", "GET", &path, &Value::Null).await["state"].clone()
    };
    assert_eq!((state(8).await, state(9).await), (json!("ok"), json!("suspect")));
}
