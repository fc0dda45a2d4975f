//! Translates the schema of a Delta table to an Iceberg schema and name mapping.
//!
//! Iceberg finds columns by field id. A table with column mapping has ids. Any other gets them in the order of its
//! columns, and the name mapping gives them to the fields of its files.

use lakeport_iceberg_format::SimpleType;
use lakeport_table_read::delta_schema::{self, Field, Kind};
use lakeport_table_read::{ColumnMapping, Error, TableMetadata};
use serde_json::{Value, json};
use std::collections::HashSet;

/// The top-level columns, in which every field has its Iceberg field id, and the highest id.
pub fn columns_of(metadata: &TableMetadata) -> Result<(Vec<Field>, i32), Error> {
    let mapping = ColumnMapping::of(metadata);
    let mut columns = delta_schema::parse(&metadata.schema_string, mapping)?;
    let is_mapped = mapping != ColumnMapping::None;
    let last_id = match metadata.property("delta.columnMapping.maxColumnId") {
        Some(last) if is_mapped => last.parse::<i32>().map_err(|_| no_ids())?,
        _ if is_mapped => return Err(no_ids()),
        _ => 0,
    };
    IdAssigner { is_mapped, last_id }.fields(&mut columns)?;
    let mut seen = Seen::default();
    seen.add(&columns, "", "")?;
    Ok((columns, seen.last_id))
}

fn no_ids() -> Error {
    Error::InvalidLog { what: "the schema has column mapping, and columns without ids".to_owned() }
}

struct IdAssigner {
    is_mapped: bool,
    last_id: i32,
}

impl IdAssigner {
    /// All fields of a struct get their ids before the fields that are nested in them.
    fn fields(&mut self, fields: &mut [Field]) -> Result<(), Error> {
        for field in &mut *fields {
            field.id = Some(if self.is_mapped {
                field.mapping_id().filter(|id| *id > 0).ok_or_else(no_ids)?
            } else {
                self.next_id()?
            });
        }
        for field in fields {
            // Only tables with Iceberg compatibility have ids for elements, keys and values.
            let ids = field.metadata.get("delta.columnMapping.nested.ids");
            let ids = ids.filter(|_| self.is_mapped).cloned().unwrap_or_default();
            let name = field.name.clone();
            let path = field.physical.clone();
            self.nested(field, &name, &path, &ids)?;
        }
        Ok(())
    }

    /// `column` is the name of the nearest struct field, and `path` leads from its physical name to `field`.
    fn nested(
        &mut self,
        field: &mut Field,
        column: &str,
        path: &str,
        ids: &Value,
    ) -> Result<(), Error> {
        match field.kind {
            Kind::Struct(_) => self.fields(field.children_mut()),
            Kind::Array(_) | Kind::Map(_) => {
                field.children_mut().iter_mut().try_for_each(|element| {
                    let path = format!("{path}.{}", element.name);
                    let known = ids[&path].as_i64().and_then(|id| i32::try_from(id).ok());
                    element.id = Some(known.map_or_else(|| self.next_id(), Ok)?);
                    self.nested(element, column, &path, ids)
                })
            }
            _ if iceberg_type(field).is_some() || field.has_variant_or_geo() => Ok(()),
            _ => Err(Error::Unsupported {
                what: format!(
                    "column '{column}' has the type {}, which Iceberg lacks",
                    field.type_name()
                ),
            }),
        }
    }

    fn next_id(&mut self) -> Result<i32, Error> {
        self.last_id = self.last_id.checked_add(1).ok_or_else(no_ids)?;
        Ok(self.last_id)
    }
}

/// The primitive Iceberg type of a field, if it has one.
pub fn iceberg_type(field: &Field) -> Option<SimpleType> {
    let name = field.type_name();
    Some(match name {
        "string" => SimpleType::String,
        "long" => SimpleType::Long,
        "integer" | "short" | "byte" => SimpleType::Int,
        "float" => SimpleType::Float,
        "double" => SimpleType::Double,
        "boolean" => SimpleType::Boolean,
        "binary" => SimpleType::Binary,
        "date" => SimpleType::Date,
        "timestamp" => SimpleType::TimestampTz,
        "timestamp_ntz" => SimpleType::Timestamp,
        // Spark's default precision and scale.
        "decimal" => SimpleType::Decimal { precision: 10, scale: 0 },
        _ => match SimpleType::parse(name) {
            decimal @ SimpleType::Decimal { .. } => decimal,
            _ => return None,
        },
    })
}

/// Field ids and full names must be unique. Iceberg joins the parts of a name with dots.
#[derive(Default)]
struct Seen {
    ids: HashSet<Option<i32>>,
    names: HashSet<String>,
    physical: HashSet<String>,
    last_id: i32,
}

