//! Metadata files of all versions, and those that are none.

use crate::support::{compact, data, table, value};
use lakeport_iceberg_format::{ColumnType, Json, TableMetadata, ViewMetadata};
use serde_json::{Value, json};
use uuid::Uuid;

#[test]
fn what_is_complete_comes_back_byte_for_byte() {
    for name in ["v1/empty.json", "v2/orders.json", "v3/strange.json"] {
        let text = data(name);
        let table = TableMetadata::parse(&text).unwrap();
        assert_eq!(table.to_json(), compact(&text), "{name}");
        assert_eq!(serde_json::to_string(&table).unwrap(), table.to_json());
    }
    let text = data("v1/view.json");
    let view = ViewMetadata::parse(&text).unwrap();
    assert_eq!(view.to_json(), compact(&text));
    assert_eq!(serde_json::to_string(&view).unwrap(), view.to_json());
}

#[test]
fn what_version_1_left_out_is_filled_in() {
    let table = table("v1/old.json");
    assert_eq!(table.to_json(), compact(&data("v1/old.as-written-now.json")));
    assert_eq!(table.current_snapshot().unwrap().manifests().len(), 2);
    assert_eq!(table.current_snapshot().unwrap().manifest_list(), None);
    assert_eq!(table.uuid(), None);
    let uuid = Uuid::from_u128(7);
    let named = table.with_uuid(uuid).with_uuid(Uuid::from_u128(8));
    assert_eq!(named.uuid(), Some(uuid));
}

#[test]
fn typed_views() {
    let table = table("v2/orders.json");
    let columns = table.current_schema().columns();
    let nested = columns.iter().find(|c| c.name == "price").unwrap();
    assert_eq!(nested.kind, ColumnType::Simple("decimal(12,2)"));
    let element = &columns[nested.parent.unwrap()];
    assert_eq!((element.name, element.id, element.required), ("element", 4, true));
    assert_eq!(table.current_schema().identifier_field_ids(), [1]);
    assert_eq!(table.default_partition_spec().fields()[0].source_ids, [2]);
    assert!(table.default_sort_order().fields()[1].is_descending);
    assert_eq!(table.current_snapshot().unwrap().operation(), Some("delete"));
    assert_eq!(table.refs()["q1"].snapshot_id, 101);
    assert_eq!(table.metadata_log()[1].timestamp_ms, 1_700_000_100_000);
    assert_eq!(table.statistics()[0].path(), "s3://lake/sales/orders/metadata/101.puffin");
    let summary = table.summary();
    assert_eq!((summary.format_version, summary.last_sequence_number), (2, 34));
    assert_eq!((summary.current_snapshot_id, summary.current_schema_id), (Some(102), 1));
}

#[test]
fn defaults_keep_every_digit() {
    let table = table("v3/strange.json");
    let columns = table.current_schema().columns();
    let weight = columns.iter().find(|c| c.name == "weight").unwrap();
    let text = |default: Option<&Json>| default.unwrap().to_string();
    assert_eq!(text(weight.initial_default), "0.30000000000000004");
    assert_eq!(text(weight.write_default), "1.50");
    assert_eq!(table.next_row_id(), 375);
    assert_eq!(table.encryption_keys()[0].encrypted_by.as_deref(), Some("kek"));
    assert_eq!(table.default_partition_spec().fields()[0].source_ids, [1, 6]);
}

#[test]
fn only_referenced_snapshots() {
    let whole = table("v2/orders.json");
    let trimmed = whole.with_referenced_snapshots();
    assert_eq!(trimmed, whole, "all three have a branch or tag");
    let mut json = value(&whole);
    json["refs"].as_object_mut().unwrap().remove("q1");
    let trimmed = TableMetadata::parse(json.to_string().as_bytes()).unwrap();
    let trimmed = trimmed.with_referenced_snapshots();
    let ids: Vec<_> = trimmed.snapshots().iter().map(|s| s.id).collect();
    assert_eq!(ids, [102, 103]);
    assert_eq!((trimmed.statistics().len(), trimmed.partition_statistics().len()), (0, 1));
    assert_eq!(trimmed.snapshot_log().len(), 2);
}

