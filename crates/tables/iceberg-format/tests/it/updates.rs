//! Every update of the protocol: what it changes, and when it is refused.

use crate::support::{
    add, change, changed, contains, set_ref, small_table, snapshot, table, try_commit, value,
    with_snapshots,
};
use lakeport_iceberg_format::{Committed, TableCommit, TableMetadata};
use lakeport_types::{ErrorClass, HasClass};
use serde_json::{Value, json};

/// The table after `updates` has all of `expected`.
fn check(base: &TableMetadata, updates: Value, expected: Value) {
    let found = value(&changed(base, &updates));
    assert!(contains(&found, &expected), "{updates}\ngives {found:#}");
}

fn check_unchanged(base: &TableMetadata, updates: Value) {
    let committed = try_commit(Some(base), &json!([]), &updates);
    assert_eq!(committed, Ok(Committed::Unchanged), "{updates}");
}

fn check_error(base: &TableMetadata, updates: Value, class: ErrorClass, complaint: &str) {
    let error = try_commit(Some(base), &json!([]), &updates).unwrap_err();
    assert!(error.to_string().contains(complaint), "{updates}: {error}");
    assert_eq!(error.class(), class, "{updates}: {error}");
}

fn check_refused(base: &TableMetadata, updates: Value, complaint: &str) {
    check_error(base, updates, ErrorClass::InvalidInput, complaint);
}

fn check_stale(base: &TableMetadata, updates: Value, complaint: &str) {
    check_error(base, updates, ErrorClass::PreconditionFailed, complaint);
}

fn columns(more: &[(i32, &str, &str)]) -> Value {
    let mut fields = vec![
        json!({"id": 1, "name": "id", "required": true, "type": "long"}),
        json!({"id": 2, "name": "day", "required": false, "type": "date"}),
    ];
    let more = more.iter();
    fields.extend(
        more.map(
            |(id, name, kind)| json!({"id": id, "name": name, "required": false, "type": kind}),
        ),
    );
    json!({"type": "struct", "fields": fields})
}

#[test]
fn identity_location_and_version() {
    let table = small_table(1);
    let uuid = table.uuid().unwrap().to_string();
    check_unchanged(&table, json!([{"action": "assign-uuid", "uuid": uuid}]));
    let other = json!([{"action": "assign-uuid", "uuid": "00000000-0000-0000-0000-000000000001"}]);
    check_refused(&table, other, "UUID of a table can't be changed");
    check_unchanged(&table, json!([{"action": "set-location", "location": "s3://lake/t/"}]));
    check(
        &table,
        json!([{"action": "set-location", "location": "s3://lake/u/"}]),
        json!({"location": "s3://lake/u"}),
    );
    let upgrade =
        |version: i32| json!([{"action": "upgrade-format-version", "format-version": version}]);
    check_unchanged(&table, upgrade(1));
    check(&table, upgrade(2), json!({"format-version": 2, "last-sequence-number": 0}));
    assert!(value(&changed(&table, &upgrade(2))).get("schema").is_none());
    check(
        &table,
        upgrade(3),
        json!({"format-version": 3, "next-row-id": 0, "current-snapshot-id": null}),
    );
    check_refused(&table, upgrade(4), "4 is not supported: expected 1 to 3");
    check_refused(&small_table(3), upgrade(2), "version 3 can't be downgraded to 2");
}

