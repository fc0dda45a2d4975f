//! What queries ask for, and what they are refused.

use crate::support::{World, add, error_code, metadata, orders, protocol};
use lakeport_env::{Clock as _, SystemClock};
use serde_json::{Value, json};

const CAPABILITIES: &str = "delta-sharing-capabilities";

#[tokio::test(flavor = "multi_thread")]
async fn parquet_format() {
    let world = orders().await;
    let answer = world.query(&json!({}), &[]).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header("content-type"), "application/x-ndjson; charset=utf-8");
    assert_eq!(answer.header("delta-table-version"), "1");
    assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
    let lines = answer.lines();
    assert_eq!(lines[0], json!({"protocol": {"minReaderVersion": 1}}));
    let meta = &lines[1]["metaData"];
    assert_eq!(
        (&meta["format"], &meta["name"]),
        (&json!({"provider": "parquet"}), &json!("orders"))
    );
    let schema: Value = serde_json::from_str(meta["schemaString"].as_str().unwrap()).unwrap();
    assert_eq!(schema["fields"][0]["metadata"], json!({"comment": "a number"}));
    let files = answer.files();
    assert_eq!(files.len(), 2);
    let file = files.iter().find(|f| f["partitionValues"]["p"] == "b").unwrap();
    let url = file["url"].as_str().unwrap();
    assert!(
        url.starts_with("https://lake.example/lake/orders/p%3Db/2%20x.parquet?X-Amz-"),
        "{url}"
    );
    assert!(
        url.contains("X-Amz-Signature=")
            && url.contains("lp_grant=")
            && url.contains("lp_holder=5")
    );
    assert_eq!((&file["size"], file["stats"].is_string()), (&json!(100), true));
    assert!(file.get("version").is_none());
    let again = world.query(&json!({}), &[]).await;
    let ids = |files: Vec<Value>| files.iter().map(|f| f["id"].clone()).collect::<Vec<_>>();
    assert_eq!(ids(files.clone()), ids(again.files()));
}

