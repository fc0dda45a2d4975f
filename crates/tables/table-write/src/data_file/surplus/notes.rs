//! Recognises the key-value metadata of a footer that says nothing about values.

use lakeport_table_read::low_level::Calendar;
use parquet::arrow::parquet_to_arrow_schema;
use parquet::file::metadata::{FileMetaData, KeyValue};
use serde_json::Value;

/// These name the writer, or repeat the table's schema.
const HARMLESS: [&str; 6] = [
    "writer.model.name",
    "iceberg.schema",
    "com.databricks.spark.jobGroupId",
    "com.databricks.spark.clusterId",
    "com.databricks.spark.writeTimestamp",
    "com.databricks.spark.writerId",
];
/// Keys of a column's metadata. Others can list its categories, as those of Polars and Spark ML do.
const OF_COLUMNS: [&str; 11] = [
    "PARQUET:field_id",
    "parquet.field.id",
    "parquet.field.nested.ids",
    "ARROW:extension:name",
    "comment",
    "doc",
    "scale",
    "isSigned",
    "isTimestampNTZ",
    "__CHAR_VARCHAR_TYPE_STRING",
    "__COLLATIONS",
];

pub(crate) fn of_calendar(head: &FileMetaData) -> Vec<KeyValue> {
    let notes = head.key_value_metadata().into_iter().flatten();
    notes.filter(|note| Calendar::MARKS.contains(&note.key.as_str())).cloned().collect()
}

pub(super) fn describe_only_columns(head: &FileMetaData) -> bool {
    let mut notes = head.key_value_metadata().into_iter().flatten();
    notes.all(|note| match note.key.as_str() {
        "ARROW:schema" => is_plain_arrow_schema(head, note),
        key => is_harmless(head, key, note.value.as_deref().unwrap_or_default()),
    })
}

/// Whether one entry of the key-value metadata is known to name no value.
pub fn is_harmless(head: &FileMetaData, key: &str, value: &str) -> bool {
    let json = || serde_json::from_str::<Value>(value);
    match key {
        "pandas" => json().is_ok_and(|frame| is_own_frame(&frame, head.num_rows())),
        "org.apache.spark.sql.parquet.row.metadata" => {
            json().is_ok_and(|s| is_plain_spark_type(&s))
        }
        _ => Calendar::MARKS.contains(&key) || HARMLESS.contains(&key),
    }
}

fn is_column_key(key: &str) -> bool {
    OF_COLUMNS.contains(&key) || key.starts_with("delta.")
}

fn is_plain_arrow_schema(head: &FileMetaData, note: &KeyValue) -> bool {
    parquet_to_arrow_schema(head.schema_descr(), Some(&vec![note.clone()])).is_ok_and(|schema| {
        let mut of_columns =
            schema.flattened_fields().into_iter().flat_map(|f| f.metadata().iter());
        of_columns.all(|(key, value)| is_column_key(key) || value.is_empty())
            && schema.metadata().iter().all(|(key, value)| is_harmless(head, key, value))
    })
}

fn is_plain_spark_type(data_type: &Value) -> bool {
    match data_type {
        Value::Array(fields) => fields.iter().all(is_plain_spark_type),
        Value::Object(members) => members.iter().all(|(name, value)| match name.as_str() {
            "metadata" => value.as_object().is_some_and(|all| all.keys().all(|k| is_column_key(k))),
            _ => is_plain_spark_type(value),
        }),
        _ => true,
    }
}

/// pandas describes the frame before it is split: its attributes, its length and the number of its categories.
fn is_own_frame(frame: &Value, n_rows: i64) -> bool {
    let list = |name: &str| frame[name].as_array().into_iter().flatten();
    frame["attributes"].as_object().is_none_or(serde_json::Map::is_empty)
        && list("index_columns").all(|index| index.is_string() || index["stop"] == n_rows)
        && list("columns").all(|column| column["pandas_type"] != "categorical")
}