#[test]
fn schemas() {
    let table = small_table(2);
    let add =
        |schema: Value| json!({"action": "add-schema", "schema": schema, "last-column-id": 99});
    let set = |id: i32| json!({"action": "set-current-schema", "schema-id": id});
    let remove = |ids: Value| json!({"action": "remove-schemas", "schema-ids": ids});
    let wider = columns(&[(3, "note", "string")]);
    let wide = changed(&table, &json!([add(wider.clone()), set(-1)]));
    let expected = json!({"last-column-id": 3, "current-schema-id": 1, "schemas": [{"schema-id": 0}, {"schema-id": 1}]});
    assert!(contains(&value(&wide), &expected));
    // An equal schema has the id that it has; -1 finds it all the same.
    check(
        &wide,
        json!([add(columns(&[])), set(-1)]),
        json!({"current-schema-id": 0, "last-column-id": 3}),
    );
    check_unchanged(&wide, json!([add(wider.clone()), set(-1)]));
    check(&wide, json!([remove(json!([0, 7]))]), json!({"schemas": [{"schema-id": 1}]}));
    // An id that is given up in a commit is not given away in it.
    let recycle = json!([set(0), remove(json!([1])), add(columns(&[(4, "x", "int")])), set(-1)]);
    check(&wide, recycle, json!({"current-schema-id": 2}));
    check_refused(&table, json!([set(-1)]), "none was");
    check_refused(&table, json!([set(5)]), "5 does not exist");
    check_refused(&wide, json!([remove(json!([1]))]), "current schema");
    check_refused(&table, json!([add(columns(&[(3, "day", "int")]))]), "the name is a duplicate");
    check_refused(
        &table,
        json!([add(columns(&[(3, "v", "variant")]))]),
        "is not supported until v3",
    );
    let used = with_snapshots(table, &[1]);
    let drop_used = json!([add(wider), set(-1), remove(json!([0]))]);
    check_refused(&used, drop_used, "schema 0 is used by a snapshot");
}

