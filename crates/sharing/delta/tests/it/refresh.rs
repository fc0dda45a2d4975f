//! Refresh tokens: new URLs for the version that a read began with.

use crate::catalog;
use crate::support::{Answer, OTHER_TOKEN, TOKEN, World};
use crate::support::{add, error_code, metadata, orders, protocol, request};
use axum::body::Body;
use lakeport_env::ManualClock;
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const ORDERS: &str = "sales/schemas/s/tables/orders";

/// A query of the latest version as Spark sends it.
async fn ask(world: &World, bearer: &str, table: &str, token: &Value) -> Answer {
    let bearer = format!("Bearer {bearer}");
    let body = json!({"includeRefreshToken": true, "refreshToken": token}).to_string();
    let path = format!("/shares/{table}/query");
    let headers = [("authorization", &*bearer)];
    let request = request("POST", &path, &headers, Body::from(body));
    world.call(request).await
}

fn token(answer: &Answer) -> Value {
    assert_eq!(answer.status, 200, "{}", answer.text());
    let token = answer.lines().last().unwrap()["endStreamAction"]["refreshToken"].clone();
    assert!(token.is_string());
    token
}

fn ids(answer: &Answer) -> Vec<Value> {
    answer.files().iter().map(|f| f["id"].clone()).collect()
}

fn assert_refused(answer: &Answer, why: &str) {
    let expected = (400, "INVALID_PARAMETER_VALUE".to_owned());
    assert_eq!(error_code(answer), expected);
    assert!(answer.text().contains(why), "{}", answer.text());
}

fn remove(path: &str) -> Value {
    json!({"remove": {"path": path, "dataChange": true}})
}

#[tokio::test(flavor = "multi_thread")]
async fn every_renewal_on_any_node_lists_the_first_version() {
    let world = orders().await;
    let other_node = orders().await;
    let first = ask(&world, TOKEN, ORDERS, &Value::Null).await;
    let mut last = token(&first);
    for node in [&world, &other_node] {
        node.commit(2, &[remove("p=a/1.parquet"), add("3", "a", 0, 9)]);
        let renewed = ask(node, TOKEN, ORDERS, &last).await;
        assert_eq!(renewed.header("delta-table-version"), "1");
        assert_eq!(ids(&renewed), ids(&first));
        last = token(&renewed);
    }
    let limited = json!({"refreshToken": last, "limitHint": 1});
    assert_eq!(ids(&world.query(&limited, &[]).await), ids(&first));
    let again = ask(&world, TOKEN, ORDERS, &Value::Null).await;
    assert_eq!(again.header("delta-table-version"), "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_token_opens_nothing_else() {
    let world = orders().await;
    world.commit_to("frozen", 0, &[protocol(), metadata(json!({}))]);
    let token = token(&ask(&world, TOKEN, ORDERS, &Value::Null).await);
    for (bearer, table) in
        [(TOKEN, "sales/schemas/s/tables/frozen"), (OTHER_TOKEN, "other/schemas/s/tables/orders")]
    {
        assert_refused(&ask(&world, bearer, table, &token).await, "not issued");
    }
    assert_eq!(ask(&world, OTHER_TOKEN, ORDERS, &token).await.status, 404);
    let mut replaced = metadata(json!({}));
    replaced["metaData"]["id"] = "0fba94ed-9794-4965-ba6e-6ee3c0d22af9".into();
    world.commit(0, &[protocol(), replaced]);
    world.commit(1, &[add("new", "a", 0, 9)]);
    assert_refused(&ask(&world, TOKEN, ORDERS, &token).await, "replaced");
    world.remove_token().await;
    assert_eq!(ask(&world, TOKEN, ORDERS, &token).await.status, 401);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_history_an_old_version_is_renewed_for_a_day() {
    let clock = Arc::new(ManualClock::at(TimestampMs(1_800_000_000_000)));
    let world = World::with_clock(&[5], clock.clone()).await;
    let hours = |n: u64| clock.advance(Duration::from_secs(n * 3_600));
    for (table, has_history) in [("frozen", false), ("orders", true)] {
        let path = format!("sales/schemas/s/tables/{table}");
        let created = [protocol(), metadata(json!({})), add("1", "a", 0, 9)];
        world.commit_to(table, 0, &created);
        let mut last = token(&ask(&world, TOKEN, &path, &Value::Null).await);
        // The latest version never expires.
        hours(100);
        last = token(&ask(&world, TOKEN, &path, &last).await);
        world.commit_to(table, 1, &[remove("1")]);
        for _ in 0..2 {
            hours(12);
            let renewed = ask(&world, TOKEN, &path, &last).await;
            assert_eq!(renewed.files().len(), 1);
            last = token(&renewed);
        }
        hours(2);
        let late = ask(&world, TOKEN, &path, &last).await;
        if has_history {
            assert_eq!(late.files().len(), 1)
        } else {
            assert_refused(&late, "expired")
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn iceberg_tables_have_tokens_too() {
    let world = catalog::lake().await;
    let table = "lake/schemas/s/tables/plain";
    let first = ask(&world, catalog::TOKEN, table, &Value::Null).await;
    let renewed = ask(&world, catalog::TOKEN, table, &token(&first)).await;
    assert!(!ids(&first).is_empty());
    assert_eq!(ids(&renewed), ids(&first));
}