#[tokio::test(flavor = "multi_thread")]
async fn hints() {
    let world = orders().await;
    let world = &world;
    let count = |body: Value| async move { world.query(&body, &[]).await.files().len() };
    assert_eq!(count(json!({"predicateHints": ["p = 'b'"]})).await, 1);
    assert_eq!(count(json!({"predicateHints": ["n > 15"]})).await, 1);
    assert_eq!(count(json!({"predicateHints": ["n > 100"]})).await, 0);
    assert_eq!(count(json!({"predicateHints": ["this is no SQL"]})).await, 2);
    assert_eq!(count(json!({"jsonPredicateHints": "{nonsense"})).await, 2);
    assert_eq!(count(json!({"limitHint": 5})).await, 1);
    assert_eq!(count(json!({"limitHint": 11})).await, 2);
    assert_eq!(count(json!({"limitHint": 0})).await, 0);
    assert_eq!(count(json!({"limitHint": "5"})).await, 1);
    // A file that may match can also have no row that does: the limit must not count it.
    assert_eq!(count(json!({"limitHint": 5, "predicateHints": ["n >= 0"]})).await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_queries() {
    let world = orders().await;
    for body in [
        json!({"version": -1}),
        json!({"version": 99}),
        json!({"version": 1, "timestamp": "2026-01-01T00:00:00Z"}),
        json!({"predicateHints": "x"}),
        json!({"timestamp": "yesterday"}),
        json!({"limitHint": "many"}),
        json!({"startingVersion": 3}),
        json!({"pageToken": "x"}),
        json!({"refreshToken": "x"}),
        json!({"timestamp": "1999-01-01T00:00:00Z"}),
    ] {
        let answer = world.query(&body, &[]).await;
        assert_eq!(answer.status, 400, "{body}: {}", answer.text());
        error_code(&answer);
    }
    for raw in ["", "{", "[]", "null"] {
        assert_eq!(
            error_code(&world.query_raw(raw.into(), &[]).await),
            (400, "MALFORMED_REQUEST".into())
        );
    }
    let long = world.query_raw(" ".repeat((4 << 20) + 1), &[]).await;
    assert_eq!(error_code(&long), (413, "MALFORMED_REQUEST".into()));
    assert!(long.text().contains("4194304 bytes"), "{}", long.text());
    let hash = |value| [("fileidhash", value)];
    assert_eq!(world.query(&json!({}), &hash("")).await.status, 400);
    assert_eq!(world.query(&json!({}), &hash("PARQUET")).await.header("fileidhash"), "parquet");
}

#[tokio::test(flavor = "multi_thread")]
async fn tables_that_are_broken_or_absent_are_no_server_errors() {
    let world = World::new().await;
    let absent = world.query(&json!({}), &[]).await;
    assert_eq!(error_code(&absent), (404, "RESOURCE_DOES_NOT_EXIST".into()));
    assert!(!absent.text().contains("lake"), "recipients don't learn where a table lies");
    world.commit(0, &[protocol(), metadata(json!({})), add("../secret/1", "a", 0, 9)]);
    assert_eq!(
        error_code(&world.query(&json!({}), &[]).await),
        (400, "UNSUPPORTED_OPERATION".into())
    );
    world.commit(0, &[json!({"protocol": 5})]);
    assert_eq!(
        error_code(&world.query(&json!({}), &[]).await),
        (400, "UNSUPPORTED_OPERATION".into())
    );
}

fn tree(op: &str, name: &str, kind: &str, value: &str) -> Value {
    json!({"op": op, "children": [
        {"op": "column", "name": name, "valueType": kind},
        {"op": "literal", "value": value, "valueType": kind}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn trees_of_hints() {
    let world = orders().await;
    let world = &world;
    let count = |tree: Value| async move {
        let body = json!({"jsonPredicateHints": tree.to_string()});
        world.query(&body, &[]).await.files().len()
    };
    assert_eq!(count(tree("equal", "p", "string", "b")).await, 1);
    assert_eq!(count(tree("greaterThan", "n", "long", "15")).await, 1);
    assert_eq!(count(tree("greaterThan", "N", "long", "100")).await, 0);
    let both = [tree("equal", "p", "string", "a"), tree("lessThan", "n", "int", "5")];
    assert_eq!(count(json!({"op": "and", "children": both})).await, 1);
    assert_eq!(count(json!({"op": "or", "children": both})).await, 1);
    let null =
        json!({"op": "isNull", "children": [{"op": "column", "name": "n", "valueType": "long"}]});
    assert_eq!(count(null.clone()).await, 0);
    assert_eq!(count(json!({"op": "not", "children": [null]})).await, 2);
    // What is not understood, of the wrong type or nested too deeply leaves everything in.
    assert_eq!(count(tree("like", "p", "string", "b%")).await, 2);
    assert_eq!(count(tree("equal", "absent", "string", "b")).await, 2);
    assert_eq!(count(tree("equal", "p", "blob", "c")).await, 2);
    assert_eq!(count(tree("equal", "n", "long", "x")).await, 2);
    let mut deep = tree("equal", "p", "string", "c");
    for _ in 0..102 {
        deep = json!({"op": "not", "children": [deep]});
    }
    assert_eq!(count(deep).await, 2);
    let both = json!({"predicateHints": ["p = 'a'"],
        "jsonPredicateHints": tree("equal", "p", "string", "b").to_string()});
    assert_eq!(world.query(&both, &[]).await.files().len(), 0);
    let large = json!({"predicateHints": [format!("p = '{}'", "c".repeat(2 << 20))]});
    assert_eq!(world.query(&large, &[]).await.files().len(), 2);
    let too_large = json!({"predicateHints": ["c".repeat(5 << 20)]});
    assert_eq!(error_code(&world.query(&too_large, &[]).await), (413, "MALFORMED_REQUEST".into()));
}

/// A time without a zone may be in any zone.
#[tokio::test(flavor = "multi_thread")]
async fn times_without_a_zone_prune_only_files_more_than_a_day_away() {
    let world = World::new().await;
    let schema = json!({"type": "struct", "fields": [
        {"name": "at", "type": "timestamp", "nullable": true, "metadata": {}},
        {"name": "day", "type": "date", "nullable": true, "metadata": {}},
    ]});
    let mut head = metadata(json!({}));
    head["metaData"]["schemaString"] = schema.to_string().into();
    head["metaData"]["partitionColumns"] = json!([]);
    let mut file = add("1", "a", 0, 0);
    file["add"]["partitionValues"] = json!({});
    let bounds = json!({"at": "2026-01-02T00:00:00.000Z", "day": "2026-01-02"});
    file["add"]["stats"] = json!({"numRecords": 1, "minValues": bounds, "maxValues": bounds,
        "nullCount": {"at": 0, "day": 0}})
    .to_string()
    .into();
    world.commit(0, &[protocol(), head, file]);
    for (hint, n) in [
        ("at > '2026-01-02T00:00:01Z'", 0),
        ("at > '2026-01-02T02:00:01+02:00'", 0),
        ("at > '2026-01-02T02:00:01+03:00'", 1),
        ("at > '2026-01-02 00:00:01'", 1),
        ("at > '2026-01-03'", 1),
        ("at > '2026-01-04'", 0),
        ("at < TIMESTAMP '2025-12-31 12:00:00'", 0),
        ("day > '2026-01-02'", 0),
        ("day > '2026-01-02T00:00:01Z'", 1),
    ] {
        let answer = world.query(&json!({"predicateHints": [hint]}), &[]).await;
        assert_eq!(answer.files().len(), n, "{hint}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_life_of_urls_is_a_setting() {
    let world = orders().await;
    let now = || SystemClock::new().wall().0;
    for (set, seconds) in [(None, 3_600), (Some("12h"), 43_200), (Some("nonsense"), 3_600)] {
        if let Some(ttl) = set {
            world.set("delta_sharing.presigned_url_expiry", ttl).await;
        }
        let before = now();
        let file = world.query(&json!({}), &[]).await.files().remove(0);
        let expires = file["expirationTimestamp"].as_u64().unwrap();
        assert!(expires + 1_000 >= before + seconds * 1_000, "{set:?}");
        assert!(expires <= now() + seconds * 1_000, "{set:?}");
        let url = file["url"].as_str().unwrap();
        assert!(url.contains(&format!("X-Amz-Expires={seconds}&")), "{url}");
    }
}
