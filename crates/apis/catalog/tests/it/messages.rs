//! The types and the leading words of errors, as users of Iceberg's Java library know them.

use crate::support::{Answer, World, new_table, schema, text};
use serde_json::{Value, json};

#[track_caller]
fn check(answer: &Answer, status: u16, kind: &str, start: &str) {
    answer.is(status, kind);
    let json = answer.json();
    let message = text(&json["error"], "message");
    assert!(message.starts_with(start), "{message:?} should begin with {start:?}");
}

fn new_view(name: &str) -> Value {
    json!({"name": name, "schema": schema(), "properties": {},
        "view-version": {"version-id": 1, "schema-id": 0, "timestamp-ms": 1, "summary": {},
            "default-namespace": ["n"], "representations": [{"type": "sql", "dialect": "spark", "sql": "SELECT 1"}]}})
}

#[tokio::test]
async fn namespaces() {
    let world = World::new().await;
    world.table("t").await;
    for answer in [
        world.get("/lake/namespaces/x").await,
        world.get("/lake/namespaces?parent=x").await,
        world.get("/lake/namespaces/x/tables").await,
        world.delete("/lake/namespaces/x").await,
        world.post("/lake/namespaces/x/properties", json!({})).await,
        world.post("/lake/namespaces/x/tables", new_table("t")).await,
        world.post("/lake/namespaces/x/views", new_view("v")).await,
        world.post("/lake/namespaces", json!({"namespace": ["x", "y"]})).await,
    ] {
        answer.is(404, "NoSuchNamespaceException");
        assert_eq!(answer.json()["error"]["message"], "Namespace does not exist: x");
    }
    let again = world.post("/lake/namespaces", json!({"namespace": ["n"]})).await;
    check(&again, 409, "AlreadyExistsException", "Namespace already exists: n");
    let full = world.delete("/lake/namespaces/n").await;
    check(&full, 409, "NamespaceNotEmptyException", "Namespace n is not empty");
    let config = world.get("/config?warehouse=sea").await;
    check(&config, 404, "NoSuchWarehouseException", "Warehouse does not exist: sea");
}

#[tokio::test]
async fn tables_and_views() {
    let world = World::new().await;
    let table = world.table("t").await;
    let view = world.post("/lake/namespaces/n/views", new_view("v")).await.ok();
    world.table("u").await;
    let missing = world.get("/lake/namespaces/x/tables/t").await;
    check(&missing, 404, "NoSuchTableException", "Table does not exist: x.t");
    let missing = world.get("/lake/namespaces/n/views/t").await;
    check(&missing, 404, "NoSuchViewException", "View does not exist: n.t");

    let register = |name: &str, entry: &Value| json!({"name": name, "metadata-location": entry["metadata-location"]});
    let create = json!({"requirements": [{"type": "assert-create"}], "updates": []});
    for (path, body, start) in [
        ("tables", new_table("t"), "Table already exists: n.t"),
        ("tables", new_table("v"), "View with same name already exists: n.v"),
        ("views", new_view("v"), "View already exists: n.v"),
        ("views", new_view("t"), "Table with same name already exists: n.t"),
        ("register", register("t", &table), "Table already exists: n.t"),
        ("register", register("v", &table), "View with same name already exists: n.v"),
        ("register-view", register("v", &view), "View already exists: n.v"),
        ("register-view", register("t", &view), "Table with same name already exists: n.t"),
        ("tables/t", create.clone(), "Requirement failed: table already exists"),
        ("tables/v", create, "View with same name already exists: n.v"),
    ] {
        let answer = world.post(&format!("/lake/namespaces/n/{path}"), body).await;
        check(&answer, 409, "AlreadyExistsException", start);
    }
    for (kind, from, to, start) in [
        ("tables", "t", "u", "Cannot rename n.t to n.u. Table already exists"),
        ("tables", "t", "v", "Cannot rename n.t to n.v. View already exists"),
        ("views", "v", "t", "Cannot rename n.v to n.t. Table already exists"),
    ] {
        let name = |name: &str| json!({"namespace": ["n"], "name": name});
        let body = json!({"source": name(from), "destination": name(to)});
        let answer = world.post(&format!("/lake/{kind}/rename"), body).await;
        check(&answer, 409, "AlreadyExistsException", start);
    }
    let other = "00000000-0000-0000-0000-000000000001";
    for (path, kind, start) in [
        ("tables/t", "assert-table-uuid", "Requirement failed: UUID does not match"),
        ("views/v", "assert-view-uuid", "Requirement failed: view UUID does not match"),
    ] {
        let body = json!({"requirements": [{"type": kind, "uuid": other}], "updates": []});
        let answer = world.post(&format!("/lake/namespaces/n/{path}"), body).await;
        check(&answer, 409, "CommitFailedException", start);
    }
}
