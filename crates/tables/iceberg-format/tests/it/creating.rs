//! New tables, by a request and by a create commit.

use crate::support::{UUID, compact, contains, create, try_commit, value};
use lakeport_iceberg_format::{Committed, CreateTable, Error};
use serde_json::{Value, json};

fn nested() -> Value {
    json!({
        "name": "t",
        "schema": {"type": "struct", "schema-id": 5, "identifier-field-ids": [70], "fields": [
            {"id": 90, "name": "places", "required": false, "type": {
                "type": "map", "key-id": 91, "key": "string", "value-id": 92, "value-required": true,
                "value": {"type": "struct", "fields": [{"id": 93, "name": "x", "required": true, "type": "float"}]}
            }},
            {"id": 80, "name": "names", "required": false, "type": {
                "type": "list", "element-id": 81, "element": "string", "element-required": false
            }},
            {"id": 70, "name": "id", "required": true, "type": "long"},
        ]},
        "partition-spec": {"spec-id": 4, "fields": [
            {"source-id": 70, "field-id": 1234, "name": "id_bucket", "transform": "bucket[8]"},
        ]},
        "write-order": {"order-id": 9, "fields": [
            {"source-id": 70, "transform": "identity", "direction": "desc", "null-order": "nulls-last"},
        ]},
        "properties": {"owner": "anna", "format-version": "3", "uuid": "x"},
    })
}

#[test]
fn columns_are_numbered_again_and_all_else_follows() {
    let table = create(&nested()).unwrap();
    let columns = table.current_schema().columns();
    let numbered: Vec<_> = columns.iter().map(|c| (c.name, c.id)).collect();
    let expected = [
        ("places", 1),
        ("key", 4),
        ("value", 5),
        ("x", 6),
        ("names", 2),
        ("element", 7),
        ("id", 3),
    ];
    assert_eq!(numbered, expected);
    let expected = json!({
        "format-version": 3,
        "table-uuid": UUID.to_string(),
        "location": "s3://lake/t",
        "last-sequence-number": 0,
        "last-column-id": 7,
        "current-schema-id": 0,
        "schemas": [{"schema-id": 0, "identifier-field-ids": [3]}],
        "default-spec-id": 0,
        "partition-specs": [{"spec-id": 0, "fields": [
            {"source-id": 3, "field-id": 1000, "name": "id_bucket", "transform": "bucket[8]"}]}],
        "last-partition-id": 1000,
        "default-sort-order-id": 1,
        "sort-orders": [{"order-id": 1, "fields": [{"source-id": 3}]}],
        "current-snapshot-id": null,
        "next-row-id": 0,
        "refs": {},
    });
    let found = value(&table);
    assert!(contains(&found, &expected), "{found:#}");
    let properties = json!({"owner": "anna", "write.parquet.compression-codec": "zstd"});
    assert_eq!(found["properties"], properties);
}

#[test]
fn plain_tables() {
    let request = json!({"name": "t", "stage-create": true, "location": "s3://lake/x",
        "partition-spec": null, "write-order": null,
        "schema": {"type": "struct", "fields": []}});
    let parsed = CreateTable::parse(request.to_string().as_bytes()).unwrap();
    assert_eq!((parsed.is_staged, parsed.location.as_deref()), (true, Some("s3://lake/x")));
    let expected = json!({
        "format-version": 2, "last-column-id": 0, "last-partition-id": 999,
        "partition-specs": [{"spec-id": 0, "fields": []}], "default-sort-order-id": 0,
        "sort-orders": [{"order-id": 0, "fields": []}], "current-snapshot-id": -1,
    });
    let found = value(&create(&request).unwrap());
    assert!(contains(&found, &expected), "{found:#}");
}

/// Changes one part of a good request and looks for the complaint.
fn check(at: &str, to: Value, complaint: &str) {
    let mut request = nested();
    *request.pointer_mut(at).unwrap_or_else(|| panic!("{at}")) = to;
    let error = create(&request).unwrap_err();
    assert!(error.to_string().contains(complaint), "{at}: {error}");
}

#[test]
fn what_does_not_fit_is_refused() {
    check("/properties/format-version", json!("4"), "properties.format-version");
    check("/properties/format-version", json!("new"), "properties.format-version");
    check("/schema/fields/2/name", json!("names"), "column \"names\": the name is a duplicate");
    check("/schema/fields/2/required", json!(false), "column 3 can be null");
    check("/schema/fields/2/type", json!("double"), "column 3 is of a floating-point type");
    check("/schema/fields/2/id", json!(93), "column id 93 is a duplicate");
    check("/schema/identifier-field-ids/0", json!(81), "column 7 can be null");
    check("/partition-spec/fields/0/source-id", json!(5), "the schema has no column 5");
    check("/partition-spec/fields/0/source-id", json!(80), "column 2 is not of a primitive type");
    check("/partition-spec/fields/0/source-id", json!(81), "column 7 is inside a list or map");
    check("/partition-spec/fields/0/transform", json!("day"), "day can't be applied to long");
    check("/partition-spec/fields/0/transform", json!("bucket[0]"), "expected bucket[NUMBER]");
    check("/partition-spec/fields/0/name", json!("names"), "another column has this name");
    check("/write-order/fields/0/source-id", json!(5), "write-order.fields[0].source-id");
    check("/name", json!(null), "name: missing");
}

/// A type, the first format version that takes it, and what else the column says.
fn check_type(name: &str, since: u8, more: Value) {
    for version in 1..=3 {
        let mut column = json!({"id": 1, "name": "c", "required": false, "type": name});
        let more = more.as_object().unwrap().clone();
        column.as_object_mut().unwrap().extend(more);
        let request = json!({"name": "t", "properties": {"format-version": version.to_string()},
            "schema": {"type": "struct", "fields": [column]}});
        let created = create(&request);
        assert_eq!(created.is_ok(), version >= since, "{request}: {created:?}");
        if let Ok(table) = created {
            let text = table.to_json();
            assert!(text.contains(&format!("\"type\":\"{name}\"")), "{text}");
        }
    }
}

