//! The stored forms. With `LAKEPORT_WRITE_GOLDEN=1` the file of protocol 2 is written first.

use crate::config::{ReplicaConfig, endpoint};
use crate::wire::{
    Bucket, BucketRef, Checkpoint, Comparison, Conversion, CopyHead, CopyLane, CopyWindow,
    DeletedBucket, Gap, Item, Ledger, Mark, MarkExtent, Pass, Rows, Selection, SetAside, Timeline,
};
use lakeport_proto::control::ReplicatedRow;
use lakeport_proto::index::{ObjectVersion, Part};
use prost::Message;

#[test]
fn the_messages_of_protocol_1_keep_their_meaning() {
    let head = CopyHead {
        protocol: 1,
        writer: "w".into(),
        family: "family".into(),
        epoch: 2,
        is_partial: true,
        ..CopyHead::default()
    };
    let comparison = Some(Comparison {
        pass: Pass::PruneData.into(),
        bucket: "b".into(),
        cursor: "c".into(),
        last_order: 3,
        n_compared: 4,
        ..Comparison::default()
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
        ..Checkpoint::default()
    };
    let lane = CopyLane { segments: vec!["segment".into()], n_compacted: 1, ..CopyLane::default() };
    let rows = Rows {
        rows: vec![ReplicatedRow { key: "k".into(), value: Some("v".into()) }],
        ..Rows::default()
    };
    let bucket = Bucket { keys: vec!["key".into()], listed_ms: 12, ..Bucket::default() };
    let lines: Vec<&str> = include_str!("../tests/data/v1/copy.txt").lines().collect();
    assert_eq!(head, decode(lines[0]));
    assert_eq!(checkpoint, decode(lines[1]));
    assert_eq!(lane, decode(lines[2]));
    assert_eq!(rows, decode(lines[3]));
    assert_eq!(bucket, decode(lines[4]));
    assert_eq!(item(), decode(lines[5]));
    let config = serde_json::to_value(ReplicaConfig::default()).unwrap();
    for (name, value) in serde_json::from_str::<serde_json::Map<_, _>>(lines[6]).unwrap() {
        assert_eq!(config.get(&name), Some(&value), "{name}");
    }
}

fn decode<M: Message + Default>(line: &str) -> M {
    M::decode(&hex::decode(line).unwrap()[..]).unwrap()
}

/// Sets fields of a default message.
fn with<M: Default>(set: impl FnOnce(&mut M)) -> M {
    let mut message = M::default();
    set(&mut message);
    message
}

#[test]
fn the_additions_of_protocol_2_are_encoded_as_recorded() {
    let mark = Mark { run: 1, tick: 2 };
    let only = Selection { names: vec!["b".into()] };
    let comparison = Comparison {
        only: only.clone(),
        is_new: true,
        since_ms: 3,
        buckets_revision: 4,
        ..Comparison::default()
    };
    let ledger = with(|ledger: &mut Ledger| {
        ledger.gaps.push(Gap { bucket: Some(item().bucket), from_ms: 5, to_ms: 6 });
        ledger.set_aside.push(with(|one: &mut SetAside| {
            (one.extent, one.item, one.reason) = (1, item(), "r".into());
            (one.since_ms, one.breaks_tables) = (7, true);
        }));
        (ledger.selection, ledger.pruning) = (Some(only), Some(comparison));
        (ledger.unsent_order, ledger.has_skipped, ledger.resynced_data_ms) = (8, true, 9);
    });
    let checkpoint = Checkpoint {
        complete: Some(mark),
        group_marks: [(1, 10)].into(),
        ledger,
        erased: 11,
        ..Checkpoint::default()
    };
    let timeline = with(|line: &mut Timeline| {
        line.extent = Some(with(|extent: &mut MarkExtent| {
            (extent.position, extent.buckets_revision, extent.n_chosen) = (1, 2, 3);
            (extent.heads, extent.orders) = ([(1, 4)].into(), [(1, 5)].into());
        }));
        (line.runs, line.group_marks) = (vec![mark], [(1, 6)].into());
        (line.first_tick, line.discarded_order) = (Some(7), Some(8));
        (line.is_diverged, line.is_drill, line.has_all_buckets) = (true, true, true);
    });
    let lines = [
        CopyHead { protocol: 2, encrypts: true, ..CopyHead::default() }.encode_to_vec(),
        checkpoint.encode_to_vec(),
        timeline.encode_to_vec(),
        Item { has_chunk_tags: true, removed_ms: 4, ..item() }.encode_to_vec(),
        Item { class: 3, shares_chunks: true, ..item() }.encode_to_vec(),
        CopyWindow { complete_from_ms: 1, gave_way_ms: 2 }.encode_to_vec(),
        Conversion { after: "a".into(), is_done: true }.encode_to_vec(),
        DeletedBucket { bucket: Bucket::default(), deleted_ms: 3 }.encode_to_vec(),
    ];
    // Releases up to 0.3.0 stored whether a copy is encrypted.
    let config = serde_json::to_string(&ReplicaConfig::default()).unwrap();
    let config = config.replace(r#""sinceMs""#, r#""encrypts":true,"sinceMs""#);
    serde_json::from_str::<ReplicaConfig>(&config).unwrap();
    let text = format!("{}\n{config}\n", lines.map(hex::encode).join("\n"));
    let path = "tests/data/v2/copy.txt";
    if std::env::var_os("LAKEPORT_WRITE_GOLDEN").is_some() {
        std::fs::write(path, &text).unwrap();
    }
    assert_eq!(std::fs::read_to_string(path).unwrap(), text);
}

#[test]
fn a_comparison_makes_every_pass() {
    let all = std::iter::successors(Some(Pass::CopyData), |pass| pass.next());
    assert_eq!(all.map(i32::from).collect::<Vec<_>>(), [0, 6, 1, 2, 3, 4, 5, 7]);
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
        ..Item::default()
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
