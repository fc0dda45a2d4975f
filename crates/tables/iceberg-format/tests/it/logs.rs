//! The snapshot log and the metadata log.

use crate::support::{
    FILE, NOW_MS, add, change, changed, context, set_ref, small_table, snapshot, try_commit,
    with_snapshots,
};
use lakeport_iceberg_format::{TableMetadata, commit};
use lakeport_types::TimestampMs;
use serde_json::json;

fn history(table: &TableMetadata) -> Vec<i64> {
    table.snapshot_log().iter().map(|e| e.snapshot_id).collect()
}

#[test]
fn main_is_logged_when_it_moves() {
    let table = with_snapshots(small_table(2), &[1, 2]);
    assert_eq!(history(&table), [1, 2]);
    let back = changed(&table, &json!([set_ref("main", 1)]));
    assert_eq!(history(&back), [1, 2, 1]);
    let mut kept = set_ref("main", 2);
    kept["min-snapshots-to-keep"] = 5.into();
    assert_eq!(history(&changed(&table, &json!([kept]))), [1, 2]);
    assert_eq!(history(&changed(&table, &json!([set_ref("audit", 1)]))), [1, 2]);
}

// A transaction of several statements moves main at each of them. Nobody ever saw the states in
// between, and time travel must not find them.
#[test]
fn states_within_a_commit_are_no_history() {
    let table = with_snapshots(small_table(2), &[1]);
    let first = snapshot(&table, 2);
    let mut second = snapshot(&table, 3);
    second["sequence-number"] = 3.into();
    second["parent-snapshot-id"] = 2.into();
    let updates = json!([add(&first), set_ref("main", 2), add(&second), set_ref("main", 3)]);
    assert_eq!(history(&changed(&table, &updates)), [1, 3]);
    let and_back = json!([add(&first), set_ref("main", 2), set_ref("main", 1)]);
    assert_eq!(history(&changed(&table, &and_back)), [1, 1]);
}

// With [1, 2, 3] and 2 gone, [1, 3] would say that 1 was current when it was not.
#[test]
fn history_has_no_gaps() {
    let table = with_snapshots(small_table(2), &[1, 2, 3]);
    let expired = changed(&table, &json!([{"action": "remove-snapshots", "snapshot-ids": [2]}]));
    assert_eq!(history(&expired), [3]);
}

#[test]
fn clocks_may_differ_by_a_minute() {
    let table = with_snapshots(small_table(2), &[1]);
    let at = |ms: i64| {
        let mut snapshot = snapshot(&table, 2);
        snapshot["timestamp-ms"] = ms.into();
        try_commit(Some(&table), &json!([]), &json!([add(&snapshot), set_ref("main", 2)]))
    };
    assert!(at(NOW_MS - 60_000).is_ok() && at(NOW_MS + 60_000).is_ok());
    for ms in [NOW_MS - 60_001, NOW_MS + 60_001] {
        let error = at(ms).unwrap_err().to_string();
        assert!(error.contains("check the writer's clock"), "{error}");
    }
    // The server's own clock may go back; the table's time does not.
    let mut context = context();
    context.now = TimestampMs(5);
    let updates = json!({"updates": [set_ref("audit", 1)]}).to_string();
    let request = lakeport_iceberg_format::TableCommit::parse(updates.as_bytes()).unwrap();
    let committed = commit(Some(&table), &[], &request.updates, &context).unwrap();
    let lakeport_iceberg_format::Committed::Changed(change) = committed else {
        panic!("{committed:?}");
    };
    assert_eq!(change.metadata.last_updated_ms(), NOW_MS);
}

#[test]
fn earlier_metadata_files() {
    let set =
        |name: &str, value: &str| json!([{"action": "set-properties", "updates": {name: value}}]);
    let mut table = small_table(2);
    assert!(table.metadata_log().is_empty());
    for n in 0..130 {
        table = changed(&table, &set("n", &n.to_string()));
    }
    let log = table.metadata_log();
    assert_eq!((log.len(), &*log[0].file, log[0].timestamp_ms), (100, FILE, NOW_MS));

    let mut old = serde_json::to_value(&table).unwrap();
    for (n, entry) in old["metadata-log"].as_array_mut().unwrap().iter_mut().enumerate() {
        entry["metadata-file"] = format!("f{n}").into();
    }
    let table = TableMetadata::parse(old.to_string().as_bytes()).unwrap();
    let shorter = change(&table, &set("write.metadata.previous-versions-max", "3"));
    assert_eq!(shorter.metadata.metadata_log().len(), 3);
    assert!(shorter.expired_metadata_files.is_empty(), "nobody asked for that");
    let table = changed(&table, &set("write.metadata.delete-after-commit.enabled", "true"));
    let shorter = change(&table, &set("write.metadata.previous-versions-max", "0"));
    assert_eq!(shorter.metadata.metadata_log().len(), 1);
    let gone = shorter.expired_metadata_files;
    assert_eq!((gone.len(), &*gone[0]), (99, "f1"));
}

#[test]
fn the_default_deletion_spares_kept_files_and_yields_to_other_properties() {
    let set =
        |name: &str, value: &str| json!([{"action": "set-properties", "updates": {name: value}}]);
    let table = changed(&small_table(2), &set("write.metadata.previous-versions-max", "1"));
    let mut first = change(&table, &set("lakeport.delete-old-metadata", "true"));
    let n_deleted = |json: &str, name: &str, value: &str| {
        let table = TableMetadata::parse(json.replace(FILE, "old").as_bytes()).unwrap();
        change(&table, &set(name, value)).expired_metadata_files.len()
    };
    let standard = "write.metadata.delete-after-commit.enabled";
    assert_eq!(n_deleted(&first.json, "a", "b"), 1);
    assert_eq!(n_deleted(&first.json, "gc.enabled", "false"), 0);
    assert_eq!(n_deleted(&first.json, standard, "false"), 0);
    first.keep_previous_file();
    assert_eq!(n_deleted(&first.json, "a", "b"), 0);
    assert_eq!(n_deleted(&first.json, standard, "true"), 1);
}
