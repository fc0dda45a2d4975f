//! Tables that are followed from a version on, and the change data feed.

use crate::support::{Answer, World, add, error_code, metadata, orders, protocol, request};
use axum::body::Body;
use serde_json::{Value, json};
use std::collections::HashSet;

const CAPABILITIES: &str = "delta-sharing-capabilities";
const TABLE: &str = "/shares/sales/schemas/s/tables/orders";
const DELTA: (&str, &str) =
    (CAPABILITIES, "responseformat=delta;readerfeatures=deletionvectors,columnmapping");

fn removed(path: &str) -> Value {
    json!({"remove": {"path": path, "dataChange": true, "deletionTimestamp": 5,
        "extendedFileMetadata": true, "partitionValues": {"p": "a"}, "size": 100}})
}

/// What lines of a kind say, but for the first two lines.
fn of(answer: &Answer, kind: &str) -> Vec<Value> {
    let lines = answer.lines();
    let found = lines.iter().skip(2).filter_map(|line| line.get(kind));
    found.cloned().collect()
}

fn versions(lines: &[Value]) -> Vec<u64> {
    let versions = lines.iter().map(|line| line["version"].as_u64().unwrap());
    versions.collect()
}

async fn changes(world: &World, parameters: &str, headers: &[(&str, &str)]) -> Answer {
    let path = format!("{TABLE}/changes?{parameters}");
    world.get_with(&path, headers).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_is_followed_from_a_version_on() {
    let world = orders().await;
    let written = add("p=a/3.parquet", "a", 0, 9);
    world.commit(2, &[removed("p=a/1.parquet"), written]);
    let answer = world.query(&json!({"startingVersion": 1}), &[]).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header("delta-table-version"), "1");
    assert_eq!(answer.header(CAPABILITIES), "responseformat=parquet");
    let head = answer.lines();
    assert_eq!(head[0], json!({"protocol": {"minReaderVersion": 1}}));
    assert_eq!(head[1]["metaData"]["version"], 1);
    let added = of(&answer, "add");
    let gone = of(&answer, "remove");
    assert_eq!((versions(&added), versions(&gone)), (vec![1, 2], vec![2]));
    assert_eq!(answer.lines().len(), 5);
    let url = added[0]["url"].as_str().unwrap();
    assert!(
        url.starts_with("https://lake.example/lake/orders/p%3Db/2%20x.parquet?X-Amz-"),
        "{url}"
    );
    assert_eq!(added[0]["timestamp"], 1_700_000_060_000_u64);
    assert!(added[0]["stats"].is_string() && gone[0].get("stats").is_none());
    assert_eq!((&gone[0]["partitionValues"], &gone[0]["size"]), (&json!({"p": "a"}), &json!(100)));
    // The same file has the same id, whatever happens to it.
    let before = world.query(&json!({"version": 0}), &[]).await.files();
    assert_eq!(before[0]["id"], gone[0]["id"]);
    for (end, n_lines) in [(1, 3), (2, 5), (99, 5)] {
        let body = json!({"startingVersion": 1, "endingVersion": end});
        let answer = world.query(&body, &[]).await;
        assert_eq!(answer.lines().len(), n_lines, "{end}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn followers_in_delta_format_get_the_actions_of_the_log() {
    let world = orders().await;
    let features = ["deletionVectors"];
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": features, "writerFeatures": features}});
    world.commit(2, &[upgraded, metadata(json!({"a": "b"}))]);
    let mut deleted = add("p=a/1.parquet", "a", 0, 9);
    deleted["add"]["deletionVector"] = json!({"storageType": "u", "pathOrInlineDv": "ab^-aqEH.-t@S}K{vb[*k^",
        "offset": 4, "sizeInBytes": 40, "cardinality": 6});
    world.commit(3, &[removed("p=a/1.parquet"), deleted]);

    let body = json!({"startingVersion": 1, "includeHistoricalProtocol": true});
    let answer = world.query(&body, &[DELTA]).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    let head = answer.lines();
    assert_eq!(head[0]["protocol"]["version"], 1);
    assert_eq!(head[1]["metaData"]["version"], 1);
    let protocols = of(&answer, "protocol");
    let metadata = of(&answer, "metaData");
    assert_eq!((versions(&protocols), versions(&metadata)), (vec![2], vec![2]));
    assert_eq!(protocols[0]["deltaProtocol"]["minWriterVersion"], 7);
    let configuration = &metadata[0]["deltaMetadata"]["configuration"];
    assert_eq!(configuration, &json!({"a": "b"}));
    let files = answer.files();
    assert_eq!(versions(&files), [1, 3, 3]);
    let again = &files[1];
    let gone = &files[2];
    assert_eq!(again["id"], gone["id"]);
    assert!(again["deletionVectorFileId"].is_string());
    let vector = &again["deltaSingleAction"]["add"]["deletionVector"];
    assert_eq!(vector["storageType"], "p");
    let mut action = gone["deltaSingleAction"]["remove"].clone();
    let path = action["path"].take();
    assert!(path.as_str().unwrap().contains("/orders/p%3Da/1.parquet?X-Amz-"));
    let expected = json!({"path": null, "partitionValues": {"p": "a"}, "size": 100,
        "extendedFileMetadata": true, "deletionTimestamp": 5, "dataChange": true});
    assert_eq!(action, expected);

    // Who does not ask for protocols would not know what to make of them.
    let plain = world.query(&json!({"startingVersion": 1}), &[DELTA]).await;
    assert!(plain.lines()[0]["protocol"].get("version").is_none());
    // Their one protocol must cover the whole range, or they would ignore the vector.
    let only = &plain.lines()[0]["protocol"]["deltaProtocol"];
    assert_eq!(only["readerFeatures"], json!(features));
    assert!(of(&plain, "protocol").is_empty() && of(&plain, "metaData").len() == 1);
    // Plain readers need a copy where there are deleted rows, and this store lacks its source.
    let bare = world.query(&json!({"startingVersion": 1}), &[]).await;
    assert!(
        !bare.text().contains("deletionVector") && bare.text().matches("1.parquet?").count() <= 1
    );
    let body = json!({"startingVersion": 1, "endingVersion": 2});
    assert_eq!(world.query(&body, &[]).await.status, 200);
}

/// Versions 0 to 3: a file, an update whose rows were written down, a deletion without, and another name.
async fn with_feed() -> World {
    let world = World::new().await;
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 4}});
    let mut state = metadata(json!({"delta.enableChangeDataFeed": "true"}));
    world.commit(0, &[protocol, state.clone(), add("1", "a", 0, 9)]);
    let written_down = json!({"cdc": {"path": "_change_data/2", "partitionValues": {"p": "a"},
        "size": 50, "dataChange": false}});
    world.commit(1, &[removed("1"), add("2", "a", 0, 9), written_down]);
    world.commit(2, &[removed("2")]);
    state["metaData"]["name"] = "later".into();
    world.commit(3, &[state]);
    world
}

