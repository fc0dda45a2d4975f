//! Input that means harm, or was damaged: an error at worst.

use crate::support::{context, data, small_table, table};
use lakeport_iceberg_format::{
    Committed, CreateTable, CreateView, Error, NewTable, TableCommit, TableMetadata, ViewCommit,
    ViewMetadata, commit,
};
use lakeport_types::TimestampMs;
use proptest::prelude::*;
use serde_json::{Value, json};
use std::time::Instant;

const FILES: [&str; 5] =
    ["v1/old.json", "v1/empty.json", "v2/orders.json", "v3/strange.json", "v1/view.json"];

/// Values that fit nowhere, or nearly.
fn odd() -> impl Strategy<Value = Value> {
    prop::sample::select(vec![
        json!(null),
        json!(true),
        json!(-1),
        json!(0),
        json!(i32::MAX),
        json!(i64::MIN),
        json!(i64::MAX),
        json!(u64::MAX),
        json!(1e300),
        json!(0.5),
        json!(""),
        json!("main"),
        json!([]),
        json!({}),
        json!([[]]),
        json!({"type": "list"}),
    ])
}

fn collect_pointers(value: &Value, at: &str, found: &mut Vec<String>) {
    found.push(at.to_owned());
    let fields: Vec<(String, &Value)> = match value {
        Value::Object(object) => {
            object.iter().map(|(n, v)| (n.replace('~', "~0").replace('/', "~1"), v)).collect()
        }
        Value::Array(items) => items.iter().enumerate().map(|(n, v)| (n.to_string(), v)).collect(),
        _ => Vec::new(),
    };
    for (name, value) in fields {
        collect_pointers(value, &format!("{at}/{name}"), found);
    }
}

/// The value with some parts replaced.
fn damaged(mut value: Value, damage: &[(usize, Value)]) -> Value {
    for (at, odd) in damage {
        let mut found = Vec::new();
        collect_pointers(&value, "", &mut found);
        let pointer = &found[at % found.len()];
        if !pointer.is_empty() {
            *value.pointer_mut(pointer).unwrap() = odd.clone();
        }
    }
    value
}

/// Reads it as everything it could be, and works on what could be read.
fn feed(text: &[u8]) {
    let now = TimestampMs(1);
    if let Ok(view) = ViewMetadata::parse(text) {
        assert_eq!(ViewMetadata::parse(view.to_json().as_bytes()).as_ref(), Ok(&view));
    }
    if let Ok(view) = CreateView::parse(text) {
        let _ = view.metadata(context().new_uuid, "s3://lake/v", now);
    }
    let _ = ViewCommit::parse(text);
    let _ = TableCommit::parse_transaction(text);
    let _ = ViewMetadata::parse_foreign(text);
    if let Ok(table) = TableMetadata::parse_foreign(text) {
        assert_eq!(TableMetadata::parse(text), Ok(table));
    }
    if let Ok(request) = CreateTable::parse(text) {
        let new = NewTable { uuid: context().new_uuid, location: "s3://lake/t", now };
        let _ = request.metadata(&new);
    }
    if let Ok(table) = TableMetadata::parse(text) {
        let text = table.to_json();
        assert_eq!(TableMetadata::parse(text.as_bytes()).as_ref(), Ok(&table), "{text}");
        let _ = table.current_schema().columns();
        let _ = (table.default_partition_spec(), table.default_sort_order());
        let body = requests().pop().unwrap().to_string();
        let request = TableCommit::parse(body.as_bytes()).unwrap();
        let _ = commit(Some(&table), &[], &request.updates, &context());
    }
    if let Ok(request) = TableCommit::parse(text) {
        for base in [None, Some(&small_table(2)), Some(&table("v3/strange.json"))] {
            let made = commit(base, &request.requirements, &request.updates, &context());
            if let Ok(Committed::Changed(change)) = made {
                let text = change.metadata.to_json();
                let read = TableMetadata::parse(text.as_bytes());
                assert_eq!(read.as_ref(), Ok(&change.metadata), "{text}");
            }
        }
    }
}

