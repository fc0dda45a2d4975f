//! The columns of the audit table, and its Parquet files.

use crate::journal::{Head, lines};
use crate::times;
use arrow::array::{
    ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{DataType, Field, Schema, TimeUnit};
use lakeport_admin_api::{AuditPurpose, AuditRecord, ColumnExposure};
use lakeport_iceberg_format::{ColumnType, TableMetadata};
use lakeport_table_write::{PartitionedWriter, WriteError, WriteSpec, WrittenFile};
use parquet::arrow::PARQUET_FIELD_ID_META_KEY;
use serde_json::{Value, json};
use std::collections::HashMap;
use std::sync::Arc;

/// The field ID of `event_time`. A column's ID is its position, from 1.
pub(super) const TIME_ID: i32 = 2;

/// Records that are parsed at once.
const ROWS_AT_ONCE: usize = 4_096;
const UTC: &str = "UTC";

enum Column {
    Time,
    Text(fn(&AuditRecord) -> Option<&str>),
    Json(fn(&AuditRecord) -> Option<String>),
    Long(fn(&AuditRecord) -> Option<u64>),
    Double(fn(&AuditRecord) -> Option<f64>),
}

/// Names avoid the reserved words of SQL.
const COLUMNS: [(&str, Column); 30] = [
    ("id", Column::Text(|r| Some(r.id.as_str()))),
    ("event_time", Column::Time),
    ("node", Column::Long(|r| Some(r.node))),
    ("event", Column::Text(|r| Some(r.event.as_str()))),
    ("api", Column::Text(|r| Some(r.api.as_str()))),
    ("action", Column::Text(|r| r.action.as_deref())),
    ("outcome", Column::Text(|r| Some(r.outcome.as_str()))),
    ("http_status", Column::Long(|r| r.http_status.map(u64::from))),
    ("method", Column::Text(|r| Some(r.method.as_str()))),
    ("path", Column::Text(|r| r.path.as_deref())),
    ("principal", Column::Text(|r| r.principal.as_deref())),
    ("access_key", Column::Text(|r| r.access_key.as_deref())),
    ("recipient", Column::Text(|r| r.recipient.as_deref())),
    ("recipient_id", Column::Text(|r| r.recipient_id.as_deref())),
    ("token_id", Column::Text(|r| r.token_id.as_deref())),
    ("share_name", Column::Text(|r| r.share.as_deref())),
    ("share_id", Column::Text(|r| r.share_id.as_deref())),
    ("schema_name", Column::Text(|r| r.schema.as_deref())),
    ("table_name", Column::Text(|r| r.table.as_deref())),
    ("table_version", Column::Long(|r| r.version)),
    ("query_id", Column::Text(|r| r.query_id.as_deref())),
    ("request_id", Column::Text(|r| Some(r.request_id.as_str()))),
    ("bytes", Column::Long(|r| Some(r.bytes))),
    ("latency_ms", Column::Double(|r| Some(r.latency_ms))),
    ("first_byte_ms", Column::Double(|r| r.first_byte_ms)),
    ("address", Column::Text(|r| r.address.as_deref())),
    ("user_agent", Column::Text(|r| r.user_agent.as_deref())),
    ("resource", Column::Text(|r| r.resource.as_deref())),
    ("reason", Column::Text(|r| r.reason.as_deref())),
    ("detail", Column::Text(|r| r.detail.as_deref())),
];

/// Columns that tables of earlier releases get later, after any of their owner's. So they are found by name.
const LATER_COLUMNS: [(&str, Column); 17] = [
    ("source", Column::Text(|r| r.source.as_deref())),
    ("source_id", Column::Text(|r| r.source_id.as_deref())),
    ("revision", Column::Long(|r| r.revision)),
    ("changes", Column::Json(|r| (!r.changes.is_empty()).then(|| json!(r.changes).to_string()))),
    ("user_name", Column::Text(|r| r.user.as_deref())),
    ("source_location", Column::Text(|r| r.location.as_deref())),
    ("read_through", Column::Text(|r| r.through.as_deref())),
    ("visible_columns", Column::Json(|r| names(&r.columns))),
    ("masked_columns", Column::Json(|r| names(&r.masked_columns))),
    ("withheld_columns", Column::Json(|r| names(&r.withheld_columns))),
    ("other_columns", Column::Text(|r| r.other_columns.as_ref().map(ColumnExposure::as_str))),
    ("purpose", Column::Text(|r| r.purpose.as_ref().map(AuditPurpose::as_str))),
    ("token_description", Column::Text(|r| r.token_description.as_deref())),
    ("files_listed", Column::Long(|r| r.files_listed)),
    ("bytes_listed", Column::Long(|r| r.bytes_listed)),
    ("rows_listed", Column::Long(|r| r.rows_listed)),
    ("files_without_row_count", Column::Long(|r| r.files_without_row_count)),
];

fn names(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| json!(names).to_string())
}

impl Column {
    fn types(&self) -> (&'static str, DataType) {
        match self {
            Self::Time => {
                ("timestamptz", DataType::Timestamp(TimeUnit::Microsecond, Some(UTC.into())))
            }
            Self::Text(_) | Self::Json(_) => ("string", DataType::Utf8),
            Self::Long(_) => ("long", DataType::Int64),
            Self::Double(_) => ("double", DataType::Float64),
        }
    }

