//! The schema, partition spec and properties that an import gives an Iceberg table.

use super::super::columns::{Column, find};
use super::super::partition_by::{PartitionBy, Term, invalid};
use super::super::{ImportError, Properties};
use super::{Metadata, schema};
use lakeport_iceberg_format::{
    CommitContext, Committed, CreateTable, MAIN, NewTable, TableCommit, TableMetadata, commit,
};
use lakeport_table_read::low_level::NAME_MAPPING;
use lakeport_table_read::low_level::Transform;
use lakeport_table_write::{Conversions, WriteSpec};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};
use uuid::Uuid;

/// The request that creates a table, without its name. The catalog assigns the final ids.
pub(super) fn create_request(columns: &[Column], by: &PartitionBy) -> Result<Value, ImportError> {
    let fields = schema::fields(columns, &mut 0);
    let mut partitions: Vec<Value> = Vec::new();
    for (term, id) in by.0.iter().zip(1000..) {
        let column = &term.source(columns)?.name;
        let source = fields.iter().find(|field| field["name"] == *column);
        let (mut name, transform) = match term.function() {
            (name @ "identity", _) => (column.clone(), name.to_owned()),
            (name, None) => (format!("{column}_{name}"), name.to_owned()),
            (name, Some(n)) => (format!("{column}_{name}_{n}"), format!("{name}[{n}]")),
        };
        // Only an identity field may have the name of a column.
        while term.transform != Transform::Identity && find(columns, &name).is_some() {
            name.push('_');
        }
        partitions.push(json!({
            "source-id": source.map(|field| &field["id"]),
            "field-id": id, "name": name, "transform": transform,
        }));
    }
    Ok(json!({
        "schema": { "type": "struct", "fields": fields },
        "partition-spec": { "spec-id": 0, "fields": partitions },
    }))
}

/// How the files of a partitioned table are written before it exists. The request is validated as the catalog will do it.
pub(crate) fn new_spec(columns: &[Column], by: &PartitionBy) -> Result<WriteSpec, ImportError> {
    let refused = |cause: String| {
        let remedy =
            "choose another column or transform, or give the column another type with --type";
        invalid(format!("cannot partition the table by '{by}': {cause}"), remedy)
    };
    let mut request = create_request(columns, by)?;
    request["name"] = "table".into();
    let new = NewTable { uuid: Uuid::nil(), location: "s3://bucket/table", now: TimestampMs(0) };
    let table = CreateTable::parse(request.to_string().as_bytes()).and_then(|r| r.metadata(&new));
    let table = table.map_err(|error| refused(error.to_string()))?;
    let spec = WriteSpec::iceberg(&table).and_then(|spec| spec.is_partitioned().map(|_| spec));
    spec.map_err(|error| refused(error.to_string()))
}

/// The partitioning of new files.
pub(super) fn partitioning(table: &TableMetadata, metadata: &Metadata) -> PartitionBy {
    let fields = table.default_partition_spec().fields().iter();
    let terms = fields.filter_map(|field| {
        let mut columns = metadata.schema()["fields"].as_array()?.iter();
        let id = *field.source_ids.first()?;
        let column = columns.find(|column| column["id"] == id);
        let column = column.and_then(|column| column["name"].as_str());
        Some(Term {
            column: column.unwrap_or(&field.name).to_owned(),
            transform: Transform::parse(&field.transform).filter(|t| *t != Transform::Void)?,
        })
    });
    PartitionBy(terms.collect())
}

/// Sets the properties that follow a column into another type. The name mapping must give its new
/// field id to files that are added later.
fn record_conversions(table: &TableMetadata, schemas: [&Value; 2], properties: &mut Properties) {
    let [before, after] =
        schemas.map(|one| one["fields"].as_array().into_iter().flatten().map(schema::form));
    let pairs = before.zip(after).filter_map(|(old, new)| old.zip(new));
    let mut conversions = Conversions::of(table.properties());
    let mapping = table.properties().get(NAME_MAPPING);
    let mut mapping: Vec<Value> =
        mapping.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    for (old, new) in pairs.filter(|(old, new)| old != new) {
        if let Some(entry) = mapping.iter_mut().find(|entry| entry["field-id"] == json!(old.id)) {
            entry["field-id"] = json!(new.id);
            properties.insert(NAME_MAPPING.to_owned(), json!(mapping).to_string());
        }
        conversions.add(old, new);
        conversions.store(properties);
    }
}

