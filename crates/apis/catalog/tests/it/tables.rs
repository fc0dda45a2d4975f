//! Making, reading, listing and renaming tables.

use crate::support::{World, append, main_at, new_table, text};
use axum::body::Body;
use serde_json::{Value, json};

#[tokio::test]
async fn a_table_is_made_and_read() {
    let world = World::new().await;
    let made = world.post("/lake/namespaces/n/tables", new_table("t")).await;
    let tag = made.header("etag").to_owned();
    let made = made.ok();
    let file = text(&made, "metadata-location");
    let location = text(&made["metadata"], "location");
    assert!(location.starts_with("s3://lake/"));
    assert!(file.starts_with(&format!("{location}/metadata/00000-")), "{file}");
    assert!(file.ends_with(".metadata.json"));
    let stored: Value = serde_json::from_slice(&world.read(file).await.unwrap()).unwrap();
    assert_eq!(stored, made["metadata"]);
    assert_eq!(stored["format-version"], 2);

    let path = "/lake/namespaces/n/tables/t";
    let loaded = world.get(path).await;
    assert_eq!(loaded.header("etag"), tag);
    assert_eq!(loaded.ok(), made);
    assert_eq!(world.head(path).await, 204);
    assert_eq!(world.head("/lake/namespaces/n/tables/T").await, 404);
    let again = world.post("/lake/namespaces/n/tables", new_table("t")).await;
    again.is(409, "AlreadyExistsException");
    let nowhere = world.post("/lake/namespaces/x/tables", new_table("t")).await;
    nowhere.is(404, "NoSuchNamespaceException");
    world.get("/lake/namespaces/n/tables/u").await.is(404, "NoSuchTableException");
    world.get("/lake/namespaces/x/tables/t").await.is(404, "NoSuchTableException");
    world.get("/pond/namespaces/n/tables/t").await.is(404, "NoSuchWarehouseException");
    // A refused creation leaves no file.
    assert_eq!(world.files().await, [file]);
}

#[tokio::test]
async fn who_has_the_newest_state_is_told_so() {
    let world = World::new().await;
    let table = world.table("t").await;
    let path = "/lake/namespaces/n/tables/t";
    let ask = |query: &str, tag: &str| {
        let path = format!("{path}{query}");
        let tag = tag.to_owned();
        let world = &world;
        async move { world.ask("GET", &path, &[("if-none-match", &tag)], Body::empty()).await }
    };
    let all = world.get(path).await.header("etag").to_owned();
    let refs = world.get(&format!("{path}?snapshots=refs")).await;
    assert_ne!(refs.header("etag"), all);
    let same = ask("", &all).await;
    assert_eq!((same.status.as_u16(), same.body.len()), (304, 0));
    assert_eq!(same.header("etag"), all);
    assert_eq!(ask("?snapshots=refs", &all).await.status, 200);
    let committed = world.commit("t", json!([]), append(&table, 1)).await;
    let newer = committed.header("etag").to_owned();
    committed.ok();
    assert_eq!(ask("", &all).await.status, 200);
    assert_eq!(ask("", &newer).await.status, 304);
    // With credentials in the answer it is another answer, and not for ever the same.
    let headers =
        [("if-none-match", newer.as_str()), ("x-iceberg-access-delegation", "vended-credentials")];
    let with_credentials = world.ask("GET", path, &headers, Body::empty()).await;
    assert_eq!(with_credentials.status, 200);
    world.get(&format!("{path}?snapshots=some")).await.is(400, "BadRequestException");
}

#[tokio::test]
async fn only_snapshots_with_a_name_if_that_is_enough() {
    let world = World::new().await;
    let table = world.table("t").await;
    for number in 1..=3 {
        world.commit("t", json!([]), append(&table, number)).await.ok();
    }
    let tag =
        json!([{"action": "set-snapshot-ref", "ref-name": "v1", "type": "tag", "snapshot-id": 1}]);
    world.commit("t", json!([]), tag).await.ok();
    let ids = |table: &Value| -> Vec<i64> {
        let snapshots = table["metadata"]["snapshots"].as_array().unwrap();
        snapshots.iter().map(|s| s["snapshot-id"].as_i64().unwrap()).collect()
    };
    let path = "/lake/namespaces/n/tables/t";
    assert_eq!(ids(&world.get(path).await.ok()), [1, 2, 3]);
    let refs = world.get(&format!("{path}?snapshots=refs")).await.ok();
    assert_eq!(ids(&refs), [1, 3]);
    // A commit after such a load is validated against the whole table, and loses nothing of it.
    world.commit("t", main_at(Some(3)), append(&table, 4)).await.ok();
    assert_eq!(ids(&world.get(path).await.ok()), [1, 2, 3, 4]);
}

