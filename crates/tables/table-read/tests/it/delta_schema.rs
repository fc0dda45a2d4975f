//! Delta schema strings as trees, and the facts that are derived from them.

use lakeport_table_read::delta_schema::{Field, parse, retain_metadata};
use lakeport_table_read::{ColumnMapping, Error, TableMetadata, TableSchema};
use serde_json::{Value, json};

fn struct_of(fields: &[Value]) -> Value {
    json!({"type": "struct", "fields": fields})
}

fn field(name: &str, kind: Value, metadata: Value) -> Value {
    json!({"name": name, "type": kind, "nullable": false, "metadata": metadata})
}

fn nested() -> String {
    let widened = json!({"delta.typeChanges": [{"fromType": "integer", "toType": "long"}]});
    let point = struct_of(&[field("x", json!("long"), widened)]);
    let list = json!({"type": "array", "elementType": point, "containsNull": false});
    let map = json!({"type": "map", "keyType": "decimal(5,2)", "valueType": list, "valueContainsNull": true});
    let mapped = json!({"delta.columnMapping.id": 7, "delta.columnMapping.physicalName": "col-7", "owner": [1]});
    let inner = struct_of(&[field("v", json!("variant"), json!({}))]);
    struct_of(&[field("s", inner, mapped), field("m", map, json!({}))]).to_string()
}

#[test]
fn the_mode_decides_which_annotations_count_and_all_are_kept() {
    for (mapping, physical, id) in [
        (ColumnMapping::None, "s", None),
        (ColumnMapping::Name, "col-7", None),
        (ColumnMapping::Id, "col-7", Some(7)),
    ] {
        let column = &parse(&nested(), mapping).unwrap()[0];
        assert_eq!((column.physical.as_str(), column.id), (physical, id));
        assert_eq!(column.mapping_id(), Some(7));
        assert_eq!(column.metadata["owner"], json!([1]));
    }
}

#[test]
fn metadata_is_filtered_at_every_depth() {
    let filtered = retain_metadata(&nested(), |key, _| key == "owner").unwrap();
    let mut keys = Vec::new();
    for column in parse(&filtered, ColumnMapping::None).unwrap() {
        column.walk(&mut |field| keys.extend(field.metadata.keys().cloned()));
    }
    assert_eq!(keys, ["owner"]);
    assert_eq!(retain_metadata(&nested(), |_, _| true).unwrap(), nested());
}

#[test]
fn elements_have_names_and_nullability() {
    let mut seen = Vec::new();
    let mut note = |f: &Field| seen.push(format!("{} {} {}", f.name, f.type_name(), f.is_nullable));
    parse(&nested(), ColumnMapping::None).unwrap()[1].walk(&mut note);
    let expected = [
        "m map false",
        "key decimal(5,2) false",
        "value array true",
        "element struct false",
        "x long false",
    ];
    assert_eq!(seen, expected);
}

#[test]
fn leaves_end_at_maps_but_types_and_widening_do_not() {
    let metadata = TableMetadata {
        schema_string: nested(),
        configuration: [("delta.columnMapping.mode".to_owned(), "name".to_owned())].into(),
        ..TableMetadata::default()
    };
    let schema = TableSchema::parse(&metadata).unwrap();
    let leaves = schema.columns.iter().map(|c| c.physical.join("."));
    assert_eq!(leaves.collect::<Vec<_>>(), ["col-7.v"]);
    assert!(schema.is_widened && schema.has_type("decimal") && schema.has_type("variant"));
    assert!(!schema.has_type("string"));
}

#[test]
fn malformed_and_deep_schemas_are_refused() {
    let of_type = |kind: Value| struct_of(&[field("a", kind, json!({}))]).to_string();
    let arrays = |depth: usize| {
        let wrap = |inner, _| json!({"type": "array", "elementType": inner});
        of_type((0..depth).fold(json!("long"), wrap))
    };
    let structs = |depth: usize| {
        let wrap = |inner, _| struct_of(&[field("s", inner, json!({}))]);
        of_type((0..depth).fold(json!("long"), wrap))
    };
    assert!(parse(&structs(41), ColumnMapping::None).is_ok());
    assert!(parse(&arrays(64), ColumnMapping::None).is_ok());
    for (schema, words) in [
        (arrays(65), "nested too deeply"),
        (structs(42), "41 of structs"),
        ("[".repeat(10_000), "nested too deeply"),
        ("[".to_owned(), "not valid JSON"),
        ("[]".to_owned(), "without fields"),
        (struct_of(&[json!({"type": "long"})]).to_string(), "a name"),
        (of_type(json!({"type": "udt"})), "unknown type"),
        (of_type(json!({"type": "map", "keyType": "long"})), "type"),
    ] {
        let result = parse(&schema, ColumnMapping::None);
        let is_refused = matches!(&result, Err(Error::InvalidLog { what }) if what.contains(words));
        assert!(is_refused, "{words}: {result:?}");
    }
}
