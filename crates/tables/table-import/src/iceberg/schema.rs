//! Converts between columns and Iceberg schemas.

use super::super::columns::{Column, Kind};
use super::super::schema::Target;
use super::super::types::parse_kind;
use lakeport_table_write::ColumnForm;
use serde_json::{Value, json};

/// The columns of an existing table.
pub(super) fn target(schema: &Value) -> Result<Target, String> {
    let mut target = Target::default();
    target.columns = columns(schema, &[], &mut target)?;
    Ok(target)
}

/// The fields of a struct. Required fields and defaults are noted in `target`.
fn columns(schema: &Value, outer: &[String], target: &mut Target) -> Result<Vec<Column>, String> {
    let fields = schema["fields"].as_array().into_iter().flatten();
    let columns = fields.map(|field| {
        let name = field["name"].as_str().unwrap_or_default();
        if !field["write-default"].is_null() {
            if !outer.is_empty() {
                return Err(format!("the nested field '{name}' has a default value"));
            }
            target.defaults.insert(name.to_owned());
        }
        let kind = kind(&field["type"], &field["required"], outer, name, target)?;
        Ok(Column { name: name.to_owned(), kind })
    });
    columns.collect()
}

fn kind(
    json: &Value,
    is_required: &Value,
    outer: &[String],
    name: &str,
    target: &mut Target,
) -> Result<Kind, String> {
    let path = [outer, &[name.to_owned()]].concat();
    if *is_required == true {
        target.required.insert(path.clone());
    }
    let mut inner = |name: &str| {
        kind(&json[name], &json[format!("{name}-required")], &path, name, target).map(Box::new)
    };
    Ok(match json.as_str().or(json["type"].as_str()).unwrap_or_default() {
        "list" => Kind::List(inner("element")?),
        "map" => Kind::Map(inner("key")?, inner("value")?),
        "struct" => Kind::Struct(columns(json, &path, target)?),
        other => {
            let length = other.strip_prefix("fixed[").and_then(|rest| rest.strip_suffix(']'));
            let fixed = length.and_then(|length| length.trim().parse().ok()).map(Kind::Fixed);
            let kind = fixed.or_else(|| parse_kind(other));
            kind.ok_or_else(|| format!("column '{}' has the type {other}", path.join(".")))?
        }
    })
}

/// Columns as the fields of a schema. The catalog assigns the final ids.
pub(super) fn fields(columns: &[Column], next_id: &mut i32) -> Vec<Value> {
    let mut fields = Vec::with_capacity(columns.len());
    for column in columns {
        let id = take(next_id);
        let kind = type_of(&column.kind, next_id);
        fields.push(json!({ "id": id, "name": column.name, "required": false, "type": kind }));
    }
    fields
}

/// Adds to a struct what `columns` have behind its own fields, at each level.
pub(super) fn extend(json: &mut Value, columns: &[Column], next_id: &mut i32) {
    let Some(own) = json.get_mut("fields").and_then(Value::as_array_mut) else {
        return;
    };
    for (field, column) in own.iter_mut().zip(columns) {
        let mut json = &mut field["type"];
        let mut kind = &column.kind;
        while let Kind::List(inner) | Kind::Map(_, inner) = kind {
            let is_list = matches!(kind, Kind::List(_));
            json = &mut json[if is_list { "element" } else { "value" }];
            kind = inner;
        }
        if let Kind::Struct(columns) = kind {
            extend(json, columns, next_id);
        }
    }
    let new = columns.get(own.len()..).unwrap_or_default();
    own.extend(fields(new, next_id));
}

/// Whether Iceberg lets a field keep its id. For any other change of type it is replaced by a new one.
pub(super) fn keeps_id(from: &Kind, to: &Kind) -> bool {
    match (from, to) {
        (Kind::Int, Kind::Long) | (Kind::Float, Kind::Double) => true,
        (Kind::Decimal { precision, scale }, Kind::Decimal { precision: more, scale: same }) => {
            precision <= more && scale == same
        }
        _ => from == to,
    }
}

/// Gives the top-level fields of simple types those of `columns`.
pub(super) fn retype(schema: &mut Value, columns: &[Column], next_id: &mut i32) {
    let fields = schema["fields"].as_array_mut().into_iter().flatten();
    for (field, column) in fields.zip(columns) {
        if let Some(old) = simple_kind(field).filter(|old| *old != column.kind) {
            field["type"] = type_of(&column.kind, next_id);
            if !keeps_id(&old, &column.kind) {
                field["id"] = take(next_id).into();
            }
        }
    }
}

fn simple_kind(field: &Value) -> Option<Kind> {
    let json = Some(&field["type"]).filter(|json| json.is_string())?;
    kind(json, &Value::Null, &[], "", &mut Target::default()).ok()
}

/// A field of a simple type, with the type that Delta Sharing gives it.
pub(super) fn form(field: &Value) -> Option<ColumnForm> {
    let type_name = match simple_kind(field)? {
        Kind::Int => "integer".to_owned(),
        Kind::Timestamp => "timestamp".to_owned(),
        Kind::LocalTimestamp => "timestamp_ntz".to_owned(),
        Kind::Time | Kind::Uuid => "string".to_owned(),
        Kind::Fixed(_) => "binary".to_owned(),
        other => other.to_string(),
    };
    let id = field["id"].as_i64()?.try_into().ok();
    Some(ColumnForm { name: field["name"].as_str()?.to_owned(), id, type_name })
}

fn take(next_id: &mut i32) -> i32 {
    *next_id += 1;
    *next_id
}

fn type_of(kind: &Kind, next_id: &mut i32) -> Value {
    let name = match kind {
        Kind::Boolean => "boolean",
        Kind::Byte | Kind::Short | Kind::Int => "int",
        Kind::Long => "long",
        Kind::Float => "float",
        Kind::Double => "double",
        Kind::Date => "date",
        Kind::Timestamp => "timestamptz",
        Kind::LocalTimestamp => "timestamp",
        Kind::Time => "time",
        Kind::Text | Kind::Unknown => "string",
        Kind::Uuid => "uuid",
        Kind::Binary => "binary",
        Kind::Fixed(length) => return format!("fixed[{length}]").into(),
        Kind::Decimal { precision, scale } => {
            return format!("decimal({precision}, {scale})").into();
        }
        Kind::List(element) => {
            let id = take(next_id);
            return json!({
                "type": "list", "element-id": id, "element-required": false,
                "element": type_of(element, next_id),
            });
        }
        Kind::Map(key, value) => {
            let key_id = take(next_id);
            let value_id = take(next_id);
            return json!({
                "type": "map", "key-id": key_id, "key": type_of(key, next_id),
                "value-id": value_id, "value-required": false, "value": type_of(value, next_id),
            });
        }
        Kind::Struct(columns) => {
            return json!({ "type": "struct", "fields": fields(columns, next_id) });
        }
    };
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_and_their_ids() {
        let column = |name: &str, kind: Kind| Column { name: name.to_owned(), kind };
        let inner = vec![column("x", Kind::Double), column("y", Kind::Short)];
        let columns =
            [column("tags", Kind::List(Box::new(Kind::Text))), column("at", Kind::Struct(inner))];
        let fields = Value::from(fields(&columns, &mut 0));
        assert_eq!(fields[0]["type"]["element-id"], 2);
        assert_eq!(fields[1]["type"]["fields"][1]["type"], "int");
        assert_eq!(fields[1]["type"]["fields"][1]["id"], 5);
    }
}
