//! Snapshot expiration, and that of branches and tags.

use crate::support::{NOW_MS, add, changed, set_ref, small_table, snapshot, value};
use lakeport_iceberg_format::{
    CommitContext, Committed, Retention, TableMetadata, TableUpdate, commit,
};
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

/// A table with a snapshot for each summary. All are 100 hours old, and their ids are 1, 2, ….
fn written_by(summaries: &[Value]) -> TableMetadata {
    let mut table = value(&aged(&[100]));
    let first = table["snapshots"][0].clone();
    let snapshots = (1_i64..).zip(summaries).map(|(id, summary)| {
        let mut snapshot = first.clone();
        snapshot["snapshot-id"] = id.into();
        snapshot["parent-snapshot-id"] = (id - 1).into();
        snapshot["summary"] = summary.clone();
        snapshot
    });
    table["snapshots"] = snapshots.collect();
    table["current-snapshot-id"] = summaries.len().into();
    table["refs"]["main"]["snapshot-id"] = summaries.len().into();
    table["snapshot-log"][0]["snapshot-id"] = summaries.len().into();
    TableMetadata::parse(table.to_string().as_bytes()).unwrap()
}

fn flink(job: &str, checkpoint: i64) -> Value {
    json!({
        "operation": "append", "flink.job-id": job, "flink.operator-id": "o",
        "flink.max-committed-checkpoint-id": checkpoint.to_string(),
    })
}

fn compaction() -> Value {
    json!({"operation": "replace"})
}

fn with_sink_hours(table: &TableMetadata, hours: &str) -> TableMetadata {
    changed(
        table,
        &json!([{"action": "set-properties", "updates": {"lakeport.sink-retention-hours": hours}}]),
    )
}

#[test]
fn sinks_keep_their_last_commit_and_all_later_ones() {
    let keeps = |summaries: &[Value], ids: &[i64]| {
        check(&written_by(summaries), &ten_hours(), ids, &["main"])
    };
    keeps(&[flink("a", 1), flink("a", 2), compaction(), compaction()], &[2, 3, 4]);
    for key in ["kafka.connect.offsets.t.g", "spark.sql.streaming.queryId"] {
        let sink = json!({"operation": "append", key: "x"});
        keeps(&[sink.clone(), sink, compaction()], &[2, 3]);
    }
    // A job that has finished, one that was resumed, and one that was not.
    keeps(&[flink("a", 1), flink("a", i64::MAX), compaction()], &[3]);
    keeps(&[flink("a", 7), compaction(), flink("b", 8), flink("b", 9)], &[4]);
    keeps(&[flink("a", 7), flink("b", 1), flink("b", 8)], &[1, 2, 3]);
    // Two copies of a job, of which one has stopped.
    keeps(&[flink("a", 1), flink("b", 1), flink("a", 2), flink("b", 3)], &[2, 3, 4]);
}

#[test]
fn positions_are_limited_in_time_and_snapshots() {
    let table = written_by(&[flink("a", 1), compaction()]);
    check(&with_sink_hours(&table, "101"), &ten_hours(), &[1, 2], &["main"]);
    check(&with_sink_hours(&table, "100"), &ten_hours(), &[2], &["main"]);
    let mut summaries = vec![compaction(); 20_001];
    summaries[0] = flink("a", 9);
    summaries[1] = flink("b", 1);
    assert_eq!(
        written_by(&summaries).expiry(&ten_hours()),
        [TableUpdate::RemoveSnapshots(vec![1])]
    );
}

#[test]
fn a_sink_keeps_its_branch() {
    let table = written_by(&[compaction(), flink("a", 1), flink("a", 2), compaction()]);
    let table =
        changed(&table, &json!([set_ref("feed", 4), set_ref("old", 1), set_ref("main", 1)]));
    let retention = Retention { max_ref_age_ms: 1, read_since_ms: NOW_MS + 1, ..ten_hours() };
    check(&table, &retention, &[1, 3, 4], &["feed", "main"]);
}

#[test]
fn clients_may_not_expire_positions_if_the_table_sets_a_retention() {
    let may_remove = |table: &TableMetadata, id: i64| {
        table.check_sinks(&[TableUpdate::RemoveSnapshots(vec![id])], NOW_MS).is_ok()
    };
    let table = written_by(&[flink("a", 1), flink("a", 2), compaction(), compaction()]);
    assert!(may_remove(&table, 2));
    let table = with_sink_hours(&table, "720");
    assert_eq!([1, 2, 3].map(|id| may_remove(&table, id)), [true, false, false]);
    assert!(may_remove(&with_sink_hours(&table, "0"), 2));
    let table = written_by(&[flink("a", 5), flink("b", 1)]);
    assert!(may_remove(&table, 1));
    assert!(!may_remove(&with_sink_hours(&table, "720"), 1));
}

#[test]
fn of_very_many_schemas_those_expire_that_hold_no_former_name() {
    let with_schemas = |n_schemas: i32| {
        let mut table = value(&aged(&[100]));
        let first = table["schemas"][0].clone();
        let schemas = (0..n_schemas).map(|id| {
            let mut schema = first.clone();
            schema["schema-id"] = id.into();
            if id > 1 {
                schema["fields"][1]["name"] = "renamed".into();
            }
            schema
        });
        table["schemas"] = schemas.collect();
        table["current-schema-id"] = (n_schemas - 1).into();
        table["snapshots"][0]["schema-id"] = 4.into();
        TableMetadata::parse(table.to_string().as_bytes()).unwrap()
    };
    assert!(with_schemas(1_000).expired_schemas(&[]).is_empty());
    assert_eq!(with_schemas(1_001).expired_schemas(&[]), [0, 2, 3]);
}

#[test]
fn a_rollback_of_a_compaction_is_no_branch_swap() {
    let table = written_by(&[flink("a", 1), compaction()]);
    assert_eq!(changed(&table, &json!([set_ref("main", 1)])).undone_by(), None);
    let swapped = changed(&table, &json!([set_ref("staging", 1), set_ref("main", 1)]));
    assert_eq!(swapped.undone_by(), Some(vec!["staging"]));
}

#[test]
fn an_expired_parent_is_hidden_only_from_writers_of_version_3_upserts() {
    let flink = "flink.max-committed-checkpoint-id";
    for (version, entry, is_hidden) in [
        (3, flink, true),
        (3, "added-equality-deletes", true),
        (3, "other", false),
        (2, flink, false),
    ] {
        let mut table = small_table(version);
        for id in 1..=3 {
            let mut snapshot = snapshot(&table, id);
            snapshot["summary"][entry] = id.to_string().into();
            table = changed(&table, &json!([add(&snapshot), set_ref("main", id)]));
        }
        table = changed(&table, &json!([{"action": "remove-snapshots", "snapshot-ids": [1]}]));
        let parents = |table: &TableMetadata| {
            [0_usize, 1].map(|at| value(table)["snapshots"][at]["parent-snapshot-id"].as_i64())
        };
        assert_eq!(parents(&table), [(!is_hidden).then_some(1), Some(2)]);
        assert_eq!(parents(&table.for_readers(true)), [Some(1), Some(2)]);
        assert_eq!(table.ancestors_after(Some(1), Some(3)).unwrap().len(), 2);
        let upserts =
            json!([{"action": "set-properties", "updates": {"write.upsert.enabled": "true"}}]);
        assert_eq!(parents(&changed(&table, &upserts))[0].is_none(), version == 3);
    }
}
