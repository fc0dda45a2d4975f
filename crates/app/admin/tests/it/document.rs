//! The OpenAPI document against what is sent and what comes.

use crate::providers::provider;
use crate::world::{World, drive_id, secret_of};
use lakeport_object::{CreateBucket, Versioning};
use lakeport_proto::control::{DriveState, NodeState, SetDriveState, SetNodeState, command};
use lakeport_types::BucketName;
use serde_json::{Value, json};

/// Holds a value against a schema: every field it has is described, every required one is there.
fn conform(document: &Value, schema: &Value, value: &Value, at: &str) {
    assert!(schema.is_object(), "{at}: no schema");
    if let Some(reference) = schema["$ref"].as_str() {
        let name = reference.rsplit('/').next().unwrap();
        let schema = &document["components"]["schemas"][name];
        return conform(document, schema, value, &format!("{at} {name}"));
    }
    let kinds: Vec<&str> = match &schema["type"] {
        Value::String(kind) => vec![kind.as_str()],
        Value::Array(kinds) => kinds.iter().filter_map(Value::as_str).collect(),
        _ => return,
    };
    let kind = match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    assert!(kinds.contains(&kind), "{at}: {value} is none of {kinds:?}");
    for item in value.as_array().into_iter().flatten() {
        conform(document, &schema["items"], item, at);
    }
    for (name, field) in value.as_object().into_iter().flatten() {
        let at = format!("{at}.{name}");
        let own = schema["properties"].get(name);
        conform(document, own.unwrap_or(&schema["additionalProperties"]), field, &at);
    }
    for name in schema["required"].as_array().into_iter().flatten() {
        let name = name.as_str().unwrap();
        assert!(value.get(name).is_some(), "{at}: {name} is missing");
    }
}

fn orders(name: &str) -> Value {
    json!({"name": name, "sourceType": "delta", "bucket": "lake", "location": "orders"})
}

/// A store in which one node and one drive are down.
async fn world_with_losses() -> World {
    let world = World::of(6, 2).await;
    let node = SetNodeState { node_id: 5, state: NodeState::NodeDown.into(), based_on: None };
    let drive = SetDriveState {
        drive_id: drive_id(1, 2).0.as_bytes().to_vec().into(),
        state: DriveState::DriveDown.into(),
        ..SetDriveState::default()
    };
    world.command(command::Kind::SetNodeState(node)).await;
    world.command(command::Kind::SetDriveState(drive)).await;
    world
}

/// The same for nodes and drives that come and go.
#[allow(clippy::too_many_lines)] // a list
fn membership() -> Vec<(&'static str, &'static str, String, Value)> {
    let sick = drive_id(1, 2);
    let well = drive_id(2, 1);
    let order = json!({ "force": true });
    let nothing = Value::Null;
    let new = json!({ "path": "/mnt/d5" });
    let leave = |list: &str, way: &str, id: String| format!("/{list}/{id}/{way}");
    vec![
        ("PUT", "/nodes/{id}/zone", "/nodes/5/zone".to_owned(), json!({ "zone": "rack-a" })),
        ("GET", "/nodes/{id}", "/nodes/5".to_owned(), nothing.clone()),
        ("GET", "/drives/{id}", format!("/drives/{sick}"), nothing.clone()),
        ("GET", "/nodes/{id}/lost", leave("nodes", "lost", "5".into()), nothing.clone()),
        ("POST", "/nodes/{id}/lost", leave("nodes", "lost", "5".into()), order.clone()),
        ("GET", "/drives/{id}/lost", leave("drives", "lost", sick.to_string()), nothing.clone()),
        ("POST", "/drives/{id}/lost", leave("drives", "lost", sick.to_string()), order.clone()),
        ("GET", "/cluster/expansion", "/cluster/expansion".to_owned(), nothing.clone()),
        ("POST", "/cluster/expansion", "/cluster/expansion".to_owned(), order.clone()),
        ("GET", "/nodes/{id}/drain", leave("nodes", "drain", "6".into()), nothing.clone()),
        ("POST", "/nodes/{id}/drain", leave("nodes", "drain", "6".into()), order.clone()),
        ("GET", "/drives/{id}/drain", leave("drives", "drain", well.to_string()), nothing.clone()),
        ("POST", "/drives/{id}/drain", leave("drives", "drain", well.to_string()), order),
        ("POST", "/nodes/{id}/drives", "/nodes/1/drives".to_owned(), new.clone()),
        ("POST", "/nodes/{id}/drives/attach", "/nodes/1/drives/attach".to_owned(), new),
        ("GET", "/cluster", "/cluster".to_owned(), nothing.clone()),
        ("GET", "/cluster/groups", "/cluster/groups".to_owned(), nothing.clone()),
        (
            "POST",
            "/cluster/groups/{group}/leader",
            "/cluster/groups/control/leader".to_owned(),
            json!({ "node": 2 }),
        ),
        (
            "POST",
            "/cluster/groups/{group}/votes",
            "/cluster/groups/control/votes".to_owned(),
            json!({ "from": 3, "to": 4 }),
        ),
        ("POST", "/cluster/authority", "/cluster/authority".to_owned(), nothing),
    ]
}