    fn array(&self, records: &[AuditRecord]) -> ArrayRef {
        let records = records.iter();
        match self {
            Self::Time => {
                let times = records.map(|record| times::parse(&record.time).map(micros));
                Arc::new(times.collect::<TimestampMicrosecondArray>().with_timezone(UTC))
            }
            Self::Text(get) => Arc::new(records.map(get).collect::<StringArray>()),
            Self::Json(get) => Arc::new(records.map(get).collect::<StringArray>()),
            Self::Long(get) => {
                Arc::new(records.map(|r| i64::try_from(get(r)?).ok()).collect::<Int64Array>())
            }
            Self::Double(get) => Arc::new(records.map(get).collect::<Float64Array>()),
        }
    }
}

/// A time as the table has it.
pub(super) fn micros(ms: u64) -> i64 {
    i64::try_from(ms.saturating_mul(1_000)).unwrap_or(i64::MAX)
}

fn iceberg_field(id: i64, name: &str, column: &Column) -> Value {
    json!({ "id": id, "name": name, "type": column.types().0, "required": false })
}

pub(super) fn schema() -> Value {
    let columns = (1..).zip(COLUMNS.iter().chain(&LATER_COLUMNS));
    json!({ "type": "struct", "fields": columns.map(|(id, (name, column))| iceberg_field(id, name, column)).collect::<Vec<_>>() })
}

/// The commit that adds the later columns to a table with this metadata; `None` unless one was never in it. A column
/// that its owner has dropped stays dropped.
pub(super) fn upgrade(metadata: &Value) -> Option<Value> {
    let schemas = metadata["schemas"].as_array()?;
    let current = &metadata["current-schema-id"];
    let fields = schemas.iter().filter_map(|schema| schema["fields"].as_array());
    let names: Vec<&Value> = fields.flatten().map(|field| &field["name"]).collect();
    let missing = LATER_COLUMNS
        .iter()
        .filter(|(name, _)| !names.iter().any(|known| known.as_str() == Some(*name)));
    let last_id = metadata["last-column-id"].as_i64()?;
    let added: Vec<Value> = (last_id + 1..)
        .zip(missing)
        .map(|(id, (name, column))| iceberg_field(id, name, column))
        .collect();
    if added.is_empty() {
        return None;
    }
    let mut schema = schemas.iter().find(|s| s["schema-id"] == *current)?.clone();
    schema["fields"].as_array_mut()?.extend(added);
    Some(json!({
        "requirements": [
            { "type": "assert-current-schema-id", "current-schema-id": current },
            { "type": "assert-last-assigned-field-id", "last-assigned-field-id": last_id },
        ],
        "updates": [
            { "action": "add-schema", "schema": schema },
            { "action": "set-current-schema", "schema-id": -1 },
        ],
    }))
}

/// The field ID of each later column, if the table has it.
pub(super) type LaterIds = [Option<i32>; LATER_COLUMNS.len()];

pub(super) fn later_ids(table: &TableMetadata) -> LaterIds {
    let columns = table.current_schema().columns();
    LATER_COLUMNS.map(|(name, column)| {
        let kind = ColumnType::Simple(column.types().0);
        let mut own =
            columns.iter().filter(|c| c.parent.is_none() && c.name == name && c.kind == kind);
        let id = own.next()?.id;
        usize::try_from(id).is_ok_and(|id| id > COLUMNS.len()).then_some(id)
    })
}

/// How the table wants its files. They have the original columns, whatever was renamed or added since.
pub(super) fn write_spec(table: &TableMetadata) -> Result<WriteSpec, WriteError> {
    let later = later_ids(table);
    let mut spec = WriteSpec::iceberg_with_names(table, &|column| {
        if later.contains(&Some(column.id)) {
            return Some(column.name.to_owned());
        }
        let (name, _) = COLUMNS.get(usize::try_from(column.id - 1).ok()?)?;
        Some((*name).to_owned())
    })?;
    // Retention finds old files by them.
    spec.require_bounds(TIME_ID);
    Ok(spec)
}

/// A Parquet file in memory.
type EncodedFile = WrittenFile<Vec<u8>>;

/// The files of these records, in the order of time, and the number of lines that are damaged.
pub(super) fn encode(
    spec: &WriteSpec,
    later: LaterIds,
    content: &[u8],
) -> Result<(Vec<EncodedFile>, u64), WriteError> {
    let timed = lines(content).filter_map(|line| Some((Head::of(line)?.1, line)));
    let mut timed: Vec<(u64, &[u8])> = timed.collect();
    timed.sort_by_key(|(time_ms, _)| *time_ms);
    let field = |(id, (name, column)): (i32, &(&str, Column))| {
        let id = HashMap::from([(PARQUET_FIELD_ID_META_KEY.to_owned(), id.to_string())]);
        Field::new(*name, column.types().1, true).with_metadata(id)
    };
    let later = later.into_iter().zip(&LATER_COLUMNS);
    let later = later.filter_map(|(id, column)| Some((id?, column)));
    let columns: Vec<(i32, &(&str, Column))> = (1..).zip(&COLUMNS).chain(later).collect();
    let fields: Vec<Field> = columns.iter().copied().map(field).collect();
    let schema = Arc::new(Schema::new(fields));
    let mut writer = PartitionedWriter::new(spec, &schema, || Ok(Vec::new()))?;
    let mut n_damaged = lines(content).count();
    for chunk in timed.chunks(ROWS_AT_ONCE) {
        let parse = |(_, line): &(u64, &[u8])| serde_json::from_slice(line).ok();
        let records: Vec<AuditRecord> = chunk.iter().filter_map(parse).collect();
        n_damaged -= records.len();
        let arrays = columns.iter().map(|(_, (_, column))| column.array(&records));
        writer.write(&RecordBatch::try_new(Arc::clone(&schema), arrays.collect())?)?;
    }
    Ok((writer.finish()?, n_damaged as u64))
}
