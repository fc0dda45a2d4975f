//! One API for all: a table, a commit as a client sends it, and what comes of it.

use lakeport_iceberg_format::{
    Change, CommitContext, Committed, CreateTable, Error, Json, NewTable, TableCommit,
    TableMetadata, commit,
};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use uuid::Uuid;

pub(crate) const UUID: Uuid = Uuid::from_u128(0xa1);
/// Later than anything in the test data.
pub(crate) const NOW_MS: i64 = 1_760_000_000_000;
pub(crate) const FILE: &str = "s3://lake/t/metadata/00002-x.metadata.json";

pub(crate) fn data(name: &str) -> Vec<u8> {
    // Cargo runs tests in the folder of their crate.
    std::fs::read(format!("tests/data/{name}")).unwrap()
}

pub(crate) fn table(name: &str) -> TableMetadata {
    TableMetadata::parse(&data(name)).unwrap()
}

/// Without spaces; numbers and the order of fields stay.
pub(crate) fn compact(text: &[u8]) -> String {
    Json::parse(text).unwrap().to_string()
}

pub(crate) fn value(table: &TableMetadata) -> Value {
    serde_json::from_str(&table.to_json()).unwrap()
}

pub(crate) fn context() -> CommitContext<'static> {
    CommitContext {
        now: TimestampMs(NOW_MS.try_into().unwrap()),
        metadata_location: Some(FILE),
        new_uuid: UUID,
        new_location: None,
    }
}

/// Makes a new table as `POST …/tables` does.
pub(crate) fn create(request: &Value) -> Result<TableMetadata, Error> {
    let new = NewTable { uuid: UUID, location: "s3://lake/t/", now: context().now };
    CreateTable::parse(request.to_string().as_bytes())?.metadata(&new)
}

/// A table of `version` with columns `id` and `day`.
pub(crate) fn small_table(version: u8) -> TableMetadata {
    let request = json!({
        "name": "t",
        "schema": {"type": "struct", "fields": [
            {"id": 1, "name": "id", "required": true, "type": "long"},
            {"id": 2, "name": "day", "required": false, "type": "date"},
        ]},
        "properties": {"format-version": version.to_string()},
    });
    create(&request).unwrap()
}

pub(crate) fn try_commit(
    base: Option<&TableMetadata>,
    requirements: &Value,
    updates: &Value,
) -> Result<Committed, Error> {
    let body = json!({"requirements": requirements, "updates": updates}).to_string();
    let request = TableCommit::parse(body.as_bytes())?;
    let committed = commit(base, &request.requirements, &request.updates, &context())?;
    if let Committed::Changed(change) = &committed {
        let text = change.json.clone();
        let read = TableMetadata::parse(text.as_bytes()).unwrap();
        assert_eq!(read, change.metadata, "what is written is what is read");
        assert_eq!(read.to_json(), text);
    }
    Ok(committed)
}

pub(crate) fn change(base: &TableMetadata, updates: &Value) -> Change {
    match try_commit(Some(base), &json!([]), updates) {
        Ok(Committed::Changed(change)) => *change,
        other => panic!("{updates}: {other:?}"),
    }
}

pub(crate) fn changed(base: &TableMetadata, updates: &Value) -> TableMetadata {
    change(base, updates).metadata
}

/// A snapshot as a writer makes it who has seen `base`.
pub(crate) fn snapshot(base: &TableMetadata, id: i64) -> Value {
    let mut snapshot = json!({
        "snapshot-id": id,
        "sequence-number": base.last_sequence_number() + 1,
        "timestamp-ms": NOW_MS,
        "schema-id": base.current_schema().id(),
        "summary": {"operation": "append", "added-records": "10"},
        "manifest-list": format!("s3://lake/t/metadata/{id}.avro"),
    });
    if let Some(parent) = base.current_snapshot_id() {
        snapshot["parent-snapshot-id"] = parent.into();
    }
    if base.format_version() == 3 {
        snapshot["first-row-id"] = base.next_row_id().into();
        snapshot["added-rows"] = 10.into();
    }
    snapshot
}

pub(crate) fn add(snapshot: &Value) -> Value {
    json!({"action": "add-snapshot", "snapshot": snapshot})
}

pub(crate) fn set_ref(name: &str, id: i64) -> Value {
    json!({"action": "set-snapshot-ref", "ref-name": name, "type": "branch", "snapshot-id": id})
}

/// The table with snapshots `ids`, each the next of `main`.
pub(crate) fn with_snapshots(mut table: TableMetadata, ids: &[i64]) -> TableMetadata {
    for id in ids {
        let updates = json!([add(&snapshot(&table, *id)), set_ref("main", *id)]);
        table = changed(&table, &updates);
    }
    table
}

/// Whether `found` has everything that `expected` has. Arrays are compared item by item.
pub(crate) fn contains(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            expected.iter().all(|(name, value)| found.get(name).is_some_and(|f| contains(f, value)))
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected).all(|(f, e)| contains(f, e))
        }
        (found, expected) => found == expected,
    }
}
