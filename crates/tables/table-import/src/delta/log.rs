//! What an import records in the log of a Delta table.

use super::super::columns::{Column, Kind};
use super::super::notes::Notes;
use super::super::partition_by::{PartitionBy, invalid};
use super::super::problem::{Problem, printable, type_option};
use super::super::schema::{in_utc, listed};
use crate::ImportError;
use lakeport_table_read::low_level::Transform;
use lakeport_table_read::{ColumnMapping, TableMetadata, TableProtocol, delta_schema};
use lakeport_table_write::low_level::Operation;
pub(super) use lakeport_table_write::low_level::metadata_action as action;
use lakeport_table_write::{ColumnForm, Conversions, WriteSpec};
use serde_json::{Value, json};

/// Characters that Spark does not put into column names without column mapping. The protocol allows them and delta-rs writes them.
const SPECIAL_IN_NAMES: [char; 9] = [' ', ',', ';', '{', '}', '(', ')', '\t', '='];

/// Checks that a Delta table can have these columns. Names are kept as they are and without column mapping, which recipients
/// that only read Parquet cannot follow.
pub(crate) fn check_columns(columns: &[Column], notes: &Notes) -> Result<(), ImportError> {
    let names = columns.iter().map(|column| column.name.as_str());
    let mut special = names.filter(|name| name.contains(SPECIAL_IN_NAMES)).peekable();
    if special.peek().is_some() {
        notes.info(format!(
            "Column names with spaces or punctuation are kept: {}. Spark needs column mapping to alter such a Delta table",
            listed(special)
        ));
    }
    schema(columns).map(drop)
}

/// The schema of a table with these columns.
pub(super) fn schema(columns: &[Column]) -> Result<Value, ImportError> {
    let fields = columns.iter().map(|column| {
        let name = &column.name;
        if name.contains('\n') {
            return Err(ImportError::usage(
                format!(
                    "column '{}': names in Delta tables cannot contain line breaks",
                    printable(name)
                ),
                "rename the column, or create an Iceberg table",
            ));
        }
        let kind = type_of(&column.kind, name)?;
        Ok(json!({ "name": name, "type": kind, "nullable": true, "metadata": {} }))
    });
    let fields: Vec<Value> = fields.collect::<Result<_, _>>()?;
    Ok(json!({ "type": "struct", "fields": fields }))
}

/// The metadata of a new table, without its id and time.
pub(super) fn new_metadata(
    columns: &[Column],
    by: &PartitionBy,
) -> Result<TableMetadata, ImportError> {
    let mut partition_columns = Vec::new();
    for term in &by.0 {
        if term.transform != Transform::Identity {
            let cause = format!("'{term}' is a transform, which Delta tables do not have");
            return Err(invalid(cause, "name a column, or create an Iceberg table"));
        }
        let column = term.source(columns)?;
        if column.kind == Kind::Binary || column.kind.data_type().is_nested() {
            let cause = format!("column '{}' has the type {}", column.name, column.kind);
            return Err(invalid(cause, "choose a column of text, numbers, dates or times"));
        }
        partition_columns.push(column.name.clone());
    }
    Ok(TableMetadata {
        format_provider: "parquet".to_owned(),
        schema_string: schema(columns)?.to_string(),
        partition_columns,
        ..TableMetadata::default()
    })
}

/// How the files of a table are written before it exists.
pub(crate) fn new_spec(columns: &[Column], by: &PartitionBy) -> Result<WriteSpec, ImportError> {
    let spec = WriteSpec::delta(&new_metadata(columns, by)?);
    let spec = spec.and_then(|spec| spec.is_partitioned().map(|_| spec));
    spec.map_err(|why| invalid(format!("cannot create the table: {why}"), "choose other columns"))
}

/// The operation that creates a table with these columns.
pub(super) fn create(table: &TableMetadata, columns: &[Column]) -> Operation {
    let protocol = protocol(columns);
    let metadata = action(table);
    Operation::Create { protocol, metadata }
}