#[test]
fn columns_added_to_rows_need_a_default() {
    let required = |default: Value| {
        let mut schema = columns(&[(3, "w", "double")]);
        schema["fields"][2]["required"] = true.into();
        schema["fields"][2]["initial-default"] = default;
        json!([{"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1}])
    };
    changed(&small_table(3), &required(json!(null)));
    let used = with_snapshots(small_table(3), &[1]);
    check_refused(&used, required(json!(null)), "column \"w\": a required column");
    let with_default = changed(&used, &required(json!(1.5)));
    check_unchanged(&with_default, required(json!(1.5)));
    check_refused(&with_default, required(json!(2.5)), "initial default can't change");
    check_refused(&with_default, required(json!(null)), "initial default can't change");
}

#[test]
fn partition_specs() {
    let table = small_table(2);
    let field = |source: i32, transform: &str, name: &str| json!({"source-id": source, "transform": transform, "name": name});
    let add =
        |fields: Value| json!({"action": "add-spec", "spec": {"spec-id": 77, "fields": fields}});
    let set = |id: i32| json!({"action": "set-default-spec", "spec-id": id});
    let by_month = json!([add(json!([field(2, "month", "m")])), set(-1)]);
    let months = changed(&table, &by_month);
    let expected = json!({"default-spec-id": 1, "last-partition-id": 1000,
        "partition-specs": [{"spec-id": 0}, {"spec-id": 1, "fields": [{"field-id": 1000}]}]});
    assert!(contains(&value(&months), &expected));
    check_unchanged(&months, by_month);
    check(&months, json!([add(json!([])), set(-1)]), json!({"default-spec-id": 0}));
    // An equal field keeps its id in another spec; a new one gets the next.
    let both = json!([add(json!([field(1, "bucket[4]", "b"), field(2, "month", "mm")])), set(-1)]);
    let expected = json!({"last-partition-id": 1001, "partition-specs": [
        {}, {}, {"fields": [{"field-id": 1001}, {"field-id": 1000}]}]});
    check(&months, both, expected);
    let mut taken = field(1, "bucket[4]", "b");
    taken["field-id"] = 1000.into();
    check_refused(&months, json!([add(json!([taken]))]), "1000 is already used");
    check_refused(&table, json!([add(json!([field(9, "day", "d")]))]), "no column 9");
    check_refused(
        &table,
        json!([add(json!([field(2, "day", "id")]))]),
        "another column has this name",
    );
    check_refused(
        &table,
        json!([add(json!([field(2, "day", "d"), field(2, "year", "d")]))]),
        "duplicate",
    );
    check_refused(&table, json!([set(5)]), "5 does not exist");
    let remove = |ids: Value| json!([{"action": "remove-partition-specs", "spec-ids": ids}]);
    check(&months, remove(json!([0])), json!({"partition-specs": [{"spec-id": 1}]}));
    check_refused(&months, remove(json!([1])), "default spec");
    // Old specs bind the names and types of columns too: Java could not load the table.
    let unpartitioned = changed(&months, &json!([set(0)]));
    let evolve = |schema: Value| json!([{"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1}]);
    check_refused(
        &unpartitioned,
        evolve(columns(&[(3, "m", "int")])),
        "another column has this name",
    );
    let mut retyped = columns(&[]);
    retyped["fields"][1]["type"] = "uuid".into();
    check_refused(&unpartitioned, evolve(retyped), "month can't be applied to uuid");
    // The column of a partition field can only go with it.
    let without_day = json!({"type": "struct", "fields": [columns(&[])["fields"][0]]});
    let drop = json!([{"action": "add-schema", "schema": without_day}, {"action": "set-current-schema", "schema-id": -1}]);
    check_refused(&months, drop.clone(), "no column 2");
    let mut with_spec = json!([set(0)]);
    with_spec.as_array_mut().unwrap().extend(drop.as_array().unwrap().clone());
    check(&months, with_spec, json!({"current-schema-id": 1, "default-spec-id": 0}));
}

#[test]
fn specs_of_version_1_count_from_1000() {
    let table = small_table(1);
    let spec = |id: i32| {
        json!([{"action": "add-spec", "spec": {"fields": [
            {"source-id": 2, "transform": "day", "name": "d", "field-id": id}]}},
            {"action": "set-default-spec", "spec-id": -1}])
    };
    check(&table, spec(1000), json!({"partition-spec": [{"field-id": 1000}]}));
    check_refused(&table, spec(1001), "count from 1000");
}

#[test]
fn sort_orders() {
    let table = small_table(2);
    let add = |transform: &str| {
        json!({"action": "add-sort-order", "sort-order": {"order-id": 1, "fields": [
        {"source-id": 2, "transform": transform, "direction": "asc", "null-order": "nulls-first"}]}})
    };
    let set = |id: i32| json!({"action": "set-default-sort-order", "sort-order-id": id});
    let sorted = changed(&table, &json!([add("identity"), set(-1)]));
    let expected =
        json!({"default-sort-order-id": 1, "sort-orders": [{"order-id": 0}, {"order-id": 1}]});
    assert!(contains(&value(&sorted), &expected));
    check(&sorted, json!([add("year"), set(-1)]), json!({"default-sort-order-id": 2}));
    let unsorted =
        json!([{"action": "add-sort-order", "sort-order": {"order-id": 0, "fields": []}}, set(-1)]);
    check(&sorted, unsorted, json!({"default-sort-order-id": 0}));
    check_unchanged(&sorted, json!([add("identity"), set(-1)]));
    check_refused(&table, json!([set(1)]), "1 does not exist");
    check_refused(&table, json!([add("hour")]), "hour can't be applied to date");
}

#[test]
fn snapshots_in_order() {
    let table = with_snapshots(small_table(2), &[1, 2]);
    let next = snapshot(&table, 3);
    let with = |name: &str, to: Value| {
        let mut snapshot = next.clone();
        snapshot[name] = to;
        json!([add(&snapshot)])
    };
    check(
        &table,
        json!([add(&next)]),
        json!({"last-sequence-number": 3, "current-snapshot-id": 2}),
    );
    check_stale(
        &table,
        with("sequence-number", json!(2)),
        "2 is not greater than the last sequence number, 2",
    );
    check_stale(&table, with("parent-snapshot-id", json!(9)), "its parent, snapshot 9");
    // A table that is replaced as a whole; the numbers go on from the highest.
    let mut alone = snapshot(&table, 3);
    alone["sequence-number"] = 1.into();
    alone.as_object_mut().unwrap().remove("parent-snapshot-id");
    check(&table, json!([add(&alone)]), json!({"last-sequence-number": 2}));
    alone["parent-snapshot-id"] = json!(-1);
    check(&table, json!([add(&alone)]), json!({"last-sequence-number": 2}));
    check_refused(&table, with("snapshot-id", json!(1)), "snapshot 1 already exists");
    check_refused(&table, with("snapshot-id", json!(-1)), "must not be negative");
    check_refused(&table, with("sequence-number", json!(null)), "needs a sequence-number");
    check_refused(&table, with("manifest-list", json!(null)), "manifest-list: missing");
    check_refused(&table, with("summary", json!({})), "summary with an operation");
    check_refused(&table, with("timestamp-ms", json!(i64::MAX)), "more than a minute ahead");
    let old = with_snapshots(small_table(1), &[1]);
    assert!(value(&old)["snapshots"][0].get("sequence-number").is_none());
}

#[test]
fn row_ids_of_version_3() {
    let table = with_snapshots(small_table(3), &[1, 2]);
    assert_eq!(table.next_row_id(), 20);
    let next = snapshot(&table, 3);
    let with = |first: Value, added: Value| {
        let mut snapshot = next.clone();
        snapshot["first-row-id"] = first;
        snapshot["added-rows"] = added;
        json!([add(&snapshot), set_ref("audit", 3)])
    };
    check(&table, with(json!(20), json!(0)), json!({"next-row-id": 20}));
    check(&table, with(json!(25), json!(5)), json!({"next-row-id": 30}));
    check_stale(
        &table,
        with(json!(19), json!(5)),
        "first-row-id 19 is already assigned: next-row-id is 20",
    );
    check_refused(&table, with(json!(null), json!(5)), "needs first-row-id");
    check_refused(&table, with(json!(20), json!(-5)), "needs first-row-id");
    check_refused(&table, with(json!(20), json!(i64::MAX)), "row ids would overflow");
    // Neither rollback nor expiry gives row ids back, and an upgrade leaves old snapshots alone.
    let back = changed(
        &table,
        &json!([set_ref("main", 1), {"action": "remove-snapshots", "snapshot-ids": [2]}]),
    );
    assert_eq!(back.next_row_id(), 20);
    let old = with_snapshots(small_table(2), &[1]);
    let upgraded =
        changed(&old, &json!([{"action": "upgrade-format-version", "format-version": 3}]));
    assert_eq!((upgraded.next_row_id(), upgraded.snapshots()), (0, old.snapshots()));
}

#[test]
fn branches_and_tags() {
    let table = with_snapshots(small_table(2), &[1, 2]);
    let tag = json!({"action": "set-snapshot-ref", "ref-name": "v1", "type": "tag", "snapshot-id": 1, "max-ref-age-ms": 5});
    let tagged = changed(&table, &json!([tag]));
    let expected = json!({"refs": {"v1": {"type": "tag", "snapshot-id": 1, "max-ref-age-ms": 5}}});
    assert!(contains(&value(&tagged), &expected));
    assert_eq!(tagged.refs()["v1"].json().iter().len(), 3);
    check_unchanged(&tagged, json!([tag]));
    let with = |name: &str, to: Value| {
        let mut tag = tag.clone();
        tag[name] = to;
        json!([tag])
    };
    check_refused(&table, with("snapshot-id", json!(9)), "snapshot 9 does not exist");
    check_refused(&table, with("ref-name", json!("main")), "main must be a branch");
    check_refused(&table, with("type", json!("twig")), "expected \"branch\" or \"tag\"");
    check_refused(&table, with("min-snapshots-to-keep", json!(1)), "not allowed for a tag");
    check_refused(&table, with("max-ref-age-ms", json!(0)), "greater than 0");
    let remove = |name: &str| json!([{"action": "remove-snapshot-ref", "ref-name": name}]);
    check(&tagged, remove("v1"), json!({"refs": {"main": {}}}));
    check_unchanged(&table, remove("v1"));
    check(&table, remove("main"), json!({"refs": {}, "current-snapshot-id": -1}));
}

#[test]
fn expired_snapshots_take_along_what_hangs_on_them() {
    let table = table("v2/orders.json");
    let remove = |ids: Value| json!({"action": "remove-snapshots", "snapshot-ids": ids});
    let expected = json!({
        "snapshots": [{"snapshot-id": 102}, {"snapshot-id": 103}], "statistics": [],
        "snapshot-log": [{"snapshot-id": 102}], "last-sequence-number": 34,
    });
    check(&table, json!([remove(json!([101, 7]))]), expected.clone());
    assert!(!changed(&table, &json!([remove(json!([101]))])).refs().contains_key("q1"));
    check_unchanged(&table, json!([remove(json!([7]))]));
    // The order that Java uses: the reference goes after its snapshot.
    check(
        &table,
        json!([remove(json!([101])), {"action": "remove-snapshot-ref", "ref-name": "q1"}]),
        expected,
    );
    check_stale(&table, json!([remove(json!([102]))]), "the current snapshot of main");
    let back = json!([remove(json!([102])), set_ref("main", 101)]);
    check(
        &table,
        back,
        json!({"current-snapshot-id": 101, "snapshot-log": [{"snapshot-id": 101}]}),
    );
}

#[test]
fn properties() {
    let table = small_table(2);
    let set = |name: &str, updates: Value| json!([{"action": "set-properties", name: updates}]);
    let remove = |name: &str| json!([{"action": "remove-properties", name: ["a", "none"]}]);
    let with_a = changed(&table, &set("updates", json!({"a": "1", "format-version": "3"})));
    assert_eq!(with_a.properties()["a"], "1");
    assert_eq!((with_a.format_version(), with_a.properties().len()), (2, 2));
    assert_eq!(
        changed(&table, &set("updated", json!({"a": "1"}))).properties(),
        with_a.properties()
    );
    check_unchanged(&with_a, set("updates", json!({"a": "1"})));
    assert_eq!(changed(&with_a, &remove("removals")).properties(), table.properties());
    assert_eq!(changed(&with_a, &remove("removed")).properties(), table.properties());
    check_refused(
        &table,
        set("updates", json!({"a": 1})),
        "updates[0].updates.a: expected a string",
    );
    check_refused(
        &table,
        set("updates", json!({"encryption.key-id": "k"})),
        "when the table is created",
    );
}

#[test]
fn statistics() {
    let table = with_snapshots(small_table(2), &[1]);
    for (name, update) in
        [("statistics", "statistics"), ("partition-statistics", "partition-statistics")]
    {
        let file = |path: &str, id: i64| {
            let file = json!({"snapshot-id": id, "statistics-path": path, "file-size-in-bytes": 4, "x": [1]});
            json!([{"action": format!("set-{update}"), update: file}])
        };
        let with_file = changed(&table, &file("s3://a", 1));
        let expected = json!({name: [{"statistics-path": "s3://a", "x": [1]}]});
        assert!(contains(&value(&with_file), &expected));
        check_unchanged(&with_file, file("s3://a", 1));
        check(&with_file, file("s3://b", 1), json!({name: [{"statistics-path": "s3://b"}]}));
        check_refused(&table, file("s3://a", 2), "snapshot 2 does not exist");
        let remove = json!([{"action": format!("remove-{update}"), "snapshot-id": 1}]);
        check(&with_file, remove.clone(), json!({name: []}));
        check_unchanged(&table, remove);
    }
}

#[test]
fn encryption_keys() {
    let table = table("v3/strange.json");
    let add = |id: &str, key: &str| json!([{"action": "add-encryption-key", "encryption-key": {"key-id": id, "encrypted-key-metadata": key}}]);
    let remove = |id: &str| json!([{"action": "remove-encryption-key", "key-id": id}]);
    let with_key = changed(&table, &add("k2", "AA=="));
    assert_eq!(with_key.encryption_keys().len(), 3);
    check_unchanged(&with_key, add("k2", "AA=="));
    check_refused(&with_key, add("k2", "AB=="), "\"k2\" already exists");
    assert_eq!(changed(&with_key, &remove("k2")).encryption_keys(), table.encryption_keys());
    check_unchanged(&table, remove("none"));
    check_refused(&table, remove("k1"), "\"k1\" is used");
    check_refused(&table, remove("kek"), "\"kek\" is used");
    check_refused(&small_table(2), add("k", "AA=="), "needs format version 3");
}

#[test]
fn what_a_server_must_know() {
    let table = with_snapshots(small_table(2), &[1, 2]);
    let told = |updates: Value| {
        let change = change(&table, &updates);
        (change.is_data_changed, change.is_schema_changed)
    };
    assert_eq!(told(json!([set_ref("main", 1)])), (true, false));
    assert_eq!(told(json!([set_ref("audit", 1)])), (false, false));
    let schema = json!({"action": "add-schema", "schema": columns(&[(3, "x", "int")])});
    assert_eq!(told(json!([schema])), (false, false));
    let set = json!({"action": "set-current-schema", "schema-id": -1});
    assert_eq!(told(json!([schema, set])), (false, true));
}

#[test]
fn locations_that_updates_name() {
    let body = json!({"updates": [
        {"action": "set-location", "location": "s3://a"},
        add(&snapshot(&small_table(2), 1)),
        {"action": "set-properties", "updates": {"write.data.path": "s3://b", "owner": "s3://no"}},
    ]});
    let commit = TableCommit::parse(body.to_string().as_bytes()).unwrap();
    let named: Vec<_> = commit.updates.iter().flat_map(|u| u.locations()).collect();
    assert_eq!(named, ["s3://a", "s3://lake/t/metadata/1.avro", "s3://b"]);
}
