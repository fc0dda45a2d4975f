//! SQL and JSON predicate hints of a sharing query, bound to columns of every type.

use crate::Target;
use lakeport_table_read::{Pruning, TableMetadata, TableSchema};
use serde_json::json;
use std::sync::LazyLock;

pub(crate) const TARGET: Target = Target { name: "hints", run, seeds };

const COLUMNS: [(&str, &str); 10] = [
    ("b", "boolean"),
    ("i", "integer"),
    ("n", "long"),
    ("f", "float"),
    ("x", "double"),
    ("m", "decimal(38,10)"),
    ("s", "string"),
    ("d", "date"),
    ("t", "timestamp"),
    ("z", "timestamp_ntz"),
];

static SCHEMA: LazyLock<TableSchema> = LazyLock::new(|| {
    let fields = COLUMNS.map(|(name, kind)| json!({"name": name, "type": kind, "nullable": true}));
    let metadata = TableMetadata {
        schema_string: json!({"type": "struct", "fields": fields}).to_string(),
        partition_columns: vec!["d".to_owned()],
        ..TableMetadata::default()
    };
    TableSchema::parse(&metadata).expect("the schema is valid")
});

fn run(input: &[u8]) -> bool {
    std::str::from_utf8(input)
        .is_ok_and(|hint| !Pruning::new(&SCHEMA, &[hint.to_owned()], Some(hint)).is_empty())
}

fn seeds() -> Vec<Vec<u8>> {
    let sql = [
        "(n >= -12 AND NOT (i <> 3)) OR `s` = 'text' OR b",
        "m < 12.50 AND x > 1.5E10 AND f <= 0.25 AND s IS NOT NULL",
        "d = DATE '2024-02-29' AND t < TIMESTAMP '2024-02-29 10:00:00.123456+01:00'",
        "n IN (1, 2) AND z > '2024-01-01 00:00:00' AND i = 1",
    ];
    let json =
        [("n", "long", "5"), ("x", "double", "1e3"), ("t", "timestamp", "2024-02-29T10:00:00Z")];
    let json = json.map(|(name, kind, value)| {
        let column = json!({"op": "column", "name": name, "valueType": kind});
        let literal = json!({"op": "literal", "value": value, "valueType": kind});
        json!({"op": "not", "children": [{"op": "lessThan", "children": [column, literal]}]})
    });
    let json = json.iter().map(ToString::to_string);
    let all = sql.into_iter().map(str::to_owned).chain(json);
    all.map(String::into_bytes).collect()
}
