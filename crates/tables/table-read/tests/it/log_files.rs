//! Stray files, stale checkpoint hints and cleaned-up commits in `_delta_log`.

use crate::support::{EPOCH, Lake, add, load, metadata, protocol};
use lakeport_table_read::{At, Error};
use serde_json::json;

fn in_log(version: u64, suffix: &str) -> String {
    format!("_delta_log/{version:020}{suffix}")
}

#[tokio::test(flavor = "multi_thread")]
async fn stray_files_neither_make_nor_hide_nor_break_a_table() {
    let lake = Lake::new();
    for name in ["", ".tmp/x", ".DS_Store", "0", "0/x", "_commit_1.json.tmp"] {
        lake.put(&format!("_delta_log/{name}"), "x");
    }
    for version in [0, 1, 2, 99] {
        for suffix in [".json.tmp", ".json#1", ".json.1", ".json~", ".json/x", ".crc", ""] {
            lake.put(&in_log(version, suffix), "x");
        }
    }
    let nothing = lake.paths(At::Latest).await;
    assert!(matches!(nothing, Err(Error::NotATable { .. })));
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["0"]);
    lake.commit(1, &[add("1", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["0", "1"]);
    assert_eq!(lake.paths(At::Version(0)).await.unwrap(), ["0"]);
    assert_eq!(lake.paths(At::Timestamp(i64::MAX)).await.unwrap().len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hint_at_an_incomplete_checkpoint_is_ignored() {
    for (suffix, bytes) in [
        (".checkpoint.0000000001.0000000002.parquet", "x"),
        (".checkpoint.parquet", ""),
        (".checkpoint.parquet.tmp", "x"),
    ] {
        let lake = Lake::new();
        lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
        lake.commit(1, &[add("1", "a", 0, 9)]);
        lake.put(&in_log(1, suffix), bytes);
        lake.put("_delta_log/_last_checkpoint", r#"{"version":1,"size":4}"#);
        assert_eq!(lake.paths(At::Latest).await.unwrap(), ["0", "1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_hint_does_not_hide_the_real_checkpoint() {
    let wrong_schema = r#"{"version":4,"size":1,"checkpointSchema":{"type":"struct","fields":[]}}"#;
    for name in ["classic", "multi-part", "v2-sidecars", "v2-parquet"] {
        for hint in [r#"{"version":2,"size":1}"#, r#"{"version":60,"size":1}"#, "", wrong_schema] {
            let lake = Lake::new();
            let expected = load(&lake, name);
            lake.put("_delta_log/_last_checkpoint", hint);
            assert_eq!(lake.paths(At::Latest).await.unwrap(), expected, "{hint}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cleaned_up_version_is_reported_with_the_next_readable_one() {
    let lake = Lake::new();
    load(&lake, "classic");
    let cleaned_up = |version| {
        let earliest = 4;
        Err(Error::CleanedUp { version, earliest })
    };
    assert_eq!(lake.paths(At::Version(2)).await, cleaned_up(2));
    // Some cleanups leave the first commit.
    lake.commit(0, &[protocol(), metadata()]);
    assert_eq!(lake.paths(At::Version(2)).await, cleaned_up(2));
    assert_eq!(lake.paths(At::Version(0)).await, Ok(Vec::new()));
    lake.put(&in_log(1, ".json"), "{");
    let broken = lake.paths(At::Version(1)).await;
    assert!(matches!(broken, Err(Error::InvalidLog { .. })), "{broken:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checksum_counts_only_if_it_is_not_older_than_its_commit() {
    let checksum = json!({"tableSizeBytes": 700, "numFiles": 7, "numMetadata": 1, "numProtocol": 1,
        "metadata": metadata()["metaData"], "protocol": protocol()["protocol"]});
    for (committed, known) in [(EPOCH, Some((7, 700))), (EPOCH + 1, None)] {
        let lake = Lake::new();
        lake.put(&in_log(0, ".crc"), checksum.to_string());
        lake.commit_at(0, committed, &[protocol(), metadata(), add("0", "a", 0, 9)]);
        let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
        assert_eq!(snapshot.known_totals().map(|t| (t.n_files, t.bytes)), known);
    }
}
