//! Dropped tables within their undrop period.

use crate::support::{World, new_table, text};
use lakeport_catalog::extension::{Borrowed, Location, Site, Warehouse};
use lakeport_env::ManualClock;
use lakeport_proto::control::{SetSetting, command};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const TABLE: &str = "/lake/namespaces/n/tables/t";
const PURGE: &str = "/lake/namespaces/n/tables/t?purgeRequested=true";

/// 2026-11-20T00:00:00Z.
const T0: TimestampMs = TimestampMs(1_795_132_800_000);

/// A warehouse with an undrop period of 20 minutes, and its table `n.t`.
async fn world() -> (World, Arc<ManualClock>, Value) {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let set = SetSetting {
        key: lakeport_settings::ICEBERG_UNDROP_PERIOD.name().into(),
        value: "20m".into(),
        source: "admin".into(),
        changed_by: "root".into(),
        ..SetSetting::default()
    };
    world.propose(command::Kind::SetSetting(set)).await;
    let table = world.table("t").await;
    (world, clock, table)
}

fn path(table: &Value) -> String {
    format!("/lake/dropped-tables/{}", text(&table["metadata"], "table-uuid"))
}

fn undrop(table: &Value) -> String {
    path(table) + "/undrop"
}

async fn listed(world: &World) -> Value {
    world.get("/lake/dropped-tables").await.ok()["tables"].clone()
}

async fn has_files(world: &World, table: &Value) -> bool {
    world.read(text(table, "metadata-location")).await.is_some()
}

#[tokio::test(start_paused = true)]
async fn nothing_is_retained_by_default() {
    let world = World::new().await;
    let table = world.table("t").await;
    assert_eq!(world.delete(TABLE).await.header("lakeport-undrop-until"), "");
    assert_eq!(listed(&world).await, json!([]));
    world.post(&undrop(&table), json!({})).await.is(404, "NoSuchTableException");
}

#[tokio::test(start_paused = true)]
async fn a_purge_waits_for_the_period() {
    let (world, clock, table) = world().await;
    let dropped = world.delete(PURGE).await;
    let list = listed(&world).await;
    assert_eq!((&list[0]["name"], &list[0]["purge"]), (&json!("t"), &json!(true)));
    assert_eq!(dropped.header("lakeport-undrop-until"), list[0]["undrop-until-ms"].to_string());
    clock.advance(Duration::from_mins(19));
    world.finish_purges().await;
    assert!(has_files(&world, &table).await);
    clock.advance(Duration::from_mins(2));
    assert_eq!(listed(&world).await, json!([]));
    world.post(&undrop(&table), json!({})).await.is(404, "NoSuchTableException");
    world.finish_purges().await;
    assert_eq!(world.files().await, [""; 0]);
    assert_eq!(world.view().await.counters().n_retained_tables, 0);
}

#[tokio::test(start_paused = true)]
async fn an_undrop_cancels_the_purge_even_if_the_table_is_dropped_again() {
    for drops_again in [false, true] {
        let (world, clock, table) = world().await;
        world.delete(PURGE).await.done();
        world.post(&undrop(&table), json!({})).await.done();
        assert_eq!(world.get(TABLE).await.ok()["metadata"], table["metadata"]);
        if drops_again {
            world.delete(TABLE).await.done();
        }
        clock.advance(Duration::from_mins(21));
        world.finish_purges().await;
        assert!(has_files(&world, &table).await);
        assert!(!world.files().await.iter().any(|file| file.contains("/.lakeport-purges/")));
    }
}

