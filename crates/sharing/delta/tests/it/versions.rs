//! Versions, times, and tables that are shared from a version on or without their history.

use crate::support::{World, add, error_code, metadata, orders, protocol, request};
use axum::body::Body;
use serde_json::json;

const TABLE: &str = "/shares/sales/schemas/s/tables/orders";

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_metadata() {
    let world = orders().await;
    let version = world.get(&format!("{TABLE}/version")).await;
    assert_eq!((version.status.as_u16(), version.header("delta-table-version")), (200, "1"));
    assert!(version.body.is_empty());
    let head = world.call(request("HEAD", TABLE, &[], Body::empty())).await;
    assert_eq!((head.status.as_u16(), head.header("delta-table-version")), (200, "1"));
    let from = |time: &str| world.get_owned(format!("{TABLE}/version?startingTimestamp={time}"));
    assert_eq!(from("2020-01-01T00:00:00Z").await.header("delta-table-version"), "0");
    assert_eq!(from("2023-11-14T22:14:20Z").await.header("delta-table-version"), "1");
    assert_eq!(from("2033-01-01T00:00:00Z").await.status, 400);
    assert_eq!(from("2033-01-01").await.status, 400);
    let lines = world.get(&format!("{TABLE}/metadata")).await;
    assert_eq!(lines.lines().len(), 2);
    assert_eq!(lines.header("delta-table-version"), "1");
    let old = world.get(&format!("{TABLE}/metadata?version=0")).await;
    assert_eq!(old.header("delta-table-version"), "0");
    let old = world.query(&json!({"timestamp": "2023-11-14T22:13:20Z"}), &[]).await;
    assert_eq!(old.header("delta-table-version"), "0");
    assert_eq!(
        (old.files()[0]["version"].as_u64(), old.files()[0]["timestamp"].as_u64()),
        (Some(0), Some(1_700_000_000_000))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_without_history_shows_its_latest_state_only() {
    let world = World::new().await;
    world.commit_to("frozen", 0, &[protocol(), metadata(json!({}))]);
    world.commit_to("frozen", 1, &[add("1", "a", 0, 9)]);
    let path = "/shares/sales/schemas/s/tables/frozen";
    assert_eq!(world.get(&format!("{path}/metadata")).await.status, 200);
    for refused in [
        "metadata?version=1",
        "metadata?timestamp=2023-11-14T22:13:20Z",
        "version?startingTimestamp=2023-11-14T22:13:20Z",
    ] {
        assert_eq!(error_code(&world.get(&format!("{path}/{refused}")).await).0, 400, "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_shared_from_a_version_on_hides_what_came_before() {
    let world = World::new().await;
    let path = "/shares/sales/schemas/%C3%A4rger/tables/later";
    world.commit_to("later", 0, &[protocol(), metadata(json!({}))]);
    assert_eq!(error_code(&world.get(&format!("{path}/version")).await).0, 400);
    for version in 1..4_i64 {
        let file = add(&version.to_string(), "a", version, version);
        world.commit_to("later", u64::try_from(version).unwrap(), &[file]);
    }
    let before = "2023-11-14T22:13:20Z";
    let after = "2023-11-14T22:15:20Z";
    for (rest, version) in [
        ("version".to_owned(), "3"),
        ("metadata?version=1".to_owned(), "1"),
        (format!("metadata?timestamp={after}"), "2"),
        (format!("version?startingTimestamp={after}"), "2"),
    ] {
        let answer = world.get(&format!("{path}/{rest}")).await;
        assert_eq!(answer.header("delta-table-version"), version, "{rest}");
    }
    for rest in [
        "metadata?version=0".to_owned(),
        format!("metadata?timestamp={before}"),
        format!("version?startingTimestamp={before}"),
    ] {
        let answer = world.get(&format!("{path}/{rest}")).await;
        let expected = (400, "INVALID_PARAMETER_VALUE".into());
        assert_eq!(error_code(&answer), expected, "{rest}");
    }
    for (body, status) in [
        (json!({"version": 0}), 400),
        (json!({"timestamp": before}), 400),
        (json!({"version": 1}), 200),
        (json!({"timestamp": after}), 200),
    ] {
        let request = request("POST", &format!("{path}/query"), &[], Body::from(body.to_string()));
        assert_eq!(world.call(request).await.status, status, "{body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_parameters_of_metadata_and_version() {
    let world = orders().await;
    for rest in [
        "metadata?version=-1",
        "metadata?version=x",
        "metadata?version=99",
        "metadata?version=1&timestamp=2023-11-14T22:13:20Z",
        "metadata?timestamp=2023-11-14",
        "metadata?timestamp=1999-01-01T00:00:00Z",
        "version?startingTimestamp=x",
    ] {
        let answer = world.get(&format!("{TABLE}/{rest}")).await;
        let expected = (400, "INVALID_PARAMETER_VALUE".into());
        assert_eq!(error_code(&answer), expected, "{rest}");
    }
    let head = request(
        "HEAD",
        &format!("{TABLE}?startingTimestamp=2023-11-14T22:14:20Z"),
        &[],
        Body::empty(),
    );
    let head = world.call(head).await;
    assert_eq!((head.status.as_u16(), head.header("delta-table-version")), (200, "1"));
    let absent = request("HEAD", "/shares/sales/schemas/s/tables/nosuch", &[], Body::empty());
    assert_eq!(world.call(absent).await.status, 404);
    // What a client adds and we do not know is passed over.
    let odd = world.get(&format!("{TABLE}/version?x=y&startingTimestamp=")).await;
    assert_eq!(odd.header("delta-table-version"), "1");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_is_what_it_was() {
    let world = orders().await;
    world.commit(
        2,
        &[json!({"remove": {"path": "p=a/1.parquet", "dataChange": true, "deletionTimestamp": 1}})],
    );
    for (version, n_files) in [(0, 1), (1, 2), (2, 1)] {
        let answer = world.query(&json!({"version": version}), &[]).await;
        assert_eq!(answer.header("delta-table-version"), version.to_string());
        let files = answer.files();
        assert_eq!(files.len(), n_files);
        assert!(files.iter().all(|f| f["version"] == version));
    }
    // A latest answer says no version, as clients expect it of a snapshot.
    let latest = world.query(&json!({}), &[]).await;
    assert!(latest.files()[0].get("version").is_none());
}
