//! Sample requests of the doctor and of scheduled maintenance.

use crate::world::World;
use serde_json::{Value, json};

/// Makes `server`, a mock on loopback, the address that the doctor calls.
pub(crate) async fn requests(
    world: &World,
    server: &str,
) -> Vec<(&'static str, &'static str, String, Value)> {
    let path = "/config/delta_sharing.endpoint";
    let endpoint = json!({"value": server});
    world.done("root", "PUT", path, &endpoint).await;
    let requests = [
        ("POST", "/shares/{share}/doctor", json!({"tables": ["s/t"]})),
        ("GET", "/shares/{share}/maintenance", Value::Null),
    ];
    let with_path = |(method, route, body): (_, &'static str, _)| {
        (method, route, route.replace("{share}", "sales"), body)
    };
    requests.into_iter().map(with_path).collect()
}
