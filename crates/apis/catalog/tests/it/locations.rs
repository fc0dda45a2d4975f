//! No path that a table names leads out of it, whichever way it came in. Each way was somebody's hole
//! once.

use crate::support::{Answer, World, append, new_table, schema, text};
use serde_json::{Value, json};

/// Paths that belong to others, or are written to look as if they did not.
const OUTSIDE: [&str; 9] = [
    "s3://lake/other/data",
    "s3://lake",
    "s3://pond/t",
    "s3://lake/place2",
    "s3://lake/place/../other",
    "s3://lake/place/x?y",
    "s3://lake//place",
    "file:///etc",
    "../other",
];

const PROPERTIES: [&str; 4] = [
    "write.data.path",
    "write.metadata.path",
    "write.folder-storage.path",
    "write.object-storage.path",
];

fn refused(answer: &Answer, what: &str) {
    assert_eq!(answer.status, 400, "{what}: {:?}", answer.body);
    answer.is(400, "ValidationException");
}

/// A table at `s3://lake/place`.
fn table_with_location() -> Value {
    let mut table = new_table("t");
    table["location"] = json!("s3://lake/place");
    table
}

#[tokio::test]
async fn new_tables() {
    let world = World::new().await;
    for staged in [false, true] {
        for outside in &OUTSIDE[1..3] {
            let mut table = table_with_location();
            (table["location"], table["stage-create"]) = (json!(outside), json!(staged));
            refused(&world.post("/lake/namespaces/n/tables", table).await, outside);
        }
        for (outside, property) in OUTSIDE.iter().flat_map(|o| PROPERTIES.map(|p| (o, p))) {
            let mut table = table_with_location();
            table["stage-create"] = json!(staged);
            table["properties"] = json!({property: outside});
            let answer = world.post("/lake/namespaces/n/tables", table).await;
            refused(&answer, &format!("{property}={outside} staged={staged}"));
        }
    }
    let mut table = table_with_location();
    table["properties"] =
        json!({"write.data.path": "s3://lake/place/data", "write.metadata.path": "meta"});
    let made = world.post("/lake/namespaces/n/tables", table).await.ok();
    assert!(text(&made, "metadata-location").starts_with("s3://lake/place/meta/"));
}

#[tokio::test]
async fn commits() {
    let world = World::new().await;
    let table = world.post("/lake/namespaces/n/tables", table_with_location()).await.ok();
    let create = json!([{"type": "assert-create"}]);
    for outside in OUTSIDE {
        for property in PROPERTIES {
            let set = json!({"action": "set-properties", "updates": {property: outside}});
            let answer = world.commit("t", json!([]), json!([set])).await;
            refused(&answer, &format!("{property}={outside}"));
            let updates = json!([{"action": "add-schema", "schema": schema()},
                {"action": "set-location", "location": "s3://lake/new"}, set]);
            let answer = world.commit("u", create.clone(), updates).await;
            refused(&answer, &format!("create {property}={outside}"));
        }
        let mut updates = append(&table, 1);
        updates[0]["snapshot"]["manifest-list"] = json!(outside);
        refused(&world.commit("t", json!([]), updates).await, outside);
        let statistics =
            json!({"snapshot-id": 1, "statistics-path": outside, "file-size-in-bytes": 1});
        for (action, field) in
            [("set-statistics", "statistics"), ("set-partition-statistics", "partition-statistics")]
        {
            let update = json!([{"action": action, field: statistics}]);
            refused(&world.commit("t", json!([]), update).await, outside);
        }
    }
    for elsewhere in ["s3://pond/x", "s3://lake", "s3://lake/place/x"] {
        let update = json!([{"action": "set-location", "location": elsewhere}]);
        // A table may move into its own location.
        if elsewhere != "s3://lake/place/x" {
            refused(&world.commit("t", json!([]), update).await, elsewhere);
        }
        let updates = json!([{"action": "add-schema", "schema": schema()},
            {"action": "set-location", "location": elsewhere}]);
        refused(&world.commit("u", create.clone(), updates).await, elsewhere);
    }
}

#[tokio::test]
async fn no_table_lies_in_another() {
    let world = World::new().await;
    world.post("/lake/namespaces/n/tables", table_with_location()).await.ok();
    for (location, is_free) in [
        ("s3://lake/place", false),
        ("s3a://lake/place/", false),
        ("s3://lake/place/inner", false),
        ("s3://lake/plac", true),
        ("s3://lake/place2", true),
        ("s3://lake/deep/in/it", true),
        ("s3://lake/deep", false),
    ] {
        for staged in [true, false] {
            let mut table = new_table(&location.replace('/', "_"));
            (table["location"], table["stage-create"]) = (json!(location), json!(staged));
            let answer = world.post("/lake/namespaces/n/tables", table).await;
            if is_free { drop(answer.ok()) } else { refused(&answer, location) }
        }
    }
    let view = json!({"name": "v", "schema": schema(), "properties": {}, "location": "s3://lake/place",
        "view-version": {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {},
            "default-namespace": ["n"], "representations": [{"type": "sql", "dialect": "spark", "sql": "SELECT 1"}]}});
    refused(&world.post("/lake/namespaces/n/views", view).await, "a view");
}

#[tokio::test]
async fn registered_tables() {
    let world = World::new().await;
    let table = world.post("/lake/namespaces/n/tables", table_with_location()).await.ok();
    world.delete("/lake/namespaces/n/tables/t").await.done();
    let register = |file: &str| {
        let body = json!({"name": "r", "metadata-location": file});
        world.post("/lake/namespaces/n/register", body)
    };
    let check = async |file: &str, field: &str, value: Value| {
        let mut metadata = table["metadata"].clone();
        metadata[field] = value;
        world.put(file, metadata.to_string()).await;
        register(file).await
    };
    let file = "s3://lake/place/metadata/x.metadata.json";
    for outside in OUTSIDE {
        let answer = check(file, "location", json!(outside)).await;
        refused(&answer, outside);
        for property in PROPERTIES {
            let answer = check(file, "properties", json!({property: outside})).await;
            refused(&answer, outside);
        }
    }
    let elsewhere = "s3://lake/other/x.metadata.json";
    refused(&check(elsewhere, "properties", json!({})).await, "a file elsewhere");
    refused(&register("s3://pond/place/x.metadata.json").await, "another bucket");
    register("s3://lake/place/none.json").await.is(404, "NotFoundException");
    world.put(file, "{}").await;
    refused(&register(file).await, "no metadata");
    let used = check(file, "last-column-id", json!(0)).await;
    refused(&used, "new columns would get ids that are in use");
    check(file, "properties", json!({})).await.ok();
}
