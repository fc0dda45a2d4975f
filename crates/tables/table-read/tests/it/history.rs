//! Which version belongs to a time: protocol data, whatever the clocks did.

use crate::support::{EPOCH, Lake, add, metadata, metadata_with, protocol};
use lakeport_table_read::{At, Error};
use serde_json::{Value, json};

const MINUTE: u64 = 60_000;

async fn version_at(lake: &Lake, time: u64) -> u64 {
    let at = At::Timestamp(i64::try_from(time).unwrap());
    lake.reader.open(&lake.table, at).await.unwrap().version
}

async fn version_from(lake: &Lake, time: u64) -> Result<u64, Error> {
    let time = i64::try_from(time).unwrap();
    lake.reader.version_from(&lake.table, time).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_went_back_does_not_turn_the_order() {
    let lake = Lake::new();
    lake.commit_at(0, EPOCH, &[protocol(), metadata()]);
    lake.commit_at(1, EPOCH + 10 * MINUTE, &[add("1", "a", 0, 9)]);
    // Written five minutes before the one ahead of it: it counts as one millisecond later.
    lake.commit_at(2, EPOCH + 5 * MINUTE, &[add("2", "a", 0, 9)]);
    lake.commit_at(3, EPOCH + 20 * MINUTE, &[add("3", "a", 0, 9)]);
    let second = EPOCH + 10 * MINUTE;
    for (time, version) in [
        (EPOCH + 7 * MINUTE, 0),
        (second, 1),
        (second + 1, 2),
        (EPOCH + 19 * MINUTE, 2),
        (EPOCH + 20 * MINUTE, 3),
    ] {
        assert_eq!(version_at(&lake, time).await, version, "as of {time}");
    }
    assert_eq!(version_from(&lake, EPOCH + 7 * MINUTE).await, Ok(1));
    assert_eq!(version_from(&lake, second + 1).await, Ok(2));
    assert_eq!(version_from(&lake, second + 2).await, Ok(3));
}

fn commit_info(time: u64) -> Value {
    json!({"commitInfo": {"inCommitTimestamp": time, "timestamp": time, "operation": "WRITE"}})
}

#[tokio::test(flavor = "multi_thread")]
async fn times_inside_of_commits_count_and_not_those_of_their_objects() {
    let lake = Lake::new();
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
        "writerFeatures": ["inCommitTimestamp"]}});
    let configured = metadata_with(&["p"], json!({"delta.enableInCommitTimestamps": "true"}));
    let copied = EPOCH + 1_000 * MINUTE;
    lake.commit_at(0, copied, &[commit_info(EPOCH), protocol, configured]);
    for version in 1..4 {
        let info = commit_info(EPOCH + version * MINUTE);
        lake.commit_at(version, copied, &[info, add("1", "a", 0, 9)]);
    }
    assert_eq!(version_at(&lake, EPOCH + MINUTE).await, 1);
    assert_eq!(version_at(&lake, EPOCH + 3 * MINUTE - 1).await, 2);
    assert_eq!(version_at(&lake, copied).await, 3);
    assert_eq!(version_from(&lake, EPOCH + MINUTE + 1).await, Ok(2));
    let behind = version_from(&lake, EPOCH + 3 * MINUTE + 1).await;
    assert!(matches!(behind, Err(Error::NoSuchTimestamp { .. })));
    let snapshot = lake.reader.open(&lake.table, At::Version(2)).await.unwrap();
    let time = i64::try_from(EPOCH + 2 * MINUTE).unwrap();
    assert_eq!(snapshot.timestamp, Some(time));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_vector_is_looked_for_once_in_a_snapshot() {
    let lake = Lake::new();
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}});
    lake.commit(0, &[upgraded, metadata(), add("1", "a", 0, 9)]);
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    for n in 0..3 {
        let before = lake.store.reads();
        let uses = lake.reader.uses_deletion_vectors(&snapshot).await;
        assert_eq!(uses, Ok(false));
        // A table with the feature and without a vector was scanned twice for every query.
        assert_eq!(lake.store.reads() > before, n == 0, "look {n}");
    }
    let mut file = add("2", "a", 0, 9);
    file["add"]["deletionVector"] = json!({"storageType": "u", "pathOrInlineDv": "ab^-aqEH.-t@S}K{vb[*k^",
        "offset": 4, "sizeInBytes": 40, "cardinality": 6});
    lake.commit(1, &[file]);
    let newer = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    assert_eq!(lake.reader.uses_deletion_vectors(&newer).await, Ok(true));
}

/// Recipients were told of a feature called "unknown".
#[tokio::test(flavor = "multi_thread")]
async fn a_feature_that_nobody_here_knows_keeps_its_name() {
    let lake = Lake::new();
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
        "writerFeatures": ["appendOnly", "coffeeStains"]}});
    lake.commit(0, &[protocol, metadata(), add("1", "a", 0, 9)]);
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let features = snapshot.protocol.writer_features.clone().unwrap();
    assert_eq!(features, ["appendOnly", "coffeeStains"]);
}
