//! Registered tables and views: what commits would never have made is refused.

use crate::support::{changed, data, small_table, table, value, with_snapshots};
use lakeport_iceberg_format::{TableMetadata, ViewMetadata};
use serde_json::{Value, json};

/// Changes some parts of a valid table of `version` with two snapshots.
fn parse(version: u8, changes: &[(&str, Value)]) -> Result<TableMetadata, String> {
    let mut json = value(&with_snapshots(small_table(version), &[1, 2]));
    for (at, to) in changes {
        *json.pointer_mut(at).unwrap_or_else(|| panic!("{at}")) = to.clone();
    }
    let text = json.to_string();
    assert!(TableMetadata::parse(text.as_bytes()).is_ok(), "it can be read: {text}");
    TableMetadata::parse_foreign(text.as_bytes()).map_err(|error| error.to_string())
}

#[test]
fn what_was_made_well_comes_in() {
    for version in 1..=3 {
        assert!(parse(version, &[]).is_ok());
    }
    for name in ["v1/empty.json", "v2/orders.json"] {
        let foreign = TableMetadata::parse_foreign(&data(name));
        assert_eq!(foreign, Ok(table(name)), "{name}");
    }
    let view = data("v1/view.json");
    assert_eq!(ViewMetadata::parse_foreign(&view), ViewMetadata::parse(&view));
}

#[test]
fn contradictions() {
    let check = |version: u8, changes: &[(&str, Value)], complaint: &str| {
        let error = parse(version, changes).unwrap_err();
        assert!(error.contains(complaint), "{changes:?}: {error}");
    };
    // The next new column would get the id of an old one.
    check(2, &[("/last-column-id", json!(0))], "last-column-id: 0 is less than 2");
    let spec = json!([{"spec-id": 0, "fields": [
        {"source-id": 2, "field-id": 1000, "name": "d", "transform": "day"}]}]);
    let changes = [("/partition-specs", spec.clone()), ("/last-partition-id", json!(999))];
    check(2, &changes, "last-partition-id: 999 is less than 1000");
    check(3, &[("/next-row-id", json!(5))], "next-row-id: 5 is less than 20");
    check(2, &[("/schemas/0/fields/1/name", json!("id"))], "schemas[0].fields: column \"id\"");
    check(2, &[("/schemas/0/fields/1/type", json!("variant"))], "is not supported until v3");
    let lost = [
        ("/partition-specs", spec),
        ("/last-partition-id", json!(1000)),
        ("/schemas/0/fields/1/id", json!(3)),
        ("/last-column-id", json!(3)),
    ];
    check(2, &lost, "partition-spec: partition field \"d\"");
    check(
        2,
        &[("/snapshot-log/1/timestamp-ms", json!(1))],
        "snapshot-log: its timestamps are out of order",
    );
    check(2, &[("/last-updated-ms", json!(1))], "snapshot-log: its timestamps are out of order");
}

/// In Java one may add a required column to a table with rows. Some engines can read them still, and who can't has to have
/// the table in the catalog to repair it.
#[test]
fn rows_of_another_schema_come_in() {
    let id = json!({"id": 1, "name": "id", "required": true, "type": "long"});
    let new = json!({"id": 3, "name": "new", "required": true, "type": "string"});
    let schemas = json!([
        {"type": "struct", "schema-id": 0, "fields": [id]},
        {"type": "struct", "schema-id": 1, "fields": [id, new]},
    ]);
    let changes =
        [("/schemas", schemas), ("/current-schema-id", json!(1)), ("/last-column-id", json!(3))];
    let table = parse(2, &changes).unwrap();
    let repaired = changed(&table, &json!([{"action": "set-current-schema", "schema-id": 0}]));
    assert_eq!(repaired.current_schema().id(), 0);
}

#[test]
fn a_partition_id_that_counts_nothing() {
    // Some writers say 0 of tables that never had partitions.
    assert!(parse(2, &[("/last-partition-id", json!(0))]).is_ok());
}

#[test]
fn views_without_a_query() {
    let with = |representations: Value| {
        let mut view: Value = serde_json::from_slice(&data("v1/view.json")).unwrap();
        view["versions"][0]["representations"] = representations;
        let text = view.to_string();
        assert!(ViewMetadata::parse(text.as_bytes()).is_ok(), "it can be read: {text}");
        let error = ViewMetadata::parse_foreign(text.as_bytes()).unwrap_err();
        error.to_string()
    };
    assert!(with(json!([])).contains("versions[0].representations: a view needs a query"));
    let unfinished = with(json!([{"type": "sql", "dialect": "spark"}]));
    assert!(unfinished.contains("versions[0].representations[0].sql: missing"), "{unfinished}");
}
