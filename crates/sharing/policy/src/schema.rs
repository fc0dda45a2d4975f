//! Derives from a table's schema the schema that recipients get, and the columns in cache keys.

use crate::rules::Rules;
use lakeport_iceberg_format::Schema as IcebergSchema;
use lakeport_table_read::delta_schema::{Field, Kind, LocalTimes};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::HashMap;

/// Gives a column the names and types that it has in copies.
pub fn for_copies(field: &mut Field, rules: &Rules) {
    let kept = rules.arguments.kept_types;
    field.physical.clone_from(&field.name);
    field.children_mut().iter_mut().for_each(|child| for_copies(child, rules));
    field.kind = match &field.kind {
        Kind::Variant(encoding)
            if rules.has_variant_structs && lakeport_table_read::rewrites_files(rules) =>
        {
            Kind::Struct(encoding.clone())
        }
        Kind::Variant(_) if !kept.variant => Kind::Primitive("string".to_owned()),
        _ if field.geo_type().is_some() && !kept.geospatial => Kind::Primitive("binary".to_owned()),
        _ => return,
    };
}

/// Gives the columns of a translated Iceberg schema their field ids.
pub(crate) fn assign_ids(fields: &mut [Field], schema: &IcebergSchema) {
    fn assign(fields: &mut [Field], parent: Option<i32>, ids: &HashMap<(Option<i32>, &str), i32>) {
        for field in fields {
            let id = ids.get(&(parent, field.name.as_str())).copied();
            field.id = id;
            assign(field.children_mut(), id, ids);
        }
    }
    let columns = schema.columns();
    let parent_id = |parent: Option<usize>| parent.map(|at| columns[at].id);
    let ids = columns.iter().map(|c| ((parent_id(c.parent), c.name), c.id));
    assign(fields, None, &ids.collect());
}

/// A Delta schema without annotations other than comments.
pub fn to_json<'a>(fields: impl Iterator<Item = &'a Field>, times: LocalTimes) -> Value {
    let field = |field: &Field| {
        let metadata = match field.comment() {
            Some(comment) => json!({ "comment": comment }),
            None => json!({}),
        };
        json!({"name": field.name, "type": type_json(field, times), "nullable": true, "metadata": metadata})
    };
    json!({"type": "struct", "fields": fields.map(field).collect::<Vec<_>>()})
}

fn type_json(field: &Field, times: LocalTimes) -> Value {
    match &field.kind {
        _ if field.is("timestamp_ntz") && times == LocalTimes::AsUtc => json!("timestamp"),
        Kind::Primitive(name) => json!(name),
        Kind::Variant(_) => json!("variant"),
        Kind::Struct(fields) => to_json(fields.iter(), times),
        Kind::Array(element) => {
            json!({"type": "array", "elementType": type_json(element, times), "containsNull": true})
        }
        Kind::Map(entry) => json!({"type": "map", "keyType": type_json(&entry[0], times),
            "valueType": type_json(&entry[1], times), "valueContainsNull": true}),
    }
}

/// Formats a column's type for people.
pub fn type_text(field: &Field, times: LocalTimes) -> String {
    let inner = field.children().iter().map(|child| match field.kind {
        Kind::Array(_) | Kind::Map(_) => type_text(child, times),
        _ => format!("{}: {}", child.name, type_text(child, times)),
    });
    match type_json(field, times) {
        Value::String(name) => name,
        nested => format!(
            "{}<{}>",
            nested["type"].as_str().unwrap_or_default(),
            inner.collect::<Vec<_>>().join(", ")
        ),
    }
}

/// The parts of a column that determine a rewritten file. A change of its JSON, in which keys are sorted, needs a new cache format.
#[derive(Serialize)]
pub struct CacheKey<'a> {
    id: Option<i32>,
    is_collated: bool,
    kind: KindKey<'a>,
    name: &'a str,
    physical: &'a str,
}

