//! Compares the predicted memory of a text with that of its parsed tree.

use crate::support::{create, data};
use lakeport_iceberg_format::{JSON_DEPTH_MAX, Json, TableMetadata, parsed_size};
use serde_json::{Value, json};

/// The bytes that a tree asks the allocator for, and the number of its allocations.
fn requested(json: &Json) -> (usize, usize) {
    let (own, children): (usize, Vec<_>) = match json {
        Json::Null | Json::Bool(_) => (0, Vec::new()),
        Json::Number(text) | Json::String(text) => (text.len(), Vec::new()),
        Json::Array(items) => {
            (items.capacity() * size_of::<Json>(), items.iter().map(requested).collect())
        }
        Json::Object(object) => {
            let parts = object.iter().flat_map(|(name, value)| [(name.len(), 1), requested(value)]);
            (object.iter().len() * size_of::<(Box<str>, Json)>(), parts.collect())
        }
    };
    children.into_iter().fold((own, 1), |sum, child| (sum.0 + child.0, sum.1 + child.1))
}

fn repeated(item: &str) -> String {
    format!("[{}]", [item; 1_000].join(","))
}

#[test]
fn the_prediction_covers_the_tree_and_is_close_to_it() {
    let deep = "[".repeat(JSON_DEPTH_MAX - 1) + &"]".repeat(JSON_DEPTH_MAX - 1);
    let long = format!("\"{}\"", "x".repeat(5_000));
    let items = ["0", "-1.5e+300", "null", "true", "\"\"", "[]", r#""a\"],\\""#, &deep, &long];
    let objects = [r#"{"a" : 1}"#, r#"{"id":1,"name":"é","required":false,"type":{"[":"{"}}"#];
    let files = ["v1/old.json", "v1/view.json", "v2/orders.json", "v3/strange.json"];
    let texts = items.into_iter().chain(objects).map(|item| repeated(item).into_bytes());
    for text in texts.chain(files.map(data)) {
        let (bytes, n_allocations) = requested(&Json::parse(&text).unwrap());
        let predicted = parsed_size(&text);
        let at_most = bytes + bytes / 4 + 32 * n_allocations;
        assert!((bytes..=at_most).contains(&predicted), "{predicted} for {bytes}");
    }
}

#[test]
fn the_prediction_for_a_file_is_the_memory_of_its_table() {
    let mut table: Value = serde_json::from_slice(&data("v2/orders.json")).unwrap();
    let snapshot = table["snapshots"][0].clone();
    for id in 0..1_000 {
        let mut copy = snapshot.clone();
        copy["snapshot-id"] = json!(1_000_000 + id);
        table["snapshots"].as_array_mut().unwrap().push(copy);
        table["properties"][format!("p{id}")] = json!("v".repeat(id));
    }
    table["unknown"] = json!(vec![0; 50_000]);
    let text = table.to_string();
    let counted = TableMetadata::parse(text.as_bytes()).unwrap().memory_bytes();
    let predicted = parsed_size(text.as_bytes());
    assert!((counted..counted + counted / 20).contains(&predicted), "{predicted} for {counted}");
}

#[test]
fn a_text_that_ends_early_counts_what_precedes_its_end() {
    let text = repeated(r#"{"a":"b\"\\"}"#).into_bytes();
    let sizes: Vec<_> = (0..200).map(|length| parsed_size(&text[..length])).collect();
    assert!(sizes.is_sorted());
    assert_eq!(parsed_size(&text[..text.len() - 1]), parsed_size(&text));
    assert!(parsed_size(&vec![b'['; 1_000_000]) < 10_000);
    assert_eq!(parsed_size(b"]}]}"), 0);
}

/// A schema of 300 KB would otherwise take 40 MB for its full names, and one of 5 MB 64 GB.
#[test]
fn the_full_names_of_columns_are_limited() {
    let table = |name_length: usize| {
        let field =
            |id| json!({"id": id, "name": format!("c{id}"), "required": false, "type": "int"});
        let inner = json!({"type": "struct", "fields": (2..4_002).map(field).collect::<Vec<_>>()});
        let outer =
            json!({"id": 1, "name": "s".repeat(name_length), "required": false, "type": inner});
        create(&json!({"name": "t", "schema": {"type": "struct", "fields": [outer]}}))
    };
    assert!(table(1_000).is_ok());
    assert!(table(10_000).unwrap_err().to_string().contains("shorten the names of the structs"));
}
