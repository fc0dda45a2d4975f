//! The lines of both formats, byte by byte.

use crate::support::{World, add, metadata, orders, protocol};
use serde_json::{Value, json};

const CAPABILITIES: &str = "delta-sharing-capabilities";
const DELTA: (&str, &str) = (
    CAPABILITIES,
    "responseformat=delta;readerfeatures=deletionvectors,columnmapping,timestampntz,typewidening",
);

/// Answers without what differs between two runs.
fn stable(text: &str) -> String {
    let mut out = String::new();
    for line in text.lines() {
        let mut rest = line;
        while let Some(at) = rest.find("?X-Amz") {
            let end = at + rest[at..].find('"').unwrap();
            out.push_str(&rest[..at]);
            out.push_str("?SIGNED");
            rest = &rest[end..];
        }
        out.push_str(rest);
        out.push('\n');
    }
    let mut at = 0;
    let name = "\"expirationTimestamp\":";
    while let Some(found) = out[at..].find(name) {
        let start = at + found + name.len();
        let end = start + out[start..].find(|c: char| !c.is_ascii_digit()).unwrap();
        out.replace_range(start..end, "0");
        at = start;
    }
    out
}

/// Every byte that does not depend on keys and clocks.
#[tokio::test(flavor = "multi_thread")]
async fn goldens() {
    let world = orders().await;
    let parquet = world.query(&json!({"version": 0}), &[]).await;
    insta::assert_snapshot!("parquet", stable(&parquet.text()));
    let delta = [(
        CAPABILITIES,
        "responseformat=delta;readerfeatures=deletionvectors;includeendstreamaction=true",
    )];
    let mut file = add("3.parquet", "a\"b", 0, 9);
    file["add"]["deletionVector"] = json!({"storageType": "u", "pathOrInlineDv": "ab^-aqEH.-t@S}K{vb[*k^",
        "offset": 4, "sizeInBytes": 40, "cardinality": 6});
    file["add"]["tags"] = json!({"k": "v"});
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors", "v2Checkpoint"],
        "writerFeatures": ["deletionVectors", "v2Checkpoint", "inCommitTimestamp", "appendOnly"]}});
    world.commit(2, &[upgraded, metadata(json!({"delta.enableDeletionVectors": "true"})), file]);
    let answer = world.query(&json!({}), &delta).await;
    assert_eq!(answer.header(CAPABILITIES), "responseformat=delta;includeendstreamaction=true");
    let text = answer.text();
    let (lines, end) = text.trim_end().rsplit_once('\n').unwrap();
    insta::assert_snapshot!("delta", stable(lines));
    let end: Value = serde_json::from_str(end).unwrap();
    assert!(end["endStreamAction"]["minUrlExpirationTimestamp"].is_u64());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_table_is_two_lines() {
    let world = World::new().await;
    world.commit(0, &[protocol(), metadata(json!({}))]);
    for headers in [&[][..], &[DELTA]] {
        let answer = world.query(&json!({}), headers).await;
        assert_eq!((answer.status.as_u16(), answer.lines().len()), (200, 2));
        assert!(answer.text().ends_with("}\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn partition_values_are_never_absent_and_nulls_are_nulls() {
    let world = World::new().await;
    let mut unpartitioned = add("1", "a", 0, 9);
    unpartitioned["add"]["partitionValues"] = json!({});
    unpartitioned["add"]["stats"] = json!(null);
    let mut null = add("2", "a", 0, 9);
    null["add"]["partitionValues"] = json!({"p": null});
    let odd = add("3", "\u{1}\"\\ä\u{1f600}", 0, 9);
    world.commit(0, &[protocol(), metadata(json!({})), unpartitioned, null, odd]);
    let mut files = world.query(&json!({}), &[]).await.files();
    files.sort_by_key(|f| f["url"].to_string());
    let values: Vec<_> = files.iter().map(|f| f["partitionValues"].clone()).collect();
    let expected = [json!({}), json!({"p": null}), json!({"p": "\u{1}\"\\ä\u{1f600}"})];
    assert_eq!(values, expected);
    assert!(files[0].get("stats").is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn ids_are_the_same_in_every_answer() {
    let world = orders().await;
    let ids = |files: Vec<Value>| {
        let mut ids: Vec<_> = files.iter().map(|f| f["id"].to_string()).collect();
        ids.sort();
        ids
    };
    let latest = ids(world.query(&json!({}), &[]).await.files());
    assert_eq!(latest.len(), 2);
    for (body, headers) in [
        (json!({}), &[DELTA][..]),
        (json!({"version": 1}), &[]),
        (json!({"predicateHints": ["n >= 0"]}), &[]),
    ] {
        assert_eq!(ids(world.query(&body, headers).await.files()), latest);
    }
    world.commit(2, &[add("another", "c", 0, 0)]);
    let grown = ids(world.query(&json!({}), &[]).await.files());
    assert!(grown.len() == 3 && latest.iter().all(|id| grown.contains(id)));
}

/// With column mapping the log speaks of physical columns, which is right in delta format.
#[tokio::test(flavor = "multi_thread")]
async fn mapped_columns_keep_their_physical_names() {
    let world = World::new().await;
    let schema = json!({"type": "struct", "fields": [
        {"name": "n", "type": "long", "nullable": true,
         "metadata": {"delta.columnMapping.id": 1, "delta.columnMapping.physicalName": "c1"}},
        {"name": "p", "type": "string", "nullable": true,
         "metadata": {"delta.columnMapping.id": 2, "delta.columnMapping.physicalName": "c2"}},
    ]});
    let mut head = metadata(json!({"delta.columnMapping.mode": "name"}));
    head["metaData"]["schemaString"] = schema.to_string().into();
    let stats =
        json!({"numRecords": 3, "minValues": {"c1": 5}, "maxValues": {"c1": 7}}).to_string();
    let mut file = add("1", "a", 0, 9);
    file["add"]["partitionValues"] = json!({"c2": "a"});
    file["add"]["stats"] = stats.clone().into();
    let old = json!({"protocol": {"minReaderVersion": 2, "minWriterVersion": 5}});
    world.commit(0, &[old, head, file]);
    let answer = world.query(&json!({"predicateHints": ["n = 6", "p = 'a'"]}), &[DELTA]).await;
    let lines = answer.lines();
    assert_eq!(
        lines[0],
        json!({"protocol": {"deltaProtocol": {"minReaderVersion": 2, "minWriterVersion": 5}}})
    );
    let relayed = &lines[1]["metaData"]["deltaMetadata"];
    assert_eq!(relayed["schemaString"], schema.to_string());
    assert_eq!(relayed["configuration"]["delta.columnMapping.mode"], "name");
    let action = &answer.files()[0]["deltaSingleAction"]["add"];
    assert_eq!(action["partitionValues"], json!({"c2": "a"}));
    assert_eq!(action["stats"], stats);
    let pruned = world.query(&json!({"predicateHints": ["n = 8"]}), &[DELTA]).await;
    assert!(pruned.files().is_empty());
}

/// Clients make a log of our lines, and their kernel refuses what only a catalog or commit infos
/// could keep.
#[tokio::test(flavor = "multi_thread")]
async fn what_is_about_the_log_is_not_relayed() {
    let world = World::new().await;
    let upgraded = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["v2Checkpoint", "vacuumProtocolCheck", "timestampNtz"],
        "writerFeatures": ["v2Checkpoint", "vacuumProtocolCheck", "timestampNtz", "inCommitTimestamp", "appendOnly"]}});
    let head =
        metadata(json!({"delta.enableInCommitTimestamps": "true", "delta.appendOnly": "true",
        "delta.inCommitTimestampEnablementVersion": "0"}));
    let info =
        json!({"commitInfo": {"inCommitTimestamp": 1_700_000_000_000_u64, "operation": "WRITE"}});
    world.commit(0, &[info, upgraded, head]);
    // Nothing of it is in use: an ordinary table for everybody.
    let plain = world.query(&json!({}), &[]).await;
    assert_eq!(plain.lines()[0], json!({"protocol": {"minReaderVersion": 1}}));
    let delta = world.query(&json!({}), &[DELTA]).await.lines();
    let expected = json!({"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["timestampNtz"], "writerFeatures": ["timestampNtz", "appendOnly"]});
    assert_eq!(delta[0]["protocol"]["deltaProtocol"], expected);
    let configuration = &delta[1]["metaData"]["deltaMetadata"]["configuration"];
    assert_eq!(configuration, &json!({"delta.appendOnly": "true"}));
}