/// The metadata of a table that gets `columns`: its own in their given types, followed at each level by the new ones.
/// Refuses a type that needs a newer protocol: an upgrade would lock out readers, so it is left to
/// an engine.
pub(super) fn extended(
    table: &TableMetadata,
    protocol: &TableProtocol,
    columns: &[Column],
) -> Result<TableMetadata, ImportError> {
    let before: Value = serde_json::from_str(&table.schema_string).unwrap_or_default();
    let mut features = protocol.reader_features.iter().flatten();
    let allows_local_times = features.any(|feature| feature == "timestampNtz");
    let mut after = before.clone();
    let mut table = table.clone();
    extend(&mut after, columns, allows_local_times)?;
    if after != before {
        table.schema_string = after.to_string();
    }
    Ok(table)
}

fn extend(
    json: &mut Value,
    columns: &[Column],
    allows_local_times: bool,
) -> Result<(), ImportError> {
    let Some(fields) = json.get_mut("fields").and_then(Value::as_array_mut) else {
        return Ok(());
    };
    for (field, column) in fields.iter_mut().zip(columns) {
        if field["type"].is_string() {
            retype(field, column, allows_local_times)?;
        }
        let mut json = &mut field["type"];
        let mut kind = &column.kind;
        while let Kind::List(inner) | Kind::Map(_, inner) = kind {
            let is_list = matches!(kind, Kind::List(_));
            json = &mut json[if is_list { "elementType" } else { "valueType" }];
            kind = inner;
        }
        if let Kind::Struct(columns) = kind {
            extend(json, columns, allows_local_times)?;
        }
    }
    let new = columns.get(fields.len()..).unwrap_or_default();
    if !allows_local_times && let Some(column) = new.iter().find(|c| has_local_times(&c.kind)) {
        return Err(lacks_local_times(column));
    }
    fields.extend(schema(new)?["fields"].as_array().into_iter().flatten().cloned());
    Ok(())
}

fn lacks_local_times(column: &Column) -> ImportError {
    let message = format!(
        "column '{}' cannot have timestamps without a zone, because the table lacks the feature timestampNtz",
        printable(&column.name)
    );
    let enable = "enable the feature with an engine";
    let problem = match column.kind {
        Kind::LocalTimestamp => Problem::question(message, [in_utc(&column.name)]).or(enable),
        _ => Problem::new(message, enable),
    };
    problem.into()
}

/// Gives a field of a simple type that of `column`.
fn retype(field: &mut Value, column: &Column, allows_local_times: bool) -> Result<(), ImportError> {
    let kind = type_of(&column.kind, &column.name)?;
    if field["type"].as_str().is_some_and(|old| kind == old.replace(' ', "")) {
        return Ok(());
    }
    if !allows_local_times && has_local_times(&column.kind) {
        return Err(lacks_local_times(column));
    }
    field["type"] = kind;
    if let Some(metadata) = field["metadata"].as_object_mut() {
        // No file of a narrower type is left.
        metadata.remove("delta.typeChanges");
    }
    Ok(())
}

/// Records in `after` which columns have another type than in `before`.
pub(super) fn record_conversions(before: &TableMetadata, after: &mut TableMetadata) {
    let forms = |table: &TableMetadata| {
        let fields = delta_schema::parse(&table.schema_string, ColumnMapping::None);
        let forms = fields.unwrap_or_default().into_iter().map(|field| ColumnForm {
            type_name: field.type_name().to_owned(),
            name: field.name,
            id: None,
        });
        forms.collect::<Vec<_>>()
    };
    let mut conversions = Conversions::of(&before.configuration);
    for (old, new) in forms(before).into_iter().zip(forms(after)).filter(|(old, new)| old != new) {
        conversions.add(old, new);
        conversions.store(&mut after.configuration);
    }
}

/// Every reader and writer knows the first versions, but these know no local times.
fn protocol(columns: &[Column]) -> Value {
    if !columns.iter().any(|column| has_local_times(&column.kind)) {
        return json!({ "minReaderVersion": 1, "minWriterVersion": 2 });
    }
    let features = ["timestampNtz"];
    json!({
        "minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": features, "writerFeatures": features,
    })
}

fn has_local_times(kind: &Kind) -> bool {
    match kind {
        Kind::LocalTimestamp => true,
        Kind::List(element) => has_local_times(element),
        Kind::Map(key, value) => has_local_times(key) || has_local_times(value),
        Kind::Struct(columns) => columns.iter().any(|c| has_local_times(&c.kind)),
        _ => false,
    }
}

