//! Random histories of tables: whatever clients do in turn, the table stays valid and keeps what it was
//! given.

use crate::support::{add, set_ref, small_table, snapshot, try_commit, value};
use lakeport_iceberg_format::{Committed, TableMetadata};
use proptest::prelude::*;
use serde_json::{Value, json};
use std::collections::{HashMap, HashSet};

#[derive(Clone, Debug)]
enum Step {
    /// To branch 0, which is main, or another.
    Append(usize),
    AddColumn(&'static str),
    DropLastColumn,
    PartitionBy(&'static str),
    SortBy(&'static str),
    RollBack(usize),
    Tag(usize),
    DropRef(usize),
    Expire(usize),
    DropOldVersions,
    SetProperty(u8),
    Upgrade(u8),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..3_usize).prop_map(Step::Append),
        1 => prop::sample::select(vec!["int", "string", "decimal(9,2)"]).prop_map(Step::AddColumn),
        1 => Just(Step::DropLastColumn),
        1 => prop::sample::select(vec!["day", "month", "void"]).prop_map(Step::PartitionBy),
        1 => prop::sample::select(vec!["identity", "year"]).prop_map(Step::SortBy),
        1 => any::<usize>().prop_map(Step::RollBack),
        1 => any::<usize>().prop_map(Step::Tag),
        1 => (0..3_usize).prop_map(Step::DropRef),
        2 => any::<usize>().prop_map(Step::Expire),
        1 => Just(Step::DropOldVersions),
        1 => any::<u8>().prop_map(Step::SetProperty),
        1 => (1..4_u8).prop_map(Step::Upgrade),
    ]
}

const BRANCHES: [&str; 3] = ["main", "audit", "test"];

/// What a client sends who has just looked at the table.
fn updates(table: &TableMetadata, step: &Step, number: i64) -> Value {
    let any_snapshot = |at: usize| {
        let snapshots = table.snapshots();
        snapshots.get(at % snapshots.len().max(1)).map(|s| s.id)
    };
    match step {
        Step::Append(branch) => {
            let mut new = snapshot(table, number);
            if let Some(head) = table.refs().get(BRANCHES[*branch]) {
                new["parent-snapshot-id"] = head.snapshot_id.into();
            }
            new["tool"] = json!({"number": number});
            json!([add(&new), set_ref(BRANCHES[*branch], number)])
        }
        Step::AddColumn(kind) => {
            let mut schema = value(table)["schemas"].as_array().unwrap().last().unwrap().clone();
            let id = table.last_column_id() + 1;
            schema["fields"].as_array_mut().unwrap().push(
                json!({"id": id, "name": format!("c{id}"), "required": false, "type": kind, "unit": number}),
            );
            json!([{"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1}])
        }
        Step::DropLastColumn => {
            let id = table.current_schema().id();
            let schemas = value(table);
            let schemas = schemas["schemas"].as_array().unwrap();
            let mut schema = schemas.iter().find(|s| s["schema-id"] == id).unwrap().clone();
            schema["fields"].as_array_mut().unwrap().pop();
            json!([{"action": "add-schema", "schema": schema}, {"action": "set-current-schema", "schema-id": -1}])
        }
        Step::PartitionBy(transform) => {
            let field =
                json!({"source-id": 2, "transform": transform, "name": format!("p_{transform}")});
            json!([{"action": "add-spec", "spec": {"fields": [field]}}, {"action": "set-default-spec", "spec-id": -1}])
        }
        Step::SortBy(transform) => json!([
            {"action": "add-sort-order", "sort-order": {"fields": [{"source-id": 2, "transform": transform,
                "direction": "asc", "null-order": "nulls-last"}]}},
            {"action": "set-default-sort-order", "sort-order-id": -1}]),
        Step::RollBack(at) => match any_snapshot(*at) {
            Some(id) => json!([set_ref("main", id)]),
            None => json!([]),
        },
        Step::Tag(at) => match any_snapshot(*at) {
            Some(id) => {
                json!([{"action": "set-snapshot-ref", "ref-name": format!("t{}", at % 4), "type": "tag", "snapshot-id": id}])
            }
            None => json!([]),
        },
        Step::DropRef(at) => json!([{"action": "remove-snapshot-ref", "ref-name": BRANCHES[*at]}]),
        Step::Expire(at) => {
            json!([{"action": "remove-snapshots", "snapshot-ids": [any_snapshot(*at)]}])
        }
        Step::DropOldVersions => {
            let ids = table.schemas().iter().map(|s| s.id());
            let ids: Vec<_> = ids.filter(|id| *id != table.current_schema().id()).collect();
            json!([{"action": "remove-schemas", "schema-ids": ids}])
        }
        Step::SetProperty(to) => {
            json!([{"action": "set-properties", "updates": {"p": to.to_string()}}])
        }
        Step::Upgrade(version) => {
            json!([{"action": "upgrade-format-version", "format-version": version}])
        }
    }
}

/// What no commit may ever undo.
fn check_goes_on(old: &TableMetadata, new: &TableMetadata) {
    assert_eq!(old.uuid(), new.uuid());
    assert!(old.format_version() <= new.format_version());
    assert!(old.last_sequence_number() <= new.last_sequence_number());
    assert!(old.next_row_id() <= new.next_row_id());
    assert!(old.last_column_id() <= new.last_column_id());
    assert!(old.last_partition_id() <= new.last_partition_id());
    assert!(old.last_updated_ms() <= new.last_updated_ms());
    for schema in new.schemas() {
        if let Some(before) = old.schema(schema.id()) {
            assert_eq!(before, schema, "a schema id keeps its meaning");
        }
    }
    let before: HashMap<i64, _> = old.snapshots().iter().map(|s| (s.id, s)).collect();
    for snapshot in new.snapshots() {
        assert!(before.get(&snapshot.id).is_none_or(|b| *b == snapshot));
    }
}

/// What holds in every table.
fn check_sound(table: &TableMetadata) {
    let ids: HashSet<i64> = table.snapshots().iter().map(|s| s.id).collect();
    assert!(table.refs().values().all(|r| ids.contains(&r.snapshot_id)));
    assert!(table.snapshot_log().iter().all(|e| ids.contains(&e.snapshot_id)));
    if let Some(current) = table.current_snapshot_id() {
        assert_eq!(table.snapshot_log().last().map(|e| e.snapshot_id), Some(current));
    }
    if table.format_version() == 3 {
        let taken = table.snapshots().iter().filter_map(|s| Some(s.first_row_id? + s.added_rows?));
        assert!(taken.max().unwrap_or(0) <= table.next_row_id());
    }
    let columns = table.schemas().iter().flat_map(|s| s.columns()).map(|c| c.id);
    assert!(columns.max().unwrap_or(0) <= table.last_column_id());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]
    #[test]
    fn tables_stay_sound(version in 1..4_u8, steps in prop::collection::vec(step(), 1..40)) {
        let mut strange = value(&small_table(version));
        strange["of-tomorrow"] = json!({"a": [1, {"b": null}]});
        let mut table = TableMetadata::parse(strange.to_string().as_bytes()).unwrap();
        let mut n_made = 0;
        for (number, step) in (1..).zip(&steps) {
            let updates = updates(&table, step, number);
            match try_commit(Some(&table), &json!([]), &updates) {
                Ok(Committed::Changed(change)) => {
                    check_goes_on(&table, &change.metadata);
                    check_sound(&change.metadata);
                    prop_assert_eq!(
                        change.is_data_changed,
                        table.current_snapshot_id() != change.metadata.current_snapshot_id()
                    );
                    table = change.metadata;
                    n_made += 1;
                }
                Ok(Committed::Unchanged) => {}
                Err(error) => {
                    let is_append = matches!(step, Step::Append(_));
                    prop_assert!(!is_append, "an append on what was just seen: {}", error);
                }
            }
        }
        let end = value(&table);
        prop_assert_eq!(&end["of-tomorrow"], &strange["of-tomorrow"]);
        prop_assert_eq!(table.metadata_log().len(), n_made);
        for snapshot in end["snapshots"].as_array().unwrap() {
            prop_assert_eq!(&snapshot["tool"]["number"], &snapshot["snapshot-id"]);
        }
    }
}
