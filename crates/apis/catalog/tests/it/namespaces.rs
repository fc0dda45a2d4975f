//! Namespaces.

use crate::support::{World, new_table, schema, text};
use lakeport_metadata::MetadataClient;
use lakeport_proto::control::{SetSetting, command};
use serde_json::{Value, json};
use std::collections::BTreeSet;

#[tokio::test]
async fn lifecycle_of_a_namespace() {
    let world = World::new().await;
    let mut body = json!({"namespace": ["a"], "properties": {"owner": "Ada", "x": "1"}});
    let made = world.post("/lake/namespaces", body.clone()).await.ok();
    assert_eq!(made, body);
    let again = world.post("/lake/namespaces", body.clone()).await;
    again.is(409, "AlreadyExistsException");
    let loaded = world.get("/lake/namespaces/a").await.ok();
    let location = &loaded["properties"]["location"];
    body["properties"]["location"] = location.clone();
    assert_eq!(loaded, body);
    assert_eq!(world.head("/lake/namespaces/a").await, 204);
    assert_eq!(world.head("/lake/namespaces/b").await, 404);

    let path = "/lake/namespaces/a/properties";
    let update = json!({"removals": ["x", "y"], "updates": {"owner": "Eve", "z": "2"}});
    let updated = world.post(path, update).await.ok();
    let expected = json!({"updated": ["owner", "z"], "removed": ["x"], "missing": ["y"]});
    assert_eq!(updated, expected);
    let now = world.get("/lake/namespaces/a").await.ok();
    assert_eq!(now["properties"], json!({"owner": "Eve", "z": "2", "location": location}));
    let both = json!({"removals": ["z"], "updates": {"z": "3"}});
    world.post(path, both).await.is(422, "UnprocessableEntityException");

    let inner = json!({"namespace": ["a", "b"]});
    world.post("/lake/namespaces", inner).await.ok();
    let full = world.delete("/lake/namespaces/a").await;
    full.is(409, "NamespaceNotEmptyException");
    world.delete("/lake/namespaces/a%1Fb").await.done();
    let table = world.post("/lake/namespaces/a/tables", new_table("t")).await;
    table.ok();
    let full = world.delete("/lake/namespaces/a").await;
    full.is(409, "NamespaceNotEmptyException");
    world.delete("/lake/namespaces/a/tables/t").await.done();
    world.delete("/lake/namespaces/a").await.done();
    world.delete("/lake/namespaces/a").await.is(404, "NoSuchNamespaceException");
    world.get("/lake/namespaces/a").await.is(404, "NoSuchNamespaceException");
}

/// Trino makes a table in the folder of its namespace, under a name of its own.
#[tokio::test]
async fn each_has_a_folder_for_new_tables() {
    let world = World::new().await;
    for levels in [json!(["a"]), json!(["a", "b"]), json!(["a.b"])] {
        let body = json!({"namespace": levels});
        world.post("/lake/namespaces", body).await.ok();
    }
    let mut folders = BTreeSet::new();
    for path in ["a", "a%1Fb", "a.b"] {
        let namespace = world.get(&format!("/lake/namespaces/{path}")).await.ok();
        let folder = text(&namespace["properties"], "location").to_owned();
        let mut table = new_table("t");
        table["location"] = json!(format!("{folder}/t-1"));
        let made = world.post(&format!("/lake/namespaces/{path}/tables"), table.clone()).await.ok();
        assert_eq!(made["metadata"]["location"], table["location"]);
        folders.insert(folder);
    }
    assert_eq!(folders.len(), 3);

    // Whoever wants another one says so.
    let update = json!({"updates": {"location": "s3://lake/mine"}});
    let path = "/lake/namespaces/a";
    world.post(&format!("{path}/properties"), update).await.ok();
    let own = world.get(path).await.ok();
    assert_eq!(own["properties"], json!({"location": "s3://lake/mine"}));
}

#[tokio::test]
async fn one_level_is_listed_at_a_time() {
    let world = World::new().await;
    for levels in [json!(["a"]), json!(["a", "b"]), json!(["a", "b", "c"]), json!(["a", "é d"])] {
        world.post("/lake/namespaces", json!({"namespace": levels})).await.ok();
    }
    let orphan = json!({"namespace": ["x", "y"]});
    world.post("/lake/namespaces", orphan).await.is(404, "NoSuchNamespaceException");
    let list = |query: &str| {
        let path = format!("/lake/namespaces{query}");
        let world = &world;
        async move { world.get(&path).await.ok() }
    };
    let all = json!({"namespaces": [["a"], ["n"]], "next-page-token": null});
    assert_eq!(list("").await, all);
    assert_eq!(list("?parent=").await, all);
    assert_eq!(list("?parent=a").await["namespaces"], json!([["a", "b"], ["a", "é d"]]));
    assert_eq!(list("?parent=a%1Fb").await["namespaces"], json!([["a", "b", "c"]]));
    // Escaped once, as Java does it, and twice, as PyIceberg does.
    assert_eq!(list("?parent=a%1F%C3%A9%20d").await["namespaces"], json!([]));
    assert_eq!(list("?parent=a%1F%25C3%25A9%2520d").await["namespaces"], json!([]));
    let missing = world.get("/lake/namespaces?parent=b").await;
    missing.is(404, "NoSuchNamespaceException");
}