fn requests() -> Vec<Value> {
    let schema = json!({"type": "struct", "fields": [
        {"id": 1, "name": "id", "required": true, "type": "long"},
        {"id": 3, "name": "m", "required": false, "type": {"type": "map", "key-id": 4, "key": "string",
            "value-id": 5, "value": "int", "value-required": false}}]});
    let spec = json!({"fields": [{"source-id": 1, "transform": "bucket[4]", "name": "b"}]});
    let order = json!({"fields": [{"source-id": 1, "transform": "identity", "direction": "asc", "null-order": "nulls-first"}]});
    let version = json!({"version-id": 1, "schema-id": -1, "timestamp-ms": 1, "summary": {},
        "default-namespace": ["a"], "representations": [{"type": "sql", "sql": "x", "dialect": "y"}]});
    vec![
        json!({"name": "t", "schema": schema, "partition-spec": spec, "write-order": order, "properties": {"a": "b"}}),
        json!({"name": "v", "schema": schema, "view-version": version, "properties": {"a": "b"}}),
        json!({"table-changes": [{"identifier": {"namespace": ["a"], "name": "b"}, "requirements": [], "updates": []}]}),
        json!({"requirements": [{"type": "assert-create"}], "updates": [
            {"action": "add-schema", "schema": schema}, {"action": "add-spec", "spec": spec},
            {"action": "set-location", "location": "s3://lake/t"}]}),
        json!({"requirements": [], "updates": [
            {"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1},
            {"action": "add-spec", "spec": spec}, {"action": "set-default-spec", "spec-id": -1},
            {"action": "add-sort-order", "sort-order": order},
            {"action": "add-snapshot", "snapshot": {"snapshot-id": 9, "sequence-number": 40, "timestamp-ms": 5,
                "first-row-id": 500, "added-rows": 3, "summary": {"operation": "append"}, "manifest-list": "s3://x"}},
            {"action": "set-snapshot-ref", "ref-name": "b", "type": "branch", "snapshot-id": 9},
            {"action": "remove-snapshots", "snapshot-ids": [9, 101]}]}),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]
    #[test]
    fn damaged_files(file in 0..FILES.len(), damage in prop::collection::vec((any::<usize>(), odd()), 1..4)) {
        let value = serde_json::from_slice(&data(FILES[file])).unwrap();
        feed(damaged(value, &damage).to_string().as_bytes());
    }

    #[test]
    fn damaged_requests(request in 0..5_usize, damage in prop::collection::vec((any::<usize>(), odd()), 0..4)) {
        feed(damaged(requests().swap_remove(request), &damage).to_string().as_bytes());
    }

    #[test]
    fn damaged_bytes(file in 0..FILES.len(), at in any::<usize>(), to in any::<u8>(), cut in any::<bool>()) {
        let mut text = data(FILES[file]);
        let at = at % text.len();
        text[at] = to;
        if cut {
            text.truncate(at);
        }
        feed(&text);
    }
}

#[test]
fn the_undamaged_requests_are_good() {
    let requests = requests();
    let new = NewTable { uuid: context().new_uuid, location: "s3://lake/t", now: TimestampMs(1) };
    let text = |at: usize| requests[at].to_string().into_bytes();
    assert!(CreateTable::parse(&text(0)).unwrap().metadata(&new).is_ok());
    assert!(
        CreateView::parse(&text(1)).unwrap().metadata(new.uuid, "s3://lake/v", new.now).is_ok()
    );
    assert_eq!(TableCommit::parse_transaction(&text(2)).unwrap().len(), 1);
    for (at, base) in [(3, None), (4, Some(&small_table(2)))] {
        let request = TableCommit::parse(&text(at)).unwrap();
        let made = commit(base, &request.requirements, &request.updates, &context());
        assert!(matches!(made, Ok(Committed::Changed(_))), "{made:?}");
    }
}

#[test]
fn transactions_name_each_table_once() {
    let change =
        |name: &str| json!({"identifier": {"namespace": ["a"], "name": name}, "updates": []});
    let parse = |changes: Value| {
        TableCommit::parse_transaction(json!({"table-changes": changes}).to_string().as_bytes())
    };
    assert_eq!(parse(json!([change("t"), change("T")])).unwrap().len(), 2);
    let error = parse(json!([change("t"), change("t")])).unwrap_err().to_string();
    assert_eq!(error, "table-changes[1].identifier: this table is listed twice");
    let error = parse(json!([{"updates": []}])).unwrap_err().to_string();
    assert!(error.contains("every table change needs an identifier"), "{error}");
    assert!(TableCommit::parse_transaction(b"{}").is_err());
}

// Java sends one update for each snapshot that expires. If each of them walked over all snapshots,
// expiring 20,000 would take minutes.
#[test]
fn many_snapshots_cost_no_more_than_their_number() {
    let mut json = serde_json::to_value(small_table(2)).unwrap();
    let snapshots = (1..=20_000).map(|id| {
        json!({"snapshot-id": id, "sequence-number": id, "timestamp-ms": 1,
        "summary": {"operation": "append"}, "manifest-list": "s3://lake/t/metadata/x.avro"})
    });
    json["snapshots"] = snapshots.collect();
    json["last-sequence-number"] = 20_000.into();
    let table = TableMetadata::parse(json.to_string().as_bytes()).unwrap();
    let removals =
        (1..20_000).map(|id| json!({"action": "remove-snapshots", "snapshot-ids": [id]}));
    let body = json!({"updates": removals.collect::<Value>()}).to_string();
    let begun = Instant::now();
    let request = TableCommit::parse(body.as_bytes()).unwrap();
    let made = commit(Some(&table), &[], &request.updates, &context()).unwrap();
    let Committed::Changed(change) = made else {
        panic!("nothing changed");
    };
    assert_eq!(change.metadata.snapshots().len(), 1);
    assert!(begun.elapsed().as_secs() < 5, "{:?}", begun.elapsed());
}

#[test]
fn too_many_columns() {
    let fields = (1..70_000)
        .map(|id| json!({"id": id, "name": format!("c{id}"), "required": false, "type": "int"}));
    let request =
        json!({"name": "t", "schema": {"type": "struct", "fields": fields.collect::<Value>()}});
    let error = CreateTable::parse(request.to_string().as_bytes()).unwrap_err();
    let expected = Error::TooMany { path: "schema.fields".into(), found: 69_999, max: 65_536 };
    assert_eq!(error, expected);
}
