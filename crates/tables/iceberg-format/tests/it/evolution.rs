//! Schemas that follow one another: no commit leaves a table whose rows nobody can read.

use crate::support::{add, changed, set_ref, small_table, snapshot, try_commit, with_snapshots};
use lakeport_iceberg_format::TableMetadata;
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json};

fn field(id: i32, name: &str, kind: Value) -> Value {
    json!({"id": id, "name": name, "required": false, "type": kind})
}

fn required(id: i32, name: &str, kind: &str) -> Value {
    json!({"id": id, "name": name, "required": true, "type": kind})
}

/// Makes a schema of these columns the current one.
fn evolve(fields: &[Value]) -> Value {
    json!([{"action": "add-schema", "schema": {"type": "struct", "fields": fields}},
        {"action": "set-current-schema", "schema-id": -1}])
}

fn joined(lists: &[Value]) -> Value {
    let updates = lists.iter().flat_map(|list| list.as_array().unwrap());
    updates.cloned().collect()
}

/// A table of `version` with one row of these columns.
fn written(version: u8, fields: &[Value]) -> TableMetadata {
    with_snapshots(changed(&small_table(version), &evolve(fields)), &[1])
}

fn check_refused(base: &TableMetadata, updates: &Value, complaint: &str) {
    let error = try_commit(Some(base), &json!([]), updates).unwrap_err();
    assert!(error.to_string().contains(complaint), "{updates}: {error}");
    assert_eq!(error.class(), ErrorClass::InvalidInput, "{updates}: {error}");
}

#[test]
fn types_go_where_readers_can_follow() {
    let check = |version: u8, from: Value, to: Value, is_good: bool| {
        let table = written(version, &[field(3, "c", from)]);
        let updates = evolve(&[field(3, "c", to)]);
        if is_good {
            changed(&table, &updates);
        } else {
            check_refused(&table, &updates, "column \"c");
        }
    };
    for version in 1..=3 {
        check(version, json!("int"), json!("long"), true);
        check(version, json!("float"), json!("double"), true);
        check(version, json!("decimal(9,2)"), json!("decimal(18, 2)"), true);
        check(version, json!("long"), json!("int"), false);
        check(version, json!("long"), json!("string"), false);
        // PyIceberg's own list has these too.
        check(version, json!("string"), json!("binary"), true);
        check(version, json!("binary"), json!("string"), true);
        check(version, json!("date"), json!("timestamp"), version == 3);
        let whole = json!({"type": "struct", "fields": [field(4, "x", json!("int"))]});
        check(version, json!("string"), whole.clone(), false);
        check(version, whole, json!("int"), false);
        let list = |id: i32, kind: &str| json!({"type": "list", "element-id": id, "element": kind, "element-required": false});
        check(version, list(4, "int"), list(4, "long"), true);
        check(version, list(4, "long"), list(4, "int"), false);
        check(version, list(4, "int"), list(5, "int"), false);
    }
    check(3, json!("unknown"), json!("uuid"), true);
    let table = written(2, &[field(3, "c", json!("long"))]);
    let updates = evolve(&[field(3, "c", json!("int"))]);
    check_refused(
        &table,
        &updates,
        "set-current-schema: column \"c\": its type can't change from long to int: the allowed promotions are int to long",
    );
}

#[test]
fn columns_stay_in_their_struct() {
    let whole = |fields: Value| json!({"type": "struct", "fields": fields});
    let a = field(4, "a", json!("int"));
    let b = field(5, "b", json!("int"));
    let table = written(2, &[field(3, "s", whole(json!([a]))), b.clone()]);
    let moved = evolve(&[field(3, "s", whole(json!([a, b])))]);
    check_refused(&table, &moved, "column \"s.b\": it can't move");
    let new = required(6, "c", "int");
    let added = evolve(&[field(3, "s", whole(json!([a, new]))), b.clone()]);
    check_refused(&table, &added, "column \"s.c\": a required column");
    // A struct that is missing as a whole needs nothing inside.
    changed(&table, &evolve(&[b, field(7, "t", whole(json!([new])))]));
}

/// Clients let their users add such columns on purpose. Without rows that is fine.
#[test]
fn required_columns_without_a_default() {
    let id = required(1, "id", "long");
    let new = required(3, "new", "long");
    let updates = evolve(&[id.clone(), new.clone()]);
    for version in 1..=3 {
        let empty = small_table(version);
        changed(&empty, &updates);
        let table = with_snapshots(empty, &[1]);
        check_refused(&table, &updates, "column \"new\": a required column");
        // All rows are replaced in the same commit, which says so by its counts.
        let mut whole = snapshot(&table, 2);
        whole["schema-id"] = json!(1);
        whole["summary"] =
            json!({"operation": "overwrite", "added-data-files": "2", "total-data-files": "2"});
        let replaced = json!([add(&whole), set_ref("main", 2)]);
        changed(&table, &joined(&[updates.clone(), replaced]));
        // Or they were deleted before.
        whole["schema-id"] = json!(0);
        whole["summary"] = json!({"operation": "delete", "total-data-files": "0"});
        let emptied = changed(&table, &json!([add(&whole), set_ref("main", 2)]));
        changed(&emptied, &updates);
        // A column that was optional may be required later: writers know whether it has nulls.
        changed(&table, &evolve(&[id.clone(), required(2, "day", "date")]));
    }
}

