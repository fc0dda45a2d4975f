//! Snapshot expiration, and that of branches and tags.

use crate::support::{NOW_MS, add, changed, set_ref, small_table, snapshot, value};
use lakeport_iceberg_format::{CommitContext, Committed, Retention, TableMetadata, commit};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};

const HOUR_MS: i64 = 3_600_000;

/// A table whose snapshots are so many hours old; their ids are 1, 2, ….
fn aged(hours: &[i64]) -> TableMetadata {
    let mut table = small_table(2);
    for (id, age) in (1..).zip(hours) {
        let mut snapshot = snapshot(&table, id);
        snapshot["timestamp-ms"] = (NOW_MS - age * HOUR_MS).into();
        table = changed(&table, &json!([add(&snapshot), set_ref("main", id)]));
    }
    table
}

/// Snapshots of `main` that are older than ten hours may go, but for the last one.
fn ten_hours() -> Retention {
    Retention {
        now_ms: NOW_MS,
        max_age_ms: 10 * HOUR_MS,
        min_to_keep: 1,
        max_ref_age_ms: i64::MAX,
        read_since_ms: NOW_MS,
    }
}

/// Runs snapshot expiration, and says which snapshots and references are left.
fn left(table: &TableMetadata, retention: &Retention) -> (Vec<i64>, Vec<String>) {
    let updates = table.expiry(retention);
    let context = CommitContext {
        now: TimestampMs(NOW_MS.try_into().unwrap()),
        metadata_location: None,
        new_uuid: table.uuid().unwrap(),
        new_location: None,
    };
    let table = match commit(Some(table), &[], &updates, &context).unwrap() {
        Committed::Unchanged => {
            assert!(updates.is_empty());
            table.clone()
        }
        Committed::Changed(change) => change.metadata,
    };
    assert!(table.expiry(retention).is_empty(), "once is enough");
    let snapshots = table.snapshots().iter().map(|s| s.id).collect();
    (snapshots, table.refs().keys().cloned().collect())
}

#[track_caller]
fn check(table: &TableMetadata, retention: &Retention, snapshots: &[i64], refs: &[&str]) {
    let (found, found_refs) = left(table, retention);
    assert_eq!(found, snapshots);
    assert_eq!(found_refs, refs);
}

fn reference(name: &str, id: i64, more: &Value) -> Value {
    let mut update = set_ref(name, id);
    for (field, value) in more.as_object().unwrap() {
        update[field] = value.clone();
    }
    update
}

#[test]
fn old_and_beyond_the_newest() {
    let table = aged(&[50, 40, 30, 9, 1]);
    check(&table, &ten_hours(), &[4, 5], &["main"]);
    let four = Retention { min_to_keep: 4, ..ten_hours() };
    check(&table, &four, &[2, 3, 4, 5], &["main"]);
    check(&aged(&[50, 40]), &ten_hours(), &[2], &["main"]);
    check(&aged(&[9, 8]), &ten_hours(), &[1, 2], &["main"]);
    check(&small_table(2), &ten_hours(), &[], &[]);
}

/// A table that got a new snapshot after a month lost the one that everybody was reading.
#[test]
fn what_was_read_a_moment_ago_stays() {
    let table = aged(&[900, 800, 1]);
    let two_hours_ago = Retention { read_since_ms: NOW_MS - 2 * HOUR_MS, ..ten_hours() };
    check(&table, &two_hours_ago, &[2, 3], &["main"]);
    check(&table, &ten_hours(), &[3], &["main"]);
}

#[test]
fn branches_and_tags_keep_what_they_say() {
    let table = aged(&[50, 40, 30, 20, 1]);
    let refs = json!([
        reference("tagged", 1, &json!({"type": "tag"})),
        reference("short", 2, &json!({"type": "tag", "max-ref-age-ms": HOUR_MS})),
        reference("work", 4, &json!({"min-snapshots-to-keep": 2})),
    ]);
    let table = changed(&table, &refs);
    let expected = ["main", "tagged", "work"];
    check(&table, &ten_hours(), &[1, 3, 4, 5], &expected);
    let all_refs_are_old = Retention { max_ref_age_ms: HOUR_MS, ..ten_hours() };
    check(&table, &all_refs_are_old, &[5], &["main"]);
    let long = json!([reference("main", 5, &json!({"max-snapshot-age-ms": 35 * HOUR_MS}))]);
    let expected_snapshots = [1, 3, 4, 5];
    check(&changed(&table, &long), &ten_hours(), &expected_snapshots, &expected);
}

/// Writers add a snapshot first and publish it later.
#[test]
fn young_snapshots_without_a_branch_stay() {
    let mut table = aged(&[50]);
    for (id, age) in [(2, 20), (3, 5)] {
        let mut staged = snapshot(&table, id);
        staged["timestamp-ms"] = (NOW_MS - age * HOUR_MS).into();
        table = changed(&table, &json!([add(&staged)]));
    }
    assert_eq!(value(&table)["snapshots"].as_array().unwrap().len(), 3);
    check(&table, &ten_hours(), &[1, 3], &["main"]);
}
