//! Requirements, held against the table as it is now.

use crate::support::{table, try_commit};
use lakeport_iceberg_format::{Committed, Error, TableMetadata};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json};

/// `complaint` is empty where the requirement holds.
fn check(table: &TableMetadata, requirement: Value, complaint: &str) {
    match try_commit(Some(table), &json!([requirement]), &json!([])) {
        Ok(committed) => {
            assert_eq!(committed, Committed::Unchanged);
            assert_eq!(complaint, "", "{requirement}");
        }
        Err(error) => {
            assert_eq!(error.class(), ErrorClass::PreconditionFailed);
            let text = error.to_string();
            let expected = format!("Requirement failed: {complaint}");
            assert_eq!(text, expected, "{requirement}");
        }
    }
}

#[test]
fn each_holds_or_tells_what_it_found() {
    let table = table("v2/orders.json");
    let number = |kind: &str, name: &str, id: i64| json!({"type": kind, name: id});
    let cases = [
        ("assert-current-schema-id", "current-schema-id", 1, "current schema"),
        ("assert-default-spec-id", "default-spec-id", 1, "default partition spec"),
        ("assert-default-sort-order-id", "default-sort-order-id", 3, "default sort order"),
        ("assert-last-assigned-field-id", "last-assigned-field-id", 8, "last assigned field id"),
        (
            "assert-last-assigned-partition-id",
            "last-assigned-partition-id",
            1001,
            "last assigned partition id",
        ),
    ];
    for (kind, name, id, what) in cases {
        check(&table, number(kind, name, id), "");
        let complaint = format!("{what} changed: expected id 77 != {id}");
        check(&table, number(kind, name, 77), &complaint);
    }
    let uuid = |uuid: &str| json!({"type": "assert-table-uuid", "uuid": uuid});
    check(&table, uuid("9C12D441-03FE-4693-9A96-A0705DDF69C1"), "");
    let other = "00000000-0000-0000-0000-000000000001";
    let complaint =
        format!("UUID does not match: expected {other} != 9c12d441-03fe-4693-9a96-a0705ddf69c1");
    check(&table, uuid(other), &complaint);
}

#[test]
fn references() {
    let table = table("v2/orders.json");
    let reference = |name: &str, id: Value| json!({"type": "assert-ref-snapshot-id", "ref": name, "snapshot-id": id});
    check(&table, reference("main", json!(102)), "");
    check(&table, reference("none", json!(null)), "");
    check(&table, reference("main", json!(101)), "branch main has changed: expected id 101 != 102");
    check(&table, reference("q1", json!(null)), "tag q1 was created concurrently");
    check(&table, reference("none", json!(5)), "branch or tag none is missing, expected 5");
}

#[test]
fn what_is_not_known_is_named() {
    let table = table("v2/orders.json");
    let unknown = try_commit(Some(&table), &json!([{"type": "assert-weather"}]), &json!([]));
    let kind = "assert-weather".to_owned();
    assert_eq!(unknown, Err(Error::UnknownRequirement { kind }));
    let unknown = try_commit(Some(&table), &json!([]), &json!([{"action": "add-view-version"}]));
    let action = "add-view-version".to_owned();
    assert_eq!(unknown, Err(Error::UnknownAction { action }));
}