/// The type of what is in `column`.
fn type_of(kind: &Kind, column: &str) -> Result<Value, ImportError> {
    let name = match kind {
        Kind::Boolean => "boolean",
        Kind::Byte => "byte",
        Kind::Short => "short",
        Kind::Int => "integer",
        Kind::Long => "long",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::Date => "date",
        Kind::Timestamp => "timestamp",
        Kind::LocalTimestamp => "timestamp_ntz",
        Kind::Text | Kind::Unknown => "string",
        Kind::Binary => "binary",
        Kind::Time => return Err(not_in_delta(column, "TIME", "string")),
        Kind::Uuid => return Err(not_in_delta(column, "UUID", "string")),
        Kind::Fixed(_) => return Err(not_in_delta(column, "FIXED_LEN_BYTE_ARRAY", "binary")),
        Kind::Decimal { precision, scale } => {
            return Ok(format!("decimal({precision},{scale})").into());
        }
        Kind::List(element) => {
            let element = type_of(element, column)?;
            return Ok(json!({ "type": "array", "elementType": element, "containsNull": true }));
        }
        Kind::Map(key, value) => {
            let key = type_of(key, column)?;
            let value = type_of(value, column)?;
            return Ok(json!({
                "type": "map", "keyType": key, "valueType": value, "valueContainsNull": true,
            }));
        }
        Kind::Struct(columns) => return schema(columns),
    };
    Ok(name.into())
}

fn not_in_delta(column: &str, what: &str, instead: &str) -> ImportError {
    ImportError::usage(
        format!("column '{column}': type {what} is not supported by Delta tables"),
        format!(
            "create an Iceberg table, or convert a top-level column with {}",
            type_option(column, instead)
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn columns() -> Vec<Column> {
        let price = Kind::Decimal { precision: 20, scale: 2 };
        let column = |name: &str, kind: &Kind| Column { name: name.to_owned(), kind: kind.clone() };
        vec![column("price", &price), column("at", &Kind::Struct(vec![column("x", &Kind::Double)]))]
    }

    #[test]
    fn a_table_by_its_first_entry() {
        let table = new_metadata(&columns(), &PartitionBy::default()).unwrap();
        let Operation::Create { protocol, metadata } = create(&table, &columns()) else {
            panic!("no table");
        };
        assert_eq!(protocol, json!({ "minReaderVersion": 1, "minWriterVersion": 2 }));
        let schema = metadata["schemaString"].as_str().unwrap();
        let schema: Value = serde_json::from_str(schema).unwrap();
        assert_eq!(schema["fields"][0]["type"], "decimal(20,2)");
        assert_eq!(schema["fields"][1]["type"]["fields"][0]["type"], "double");
    }

    #[test]
    fn local_times_need_a_feature() {
        let list = Kind::List(Box::new(Kind::LocalTimestamp));
        let columns = [Column { name: "t".to_owned(), kind: list }];
        assert_eq!(protocol(&columns)["readerFeatures"], json!(["timestampNtz"]));
    }

    #[test]
    fn what_such_tables_cannot_have() {
        let column = |name: &str, kind: Kind| Column { name: name.to_owned(), kind };
        let check = |column: Column, is_good: bool| {
            let made = schema(std::slice::from_ref(&column));
            let is_usage = made.err().map(|error| matches!(error, ImportError::Usage { .. }));
            assert_eq!(is_usage, (!is_good).then_some(true), "{column:?}");
        };
        check(column("größe", Kind::Int), true);
        check(column("a b", Kind::Int), true);
        let inner = |name: &str, kind: Kind| Kind::Struct(vec![column(name, kind)]);
        check(column("s", inner("a\nb", Kind::Int)), false);
        check(column("s", inner("a", Kind::Int)), true);
        for kind in [Kind::Time, Kind::Uuid, Kind::Fixed(3)] {
            check(column("a", kind.clone()), false);
            check(column("a", Kind::List(Box::new(kind.clone()))), false);
            check(column("s", inner("a", kind)), false);
        }
    }
}