fn provider_spec(issuer: &str) -> Value {
    json!({"configUrl": issuer, "clientIds": ["lake"], "policyClaim": "groups",
        "allowedPolicies": ["readonly"], "rolePolicies": [], "subjects": ["*"], "description": "x",
        "enabled": true})
}

/// Requests to every route that takes or gives a body: route, path, body. There is an identity provider at
/// `issuer`.
fn requests(issuer: &str) -> Vec<(&'static str, &'static str, &'static str, Value)> {
    let mut added = orders("more");
    added["schema"] = json!("s");
    let schema = json!({"name": "s", "description": "x", "tables": [orders("orders")]});
    let share = json!({"name": "sales", "description": "x", "schemas": [schema]});
    let change =
        json!({"description": "y", "add": [added], "remove": ["s/orders"], "publish": "manual"});
    let user = json!({"policies": ["readonly"], "description": "x", "enabled": true});
    let key = json!({"accessKey": "alicekey", "secretKey": secret_of("alicekey"),
        "description": "x", "expires": "90d"});
    let allowed = json!({"Effect": "Allow", "Action": "s3:*", "Resource": "*"});
    let policy = json!({"Version": "2012-10-17", "Id": "x", "Statement": allowed});
    let token = json!({"description": "x", "expires": "90d"});
    let ttl = "/config/delta_sharing.presigned_url_expiry";
    let drive = "/drives/02020202-0202-0202-0202-020202020202/replace";
    let nothing = Value::Null;
    let named = "/identity-providers/{name}";
    let sso = "/identity-providers/sso";
    let providers = "/identity-providers";
    vec![
        ("PUT", named, sso, provider_spec(issuer)),
        ("GET", named, sso, nothing.clone()),
        ("GET", providers, providers, nothing.clone()),
        ("PUT", "/users/{name}", "/users/alice", user),
        ("POST", "/users/{name}/keys", "/users/alice/keys", key),
        ("PUT", "/keys/{id}/policy", "/keys/alicekey/policy", policy.clone()),
        ("GET", "/keys/{id}", "/keys/alicekey", nothing.clone()),
        ("GET", "/users/{name}/keys", "/users/alice/keys", nothing.clone()),
        ("GET", "/users/{name}", "/users/alice", nothing.clone()),
        ("GET", "/users", "/users", nothing.clone()),
        ("PUT", "/keys/{id}/status", "/keys/alicekey/status", json!({"enabled": false})),
        ("PUT", "/policies/{name}", "/policies/all", policy),
        ("GET", "/policies/{name}", "/policies/all", nothing.clone()),
        ("GET", "/policies", "/policies", nothing.clone()),
        ("PUT", "/config/{key}", ttl, json!({"value": "2h"})),
        ("GET", "/config", "/config", nothing.clone()),
        ("POST", "/signing-key", "/signing-key", json!({"endUrls": false})),
        ("POST", "/shares", "/shares", share),
        ("PATCH", "/shares/{share}", "/shares/sales", change),
        ("GET", "/shares/{share}", "/shares/sales", nothing.clone()),
        ("GET", "/shares/{share}/retention", "/shares/sales/retention", nothing.clone()),
        ("GET", "/shares", "/shares", nothing.clone()),
        ("POST", "/buckets/{name}/shared-uses", "/buckets/lake/shared-uses", json!({"prefix": ""})),
        ("POST", "/shares/{share}/tokens", "/shares/sales/tokens", token),
        ("GET", "/shares/{share}/tokens", "/shares/sales/tokens", nothing.clone()),
        ("POST", "/heal", "/heal", nothing.clone()),
        ("POST", "/census", "/census", nothing.clone()),
        ("GET", "/jobs", "/jobs", nothing.clone()),
        ("GET", "/jobs/{id}", "/jobs/0-1", nothing.clone()),
        ("POST", "/jobs/{id}/stop", "/jobs/0-1/stop", nothing.clone()),
        ("POST", "/drives/{id}/replace", drive, nothing.clone()),
        ("GET", "/nodes", "/nodes", nothing.clone()),
        ("GET", "/info", "/info", nothing),
    ]
}