impl Seen {
    fn add(&mut self, columns: &[Field], parent: &str, physical: &str) -> Result<(), Error> {
        for column in columns {
            let name = format!("{parent}{}", column.name);
            let in_files = format!("{physical}{}", column.physical);
            let is_new = self.ids.insert(column.id)
                && self.names.insert(name.clone())
                && self.physical.insert(in_files.clone());
            if !is_new {
                let what = format!("the name of column '{name}' is ambiguous in Iceberg");
                return Err(Error::Unsupported { what });
            }
            self.last_id = self.last_id.max(column.id.unwrap_or_default());
            if !column.is("variant") {
                self.add(column.children(), &format!("{name}."), &format!("{in_files}."))?;
            }
        }
        Ok(())
    }
}

/// A field of an Iceberg schema. None is required: only writers need to know that no value is null.
pub fn field_json(field: &Field) -> Value {
    let mut json = json!({
        "id": field.id, "name": field.name, "required": false, "type": type_json(field),
    });
    if let Some(doc) = field.comment() {
        json["doc"] = doc.into();
    }
    json
}

/// An entry of the name mapping.
pub fn mapping_json(field: &Field) -> Value {
    let mut mapping = json!({"field-id": field.id, "names": [field.physical]});
    if !field.children().is_empty() && !field.is("variant") {
        mapping["fields"] = field.children().iter().map(mapping_json).collect();
    }
    mapping
}

fn type_json(field: &Field) -> Value {
    match &field.kind {
        Kind::Primitive(_) => match field.geo_type() {
            Some(kind) => kind.iceberg_name().into(),
            None => iceberg_type(field).map(type_name).into(),
        },
        Kind::Variant(_) => "variant".into(),
        Kind::Struct(fields) => {
            json!({"type": "struct", "fields": fields.iter().map(field_json).collect::<Value>()})
        }
        Kind::Array(element) => json!({
            "type": "list", "element-id": element.id, "element": type_json(element),
            "element-required": false,
        }),
        Kind::Map(entry) => {
            let [key, value] = &**entry;
            json!({
                "type": "map", "key-id": key.id, "key": type_json(key),
                "value-id": value.id, "value": type_json(value), "value-required": false,
            })
        }
    }
}

/// The name of a type that [`iceberg_type`] returns.
fn type_name(kind: SimpleType) -> String {
    let name = match kind {
        SimpleType::Boolean => "boolean",
        SimpleType::Int => "int",
        SimpleType::Long => "long",
        SimpleType::Float => "float",
        SimpleType::Double => "double",
        SimpleType::Date => "date",
        SimpleType::Timestamp => "timestamp",
        SimpleType::TimestampTz => "timestamptz",
        SimpleType::String => "string",
        SimpleType::Decimal { precision, scale } => {
            return format!("decimal({precision}, {scale})");
        }
        _ => "binary",
    };
    name.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The name mapping of `m: map<string, array<struct<x>>>, n: long`, as names with ids.
    fn ids(mode: &str, leaf: &str) -> Result<(Vec<String>, i32), Error> {
        let field = |name: &str, kind: Value, id: i32| {
            json!({"name": name, "type": kind, "metadata": {"delta.columnMapping.id": id,
                "delta.columnMapping.physicalName": format!("col-{id}"),
                "delta.columnMapping.nested.ids": {"col-7.value.element": 3}}})
        };
        let point = json!({"type": "struct", "fields": [field("x", leaf.into(), 8)]});
        let list = json!({"type": "array", "elementType": point});
        let map = json!({"type": "map", "keyType": "string", "valueType": list});
        let fields = [field("m", map, 7), field("n", "long".into(), 9)];
        let properties = [("mode", mode), ("maxColumnId", "9")];
        let properties =
            properties.map(|(k, v)| (format!("delta.columnMapping.{k}"), v.to_owned()));
        let (columns, last_id) = columns_of(&TableMetadata {
            schema_string: json!({ "fields": fields }).to_string(),
            configuration: properties.into(),
            ..TableMetadata::default()
        })?;
        let mut all = Vec::new();
        for column in &columns {
            column.walk(&mut |f| all.push(format!("{}={}", f.physical, f.id.unwrap())));
        }
        Ok((all, last_id))
    }

    #[test]
    fn field_ids_are_taken_from_the_mapping_or_assigned_in_order() {
        let (plain, last_id) = ids("none", "date").unwrap();
        assert_eq!((&*plain.join(" "), last_id), ("m=1 key=3 value=4 element=5 x=6 n=2", 6));
        let (mapped, last_id) = ids("name", "date").unwrap();
        let expected = "col-7=7 key=10 value=11 element=3 col-8=8 col-9=9";
        assert_eq!((&*mapped.join(" "), last_id), (expected, 11));
        let refused = ids("none", "void").unwrap_err().to_string();
        assert!(refused.contains("'x' has the type void"), "{refused}");
    }
}
