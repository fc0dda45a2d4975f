//! Sample requests to the routes of recipients and tokens.

use crate::world::World;
use serde_json::{Value, json};

/// Method, route, path and body. There is an identity provider at `issuer`.
pub(crate) async fn requests(
    world: &World,
    issuer: &str,
) -> Vec<(&'static str, &'static str, String, Value)> {
    let share = json!({"name": "granted", "schemas": []});
    world.done("root", "POST", "/shares", &share).await;
    let first = json!({"name": "first", "shares": ["granted"]});
    world.done("root", "POST", "/recipients", &first).await;
    let token = json!({"type": "oauth", "expires": "1d"});
    let token = world.done("root", "POST", "/recipients/first/tokens", &token).await;
    let token = format!("/tokens/{}", token["tokenId"].as_str().unwrap());
    let limits = json!({"requestsPerSecond": 1, "concurrency": 2, "bytesPerSecond": 3});
    let spec = json!({"name": "acme", "allowedAddresses": ["::1"], "endpoint": "https://a.example", "limits": limits});
    let federation = json!({"issuer": issuer, "audiences": ["a"], "subjects": ["s"]});
    let shares = json!({"shares": ["granted"]});
    let nothing = Value::Null;
    let mut requests = vec![
        ("POST", "/recipients", spec),
        ("POST", "/recipients/{recipient}/revoke", shares.clone()),
        ("POST", "/recipients/{recipient}/grant", shares),
        ("POST", "/recipients/{recipient}/rotate", json!({"overlap": "1h"})),
        (
            "POST",
            "/recipients/{recipient}/tokens",
            json!({"type": "oidc", "federation": federation}),
        ),
        ("GET", "/recipients/{recipient}/tokens", nothing.clone()),
        ("PATCH", "/recipients/{recipient}", json!({"suspended": true, "limits": limits})),
        ("GET", "/recipients/{recipient}", nothing.clone()),
        ("GET", "/recipients", nothing.clone()),
    ];
    requests.push(("PATCH", "/tokens/{id}", json!({"limits": limits})));
    requests.push(("GET", "/tokens/{id}", nothing));
    let path = |route: &str| route.replace("{recipient}", "first").replace("/tokens/{id}", &token);
    let requests = requests.into_iter();
    requests.map(|(method, route, body)| (method, route, path(route), body)).collect()
}
