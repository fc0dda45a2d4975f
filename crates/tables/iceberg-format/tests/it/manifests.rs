use crate::avro::{V, file, some};
use lakeport_iceberg_format::{
    DeletedAs, EntryStatus, FileContent, FileError, ManifestFile, ManifestReader,
    read_manifest_list,
};
use lakeport_types::{ErrorClass, HasClass};
use proptest::prelude::*;
use serde_json::{Value, json};

/// A record with fields of these ids and types.
fn record(name: &str, fields: &[(i32, Value)]) -> Value {
    let fields = fields
        .iter()
        .map(|(id, kind)| json!({"name": format!("f{id}"), "field-id": id, "type": kind}));
    json!({"type": "record", "name": name, "fields": fields.collect::<Vec<_>>()})
}

fn maybe(kind: &Value) -> Value {
    json!(["null", kind])
}

/// A map from column ids.
fn by_column(id: i32, kind: &str) -> Value {
    let entry = record(&format!("e{id}"), &[(id, json!("int")), (id + 1, json!(kind))]);
    maybe(&json!({"type": "array", "logicalType": "map", "items": entry}))
}

/// Version 1 has neither sequence numbers nor contents.
fn entry_schema(version: u8) -> String {
    let long = json!("long");
    let mut file = vec![
        (100, json!("string")),
        (101, json!("string")),
        (102, record("r102", &[(1000, maybe(&json!("int"))), (1001, maybe(&json!("string")))])),
        (103, long.clone()),
        (104, long.clone()),
        (110, by_column(121, "long")),
        (125, by_column(126, "bytes")),
    ];
    if version >= 2 {
        file.push((134, json!("int")));
        file.push((135, maybe(&json!({"type": "array", "items": "int"}))));
    }
    if version >= 3 {
        file.push((142, maybe(&long)));
        file.push((143, maybe(&json!("string"))));
        file.push((144, maybe(&long)));
        file.push((145, maybe(&long)));
    }
    let mut entry = vec![(0, json!("int")), (1, maybe(&long))];
    if version >= 2 {
        entry.push((3, maybe(&long)));
        entry.push((4, maybe(&long)));
    }
    entry.push((2, record("r2", &file)));
    record("manifest_entry", &entry).to_string()
}

fn data_file<'a>(version: u8, path: &'a str, more: Vec<V<'a>>) -> V<'a> {
    let mut fields = vec![
        V::Text(path),
        V::Text("PARQUET"),
        V::Record(vec![some(V::Int(7)), V::Null]),
        V::Int(100),
        V::Int(5_000),
        V::Null,
        V::Null,
    ];
    if version >= 2 {
        fields.extend([V::Int(0), V::Null]);
    }
    fields.extend(more);
    V::Record(fields)
}

/// What is read of a manifest: path, sequence number, first row id.
fn inherited(
    version: u8,
    manifest: &ManifestFile,
    entries: Vec<V<'_>>,
) -> Vec<(String, i64, Option<i64>)> {
    let bytes = file(&entry_schema(version), "null", &entries);
    let mut reader = ManifestReader::open(&bytes[..], manifest).unwrap();
    let mut found = Vec::new();
    while let Some(entry) = reader.next_entry().unwrap() {
        assert_eq!(entry.snapshot_id, Some(5));
        found.push((entry.file.path.to_owned(), entry.sequence_number, entry.file.first_row_id));
    }
    found
}

fn manifest() -> ManifestFile {
    ManifestFile {
        added_snapshot_id: Some(5),
        sequence_number: 9,
        first_row_id: Some(1_000),
        spec_id: Some(0),
        ..ManifestFile::without_list("m")
    }
}

#[test]
fn files_of_version_1_are_the_oldest() {
    let manifest = ManifestFile { sequence_number: 0, first_row_id: None, ..manifest() };
    let entry = |status, path| V::Record(vec![V::Int(status), V::Null, data_file(1, path, vec![])]);
    let found = inherited(1, &manifest, vec![entry(0, "old"), entry(1, "new")]);
    assert_eq!(found, [("old".to_owned(), 0, None), ("new".to_owned(), 0, None)]);
}

#[test]
fn added_entries_inherit_the_sequence_number_of_their_manifest() {
    let own = || some(V::Int(3));
    let entry = |status, own, path| {
        V::Record(vec![V::Int(status), V::Null, own, some(V::Int(1)), data_file(2, path, vec![])])
    };
    let entries = vec![
        entry(1, V::Null, "new"),
        entry(0, own(), "old"),
        entry(1, own(), "new with old rows"),
    ];
    let manifest = ManifestFile { first_row_id: None, ..manifest() };
    let ages: Vec<i64> = inherited(2, &manifest, entries).iter().map(|f| f.1).collect();
    assert_eq!(ages, [9, 3, 3]);
    // Without a sequence number, it is unknown which deletes apply to an existing file.
    let bytes = file(&entry_schema(2), "null", &[entry(0, V::Null, "old")]);
    let mut reader = ManifestReader::open(&bytes[..], &manifest).unwrap();
    let first = reader.next_entry();
    assert_eq!(first.unwrap_err().class(), ErrorClass::InvalidInput);
}

/// Old writers recorded only the data sequence number.
#[test]
fn entries_without_a_file_sequence_number() {
    let entry =
        V::Record(vec![V::Int(0), V::Null, some(V::Int(3)), V::Null, data_file(2, "old", vec![])]);
    let bytes = file(&entry_schema(2), "null", &[entry]);
    let mut reader = ManifestReader::open(&bytes[..], &manifest()).unwrap();
    let entry = reader.next_entry().unwrap().unwrap();
    assert_eq!((entry.sequence_number, entry.file_sequence_number), (3, 3));
}