fn governance() -> Vec<(&'static str, &'static str, String, Value)> {
    let routes = [
        ("PUT", "/user-groups/{name}", json!({"policies": ["readonly"]})),
        ("GET", "/user-groups/{name}", Value::Null),
        ("GET", "/user-groups", Value::Null),
        ("PUT", "/kms/keys/{name}", Value::Null),
        ("POST", "/kms/keys/{name}/rotate", json!({"rewrapOnly": false})),
        ("GET", "/kms/keys", Value::Null),
        ("GET", "/clock", Value::Null),
        ("POST", "/clock/confirm", json!({"time": "2027-01-31T12:00:00Z"})),
        ("POST", "/clock/repair", json!({"dryRun": true})),
        ("PUT", "/rebuild/holds/{scope}", json!({"duration": "1h"})),
        ("GET", "/rebuild", Value::Null),
        ("DELETE", "/rebuild/holds/{scope}", Value::Null),
        ("PUT", "/buckets/{name}/policy", json!({"policy": ""})),
        ("GET", "/buckets/{name}/policy", Value::Null),
        ("PUT", "/buckets/{name}/quota", json!({"bytes": 1_000})),
        ("GET", "/buckets/{name}/quota", Value::Null),
        ("GET", "/buckets/{name}/usage", Value::Null),
        ("PUT", "/buckets/{name}/recovery-window", json!({"seconds": 3_600})),
        ("GET", "/buckets/{name}/recovery-window", Value::Null),
        ("GET", "/recovery-windows", Value::Null),
        ("POST", "/buckets/{name}/erasures", json!({"prefix": "a/"})),
        ("POST", "/buckets/{name}/table-erasures", json!({"location": "orders", "dryRun": true})),
        ("GET", "/space", Value::Null),
        ("GET", "/erasures", Value::Null),
        ("POST", "/bucket-usage", json!({"cursor": "a"})),
        ("GET", "/buckets/{name}/lifecycle", Value::Null),
        ("POST", "/buckets/{name}/lifecycle/dry-run", json!({"after": "30d"})),
        (
            "POST",
            "/explain",
            json!({"user": "anonymous", "action": "s3:GetObject", "resource": "lake/k"}),
        ),
    ];
    let request = |(method, route, body): (_, &'static str, _)| {
        let path = route.replace("{name}", "lake");
        (method, route, path.replace("{scope}", "cluster"), body)
    };
    routes.into_iter().map(request).collect()
}

/// A second index group, and a move to it.
async fn ranges(world: &World) -> Vec<(&'static str, &'static str, String, Value)> {
    use lakeport_proto::control::{
        AddIndexGroups, IndexGroupRow, IndexGroupState, SetIndexGroupState,
    };
    let groups = vec![IndexGroupRow { voters: vec![1], ..IndexGroupRow::default() }];
    world.command(command::Kind::AddIndexGroups(AddIndexGroups { groups })).await;
    let mut open = SetIndexGroupState::default();
    open.set_state(IndexGroupState::IndexGroupOpen);
    world.command(command::Kind::SetIndexGroupState(open)).await;
    let routes = [
        ("POST", "/buckets/{name}/ranges/move", json!({"prefix": "t/"})),
        ("GET", "/buckets/{name}/ranges", Value::Null),
        ("DELETE", "/buckets/{name}/ranges/move", Value::Null),
    ];
    let request = |(method, route, body): (_, &'static str, _)| {
        (method, route, route.replace("{name}", "lake"), body)
    };
    routes.into_iter().map(request).collect()
}

