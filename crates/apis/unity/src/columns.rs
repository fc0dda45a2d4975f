//! A Delta schema as Unity's columns.

use lakeport_table_read::delta_schema::{Field, Kind, parse, retain_metadata};
use lakeport_table_read::{ColumnMapping, Error};
use serde_json::{Value, json};

/// How a client reads `type_text`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// Spark's DDL.
    Spark,
    /// DuckDB knows fewer types, and splits structs and maps at every comma without regard to quotes or parentheses.
    DuckDb,
}

/// Describes the columns of a schema. Fails if one has a type that the dialect can't express.
pub(crate) fn columns(
    schema: &str,
    partition_columns: &[String],
    dialect: Dialect,
) -> Result<Vec<Value>, Error> {
    let fields = parse(schema, ColumnMapping::None)?;
    // Polars takes only strings as metadata, and Delta's own keys are of use only to readers of the log.
    let plain =
        retain_metadata(schema, |key, value| value.is_string() && !key.starts_with("delta."))?;
    let plain: Value = serde_json::from_str(&plain)
        .map_err(|error| Error::Internal { what: error.to_string() })?;
    let describe = |(position, field): (usize, &Field)| {
        if dialect == Dialect::DuckDb && !is_parsed_by_duckdb(field) {
            let text = type_text(field, Dialect::Spark);
            let what = format!(
                "DuckDB's Unity extension can't parse the type {text} of the column {}",
                field.name
            );
            return Err(Error::Unsupported { what });
        }
        let mut column = json!({
            "name": field.name,
            "position": position,
            "nullable": field.is_nullable,
            "type_name": type_name(field),
            "type_text": type_text(field, dialect),
            "type_json": plain["fields"][position].to_string(),
        });
        if let Some(index) = partition_columns.iter().position(|name| *name == field.name) {
            column["partition_index"] = index.into();
        }
        if let Some([precision, scale]) = decimal(field.type_name()) {
            column["type_precision"] = precision.into();
            column["type_scale"] = scale.into();
        }
        if let Some(comment) = field.metadata.get("comment").filter(|comment| comment.is_string()) {
            column["comment"] = comment.clone();
        }
        Ok(column)
    };
    fields.iter().enumerate().map(describe).collect()
}

fn decimal(type_name: &str) -> Option<[u8; 2]> {
    let arguments = type_name.strip_prefix("decimal(")?.strip_suffix(')')?;
    let (precision, scale) = arguments.split_once(',')?;
    Some([precision.trim().parse().ok()?, scale.trim().parse().ok()?])
}

/// The name of a type without its arguments.
fn base_name(field: &Field) -> &str {
    field.type_name().split(['(', ' ']).next().unwrap_or_default()
}

fn type_name(field: &Field) -> String {
    match base_name(field) {
        "integer" => "INT".to_owned(),
        "void" => "NULL".to_owned(),
        "varchar" => "STRING".to_owned(),
        name @ ("boolean" | "byte" | "short" | "long" | "float" | "double" | "date"
        | "timestamp" | "timestamp_ntz" | "string" | "binary" | "decimal" | "interval"
        | "char" | "array" | "struct" | "map" | "variant" | "geometry" | "geography") => {
            name.to_ascii_uppercase()
        }
        _ => "USER_DEFINED_TYPE".to_owned(),
    }
}

fn type_text(field: &Field, dialect: Dialect) -> String {
    let text = |field| type_text(field, dialect);
    match &field.kind {
        Kind::Primitive(name) => match (name.as_str(), decimal(name)) {
            (_, Some([precision, scale])) => format!("decimal({precision},{scale})"),
            ("byte", _) => "tinyint".to_owned(),
            ("short", _) => "smallint".to_owned(),
            ("integer", _) => "int".to_owned(),
            ("long", _) => "bigint".to_owned(),
            _ => name.clone(),
        },
        Kind::Variant(_) => "variant".to_owned(),
        Kind::Array(element) => format!("array<{}>", text(element)),
        Kind::Map(entry) => format!("map<{},{}>", text(&entry[0]), text(&entry[1])),
        Kind::Struct(fields) => {
            let fields = fields
                .iter()
                .map(|field| format!("{}:{}", quoted(&field.name, dialect), text(field)));
            format!("struct<{}>", fields.collect::<Vec<_>>().join(","))
        }
    }
}