#[tokio::test(flavor = "multi_thread")]
async fn the_change_data_feed() {
    let world = with_feed().await;
    let answer = changes(&world, "startingVersion=0", &[]).await;
    assert_eq!(answer.status, 200, "{}", answer.text());
    assert_eq!(answer.header("delta-table-version"), "0");
    let kinds = ["add", "cdf", "remove"].map(|kind| versions(&of(&answer, kind)));
    assert_eq!(kinds, [vec![0], vec![1], vec![2]]);
    let file = of(&answer, "cdf").remove(0);
    let url = file["url"].as_str().unwrap();
    assert!(url.contains("/lake/orders/_change_data/2?X-Amz-"), "{url}");
    // One schema for all of it: the last one.
    let state = answer.lines()[1]["metaData"].clone();
    assert_eq!((&state["version"], &state["name"]), (&json!(3), &json!("later")));
    assert_eq!(state["configuration"], json!({"enableChangeDataFeed": "true"}));
    assert!(of(&answer, "metaData").is_empty());

    let all = "startingVersion=0&includeHistoricalMetadata=True";
    let answer = changes(&world, all, &[DELTA]).await;
    assert_eq!(answer.header(CAPABILITIES), "responseformat=delta");
    assert_eq!(answer.lines()[1]["metaData"]["version"], 0);
    // An unknown client may be a stream, which needs the metadata wherever it resumes.
    assert_eq!(versions(&of(&answer, "metaData")), [1, 2, 3]);
    let files = answer.files();
    let action = |at: usize| files[at]["deltaSingleAction"].as_object().unwrap().keys().next();
    assert_eq!(versions(&files), [0, 1, 2]);
    assert_eq!([0, 1, 2].map(|at| action(at).unwrap().as_str()), ["add", "cdc", "remove"]);
    let written_down = &files[1]["deltaSingleAction"]["cdc"];
    assert_eq!((&written_down["dataChange"], &written_down["size"]), (&json!(false), &json!(50)));

    let between = "startingTimestamp=2023-11-14T22:14:20Z&endingTimestamp=2023-11-14T22:15:50Z";
    let answer = changes(&world, between, &[]).await;
    assert_eq!(answer.header("delta-table-version"), "1");
    let kinds = ["cdf", "remove"].map(|kind| versions(&of(&answer, kind)));
    assert_eq!((kinds, of(&answer, "add").len()), ([vec![1], vec![2]], 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_that_cannot_be_followed_are_refused_with_the_reason() {
    let world = orders().await;
    for (parameters, reason) in [
        ("", "must be given"),
        ("endingVersion=1", "must be given"),
        ("startingVersion=0", "not recorded for version 0"),
        ("startingVersion=3", "the latest is 1"),
        ("startingVersion=2&endingVersion=2", "the latest is 1"),
        ("startingVersion=1&endingVersion=0", "less than"),
        ("startingVersion=1&endingTimestamp=2023-11-14T22:13:30Z", "less than"),
        ("startingTimestamp=2033-01-01T00:00:00Z", "timestamp"),
        ("startingVersion=0&pageToken=x", "pageToken"),
    ] {
        let answer = changes(&world, parameters, &[]).await;
        let expected = (400, "INVALID_PARAMETER_VALUE".into());
        assert_eq!(error_code(&answer), expected, "{parameters}");
        assert!(answer.text().contains(reason), "{}", answer.text());
    }
    let behind = world.query(&json!({"startingVersion": 3}), &[]).await;
    assert!(behind.text().contains("the latest is 1"), "{}", behind.text());
    // Tables that are shared without their history, or with a part of it.
    for table in ["frozen", "later"] {
        world.commit_to(table, 0, &[protocol(), metadata(json!({}))]);
        world.commit_to(table, 1, &[add("1", "a", 0, 9)]);
    }
    for (table, start, status) in [
        ("s/tables/frozen", 1, 400),
        ("%C3%A4rger/tables/later", 0, 400),
        ("%C3%A4rger/tables/later", 1, 200),
    ] {
        let path = format!("/shares/sales/schemas/{table}/query");
        let body = json!({"startingVersion": start}).to_string();
        let request = request("POST", &path, &[], Body::from(body));
        assert_eq!(world.call(request).await.status, status, "{table} {start}");
    }
    let feed = "/shares/sales/schemas/s/tables/frozen/changes?startingVersion=1";
    let feed = world.get(feed).await;
    assert!(feed.text().contains("history"), "{}", feed.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn many_files_of_many_commits_come_in_one_answer() {
    const N_COMMITS: u64 = 400;
    let world = orders().await;
    for version in 2..N_COMMITS {
        let n = if version == 200 { 3_000 } else { 1 };
        let files = (0..n).map(|n| add(&format!("{version}-{n}"), "a", n, n));
        world.commit(version, &files.collect::<Vec<_>>());
    }
    let end = (CAPABILITIES, "responseformat=parquet;includeendstreamaction=true");
    for (body, headers) in [
        (json!({"startingVersion": 2}), &[][..]),
        (json!({"startingVersion": 2, "maxFiles": 3_397}), &[]),
        (json!({"startingVersion": 2}), &[end]),
    ] {
        let answer = world.query(&body, headers).await;
        let added = of(&answer, "add");
        let ids: HashSet<_> = added.iter().map(|file| file["id"].to_string()).collect();
        assert_eq!((added.len(), ids.len()), (3_397, 3_397));
        assert!(versions(&added).is_sorted());
        let last = answer.lines().pop().unwrap();
        let wants_end = body.get("maxFiles").is_some() || !headers.is_empty();
        assert_eq!(last.get("endStreamAction").is_some(), wants_end);
        if wants_end {
            assert!(last["endStreamAction"]["minUrlExpirationTimestamp"].is_u64());
        }
    }
    let nothing = json!({"startingVersion": 0, "endingVersion": 0, "maxFiles": 1});
    let lines = world.query(&nothing, &[]).await.lines();
    assert_eq!(lines.len(), 4);
}