/// The changes of metadata that are committed together with the rows.
pub(super) struct Evolution {
    /// The fields of the schema afterwards.
    pub(super) fields: Value,
    updates: Vec<Value>,
}

impl Evolution {
    /// `columns` are the table's in their given types, followed at each level by the new ones.
    pub(super) fn new(
        table: &TableMetadata,
        current_schema: &Value,
        columns: &[Column],
        properties: &Properties,
    ) -> Self {
        let mut schema = current_schema.clone();
        let mut last_id = table.last_column_id();
        schema::retype(&mut schema, columns, &mut last_id);
        schema::extend(&mut schema, columns, &mut last_id);
        Self::to(table, current_schema, schema, properties)
    }

    /// Makes `schema` the current one. The columns that both have are at the same positions.
    pub(super) fn to(
        table: &TableMetadata,
        current_schema: &Value,
        mut schema: Value,
        properties: &Properties,
    ) -> Self {
        let mut updates = Vec::new();
        let mut properties = properties.clone();
        if schema != *current_schema {
            record_conversions(table, [current_schema, &schema], &mut properties);
            let newest = table.schemas().iter().map(|schema| schema.id()).max();
            schema["schema-id"] = newest.unwrap_or_default().saturating_add(1).into();
            updates.push(json!({ "action": "add-schema", "schema": schema }));
            updates.push(json!({ "action": "set-current-schema", "schema-id": -1 }));
        }
        let mut all = properties.iter();
        if all.any(|(name, value)| table.properties().get(name) != Some(value)) {
            updates.push(json!({ "action": "set-properties", "updates": properties }));
        }
        let fields = schema["fields"].take();
        Self { fields, updates }
    }

    /// The table as the catalog will change it, for writing its new files. It may lack `main`, whose old
    /// rows need not fit the new schema. The error says why the catalog would refuse.
    pub(super) fn apply(&self, table: &TableMetadata) -> Result<TableMetadata, String> {
        if self.updates.is_empty() {
            return Ok(table.clone());
        }
        let mut updates = self.updates.clone();
        if table.current_snapshot_id().is_some() {
            updates.push(json!({ "action": "remove-snapshot-ref", "ref-name": MAIN }));
        }
        let request = json!({ "requirements": [], "updates": updates }).to_string();
        let context = CommitContext {
            now: TimestampMs(table.last_updated_ms().unsigned_abs()),
            metadata_location: None,
            new_uuid: Uuid::nil(),
            new_location: None,
        };
        let done = TableCommit::parse(request.as_bytes())
            .and_then(|request| commit(Some(table), &[], &request.updates, &context));
        match done.map_err(|error| error.to_string())? {
            Committed::Changed(change) => Ok(change.metadata),
            Committed::Unchanged => Ok(table.clone()),
        }
    }

    /// Adds these changes to a commit to `table`.
    pub(super) fn add_to(&self, request: &mut Value, table: &TableMetadata) {
        if self.updates.is_empty() {
            return;
        }
        if let Some(requirements) = request["requirements"].as_array_mut() {
            let schema_id = table.current_schema().id();
            let last_id = table.last_column_id();
            requirements.retain(|one| one["type"] != "assert-current-schema-id");
            requirements.extend([
                json!({ "type": "assert-current-schema-id", "current-schema-id": schema_id }),
                json!({ "type": "assert-last-assigned-field-id", "last-assigned-field-id": last_id }),
            ]);
        }
        if let Some(updates) = request["updates"].as_array_mut() {
            *updates = [self.updates.as_slice(), updates.as_slice()].concat();
        }
    }
}