async fn lost_key(world: &World) -> Vec<(&'static str, &'static str, String, Value)> {
    let row = lakeport_proto::control::MasterKeyRow {
        name: "lost".to_owned(),
        wrapped: "file:1:0123456789abcdef:AAAA".to_owned(),
        is_forgotten: false,
    };
    world.command(command::Kind::PutMasterKey(row)).await;
    let path = "/kms/keys/lost/forget".to_owned();
    vec![("POST", "/kms/keys/{name}/forget", path, Value::Null)]
}

fn events() -> Vec<(&'static str, &'static str, String, Value)> {
    let routes = [
        ("PUT", "/webhooks/{name}", json!({"url": "http://localhost/", "tables": true})),
        ("GET", "/webhooks", Value::Null),
        ("POST", "/webhooks/{name}/skipped", json!({"key": "", "prefix": true})),
        ("GET", "/webhooks/{name}/skipped", Value::Null),
        ("DELETE", "/webhooks/{name}/skipped", Value::Null),
        ("DELETE", "/webhooks/{name}", Value::Null),
        ("GET", "/replication", Value::Null),
    ];
    let request = |(method, route, body): (_, &'static str, _)| {
        (method, route, route.replace("{name}", "jobs"), body)
    };
    routes.into_iter().map(request).collect()
}