#[tokio::test]
async fn a_renamed_table_is_the_same_table() {
    let world = World::new().await;
    world.post("/lake/namespaces", json!({"namespace": ["m"]})).await.ok();
    let table = world.table("t").await;
    world.table("taken").await;
    let rename = |from: &str, to: Value| {
        let body = json!({"source": {"namespace": ["n"], "name": from}, "destination": to});
        world.post("/lake/tables/rename", body)
    };
    let to = |namespace: &str, name: &str| json!({"namespace": [namespace], "name": name});
    rename("t", to("n", "taken")).await.is(409, "AlreadyExistsException");
    rename("t", to("x", "t")).await.is(404, "NoSuchNamespaceException");
    rename("u", to("m", "t")).await.is(404, "NoSuchTableException");
    rename("t", to("m", "u")).await.done();
    let moved = world.get("/lake/namespaces/m/tables/u").await.ok();
    assert_eq!(moved["metadata"], table["metadata"]);
    world.get("/lake/namespaces/n/tables/t").await.is(404, "NoSuchTableException");
    // Its old name is free, its location is not.
    let other = world.table("t").await;
    assert_ne!(other["metadata"]["location"], table["metadata"]["location"]);
}

#[tokio::test]
async fn reports_are_taken() {
    let world = World::new().await;
    world.table("t").await;
    let report =
        json!({"report-type": "scan-report", "table-name": "t", "snapshot-id": 1, "metrics": {}});
    let path = "/lake/namespaces/n/tables/t/metrics";
    world.post(path, report.clone()).await.done();
    world.post(path, json!({"x": 1})).await.is(400, "BadRequestException");
    let missing = world.post("/lake/namespaces/n/tables/u/metrics", report).await;
    missing.is(404, "NoSuchTableException");
    let large = json!({"report-type": "x".repeat(1 << 20)});
    world.post(path, large).await.is(400, "ValidationException");
}

#[tokio::test]
async fn credentials_are_for_the_location_of_the_table() {
    let world = World::new().await;
    let table = world.table("t").await;
    assert_eq!(table["config"], json!({}));
    let headers = [("x-iceberg-access-delegation", "remote-signing, vended-credentials")];
    let path = "/lake/namespaces/n/tables/t";
    let loaded = world.ask("GET", path, &headers, Body::empty()).await.ok();
    let location = text(&table["metadata"], "location");
    let credential = &loaded["storage-credentials"][0];
    assert_eq!(text(credential, "prefix"), format!("{location}/"));
    assert_eq!(credential["config"], loaded["config"]);
    for field in ["s3.access-key-id", "s3.secret-access-key", "s3.session-token"] {
        assert!(text(&loaded["config"], field).len() > 16);
    }
    let again = world.get(&format!("{path}/credentials")).await.ok();
    let again = &again["storage-credentials"][0];
    assert_eq!(again["prefix"], credential["prefix"]);
    assert_ne!(again["config"]["s3.access-key-id"], credential["config"]["s3.access-key-id"]);
    let missing = world.get("/lake/namespaces/n/tables/u/credentials").await;
    missing.is(404, "NoSuchTableException");
}

/// Queries may take longer than credentials last.
#[tokio::test]
async fn with_credentials_comes_where_the_next_ones_are() {
    let world = World::new().await;
    let levels = json!({"namespace": ["n", "a b/ü"]});
    world.post("/lake/namespaces", levels).await.ok();
    let asking = |version| {
        [("x-iceberg-access-delegation", "vended-credentials"), ("x-client-version", version)]
    };
    let path = "/lake/namespaces/n%1Fa%20b%2F%C3%BC/tables";
    let made = async |name: &str, version| {
        let table = Body::from(new_table(name).to_string());
        world.ask("POST", path, &asking(version), table).await.ok()
    };
    let table = made("t+%", "Apache Iceberg 1.12.0 (commit 1)").await;
    let config = &table["storage-credentials"][0]["config"];
    let next = text(config, "client.refresh-credentials-endpoint");
    assert_eq!(next, format!("v1{path}/t%2B%25/credentials"));
    let next = world.get(next.strip_prefix("v1").unwrap()).await.ok();
    let next = &next["storage-credentials"][0];
    assert_eq!(next["prefix"], table["storage-credentials"][0]["prefix"]);
    let older = made("u", "Apache Iceberg 1.8.1 (commit 1)").await;
    assert!(text(&older["config"], "s3.access-key-id").starts_with("LPTEMP"));
    assert_eq!(older["config"]["client.refresh-credentials-endpoint"], Value::Null);
}

#[tokio::test]
async fn without_tls_a_table_comes_without_credentials_and_says_why() {
    let mut world = World::new().await;
    world.table("t").await;
    world.is_secure = false;
    let path = "/lake/namespaces/n/tables/t";
    let headers = [("x-iceberg-access-delegation", "vended-credentials")];
    let loaded = world.ask("GET", path, &headers, Body::empty()).await;
    // DuckDB would take anything else for credentials.
    assert_eq!(loaded.ok()["config"], json!({}));
    let refused = world.get(&format!("{path}/credentials")).await;
    refused.is(403, "ForbiddenException");
    let message = refused.json()["error"]["message"].clone();
    assert_eq!(loaded.header("lakeport-no-credentials"), message);
    for remedy in ["https://", "s3.access-key-id"] {
        assert!(message.as_str().unwrap().contains(remedy), "{message}");
    }
    assert_eq!(world.get(path).await.header("lakeport-no-credentials"), "");
}