#[test]
fn rows_are_numbered_through_a_manifest() {
    let entry = |status, first_row: V<'static>, path| {
        let more = vec![first_row, V::Null, V::Null, V::Null];
        V::Record(vec![V::Int(status), V::Null, some(V::Int(3)), V::Null, data_file(3, path, more)])
    };
    let with_own = {
        let more = vec![some(V::Int(40)), V::Null, V::Null, V::Null];
        V::Record(vec![
            V::Int(0),
            V::Null,
            some(V::Int(3)),
            some(V::Int(3)),
            data_file(3, "b", more),
        ])
    };
    let entries = vec![
        entry(1, V::Null, "a"),
        with_own,
        entry(1, V::Null, "c"),
        // One that came from version 2 has none either.
        entry(1, V::Null, "d"),
    ];
    let rows: Vec<_> = inherited(3, &manifest(), entries).iter().map(|f| f.2).collect();
    assert_eq!(rows, [Some(1_000), Some(40), Some(1_100), Some(1_200)]);
}

#[test]
fn all_that_is_known_of_a_file() {
    let counts = V::List(vec![V::Record(vec![V::Int(1), V::Int(2)])]);
    let bounds = V::List(vec![V::Record(vec![V::Int(1), V::Bytes(&[1, 0, 0, 0])])]);
    let ids = V::List(vec![V::Int(1), V::Int(4)]);
    let path = V::Text("s3://lake/t/a");
    let offset = V::Int(4);
    let len = V::Int(50);
    let file_fields = vec![
        V::Text("s3://lake/t/d"),
        V::Text("puffin"),
        V::Record(vec![V::Null, some(V::Text("x"))]),
        V::Int(3),
        V::Int(99),
        some(counts),
        some(bounds),
        V::Int(1),
        some(ids),
        V::Null,
        some(path),
        some(offset),
        some(len),
    ];
    let entry = V::Record(vec![
        V::Int(2),
        V::Null,
        some(V::Int(3)),
        some(V::Int(3)),
        V::Record(file_fields),
    ]);
    let entries = [entry];
    for codec in ["null", "deflate", "snappy", "zstandard"] {
        let bytes = file(&entry_schema(3), codec, &entries);
        let mut reader = ManifestReader::open(&bytes[..], &manifest()).unwrap();
        let entry = reader.next_entry().unwrap().unwrap();
        assert_eq!(entry.status, EntryStatus::Deleted);
        assert!(!entry.is_live());
        let file = entry.file;
        assert_eq!(file.content, FileContent::PositionDeletes);
        assert_eq!((file.n_records, file.size, file.first_row_id), (3, 99, None));
        assert_eq!(file.null_counts, [(1, 2)]);
        assert_eq!(file.lower_bounds, [(1, &[1, 0, 0, 0][..])]);
        assert_eq!(file.equality_ids, [1, 4]);
        assert_eq!(file.referenced_data_file, Some("s3://lake/t/a"));
        assert_eq!(file.vector, Some(DeletedAs { offset: 4, len: 50 }));
        assert!(reader.next_entry().unwrap().is_none());
    }
}

fn list_schema() -> String {
    let long = json!("long");
    record(
        "manifest_file",
        &[
            (500, json!("string")),
            (501, long.clone()),
            (502, json!("int")),
            (517, json!("int")),
            (515, long.clone()),
            (504, maybe(&json!("int"))),
            (505, maybe(&json!("int"))),
            (520, maybe(&long)),
            (9_999, json!({"type": "map", "values": "string"})),
        ],
    )
    .to_string()
}

fn listed(path: &str, content: i64) -> V<'_> {
    V::Record(vec![
        V::Text(path),
        V::Int(10),
        V::Int(2),
        V::Int(content),
        V::Int(8),
        some(V::Int(0)),
        some(V::Int(0)),
        V::Null,
        V::List(vec![]),
    ])
}

#[test]
fn lists_of_manifests() {
    let bytes = file(&list_schema(), "deflate", &[listed("a", 0), listed("b", 1)]);
    let manifests = read_manifest_list(&bytes[..], 2).unwrap();
    let deletes = ManifestFile {
        spec_id: Some(2),
        has_deletes: true,
        sequence_number: 8,
        n_live_files: Some(0),
        ..ManifestFile::without_list("b")
    };
    assert_eq!(manifests[1], deletes);
    assert!(manifests[0].is_empty() && !manifests[0].has_deletes);
    assert!(read_manifest_list(&bytes[..], 1).is_err());
    let unknown = file(&list_schema(), "null", &[listed("a", 2)]);
    let error = read_manifest_list(&unknown[..], 9).unwrap_err();
    assert!(matches!(error, FileError::Unsupported { .. }), "{error}");
}

/// A file that is truncated inside a block must not look like a shorter one.
#[test]
fn a_list_that_ends_early_is_none() {
    let bytes = file(&list_schema(), "null", &[listed("a", 0), listed("b", 1)]);
    let whole = [&[][..], &[listed("a", 0)]].map(|v| file(&list_schema(), "null", v).len());
    for len in (0..bytes.len()).filter(|len| !whole.contains(len)) {
        assert!(read_manifest_list(&bytes[..len], 9).is_err(), "{len}");
    }
}

proptest! {
    #[test]
    fn never_panics(at in 0..2_000_usize, byte: u8) {
        let mut bytes = file(&list_schema(), "null", &[listed("a", 0), listed("b", 1)]);
        let at = at % bytes.len();
        bytes[at] = byte;
        let _ = read_manifest_list(&bytes[..], 9);
        if let Ok(mut reader) = ManifestReader::open(&bytes[..], &manifest()) {
            while let Ok(Some(_)) = reader.next_entry() {
            }
        }
    }
}
