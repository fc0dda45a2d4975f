//! Commits to one table.

use crate::support::{World, append, main_at, schema, text};
use serde_json::{Value, json};

#[tokio::test]
async fn a_chain_of_commits() {
    let world = World::new().await;
    let table = world.table("t").await;
    let uuid = &table["metadata"]["table-uuid"];
    let mut before = text(&table, "metadata-location").to_owned();
    for number in 1..=3 {
        let parent = (number > 1).then_some(number - 1);
        let committed = world.commit("t", main_at(parent), append(&table, number)).await.ok();
        assert_eq!(committed["metadata"]["table-uuid"], *uuid);
        assert_eq!(committed["metadata"]["current-snapshot-id"], number);
        let log = committed["metadata"]["metadata-log"].as_array().unwrap();
        assert_eq!(log.last().unwrap()["metadata-file"], before.as_str());
        before = text(&committed, "metadata-location").to_owned();
        assert!(before.contains(&format!("/0000{number}-")), "{before}");
        let loaded = world.get("/lake/namespaces/n/tables/t").await.ok();
        assert_eq!(loaded["metadata"], committed["metadata"]);
        assert_eq!(world.other_node().get("/lake/namespaces/n/tables/t").await.ok(), loaded);
    }
    let view = world.view().await;
    let lake = view.warehouse("lake").unwrap().unwrap();
    let lake = uuid::Uuid::from_slice(&lake.warehouse_id).unwrap();
    let row = view.entry(lake, &["n".to_owned()], "t").unwrap().unwrap();
    let facts = row.facts.unwrap();
    assert_eq!((facts.current_snapshot_id, facts.last_sequence_number), (Some(3), 3));
    // One version when it was made, and one for each append.
    assert_eq!(row.delta_version, 3);
}

#[tokio::test]
async fn what_does_not_hold_any_more_is_a_conflict() {
    let world = World::new().await;
    let table = world.table("t").await;
    world.commit("t", main_at(None), append(&table, 1)).await.ok();
    let files = world.files().await;
    let late = world.commit("t", main_at(None), append(&table, 2)).await;
    late.is(409, "CommitFailedException");
    // The requirements hold, but the snapshot was made for an older state.
    let mut old = append(&table, 2);
    old[0]["snapshot"]["sequence-number"] = json!(1);
    world.commit("t", main_at(Some(1)), old).await.is(409, "CommitFailedException");
    let create = json!([{"type": "assert-create"}]);
    world.commit("t", create, json!([])).await.is(409, "AlreadyExistsException");
    assert_eq!(world.files().await, files);
    let missing = world.commit("u", json!([]), json!([])).await;
    missing.is(404, "NoSuchTableException");
}

/// Else nobody could read the table any more.
#[tokio::test]
async fn a_schema_fits_the_rows_that_are_there() {
    let world = World::new().await;
    let table = world.table("t").await;
    let mut retyped = schema();
    retyped["fields"][0]["type"] = json!("int");
    let retype = json!([{"action": "add-schema", "schema": retyped},
        {"action": "set-current-schema", "schema-id": -1}]);
    world.commit("t", json!([]), append(&table, 1)).await.ok();
    let refused = world.commit("t", json!([]), retype.clone()).await;
    refused.is(400, "ValidationException");
    let error = refused.json()["error"]["message"].clone();
    let expected = "column \"id\": its type can't change from long to int: the allowed promotions are int to long";
    assert!(error.as_str().unwrap().contains(expected), "{error}");
    world.table("empty").await;
    world.commit("empty", json!([]), retype).await.ok();
}

#[tokio::test]
async fn what_is_wrong_stays_wrong() {
    let world = World::new().await;
    world.table("t").await;
    let files = world.files().await;
    for (requirements, updates, kind) in [
        (json!([]), json!([{"action": "levitate"}]), "BadRequestException"),
        (json!([{"type": "assert-mood"}]), json!([]), "BadRequestException"),
        (json!([]), json!([{"action": "add-schema"}]), "BadRequestException"),
        (
            json!([]),
            json!([{"action": "set-current-schema", "schema-id": 9}]),
            "ValidationException",
        ),
        (
            json!([]),
            json!([{"action": "upgrade-format-version", "format-version": 1}]),
            "ValidationException",
        ),
        (
            json!([]),
            json!([{"action": "assign-uuid", "uuid": uuid::Uuid::from_u128(5)}]),
            "ValidationException",
        ),
    ] {
        world.commit("t", requirements, updates).await.is(400, kind);
    }
    let path = "/lake/namespaces/n/tables/t";
    for body in ["", "{", "[]", r#"{"updates": [], "updates": []}"#, "\u{1}"] {
        world.ask("POST", path, &[], body).await.is(400, "BadRequestException");
    }
    let deep = format!("{}{}", "[".repeat(100_000), "]".repeat(100_000));
    world.ask("POST", path, &[], deep).await.is(400, "BadRequestException");
    assert_eq!(world.files().await, files);
}