/// Who may read a table learns neither what is on its branches nor who wrote it with which secrets.
#[test]
fn readers_outside_learn_what_they_need() {
    let mut json = value(&table("v2/orders.json"));
    json["properties"] = json!({"read.split.target-size": "1000", "owner": "grace", "hook": "password",
        "schema.name-mapping.default": "[]"});
    json["notes"] = json!("of ours");
    json["snapshots"][0]["summary"] = json!({"operation": "append", "total-records": "3",
        "trino_user": "grace", "added-by": "grace", "partitions.day=1": "x"});
    json["snapshots"][0]["writer"] = json!("grace");
    // Rolled back, and forth again.
    let log = json["snapshot-log"].as_array_mut().unwrap();
    for id in [101, 102] {
        log.push(json!({"timestamp-ms": 1_700_000_200_000_i64, "snapshot-id": id}));
    }
    let whole = TableMetadata::parse(json.to_string().as_bytes()).unwrap();
    for (history, snapshots, n_heads) in [(true, vec![101, 102], 4), (false, vec![102], 1)] {
        let trimmed = whole.for_readers(history);
        let text = trimmed.to_json();
        assert_eq!(TableMetadata::parse(text.as_bytes()).unwrap(), trimmed);
        for hidden in ["grace", "password", "of ours", "q1", "audit", "103.avro", "00001-b"] {
            assert!(!text.contains(hidden), "{hidden}: {text}");
        }
        let ids: Vec<_> = trimmed.snapshots().iter().map(|s| s.id).collect();
        assert_eq!(ids, snapshots);
        assert_eq!(trimmed.snapshot_log().len(), n_heads);
        assert_eq!(trimmed.statistics().len(), usize::from(history));
        assert_eq!(trimmed.partition_statistics().len(), 1);
        assert_eq!(trimmed.properties().len(), 2);
        assert_eq!(trimmed.current_schema(), whole.current_schema());
        if let Some(first) = trimmed.snapshot(101) {
            assert_eq!(first.summary("total-records"), Some("3"));
            assert_eq!(first.operation(), Some("append"));
        }
    }
}

/// A commit may bring several snapshots, such as one that deletes and one that adds: `main` never had the
/// first, and who reads the changes between two versions needs it.
#[test]
fn readers_outside_see_parents_that_were_never_current() {
    let mut json = value(&table("v2/orders.json"));
    json["snapshot-log"].as_array_mut().unwrap().remove(0);
    let whole = TableMetadata::parse(json.to_string().as_bytes()).unwrap();
    assert!(whole.for_readers(true).snapshot(101).is_some());
}

/// Changes one part of a valid table and looks for the complaint.
fn check(at: &str, to: Value, complaint: &str) {
    let mut json = value(&table("v3/strange.json"));
    *json.pointer_mut(at).unwrap_or_else(|| panic!("{at}")) = to;
    let error = TableMetadata::parse(json.to_string().as_bytes()).unwrap_err();
    assert!(error.to_string().contains(complaint), "{at}: {error}");
}

#[test]
fn what_has_another_shape_is_refused() {
    for (at, to, complaint) in [
        ("/format-version", json!(4), "4 is not supported: expected 1 to 3"),
        ("/table-uuid", json!("none"), "table-uuid: expected a UUID"),
        ("/table-uuid", json!(null), "table-uuid: missing"),
        ("/location", json!(3), "location: expected a string"),
        ("/next-row-id", json!(null), "next-row-id: missing"),
        ("/snapshots/1/timestamp-ms", json!("x"), "snapshots[1].timestamp-ms: expected"),
        ("/snapshots/1/summary/operation", json!(1), "snapshots[1].summary.operation"),
        ("/snapshots/1/manifest-list", json!(null), "snapshots[1].manifest-list: missing"),
        ("/schemas/0/fields/9/type/key-id", json!([]), "schemas[0].fields[9].type.key-id"),
        ("/schemas/0/type", json!("list"), "a schema must be a struct"),
        ("/schemas", json!({}), "schemas: expected an array"),
        ("/sort-orders/0/fields/0/direction", json!("up"), "expected \"asc\" or \"desc\""),
        ("/properties", json!({"a": 1}), "properties.a: expected a string"),
        ("/metadata-log", json!([1]), "metadata-log[0]: expected an object"),
    ] {
        check(at, to, complaint);
    }
}

#[test]
fn what_contradicts_itself_is_refused() {
    for (at, to, complaint) in [
        ("/last-sequence-number", json!(1), "snapshot 5001 has sequence number 2"),
        ("/current-schema-id", json!(9), "current-schema-id: 9 does not exist"),
        ("/schemas", json!(null), "current-schema-id: 0 does not exist"),
        ("/default-spec-id", json!(9), "default-spec-id: 9 does not exist"),
        ("/default-sort-order-id", json!(9), "default-sort-order-id: 9 does not exist"),
        ("/current-snapshot-id", json!(5000), "is not the snapshot of branch main"),
        ("/refs", json!({"x": {"type": "tag", "snapshot-id": 1}}), "refs.x: 1 does not exist"),
        ("/refs/main/type", json!("tag"), "refs.main: is a tag"),
        ("/snapshots/1/snapshot-id", json!(5000), "snapshots: duplicate id 5000"),
        ("/schemas/0/fields/1/id", json!(1), "schemas[0].fields: column id 1 is a duplicate"),
        ("/schemas/0/fields/0/id", json!(2_147_483_540), "is out of range"),
        ("/partition-specs/0/fields/1/field-id", json!(1000), "duplicate partition field id 1000"),
        ("/encryption-keys/1/key-id", json!("k1"), "duplicate id k1"),
    ] {
        check(at, to, complaint);
    }
}
