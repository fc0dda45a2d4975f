//! Views.

use crate::support::{World, schema, text};
use serde_json::{Value, json};

fn version(sql: &str) -> Value {
    json!({"version-id": 1, "schema-id": 0, "timestamp-ms": 1_700_000_000_000_u64, "summary": {},
        "default-namespace": ["n"], "representations": [{"type": "sql", "dialect": "spark", "sql": sql}]})
}

fn new_view(name: &str) -> Value {
    json!({"name": name, "schema": schema(), "view-version": version("SELECT 1"), "properties": {"a": "1"}})
}

const VIEWS: &str = "/lake/namespaces/n/views";

#[tokio::test]
async fn lifecycle_of_a_view() {
    let world = World::new().await;
    let made = world.post(VIEWS, new_view("v")).await.ok();
    let file = text(&made, "metadata-location");
    assert!(file.starts_with(text(&made["metadata"], "location")));
    assert_eq!(world.get(&format!("{VIEWS}/v")).await.ok(), made);
    assert_eq!(world.head(&format!("{VIEWS}/v")).await, 204);
    assert_eq!(world.head(&format!("{VIEWS}/w")).await, 404);
    let listed = world.get(VIEWS).await.ok();
    assert_eq!(listed["identifiers"], json!([{"namespace": ["n"], "name": "v"}]));
    let tables = world.get("/lake/namespaces/n/tables").await.ok();
    assert_eq!(tables["identifiers"], json!([]));
    world.post(VIEWS, new_view("v")).await.is(409, "AlreadyExistsException");

    let uuid = &made["metadata"]["view-uuid"];
    let replace = json!({
        "requirements": [{"type": "assert-view-uuid", "uuid": uuid}],
        "updates": [{"action": "add-view-version", "view-version": version("SELECT 2")},
            {"action": "set-current-view-version", "view-version-id": -1}],
    });
    let path = format!("{VIEWS}/v");
    let replaced = world.post(&path, replace.clone()).await.ok();
    assert_eq!(replaced["metadata"]["current-version-id"], 2);
    assert_eq!(world.get(&path).await.ok(), replaced);
    assert_eq!(world.post(&path, replace.clone()).await.ok(), replaced, "nothing to change");
    let mut wrong = replace.clone();
    wrong["requirements"][0]["uuid"] = json!(uuid::Uuid::from_u128(1));
    world.post(&path, wrong).await.is(409, "CommitFailedException");
    world.post(&format!("{VIEWS}/w"), replace).await.is(404, "NoSuchViewException");

    let rename = json!({"source": {"namespace": ["n"], "name": "v"},
        "destination": {"namespace": ["n"], "name": "w"}});
    world.post("/lake/views/rename", rename.clone()).await.done();
    world.post("/lake/views/rename", rename).await.is(404, "NoSuchViewException");
    world.delete(&format!("{VIEWS}/w")).await.done();
    world.delete(&format!("{VIEWS}/w")).await.is(404, "NoSuchViewException");

    let register = json!({"name": "back", "metadata-location": replaced["metadata-location"]});
    let path = "/lake/namespaces/n/register-view";
    let back = world.post(path, register.clone()).await.ok();
    assert_eq!(back["metadata"], replaced["metadata"]);
    world.post(path, register).await.is(409, "AlreadyExistsException");
}

#[tokio::test]
async fn tables_and_views_share_their_names() {
    let world = World::new().await;
    world.table("t").await;
    world.post(VIEWS, new_view("v")).await.ok();
    world.post(VIEWS, new_view("t")).await.is(409, "AlreadyExistsException");
    let table = world.post("/lake/namespaces/n/tables", crate::support::new_table("v")).await;
    table.is(409, "AlreadyExistsException");
    world.get(&format!("{VIEWS}/t")).await.is(404, "NoSuchViewException");
    world.get("/lake/namespaces/n/tables/v").await.is(404, "NoSuchTableException");
    world.delete(&format!("{VIEWS}/t")).await.is(404, "NoSuchViewException");
    let rename = json!({"source": {"namespace": ["n"], "name": "v"},
        "destination": {"namespace": ["n"], "name": "t"}});
    world.post("/lake/views/rename", rename.clone()).await.is(409, "AlreadyExistsException");
    world.post("/lake/tables/rename", rename).await.is(404, "NoSuchTableException");
}