/// `CREATE OR REPLACE TABLE` gives columns the ids of their namesakes, whatever their types are.
#[test]
fn a_replaced_table_has_nothing_to_do_with_the_old_one() {
    let table = written(2, &[field(1, "id", json!("long"))]);
    let schema = evolve(&[required(1, "id", "string"), required(9, "new", "int")]);
    let gone = json!([{"action": "remove-snapshot-ref", "ref-name": "main"}]);
    let replaced = changed(&table, &joined(&[gone.clone(), schema.clone()]));
    changed(&table, &joined(&[schema.clone(), gone.clone()]));
    let rows = json!([add(&snapshot(&replaced, 2)), set_ref("main", 2)]);
    let as_select = changed(&table, &joined(&[gone, schema, rows]));
    // Back to rows that the schema can't read, and back with it.
    let back = json!([set_ref("main", 1)]);
    let with_schema = json!([set_ref("main", 1), {"action": "set-current-schema", "schema-id": 1}]);
    check_refused(&as_select, &back, "set-snapshot-ref: column \"id\"");
    check_refused(&replaced, &back, "make schema 1 current in the same commit");
    changed(&as_select, &with_schema);
}

/// A transaction may write first and change the schema then, and a writer may not know of the schema yet.
#[test]
fn rows_of_the_commit_itself() {
    let table = small_table(2);
    let mut rows = snapshot(&table, 1);
    let append = json!([add(&rows), set_ref("main", 1)]);
    let retyped = evolve(&[required(1, "id", "string")]);
    check_refused(
        &table,
        &joined(&[append.clone(), retyped.clone()]),
        "add-snapshot: column \"id\"",
    );
    let changed_since = changed(&table, &retyped);
    check_refused(&changed_since, &append, "add-snapshot: column \"id\"");
    rows["schema-id"] = json!(1);
    changed(&changed_since, &json!([add(&rows), set_ref("main", 1)]));
    // On another branch than main readers choose the schema themselves.
    changed(&changed_since, &json!([add(&snapshot(&table, 1)), set_ref("audit", 1)]));
}

#[test]
fn the_way_back() {
    let narrow = [field(3, "n", json!("int")), required(4, "r", "int")];
    let table = written(2, &narrow);
    let back = json!([{"action": "set-current-schema", "schema-id": 1}]);
    // A column that was dropped comes back while no row lacks it.
    let dropped = changed(&table, &evolve(&narrow[..1]));
    changed(&dropped, &back);
    let since = with_snapshots(dropped, &[2]);
    check_refused(&since, &back, "column \"r\": a required column");
    // So does a type, and one that was a mistake can be repaired, until there is a value of it.
    let mistaken =
        [field(3, "n", json!("long")), narrow[1].clone(), field(5, "new", json!("string"))];
    let mistaken = changed(&table, &evolve(&mistaken));
    changed(&mistaken, &back);
    let repaired = [&narrow[..], &[field(5, "new", json!("int"))]].concat();
    changed(&mistaken, &evolve(&repaired));
    let since = with_snapshots(mistaken, &[2]);
    check_refused(&since, &back, "its type can't change from long to int");
}

/// A table may get schemas while it is being replaced, which takes an hour if it is large. The client has given its own
/// schema the id of one of these, and calls the schema of the new rows so.
#[test]
fn ids_that_others_took_meanwhile() {
    let table = written(2, &[field(3, "n", json!("int"))]);
    let renamed = changed(&table, &evolve(&[field(3, "m", json!("int"))]));
    let mut rows = snapshot(&table, 2);
    rows["schema-id"] = json!(2);
    rows.as_object_mut().unwrap().remove("parent-snapshot-id");
    let fields = [field(3, "n", json!("string"))];
    let replace = json!([
        {"action": "remove-snapshot-ref", "ref-name": "main"},
        {"action": "add-schema", "schema": {"type": "struct", "schema-id": 2, "fields": fields}},
        {"action": "set-current-schema", "schema-id": -1},
        add(&rows),
        set_ref("main", 2),
    ]);
    let replaced = changed(&renamed, &replace);
    assert_eq!(replaced.current_schema().id(), 3);
    assert_eq!(replaced.current_snapshot().unwrap().schema_id, Some(3));
}

/// Tables were damaged before this was checked, and come from elsewhere.
#[test]
fn a_damaged_table_can_be_used_and_mended() {
    let table = written(2, &[field(3, "n", json!("long"))]);
    let mut json = crate::support::value(&table);
    json["schemas"][0]["fields"] = json!([field(3, "n", json!("string"))]);
    json["current-schema-id"] = json!(0);
    let damaged = TableMetadata::parse(json.to_string().as_bytes()).unwrap();
    let more = evolve(&[field(3, "n", json!("string")), field(4, "more", json!("int"))]);
    changed(&damaged, &more);
    with_snapshots(damaged.clone(), &[2]);
    let repair = json!([{"action": "set-current-schema", "schema-id": 1}]);
    let repaired = changed(&damaged, &repair);
    check_refused(
        &repaired,
        &evolve(&[field(3, "n", json!("string"))]),
        "its type can't change from long",
    );
}

#[test]
fn partitions_of_dates() {
    let table = written(3, &[field(3, "at", json!("date"))]);
    let partition = |transform: &str| json!([{"action": "add-spec", "spec": {"fields": [{"source-id": 3, "transform": transform, "name": "p"}]}}]);
    let times = evolve(&[field(3, "at", json!("timestamp"))]);
    changed(&changed(&table, &partition("month")), &times);
    // Files that are older than the field have no value of it.
    changed(&table, &joined(&[times.clone(), partition("hour")]));
    let later = changed(&changed(&table, &times), &partition("identity"));
    let more = [field(3, "at", json!("timestamp")), field(4, "more", json!("int"))];
    changed(&later, &evolve(&more));
    let by_value = changed(&table, &partition("identity"));
    check_refused(&by_value, &times, "partition field \"p\" applies");
}
