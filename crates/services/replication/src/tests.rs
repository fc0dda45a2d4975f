//! The stored forms. With `LAKEPORT_WRITE_GOLDEN=1` their file is written first.

use crate::config::{ReplicaConfig, endpoint};
use crate::wire::{
    Bucket, BucketRef, Checkpoint, Comparison, CopyHead, CopyLane, Item, Pass, Rows,
};
use lakeport_proto::control::ReplicatedRow;
use lakeport_proto::index::{ObjectVersion, Part};
use prost::Message;

#[test]
fn the_messages_of_a_copy_are_encoded_as_recorded() {
    let head = CopyHead {
        protocol: 1,
        writer: "w".into(),
        family: "family".into(),
        epoch: 2,
        is_partial: true,
    };
    let comparison = Some(Comparison {
        pass: Pass::PruneData.into(),
        bucket: "b".into(),
        cursor: "c".into(),
        last_order: 3,
        n_compared: 4,
    });
    let [data, pointers, deletes] = [7, 6, 5].map(|position| [(1, position)].into());
    let checkpoint = Checkpoint {
        source: "s".into(),
        data,
        pointers,
        deletes,
        comparison,
        is_consistent: true,
        revision: 8,
        as_of_ms: 9,
        buckets_revision: 10,
        last_order: 11,
    };
    let lane = CopyLane { segments: vec!["segment".into()], n_compacted: 1, ..CopyLane::default() };
    let rows = Rows {
        rows: vec![ReplicatedRow { key: "k".into(), value: Some("v".into()) }],
        ..Rows::default()
    };
    let bucket = Bucket { keys: vec!["key".into()], listed_ms: 12, ..Bucket::default() };
    let lines = [
        head.encode_to_vec(),
        checkpoint.encode_to_vec(),
        lane.encode_to_vec(),
        rows.encode_to_vec(),
        bucket.encode_to_vec(),
        item().encode_to_vec(),
    ];
    let config = serde_json::to_string(&ReplicaConfig::default()).unwrap();
    let text = format!("{}\n{config}\n", lines.map(hex::encode).join("\n"));
    let path = "tests/data/v1/copy.txt";
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), text);
}

fn item() -> Item {
    Item {
        action: 0,
        bucket: BucketRef { id: 1, name: "b".into() },
        key: "k".into(),
        commit_order: 2,
        class: 1,
        size: 3,
        object: Some(ObjectVersion::default()),
        parts: vec![Part::default()],
    }
}

#[test]
fn only_this_machine_is_reached_without_tls_by_default() {
    for (text, is_accepted) in [
        ("https://b.example.net", true),
        ("http://[::1]:9000/", true),
        ("http://b.example.net", false),
        ("https://b.example.net/path", false),
        ("https://a:b@b.example.net", false),
    ] {
        assert_eq!(endpoint(text, false).is_ok(), is_accepted, "{text}");
    }
    assert!(endpoint("http://b.example.net", true).is_ok());
}