fn audit() -> Vec<(&'static str, &'static str, String, Value)> {
    let routes = [
        ("PUT", "/audit/webhook", json!({"url": "http://localhost/", "token": "t"})),
        ("GET", "/audit", Value::Null),
        ("DELETE", "/audit/webhook", Value::Null),
        ("POST", "/audit/search", json!({"events": ["admin"], "since": "7d", "limit": 5})),
        ("POST", "/audit/readers", json!({"source": "s3://lake/orders", "column": "id"})),
        ("POST", "/audit/export", json!({"text": "webhook"})),
        ("POST", "/share-activity", json!({"table": "orders", "interval": "1h"})),
        ("POST", "/share-usage", json!({"interval": "day", "byTable": true})),
        ("POST", "/share-usage/export", json!({})),
    ];
    let request =
        |(method, path, body): (_, &'static str, _)| (method, path, path.to_owned(), body);
    routes.into_iter().map(request).collect()
}

fn declarations() -> Vec<(&'static str, &'static str, String, Value)> {
    let table = json!({"name": "t", "delta": "s3://lake/orders", "options": {"history": true}});
    let schemas = json!([{"name": "s", "tables": [table]}]);
    let routes = [
        ("PUT", "/shares/{share}", json!({"name": "declared", "schemas": schemas})),
        ("GET", "/shares/{share}/config", Value::Null),
        ("PUT", "/recipients/{recipient}", json!({"name": "declared", "shares": ["declared"]})),
        ("GET", "/recipients/{recipient}/config", Value::Null),
    ];
    let request = |(method, route, body): (_, &'static str, _)| {
        let path = route.replace("{share}", "declared").replace("{recipient}", "declared");
        (method, route, path, body)
    };
    routes.into_iter().map(request).collect()
}

fn mirrors() -> Vec<(&'static str, &'static str, String, Value)> {
    let error = json!({"code": "AccessDenied", "message": "denied", "remedy": "allow it"});
    let table = json!({"folder": "orders", "format": "delta", "source": "https://old/lake/orders",
        "progress": "failed", "copied": false, "lagMs": 1, "vacuumAgeMs": 1, "error": error});
    let report =
        json!({"run": "a", "host": "etl", "follow": true, "intervalMs": 1, "tables": [table]});
    let routes = [
        ("/mirrors/{name}/report", report),
        ("/tables/mirrored", json!({"bucket": "lake", "folder": "orders", "exact": true})),
        ("/mirrors/{name}/end", json!({"folder": ""})),
    ];
    let request =
        |(route, body): (&'static str, _)| ("POST", route, route.replace("{name}", "lake"), body);
    routes.into_iter().map(request).collect()
}

async fn tables(world: &World) -> Vec<(&'static str, &'static str, String, Value)> {
    let bucket = CreateBucket {
        name: BucketName::new("lake").unwrap(),
        owner: "root".to_owned(),
        versioning: Versioning::Unversioned,
        tags: Vec::new(),
        object_lock: false,
    };
    world.engine.create_bucket(bucket).await.unwrap();
    let routes = [
        ("/tables/find", json!({"bucket": "lake"})),
        ("/tables/describe", orders("t")),
        ("/tables/preview", orders("t")),
        ("/tables/inventory", json!({"bucket": "lake"})),
        ("/tables/statistics", json!({"tables": [orders("t")]})),
        ("/tables/history", json!({"table": orders("t"), "limit": 1})),
    ];
    let request = |(path, body): (&'static str, _)| ("POST", path, path.to_owned(), body);
    world.done("root", "POST", "/recipients", &json!({"name": "viewer"})).await;
    let preview = (
        "POST",
        "/recipients/{recipient}/preview",
        "/recipients/viewer/preview".to_owned(),
        orders("t"),
    );
    let link = (
        "POST",
        "/buckets/{name}/links",
        "/buckets/lake/links".to_owned(),
        json!({"key": "a", "expires": "1h"}),
    );
    routes.into_iter().map(request).chain([preview, link]).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_are_as_the_document_says() {
    let world = world_with_losses().await;
    let document = world.done("root", "GET", "/openapi.json", &Value::Null).await;
    let schema_of = |content: &Value| content["application/json"]["schema"].clone();
    let mut n_bodies = 0;
    let issuer = provider().await;
    let requests = requests(&issuer).into_iter();
    let requests =
        requests.map(|(method, route, path, body)| (method, route, path.to_owned(), body));
    for (method, route, path, body) in requests
        .chain(crate::shares::requests())
        .chain(crate::doctor::requests(&world, &issuer).await)
        .chain(tables(&world).await)
        .chain(crate::table_access::requests(&world).await)
        .chain(mirrors())
        .chain(declarations())
        .chain(membership())
        .chain(audit())
        .chain(events())
        .chain(lost_key(&world).await)
        .chain(governance())
        .chain(ranges(&world).await)
        .chain(crate::backups::requests())
        .chain(crate::recipients::requests(&world, &issuer).await)
    {
        let at = format!("{method} {route}");
        let operation = &document["paths"][route][method.to_lowercase()];
        if let Some(planning) =
            document["paths"][format!("/plan{route}")].get(method.to_lowercase())
        {
            let plan = world.done("root", method, &format!("/plan{path}"), &body).await;
            conform(&document, &schema_of(&planning["responses"]["2XX"]["content"]), &plan, &at);
        }
        let answer = world.done("root", method, &path, &body).await;
        let taken = (&operation["requestBody"]["content"], &body);
        let given = (&operation["responses"]["2XX"]["content"], &answer);
        for (content, body) in [taken, given] {
            if !body.is_null() {
                conform(&document, &schema_of(content), body, &at);
                n_bodies += 1;
            }
        }
    }
    // None is described and never sent, apart from those that need a second store, a directory or the leader's jobs: client tests send these.
    let elsewhere = ["/replication/", "/restores", "/ldap", "/dropped-tables"];
    let mut paths = document["paths"].as_object().unwrap().clone();
    paths.retain(|path, _| !elsewhere.iter().any(|part| path.contains(part)));
    paths.retain(|path, _| !path.starts_with("/plan/"));
    assert_eq!(n_bodies, json!(paths).to_string().matches("application/json").count());

    let (status, error) = world.ask("root", "GET", "/users/nobody", &Value::Null).await;
    assert_eq!(status, 404);
    let content = &document["components"]["responses"]["NotFound"]["content"];
    conform(&document, &schema_of(content), &error, "error");
}
