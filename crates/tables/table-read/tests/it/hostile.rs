//! Logs that are broken or made to harm: always an error that says so, never a panic, never a hang,
//! never a file from elsewhere.

use crate::support::{Lake, add, metadata, protocol};
use lakeport_table_read::{At, Error};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::json;
use std::time::Duration;

/// The error that reading the table ends with, within a time that no client would notice.
async fn error_of(lake: &Lake) -> Error {
    let read = lake.paths(At::Latest);
    let result = tokio::time::timeout(Duration::from_secs(20), read).await;
    result.expect("reading hangs").expect_err("the table was read")
}

async fn is_the_tables_fault(lake: &Lake) {
    let error = error_of(lake).await;
    assert_eq!(error.class(), ErrorClass::InvalidInput, "{error:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_are_no_json() {
    for bad in
        [&b"{"[..], b"nonsense", b"\xff\xfe\x00", b"[1,2", b"{\"add\":5}", b"{\"metaData\":[]}"]
    {
        let lake = Lake::new();
        lake.commit(0, &[protocol(), metadata()]);
        lake.put("_delta_log/00000000000000000001.json", bad);
        is_the_tables_fault(&lake).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commits_that_nest_deeply() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata()]);
    let deep = format!("{}{}", "{\"add\":".repeat(50_000), "}".repeat(50_000));
    lake.put("_delta_log/00000000000000000001.json", deep);
    is_the_tables_fault(&lake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_is_missing() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata()]);
    lake.commit(2, &[add("2", "a", 0, 1)]);
    is_the_tables_fault(&lake).await;
    // Filled, the log is whole again; and a gap behind a remembered end is seen as well.
    lake.commit(1, &[add("1", "a", 0, 1)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["1", "2"]);
    lake.commit(4, &[add("4", "a", 0, 1)]);
    is_the_tables_fault(&lake).await;
    let lake = Lake::new();
    lake.commit(5, &[protocol(), metadata()]);
    is_the_tables_fault(&lake).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn no_protocol_no_metadata_no_schema() {
    let bad_schema = |schema: &str| {
        let mut action = metadata();
        action["metaData"]["schemaString"] = json!(schema);
        action
    };
    for actions in [
        vec![],
        vec![protocol()],
        vec![metadata()],
        vec![protocol(), bad_schema("")],
        vec![protocol(), bad_schema("{\"type\":\"struct\",\"fields\":[]}")],
        vec![protocol(), bad_schema(&"[".repeat(10_000))],
        vec![json!({"protocol": {"minReaderVersion": 99, "minWriterVersion": 2}}), metadata()],
        vec![json!({"protocol": {"minReaderVersion": -1, "minWriterVersion": -1}}), metadata()],
        vec![
            json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
                "readerFeatures": ["timeTravelBackwards"], "writerFeatures": ["timeTravelBackwards"]}}),
            metadata(),
        ],
    ] {
        let lake = Lake::new();
        lake.commit(0, &actions);
        is_the_tables_fault(&lake).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_without_paths_or_with_odd_sizes() {
    let with = |name: &str, value: serde_json::Value| {
        let mut action = add("1", "a", 0, 1);
        action["add"][name] = value;
        action
    };
    for action in [with("path", json!(null)), with("size", json!(-5)), with("size", json!("x"))] {
        let lake = Lake::new();
        lake.commit(0, &[protocol(), metadata(), action]);
        is_the_tables_fault(&lake).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn hints_of_checkpoints_that_lie() {
    for hint in [
        "{\"version\":7,\"size\":1}".to_owned(),
        "nonsense".to_owned(),
        "{\"version\":-1}".to_owned(),
        "{\"version\":99999999999999999999999}".to_owned(),
        format!("{{\"version\":0,\"size\":1,\"parts\":{}}}", u32::MAX),
        " ".repeat(8 * 1024 * 1024),
    ] {
        let lake = Lake::new();
        lake.commit(0, &[protocol(), metadata(), add("1", "a", 0, 1)]);
        lake.put("_delta_log/_last_checkpoint", hint.clone());
        let read = tokio::time::timeout(Duration::from_secs(20), lake.paths(At::Latest)).await;
        assert_eq!(read.expect("reading hangs").unwrap(), ["1"]);
    }
}

/// A Parquet file whose footer claims to be of `footer_len` bytes.
fn crafted_parquet(footer: &[u8], footer_len: u32) -> Vec<u8> {
    let mut bytes = b"PAR1".to_vec();
    bytes.extend_from_slice(footer);
    bytes.extend_from_slice(&footer_len.to_le_bytes());
    bytes.extend_from_slice(b"PAR1");
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn crafted_checkpoints() {
    for bytes in [
        Vec::new(),
        b"PAR1".to_vec(),
        crafted_parquet(&[], 0),
        crafted_parquet(&[], u32::MAX),
        crafted_parquet(&[], i32::MAX.unsigned_abs()),
        crafted_parquet(&[0xff; 100], 100),
        // A Thrift list of two billion elements.
        crafted_parquet(&[0x15, 0x02, 0x19, 0xfc, 0xff, 0xff, 0xff, 0xff, 0x07], 9),
        vec![0; 1024 * 1024],
    ] {
        let lake = Lake::new();
        lake.put("_delta_log/00000000000000000003.checkpoint.parquet", bytes);
        lake.commit(3, &[add("1", "a", 0, 1)]);
        is_the_tables_fault(&lake).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sidecars_that_are_absent_or_turn_in_circles() {
    let manifest = "00000000000000000001.checkpoint.80a083e8-7026-4e79-81be-64bd76c43a11.json";
    let protocol = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["v2Checkpoint"], "writerFeatures": ["v2Checkpoint"]}});
    for path in [
        "absent.parquet",
        &format!("../{manifest}"),
        "../../../../etc/passwd",
        "file:///etc/passwd",
        "s3://other/x.parquet",
        "",
    ] {
        let lake = Lake::new();
        let sidecar = json!({"sidecar": {"path": path, "sizeInBytes": 100, "modificationTime": 1}});
        let lines =
            [json!({"checkpointMetadata": {"version": 1}}), protocol.clone(), metadata(), sidecar];
        let text: Vec<String> = lines.iter().map(ToString::to_string).collect();
        lake.put(&format!("_delta_log/{manifest}"), text.join("\n"));
        lake.commit(1, &[add("1", "a", 0, 1)]);
        is_the_tables_fault(&lake).await;
    }
}
