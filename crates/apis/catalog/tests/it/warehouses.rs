//! Warehouses.

use crate::lossy::Fault;
use crate::support::{World, new_table};
use lakeport_env::ManualClock;
use lakeport_object::{CreateBucket, Versioning};
use lakeport_types::{BucketName, TimestampMs};
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const KEY: &str = "017f22e2-79b0-7cc3-98c4-dc0c0c07398f";

async fn has_bucket(world: &World, name: &str) -> bool {
    let found = world.engine.bucket(&BucketName::new(name).unwrap()).await;
    found.is_ok()
}

#[tokio::test]
async fn lifecycle_of_a_warehouse() {
    let world = World::empty().await;
    let made =
        world.post("/warehouses", json!({"name": "lake", "properties": {"a": "1"}})).await.ok();
    assert_eq!((&made["name"], &made["location"]), (&json!("lake"), &json!("s3://lake")));
    assert_eq!(made["properties"], json!({"a": "1"}));
    assert!(has_bucket(&world, "lake").await);
    assert_eq!(world.get("/warehouses/lake").await.ok(), made);
    world.post("/warehouses", json!({"name": "pond"})).await.ok();
    let listed = world.get("/warehouses").await.ok();
    let names: Vec<_> =
        listed["warehouses"].as_array().unwrap().iter().map(|w| &w["name"]).collect();
    assert_eq!(names, ["lake", "pond"]);
    let again = world.post("/warehouses", json!({"name": "lake"})).await;
    again.is(409, "AlreadyExistsException");
    for bad in ["warehouses", "My", "a..b", "x"] {
        world.post("/warehouses", json!({"name": bad})).await.is(400, "BadRequestException");
    }
    world.delete("/warehouses/lake").await.done();
    assert!(has_bucket(&world, "lake").await, "the bucket stays");
    world.get("/warehouses/lake").await.is(404, "NoSuchWarehouseException");
    world.delete("/warehouses/lake").await.is(404, "NoSuchWarehouseException");

    let new = world.post("/warehouses", json!({"name": "lake"})).await;
    new.is(409, "AlreadyExistsException");
    let upgraded = json!({"name": "lake", "upgrade-existing": true});
    world.post("/warehouses", upgraded).await.ok();
    world.delete("/warehouses/lake?preserve-bucket=false").await.done();
    assert!(!has_bucket(&world, "lake").await);
}

#[tokio::test]
async fn what_is_in_a_warehouse_goes_only_by_force() {
    let world = World::new().await;
    world.post("/lake/namespaces", json!({"namespace": ["n", "m"]})).await.ok();
    world.table("t").await;
    world.post("/lake/namespaces/n%1Fm/tables", new_table("t")).await.ok();
    world.put("s3://lake/of/mine", "x").await;
    let kept = world.delete("/warehouses/lake").await;
    kept.is(409, "NamespaceNotEmptyException");
    world.delete("/warehouses/lake?force=true").await.done();
    assert_eq!(world.files().await.len(), 3, "files stay with their bucket");

    let upgraded = json!({"name": "lake", "upgrade-existing": true});
    world.post("/warehouses", upgraded).await.ok();
    assert_eq!(world.get("/lake/namespaces").await.ok()["namespaces"], json!([]));
    let kept = world.delete("/warehouses/lake?preserve-bucket=false").await;
    kept.is(409, "NamespaceNotEmptyException");
    assert_eq!(world.files().await.len(), 3);
    world.delete("/warehouses/lake?preserve-bucket=false&force=true").await.done();
    assert!(!has_bucket(&world, "lake").await);
}

/// A late try makes nothing again, whatever became of the warehouse.
#[tokio::test]
async fn a_warehouse_is_made_once() {
    let world = World::empty().await;
    let keyed = async |body: Value| {
        let key = [("idempotency-key", KEY)];
        let answer = world.ask("POST", "/warehouses", &key, body.to_string());
        answer.await
    };
    let made = keyed(json!({"name": "lake"})).await.ok();
    let path = "/warehouses/lake?preserve-bucket=false";
    world.delete(path).await.done();
    assert_eq!(keyed(json!({"name": "lake"})).await.ok(), made);
    assert!(!has_bucket(&world, "lake").await);
    let other = keyed(json!({"name": "pond"})).await;
    other.is(422, "UnprocessableEntityException");
}

/// The catalog forgot the warehouse, and nobody heard of it. The next try deletes the bucket too.
#[tokio::test]
async fn a_removal_that_broke_off_goes_on() {
    let clock = Arc::new(ManualClock::at(TimestampMs(1_795_132_800_000)));
    let world = World::on(clock.clone()).await;
    let pond = json!({"name": "pond"});
    world.post("/warehouses", pond.clone()).await.ok();
    clock.advance(Duration::from_secs(1));
    let remove = async || {
        let path = "/warehouses/pond?preserve-bucket=false";
        let key = [("idempotency-key", KEY)];
        world.ask("DELETE", path, &key, "").await
    };
    world.metadata.inject(&[Fault::AnswerLost]);
    remove().await.is(500, "CommitStateUnknownException");
    assert!(has_bucket(&world, "pond").await);
    remove().await.done();
    assert!(!has_bucket(&world, "pond").await);
    // What has the name since is another bucket.
    clock.advance(Duration::from_secs(1));
    world.post("/warehouses", pond).await.ok();
    world.delete("/warehouses/pond").await.done();
    remove().await.done();
    assert!(has_bucket(&world, "pond").await);
}

/// A bucket that was made again under the name of a warehouse is another bucket.
#[tokio::test]
async fn a_refused_warehouse_leaves_no_bucket() {
    let world = World::empty().await;
    let mut properties = serde_json::Map::new();
    for n in 0..1_000 {
        properties.insert(format!("p{n}"), json!("x"));
    }
    let refused =
        world.post("/warehouses", json!({"name": "lake", "properties": properties})).await;
    refused.is(400, "ValidationException");
    assert!(!has_bucket(&world, "lake").await);
    let bucket = CreateBucket {
        name: BucketName::new("lake").unwrap(),
        owner: "ada".into(),
        versioning: Versioning::Enabled,
        tags: Vec::new(),
        object_lock: false,
    };
    world.engine.create_bucket(bucket).await.unwrap();
    world.post("/warehouses", json!({"name": "lake", "upgrade-existing": true})).await.ok();
    world.post("/lake/namespaces", json!({"namespace": ["n"]})).await.ok();
    world.table("t").await;
    world.delete("/warehouses/lake?preserve-bucket=false&force=true").await.done();
    assert!(!has_bucket(&world, "lake").await, "with all versions");
}