#[derive(Serialize)]
enum KindKey<'a> {
    Primitive(&'a str),
    Struct(Vec<CacheKey<'a>>),
    Variant(Vec<CacheKey<'a>>),
    Array(Box<CacheKey<'a>>),
    Map(Vec<CacheKey<'a>>),
}

pub fn cache_key(field: &Field) -> CacheKey<'_> {
    let children = || field.children().iter().map(cache_key).collect();
    let kind = match &field.kind {
        Kind::Primitive(name) => KindKey::Primitive(name),
        Kind::Struct(_) => KindKey::Struct(children()),
        Kind::Variant(_) => KindKey::Variant(children()),
        Kind::Array(element) => KindKey::Array(Box::new(cache_key(element))),
        Kind::Map(_) => KindKey::Map(children()),
    };
    let Field { id, is_collated, name, physical, .. } = field;
    CacheKey { id: *id, is_collated: *is_collated, kind, name, physical }
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_table_read::ColumnMapping;
    use lakeport_table_read::delta_schema::parse;

    fn fields() -> Vec<Field> {
        let list = json!({"type": "array", "elementType": "timestamp_ntz", "containsNull": false});
        let map = json!({"type": "map", "keyType": "string", "valueType": list, "valueContainsNull": false});
        let inner = json!({"type": "struct", "fields": [
            {"name": "m", "type": map, "nullable": false, "metadata": {"__COLLATIONS": {}}},
            {"name": "v", "type": "variant", "nullable": true, "metadata": {}},
        ]});
        let metadata = json!({"comment": "c", "CURRENT_DEFAULT": "secret", "delta.columnMapping.id": 1,
            "delta.columnMapping.physicalName": "col-1"});
        let schema = json!({"fields": [{"name": "s", "type": inner, "metadata": metadata}]});
        parse(&schema.to_string(), ColumnMapping::Id).unwrap()
    }

    #[test]
    fn cache_keys_keep_their_form() {
        let key = |name: &str, kind: Value, is_collated: bool| json!({"name": name, "physical": name, "id": null, "kind": kind, "is_collated": is_collated});
        let leaf = |name: &str, kind: &str| key(name, json!({ "Primitive": kind }), false);
        let list = key("value", json!({"Array": leaf("element", "timestamp_ntz")}), false);
        let map = key("m", json!({"Map": [leaf("key", "string"), list]}), true);
        let encoding = [leaf("metadata", "binary"), leaf("value", "binary")];
        let variant = key("v", json!({ "Variant": encoding }), false);
        let expected = json!({"name": "s", "physical": "col-1", "id": 1, "kind": {"Struct": [map, variant]},
            "is_collated": false});
        assert_eq!(serde_json::to_string(&cache_key(&fields()[0])).unwrap(), expected.to_string());
    }

    #[test]
    fn recipients_get_comments_and_no_other_metadata() {
        let expected = concat!(
            r#"{"fields":[{"metadata":{"comment":"c"},"name":"s","nullable":true,"type":{"fields":["#,
            r#"{"metadata":{},"name":"m","nullable":true,"type":{"keyType":"string","type":"map","#,
            r#""valueContainsNull":true,"valueType":{"containsNull":true,"elementType":"timestamp","type":"array"}}},"#,
            r#"{"metadata":{},"name":"v","nullable":true,"type":{"fields":["#,
            r#"{"metadata":{},"name":"metadata","nullable":true,"type":"binary"},"#,
            r#"{"metadata":{},"name":"value","nullable":true,"type":"binary"}],"type":"struct"}}"#,
            r#"],"type":"struct"}}],"type":"struct"}"#,
        );
        let mut fields = fields();
        let mut rules = Rules { has_variant_structs: true, ..Rules::default() };
        rules.options.rewrite = true;
        for_copies(&mut fields[0], &rules);
        assert_eq!(to_json(fields.iter(), LocalTimes::AsUtc).to_string(), expected);
    }
}