#[tokio::test]
async fn pages() {
    let world = World::new().await;
    for n in 0..5 {
        let name = format!("a{n}");
        world.post("/lake/namespaces", json!({"namespace": [name]})).await.ok();
        world.post("/lake/namespaces/n/tables", new_table(&format!("t{n}"))).await.ok();
    }
    for (list, field, total) in
        [("/lake/namespaces", "namespaces", 6), ("/lake/namespaces/n/tables", "identifiers", 5)]
    {
        let whole = world.get(&format!("{list}?pageSize=2")).await.ok();
        assert_eq!(whole["next-page-token"], Value::Null);
        let mut found = Vec::new();
        let mut token = String::new();
        loop {
            let page = world.get(&format!("{list}?pageSize=2&pageToken={token}")).await.ok();
            let items = page[field].as_array().unwrap();
            assert!(items.len() <= 2);
            found.extend(items.clone());
            match page["next-page-token"].as_str() {
                Some(next) => next.clone_into(&mut token),
                None => break,
            }
        }
        assert_eq!(json!(found), whole[field]);
        assert_eq!(found.len(), total);
        world.get(&format!("{list}?pageToken=x")).await.is(400, "BadRequestException");
    }
}

/// A proxy may let no control character through.
#[tokio::test]
async fn another_separator_may_be_told_and_the_old_one_stays_good() {
    let world = World::new().await;
    world.post("/lake/namespaces", json!({"namespace": ["a"]})).await.ok();
    world.post("/lake/namespaces", json!({"namespace": ["a", "b"]})).await.ok();
    world.get("/lake/namespaces/a.b").await.is(404, "NoSuchNamespaceException");
    let set = SetSetting {
        key: lakeport_settings::ICEBERG_NAMESPACE_SEPARATOR.name().into(),
        value: "%2E".into(),
        source: "admin".into(),
        changed_by: "root".into(),
        ..SetSetting::default()
    };
    world.metadata.propose_control(command::Kind::SetSetting(set)).await.unwrap();
    let config = world.get("/config?warehouse=lake").await.ok();
    assert_eq!(config["overrides"]["namespace-separator"], "%2E");
    for path in ["/lake/namespaces/a.b", "/lake/namespaces/a%1Fb"] {
        assert_eq!(world.get(path).await.ok()["namespace"], json!(["a", "b"]));
    }
}

#[tokio::test]
async fn names_are_what_people_want_them_to_be() {
    let world = World::new().await;
    for name in ["a.b", "a/b", "a b", "größe", "A", "...", "100%", "a+b", "a&b=c?#"] {
        let body = json!({"namespace": [name]});
        world.post("/lake/namespaces", body).await.ok();
        let escape = percent_encoding::NON_ALPHANUMERIC;
        let escaped = percent_encoding::utf8_percent_encode(name, escape).to_string();
        let tables = format!("/lake/namespaces/{escaped}/tables");
        let table = world.post(&tables, new_table(name)).await.ok();
        let loaded = world.get(&format!("{tables}/{escaped}")).await.ok();
        assert_eq!(loaded["metadata"], table["metadata"], "{name}");
        let listed = world.get(&tables).await.ok();
        assert_eq!(listed["identifiers"], json!([{"namespace": [name], "name": name}]));
    }
    world.get("/lake/namespaces/a").await.is(404, "NoSuchNamespaceException");
    for bad in [json!([]), json!([""]), json!(["a\nb"]), json!(["x".repeat(300)]), json!("a")] {
        let answer = world.post("/lake/namespaces", json!({"namespace": bad})).await;
        answer.is(400, "BadRequestException");
    }
}

/// In a path they mean another path, to every client: nobody could ask for what is called so.
#[tokio::test]
async fn names_that_no_path_can_have() {
    let world = World::new().await;
    let table = world.table("t").await;
    let identifier = |name: &str| json!({"namespace": ["n"], "name": name});
    let view = json!({"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {},
        "default-namespace": ["n"], "representations": [{"type": "sql", "dialect": "spark", "sql": "SELECT 1"}]});
    for name in [".", ".."] {
        let create = json!({"identifier": identifier(name), "requirements": [{"type": "assert-create"}],
            "updates": [{"action": "add-schema", "schema": schema()}]});
        for (path, body) in [
            ("/lake/namespaces", json!({"namespace": [name]})),
            ("/lake/namespaces", json!({"namespace": ["n", name]})),
            ("/lake/namespaces/n/tables", new_table(name)),
            (
                "/lake/namespaces/n/register",
                json!({"name": name, "metadata-location": table["metadata-location"]}),
            ),
            (
                "/lake/namespaces/n/views",
                json!({"name": name, "schema": schema(), "properties": {}, "view-version": view}),
            ),
            (
                "/lake/tables/rename",
                json!({"source": identifier("t"), "destination": identifier(name)}),
            ),
            ("/lake/transactions/commit", json!({"table-changes": [create]})),
        ] {
            let refused = world.post(path, body).await;
            refused.is(400, "BadRequestException");
        }
    }
}