#[tokio::test(start_paused = true)]
async fn conflicts_name_their_cause() {
    let (world, _, table) = world().await;
    world.delete(TABLE).await.done();
    let mut other = new_table("t");
    other["location"] = table["metadata"]["location"].clone();
    world.post("/lake/namespaces/n/tables", other).await.ok();
    let to = |namespace: &str| json!({"destination": {"namespace": [namespace], "name": "u"}});
    for (body, status, kind, cause) in [
        (json!({}), 409, "AlreadyExistsException", "Table already exists: n.t"),
        (to("m"), 404, "NoSuchNamespaceException", "Create it"),
        (to("n"), 409, "AlreadyExistsException", "location"),
        (json!({"destination": 1}), 400, "BadRequestException", "destination"),
    ] {
        let refused = world.post(&undrop(&table), body).await;
        refused.is(status, kind);
        assert!(text(&refused.json()["error"], "message").contains(cause), "{cause}");
    }
    world.delete(TABLE).await.done();
    world.post(&undrop(&table), to("n")).await.done();
    let back = world.get("/lake/namespaces/n/tables/u").await.ok();
    assert_eq!(back["metadata"], table["metadata"]);
}

#[tokio::test(start_paused = true)]
async fn a_table_without_its_files_does_not_come_back() {
    let (world, _, table) = world().await;
    world.delete(TABLE).await.done();
    world.lose(text(&table, "metadata-location")).await;
    world.post(&undrop(&table), json!({})).await.is(404, "NotFoundException");
}

#[tokio::test(start_paused = true)]
async fn it_takes_the_permissions_to_drop_and_to_create() {
    let (world, _, table) = world().await;
    world.delete(TABLE).await.done();
    let renamed = json!({"destination": {"namespace": ["n"], "name": "u"}});
    for (user, actions, body, status) in [
        ("anna", json!(["s3tables:CreateTable"]), json!({}), 403),
        ("bert", json!(["s3tables:DeleteTable"]), json!({}), 403),
        ("carl", json!(["s3tables:CreateTable", "s3tables:DeleteTable"]), renamed, 403),
        ("dora", json!(["s3tables:CreateTable", "s3tables:DeleteTable"]), json!({}), 204),
    ] {
        let policy = json!([{"Effect": "Allow", "Action": actions, "Resource": "*"}]);
        let bearer = format!("Bearer {}", world.user(user, policy).await);
        let headers = [("authorization", bearer.as_str())];
        let list = world.ask("GET", "/lake/dropped-tables", &headers, "").await;
        list.is(403, "ForbiddenException");
        let answer = world.ask("POST", &undrop(&table), &headers, body.to_string()).await;
        assert_eq!(answer.status, status, "{user}");
    }
}

#[tokio::test(start_paused = true)]
async fn added_locations_are_spared_until_the_release() {
    let (world, _, table) = world().await;
    world.put("s3://lake/landing/1.parquet", "rows").await;
    let location = json!({"location": "s3://lake/landing"});
    world.post(&format!("{TABLE}/locations"), location).await.ok();
    world.delete(TABLE).await.done();
    let warehouse = Warehouse::of(world.view().await.warehouse("lake").unwrap().unwrap()).unwrap();
    let bucket = world.catalog.bucket(&warehouse).await.unwrap();
    let location = Location::parse("s3://lake/landing").unwrap();
    let site = Site { engine: &world.engine, bucket: &bucket, location: &location, owner: "root" };
    let find = || Box::pin(Borrowed::find(&world.catalog, &warehouse, site, Uuid::nil()));
    assert!(find().await.unwrap().has("landing/1.parquet"));
    world.delete(&path(&table)).await.done();
    assert!(!find().await.unwrap().has("landing/1.parquet"));
    assert!(has_files(&world, &table).await);
}

#[tokio::test(start_paused = true)]
async fn only_force_removes_a_warehouse_with_dropped_tables() {
    let (world, _, table) = world().await;
    world.delete(PURGE).await.done();
    world.delete("/lake/namespaces/n").await.done();
    world.delete("/warehouses/lake").await.is(409, "NamespaceNotEmptyException");
    assert!(has_files(&world, &table).await);
    world.delete("/warehouses/lake?force=true").await.done();
    assert!(!has_files(&world, &table).await);
}