#[tokio::test]
async fn a_commit_that_changes_nothing_writes_nothing() {
    let world = World::new().await;
    let table = world.table("t").await;
    let set = json!([{"action": "set-properties", "updates": {"a": "1"}}]);
    let first = world.commit("t", json!([]), set.clone()).await.ok();
    let files = world.files().await;
    let second = world.commit("t", json!([]), set).await.ok();
    assert_eq!(first, second);
    assert_eq!(files, world.files().await);
    assert_eq!(files.len(), 2);
    assert_ne!(first["metadata-location"], table["metadata-location"]);
}

/// A schema change and an append don't disturb each other: the loser of the race is validated again on the server.
#[tokio::test(flavor = "multi_thread")]
async fn writers_that_agree_all_succeed() {
    let world = World::new().await;
    let other = world.other_node();
    world.table("t").await;
    let commits = (0..24).map(|n| {
        let world = if n % 2 == 0 { &world } else { &other };
        let name = format!("p{n}");
        let set = json!([{"action": "set-properties", "updates": {name: "x"}}]);
        world.commit("t", json!([]), set)
    });
    for answer in futures::future::join_all(commits).await {
        answer.ok();
    }
    let table = world.get("/lake/namespaces/n/tables/t").await.ok();
    let properties = table["metadata"]["properties"].as_object().unwrap();
    assert_eq!(properties.keys().filter(|name| name.starts_with('p')).count(), 24);
    // Files of lost races are gone: one is there for each commit, and the first.
    assert_eq!(world.files().await.len(), 25);
}

#[tokio::test(flavor = "multi_thread")]
async fn of_writers_that_disagree_one_succeeds() {
    let world = World::new().await;
    let other = world.other_node();
    let table = world.table("t").await;
    let commits = (1..=16).map(|n| {
        let world = if n % 2 == 0 { &world } else { &other };
        let mut updates = append(&table, 1);
        updates[0]["snapshot"]["snapshot-id"] = json!(n);
        updates[1]["snapshot-id"] = json!(n);
        world.commit("t", main_at(None), updates)
    });
    let answers = futures::future::join_all(commits).await;
    let (good, bad): (Vec<_>, Vec<_>) = answers.iter().partition(|a| a.status == 200);
    assert_eq!(good.len(), 1);
    bad.iter().for_each(|answer| answer.is(409, "CommitFailedException"));
    let now = world.get("/lake/namespaces/n/tables/t").await.ok();
    assert_eq!(now["metadata"], good[0].json()["metadata"]);
    assert_eq!(world.files().await.len(), 2);
}

#[tokio::test]
async fn files_are_packed_and_deleted_if_the_table_wants_it() {
    let world = World::new().await;
    let table = world.table("t").await;
    let settings = json!([{"action": "set-properties", "updates": {
        "write.metadata.compression-codec": "gzip",
        "write.metadata.previous-versions-max": "1",
        "write.metadata.delete-after-commit.enabled": "false",
        "write.metadata.path": format!("{}/meta", text(&table["metadata"], "location")),
    }}]);
    let packed = world.commit("t", json!([]), settings).await.ok();
    let file = text(&packed, "metadata-location");
    assert!(file.contains("/meta/00001-") && file.ends_with(".gz.metadata.json"), "{file}");
    assert!(world.read(file).await.unwrap().starts_with(&[0x1f, 0x8b]));
    let loaded = world.other_node().get("/lake/namespaces/n/tables/t").await.ok();
    assert_eq!(loaded["metadata"], packed["metadata"]);

    let set =
        |name: &str, value: &str| json!([{"action": "set-properties", "updates": {name: value}}]);
    world.commit("t", json!([]), set("a", "1")).await.ok();
    assert_eq!(world.files().await.len(), 3, "the standard property overrides the default");
    let deletes = set("write.metadata.delete-after-commit.enabled", "true");
    world.commit("t", json!([]), deletes).await.ok();
    let last = world.commit("t", json!([]), set("a", "2")).await.ok();
    let kept: Vec<Value> = world.files().await.into_iter().map(Value::from).collect();
    assert!(kept.contains(&last["metadata-location"]));
    let log = last["metadata"]["metadata-log"].as_array().unwrap();
    assert_eq!(log.len(), 1);
    assert!(kept.contains(&log[0]["metadata-file"]));
    assert!(!kept.contains(&packed["metadata-location"]));
}