#[test]
fn types_of_each_version() {
    let none = || json!({});
    for name in ["boolean", "timestamptz", "fixed[16]", "decimal(38, 10)", "uuid"] {
        check_type(name, 1, none());
    }
    for name in [
        "variant",
        "unknown",
        "timestamp_ns",
        "geometry",
        "geometry(EPSG:4326)",
        "geography(OGC:CRS84, karney)",
        "a_later_type(7)",
    ] {
        check_type(name, 3, none());
    }
    for name in ["decimal(39,2)", "decimal(9)", "fixed[0]", "fixed"] {
        check_type(name, 4, none());
    }
    check_type("int", 1, json!({"write-default": 7}));
    check_type("int", 3, json!({"initial-default": 7}));
    check_type("int", 4, json!({"write-default": "7"}));
    check_type("int", 4, json!({"write-default": 2_147_483_648_i64}));
    check_type("date", 1, json!({"write-default": "2024-01-01"}));
    check_type("variant", 4, json!({"write-default": 7}));
    check_type("unknown", 4, json!({"required": true}));
}

#[test]
fn encryption_needs_version_3() {
    let request = |version: &str| {
        json!({"name": "t", "schema": {"type": "struct", "fields": []},
            "properties": {"format-version": version, "encryption.key-id": "k"}})
    };
    assert!(create(&request("2")).is_err());
    assert!(create(&request("3")).is_ok());
}

/// What clients send after a staged create: all of the metadata as updates.
fn create_updates() -> Value {
    json!([
        {"action": "assign-uuid", "uuid": "00000000-0000-0000-0000-0000000000b2"},
        {"action": "add-schema", "schema": {"type": "struct", "schema-id": 0, "fields": [
            {"id": 1, "name": "id", "required": true, "type": "long"},
            {"id": 2, "name": "at", "required": true, "type": "timestamp_ns"}]}},
        {"action": "set-current-schema", "schema-id": -1},
        {"action": "upgrade-format-version", "format-version": 3},
        {"action": "add-spec", "spec": {"fields": [{"source-id": 2, "name": "at_day", "transform": "day"}]}},
        {"action": "set-default-spec", "spec-id": -1},
        {"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}},
        {"action": "set-default-sort-order", "sort-order-id": -1},
        {"action": "set-location", "location": "s3://lake/staged/"},
        {"action": "set-properties", "updates": {"a": "b"}},
    ])
}

#[test]
fn a_create_commit_makes_the_table_from_nothing() {
    let assert_create = json!([{"type": "assert-create"}]);
    let made = try_commit(None, &assert_create, &create_updates()).unwrap();
    let Committed::Changed(change) = made else {
        panic!("{made:?}");
    };
    assert!(change.is_schema_changed && !change.is_data_changed);
    let expected = json!({
        "format-version": 3, "table-uuid": "00000000-0000-0000-0000-0000000000b2",
        "location": "s3://lake/staged", "last-column-id": 2, "last-partition-id": 1000,
        "partition-specs": [{"spec-id": 0, "fields": [{"field-id": 1000}]}],
        "sort-orders": [{"order-id": 0}], "properties": {"a": "b"}, "metadata-log": [],
    });
    let found = value(&change.metadata);
    assert!(contains(&found, &expected), "{found:#}");
    let again = try_commit(Some(&change.metadata), &assert_create, &create_updates());
    assert_eq!(again, Err(Error::AlreadyExists));
    assert_eq!(try_commit(None, &json!([]), &json!([])), Err(Error::NotFound));
    let mixed = json!([{"type": "assert-create"}, {"type": "assert-current-schema-id", "current-schema-id": 0}]);
    assert!(matches!(try_commit(None, &mixed, &create_updates()), Err(Error::Invalid { .. })));
}

#[test]
fn a_create_commit_must_say_the_least() {
    for (missing, complaint) in [
        ("add-schema", "set-current-schema: -1"),
        ("set-location", "a new table needs set-location"),
    ] {
        let mut updates = create_updates();
        let list = updates.as_array_mut().unwrap();
        list.retain(|u| u["action"] != missing);
        let made = try_commit(None, &json!([{"type": "assert-create"}]), &updates);
        let error = made.unwrap_err().to_string();
        assert!(error.contains(complaint), "{error}");
    }
    // Partitions and order are optional.
    let mut updates = create_updates();
    let list = updates.as_array_mut().unwrap();
    list.retain(|u| !u["action"].as_str().unwrap().contains("spec"));
    list.retain(|u| !u["action"].as_str().unwrap().contains("order"));
    assert!(try_commit(None, &json!([{"type": "assert-create"}]), &updates).is_ok());
}

#[test]
fn defaults_pass_through_a_request_unharmed() {
    let body = r#"{"name":"t","properties":{"format-version":"3"},"schema":{"type":"struct","fields":[
        {"id":1,"name":"w","required":false,"type":"double","initial-default":0.30000000000000004,"write-default":1.50}]}}"#;
    let new = lakeport_iceberg_format::NewTable {
        uuid: UUID,
        location: "s3://lake/t",
        now: lakeport_types::TimestampMs(1),
    };
    let table = CreateTable::parse(body.as_bytes()).unwrap().metadata(&new).unwrap();
    let column = r#"{"id":1,"name":"w","required":false,"type":"double","initial-default":0.30000000000000004,"write-default":1.50}"#;
    assert_eq!(column, compact(column.as_bytes()));
    assert!(table.to_json().contains(column));
}