fn quoted(name: &str, dialect: Dialect) -> String {
    let is_plain = name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    if is_plain || dialect == Dialect::DuckDb {
        name.to_owned()
    } else {
        format!("`{}`", name.replace('`', "``"))
    }
}

fn is_parsed_by_duckdb(field: &Field) -> bool {
    let is_member = |member: &Field| {
        base_name(member) != "decimal"
            && !member.name.contains([',', ':', '<', '>'])
            && is_parsed_by_duckdb(member)
    };
    match &field.kind {
        Kind::Primitive(name) => {
            decimal(name).is_some()
                || matches!(
                    name.as_str(),
                    "boolean"
                        | "byte"
                        | "short"
                        | "integer"
                        | "long"
                        | "float"
                        | "double"
                        | "date"
                        | "timestamp"
                        | "string"
                        | "binary"
                        | "void"
                )
        }
        Kind::Variant(_) => false,
        Kind::Array(element) => is_parsed_by_duckdb(element),
        Kind::Map(entry) => entry.iter().all(is_member),
        Kind::Struct(fields) => !fields.is_empty() && fields.iter().all(is_member),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field(name: &str, kind: &Value) -> Value {
        json!({"name": name, "type": kind, "nullable": true, "metadata": {"delta.columnMapping.id": 1, "comment": "c"}})
    }

    fn record(name: &str, kind: &Value) -> Value {
        json!({"type": "struct", "fields": [field(name, kind)]})
    }

    fn column(kind: &Value, dialect: Dialect) -> Result<Value, Error> {
        Ok(columns(&record("x", kind).to_string(), &["x".to_owned()], dialect)?.remove(0))
    }

    #[test]
    fn a_column_has_its_type_in_three_forms() {
        let column = column(&"decimal(10, 2)".into(), Dialect::Spark).unwrap();
        let type_json: Value = serde_json::from_str(column["type_json"].as_str().unwrap()).unwrap();
        assert_eq!(type_json["metadata"], json!({"comment": "c"}));
        assert_eq!([&column["type_name"], &column["type_text"]], ["DECIMAL", "decimal(10,2)"]);
        let numbers =
            ["type_precision", "type_scale", "partition_index"].map(|key| column[key].clone());
        assert_eq!(numbers, [10, 2, 0]);
    }

    #[test]
    fn only_spark_gets_quoted_names() {
        let kind =
            record("a `b", &json!({"type": "array", "elementType": "long", "containsNull": true}));
        assert_eq!(
            column(&kind, Dialect::Spark).unwrap()["type_text"],
            "struct<`a ``b`:array<bigint>>"
        );
        assert_eq!(
            column(&kind, Dialect::DuckDb).unwrap()["type_text"],
            "struct<a `b:array<bigint>>"
        );
    }

    #[test]
    fn duckdb_gets_no_type_that_it_fails_on() {
        let decimal = Value::from("decimal(9,2)");
        let decimals = json!({"type": "array", "elementType": decimal, "containsNull": true});
        assert!(column(&record("a", &decimals), Dialect::DuckDb).is_ok());
        for kind in [
            "timestamp_ntz".into(),
            "variant".into(),
            record("a", &decimal),
            record("a,b", &"long".into()),
        ] {
            assert!(column(&kind, Dialect::Spark).is_ok(), "{kind}");
            assert!(column(&kind, Dialect::DuckDb).is_err(), "{kind}");
        }
    }
}
