//! Logs of every shape, and what is read of them.

use crate::support::{EPOCH, Lake, add, metadata, protocol, remove};
use lakeport_table_read::{At, Error};

#[tokio::test(flavor = "multi_thread")]
async fn commits_are_replayed_and_seen_at_once() {
    let lake = Lake::new();
    assert!(matches!(lake.paths(At::Latest).await, Err(Error::NotATable { .. })));
    lake.commit(0, &[protocol(), metadata(), add("p=a/1", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["p=a/1"]);
    lake.commit(1, &[add("p=b/2", "b", 10, 19)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["p=a/1", "p=b/2"]);
    lake.commit(2, &[remove("p=a/1"), add("p=a/3", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["p=a/3", "p=b/2"]);
    assert_eq!(lake.version().await, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_warm_table_costs_one_list_and_no_read() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("1", "a", 0, 9)]);
    lake.paths(At::Latest).await.unwrap();
    lake.paths(At::Latest).await.unwrap();
    let reads = lake.store.reads();
    let lists = lake.store.lists();
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["1"]);
    assert_eq!((lake.store.reads(), lake.store.lists()), (reads, lists + 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_table_made_again_is_not_taken_for_the_old_one() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("old", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["old"]);
    lake.commit(0, &[protocol(), metadata(), add("new", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["new"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_and_times() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata()]);
    lake.commit(1, &[add("1", "a", 0, 9)]);
    lake.commit(2, &[add("2", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Version(0)).await.unwrap(), [""; 0]);
    assert_eq!(lake.paths(At::Version(1)).await.unwrap(), ["1"]);
    let missing = Error::NoSuchVersion { version: 3, latest: 2 };
    assert_eq!(lake.paths(At::Version(3)).await, Err(missing));
    let at = |minutes: i64| EPOCH as i64 + minutes * 60_000;
    let before = lake.paths(At::Timestamp(at(0) - 1)).await;
    assert!(matches!(before, Err(Error::NoSuchTimestamp { .. })), "{before:?}");
    for (time, version) in [(at(0), 0), (at(1) - 1, 0), (at(1), 1), (at(2), 2), (at(9), 2)] {
        let found = lake.reader.open(&lake.table, At::Timestamp(time)).await.unwrap();
        assert_eq!(found.version, version, "as of {time}");
    }
    for (time, version) in [(at(-5), 0), (at(0), 0), (at(0) + 1, 1), (at(1), 1), (at(2), 2)] {
        let found = lake.reader.version_from(&lake.table, time).await.unwrap();
        assert_eq!(found, version, "from {time}");
    }
    let behind = lake.reader.version_from(&lake.table, at(2) + 1).await;
    assert!(matches!(behind, Err(Error::NoSuchTimestamp { .. })), "{behind:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_catalog_managed_table_is_unsupported_not_invalid() {
    let lake = Lake::new();
    let features = serde_json::json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["catalogManaged"], "writerFeatures": ["catalogManaged", "inCommitTimestamp"]}});
    let mut metadata = metadata();
    metadata["metaData"]["configuration"]["delta.enableInCommitTimestamps"] = "true".into();
    lake.commit(0, &[features, metadata]);
    let refused = lake.paths(At::Latest).await;
    assert!(
        matches!(&refused, Err(Error::Unsupported { what }) if what.contains("catalog-managed")),
        "{refused:?}"
    );
}
