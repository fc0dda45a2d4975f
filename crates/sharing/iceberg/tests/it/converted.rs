//! Delta tables that are converted for Iceberg clients.

use crate::tables::{EPOCH, Lake, protocol, remove};
use arrow::array::{
    ArrayRef, Int32Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray,
    TimestampMillisecondArray,
};
use arrow::datatypes::{DataType, Field, Schema};
use lakeport_gateway::aliased_manifest;
use lakeport_iceberg_format::{
    EntryStatus, ManifestReader, SimpleType, SingleValue, TableMetadata, read_manifest_list,
};
use lakeport_sharing_iceberg::converted::{
    ConversionOptions, ConvertedFiles, ConvertedTable, Earlier, write_iceberg_metadata,
};
use lakeport_table_read::{At, Error};
use lakeport_table_write::FileIo;
use parquet::arrow::arrow_writer::ArrowWriterOptions;
use parquet::arrow::{ArrowWriter, encode_arrow_schema};
use parquet::file::metadata::KeyValue;
use parquet::file::properties::WriterProperties;
use serde_json::{Value, json};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use uuid::Uuid;

const LOCATION: &str = "s3://lake/some/table/.lakeport-shared";

/// A table with a schema in Delta's JSON.
fn table(fields: &Value, partitions: &[&str], configuration: Value) -> Value {
    let schema = json!({"type": "struct", "fields": fields});
    json!({"metaData": {
        "id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9", "createdTime": EPOCH,
        "format": {"provider": "parquet", "options": {}}, "schemaString": schema.to_string(),
        "partitionColumns": partitions, "configuration": configuration,
    }})
}

fn field(name: &str, kind: impl Into<Value>) -> Value {
    json!({"name": name, "type": kind.into(), "nullable": true, "metadata": {}})
}

/// Writes a data file, and returns the line that adds it. Columns may have ids.
#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn file(
    lake: &Lake,
    path: &str,
    p: Option<&str>,
    columns: &[(&str, ArrayRef, Option<i32>)],
) -> Value {
    let fields = columns.iter().map(|(name, array, id)| {
        let id = id.map(|id| ("PARQUET:field_id".to_owned(), id.to_string()));
        Field::new(*name, array.data_type().clone(), true).with_metadata(HashMap::from_iter(id))
    });
    let schema = Arc::new(Schema::new(fields.collect::<Vec<Field>>()));
    let arrays = columns.iter().map(|(_, array, _)| Arc::clone(array));
    let batch = RecordBatch::try_new(Arc::clone(&schema), arrays.collect()).unwrap();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut bytes, schema, None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    let size = bytes.len();
    lake.put(path, bytes);
    json!({"add": {"path": path, "partitionValues": {"p": p}, "size": size, "dataChange": true,
        "modificationTime": EPOCH}})
}

fn longs(values: &[i64]) -> ArrayRef {
    Arc::new(Int64Array::from(values.to_vec()))
}

/// The options for a version that builds on an earlier one.
fn options(lake: &Lake, version: u64, earlier: Option<&ConvertedFiles>) -> ConversionOptions {
    let manifests = earlier.map(|earlier| earlier.manifests.clone()).unwrap_or_default();
    let batches = earlier.map(|earlier| Arc::clone(&earlier.batches)).unwrap_or_default();
    ConversionOptions {
        location: LOCATION.to_owned(),
        generated_location: LOCATION.to_owned(),
        id: Uuid::from_u128(version.into()),
        earlier: Earlier { manifests, batches, ..Earlier::default() },
        shares_manifests: true,
        replacements: Arc::default(),
        name_of: Arc::new(|key: &str| {
            let is_short = key.len() < 100;
            is_short.then(|| format!("{LOCATION}/files/{key}"))
        }),
        store: Arc::new(FileIo::new(lake.store.clone())),
    }
}

/// Converts the latest version.
async fn show(lake: &Lake, earlier: Option<&ConvertedFiles>) -> Result<ConvertedFiles, Error> {
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let options = options(lake, snapshot.version, earlier);
    let converted = ConvertedTable::of(&snapshot)?;
    write_iceberg_metadata(&lake.reader, &snapshot, converted, options).await
}

fn manifest_list(metadata: &Value) -> &str {
    metadata["snapshots"][0]["manifest-list"].as_str().unwrap()
}

/// A file as a manifest has it: the end of its name, whether it was taken over, its rows and the bounds of column 1.
type Found = (String, bool, u64, Option<i64>, Option<i64>);

fn files_of(lake: &Lake, converted: &ConvertedFiles) -> Vec<Found> {
    let read = |uri: &str| {
        let uri = aliased_manifest(uri).unwrap_or_else(|| uri.to_owned());
        let key = uri.strip_prefix("s3://lake/").unwrap();
        lake.store.get("lake", key).unwrap()
    };
    let bound = |bounds: &[(i32, &[u8])]| {
        let (_, bytes) = bounds.iter().find(|(id, _)| *id == 1)?;
        match SimpleType::Long.read(bytes)? {
            SingleValue::Number(number) => Some(number),
            other => panic!("{other:?}"),
        }
    };
    let mut found = Vec::new();
    let list = read(manifest_list(&converted.metadata));
    for manifest in read_manifest_list(&list[..], 100).unwrap() {
        let bytes = read(&manifest.path);
        let mut reader = ManifestReader::open(&bytes[..], &manifest).unwrap();
        while let Some(entry) = reader.next_entry().unwrap() {
            assert_eq!(entry.snapshot_id, converted.metadata["current-snapshot-id"].as_i64());
            let file = &entry.file;
            let name = file.path.strip_prefix(LOCATION).unwrap();
            found.push((
                name.strip_prefix("/files/some/table/").unwrap().to_owned(),
                entry.status == EntryStatus::Existing,
                file.n_records,
                bound(&file.lower_bounds),
                bound(&file.upper_bounds),
            ));
        }
    }
    found.sort();
    found
}

fn numbers(name: &str, is_old: bool, n: u64, min: i64, max: i64) -> Found {
    (name.to_owned(), is_old, n, Some(min), Some(max))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_version_takes_over_the_files_of_the_last() {
    let lake = Lake::new();
    let fields = json!([field("n", "long"), field("p", "string")]);
    let file = |path: &str, p: Option<&str>, values: &[i64]| {
        file(&lake, path, p, &[("n", longs(values), None)])
    };
    lake.commit(
        0,
        &[
            protocol(),
            table(&fields, &["p"], json!({})),
            file("p=a/1", Some("a"), &[1, 2]),
            file("2", None, &[-5]),
        ],
    );
    let first = show(&lake, None).await.unwrap();
    let text = first.metadata.to_string();
    let metadata = TableMetadata::parse(text.as_bytes()).unwrap();
    assert_eq!(metadata.format_version(), 2);
    let spec = &metadata.partition_specs()[0].fields()[0];
    assert_eq!((&*spec.name, &*spec.transform, &spec.source_ids[..]), ("p", "identity", &[2][..]));
    assert!(metadata.current_snapshot().is_some());
    assert_eq!(
        files_of(&lake, &first),
        [numbers("2", false, 1, -5, -5), numbers("p=a/1", false, 2, 1, 2)]
    );

    // What was looked at once is not read again.
    lake.store.delete("lake", "some/table/2");
    lake.commit(1, &[remove("p=a/1"), file("3", None, &[7, 8, 9])]);
    let second = show(&lake, Some(&first)).await.unwrap();
    assert_eq!(
        files_of(&lake, &second),
        [numbers("2", false, 1, -5, -5), numbers("3", false, 3, 7, 9)]
    );
    let ids = [&first, &second].map(|converted| converted.metadata["current-snapshot-id"].clone());
    assert_ne!(ids[0], ids[1]);

    // Another layout: all of them are.
    let converted = async |at| {
        let snapshot = lake.reader.open(&lake.table, at).await;
        ConvertedTable::of(&snapshot.unwrap()).unwrap()
    };
    let before = converted(At::Version(0)).await;
    let after = converted(At::Latest).await;
    assert!(after.follows(&before.name()) && before.name() < after.name());
    let wider = json!([field("n", "long"), field("p", "string"), field("x", "date")]);
    lake.commit(2, &[table(&wider, &["p"], json!({}))]);
    assert!(!converted(At::Latest).await.follows(&after.name()));
}

#[tokio::test(flavor = "multi_thread")]
async fn versions_share_manifests_and_merge_small_ones() {
    let lake = Lake::new();
    let file = |n: i64| file(&lake, &format!("{n:03}"), None, &[("n", longs(&[n]), None)]);
    let mut actions = vec![protocol(), table(&json!([field("n", "long")]), &[], json!({}))];
    actions.extend((0..40).map(file));
    lake.commit(0, &actions);
    let mut live: BTreeSet<i64> = (0..40).collect();
    let mut earlier = show(&lake, None).await.unwrap();
    let mut names = HashSet::new();
    let stored = || lake.store.keys("lake", "some/table/.lakeport-shared/manifests/");
    let first_manifest = stored().remove(0);
    for n in 40..100_i64 {
        let mut actions = vec![file(n)];
        live.insert(n);
        if n % 7 == 0 && n > 45 {
            actions.push(remove(&format!("{:03}", n - 5)));
            live.remove(&(n - 5));
        }
        lake.commit((n - 39).cast_unsigned(), &actions);
        let n_stored = stored().len();
        earlier = show(&lake, Some(&earlier)).await.unwrap();
        assert_eq!(stored().len(), n_stored + 1, "file {n}");

        let expected = live.iter().map(|n| numbers(&format!("{n:03}"), false, 1, *n, *n));
        assert_eq!(files_of(&lake, &earlier), expected.collect::<Vec<_>>());
        let summary = &earlier.metadata["snapshots"][0]["summary"];
        assert_eq!(summary["total-records"].as_str(), Some(&*live.len().to_string()));

        let list = manifest_list(&earlier.metadata).strip_prefix("s3://lake/").unwrap();
        let listed = read_manifest_list(&lake.store.get("lake", list).unwrap()[..], 24).unwrap();
        assert!(aliased_manifest(&listed[0].path).unwrap().ends_with(&first_manifest));
        for manifest in listed {
            assert!(names.insert(manifest.path), "clients cache a list's entries by path");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_name_mapping_has_only_the_hidden_columns_of_live_files() {
    let lake = Lake::new();
    let file = |path: &str, hidden: &str| {
        file(&lake, path, None, &[("n", longs(&[1]), None), (hidden, longs(&[2]), None)])
    };
    let names = |mapping: &str| {
        let all: Vec<Value> = serde_json::from_str(mapping).unwrap();
        Vec::from_iter(all.iter().map(|one| one["names"][0].as_str().unwrap())).join(" ")
    };
    let made = table(&json!([field("n", "long")]), &[], json!({}));
    lake.commit(0, &[protocol(), made, file("1", "x"), file("2", "y"), file("3", "x")]);
    let mut earlier = show(&lake, None).await.unwrap();
    for kept in ["1", "2", "3"] {
        lake.store.delete("lake", &lake.table.key(kept));
    }
    for (version, removed, expected) in [(1, "1", "n x y"), (2, "3", "n y"), (3, "2", "n")] {
        lake.commit(version, &[remove(removed)]);
        earlier = show(&lake, Some(&earlier)).await.unwrap();
        let mapping = &earlier.metadata["properties"]["schema.name-mapping.default"];
        assert_eq!(names(mapping.as_str().unwrap()), expected);
    }
}

/// The file index has batches of 1,024 files.
#[tokio::test(flavor = "multi_thread")]
async fn a_version_names_only_the_files_of_changed_batches() {
    let lake = Lake::new();
    let file = |n: i64| file(&lake, &format!("{n:04}"), None, &[("n", longs(&[n]), None)]);
    let mut actions = vec![protocol(), table(&json!([field("n", "long")]), &[], json!({}))];
    actions.extend((0..2_048).map(file));
    lake.commit(0, &actions);
    let mut earlier = show(&lake, None).await.unwrap();
    let commits = [file(2_048), file(2_049), remove("0007"), file(2_050)];
    let mut counts = Vec::new();
    for (version, action) in (1..).zip(commits) {
        lake.commit(version, &[action]);
        let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
        let mut options = options(&lake, version, Some(&earlier));
        let n_named = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&n_named);
        let name_of = Arc::clone(&options.name_of);
        options.name_of = Arc::new(move |key: &str| {
            counter.fetch_add(1, Ordering::Relaxed);
            name_of(key)
        });
        let table = ConvertedTable::of(&snapshot).unwrap();
        earlier = write_iceberg_metadata(&lake.reader, &snapshot, table, options).await.unwrap();
        counts.push(n_named.load(Ordering::Relaxed));
    }
    assert_eq!(counts[1..], [2, 1_023, 3]);
    let names = files_of(&lake, &earlier).into_iter().map(|file| file.0);
    assert!(names.eq((0..=2_050).filter(|n| *n != 7).map(|n| format!("{n:04}"))));
}

/// Everything that readers of Iceberg would get wrong, and a word of the reason.
#[tokio::test(flavor = "multi_thread")]
async fn what_would_be_read_wrongly_is_refused() {
    let long = json!([field("n", "long")]);
    let time = json!([field("n", "timestamp")]);
    let millis: ArrayRef = Arc::new(TimestampMillisecondArray::from(vec![1]).with_timezone("UTC"));
    let text: ArrayRef = Arc::new(StringArray::from(vec!["x"]));
    let narrow: ArrayRef = Arc::new(Int32Array::from(vec![1]));
    let one = longs(&[1]);
    for (fields, column, expected) in [
        // The rows came from another table, whose first column had this id.
        (&long, ("n", &one, Some(2)), Some("ids")),
        (&long, ("n", &one, Some(1)), None),
        (&long, ("N", &one, None), Some("differs in case")),
        (&long, ("other", &one, None), None),
        (&long, ("other", &one, Some(1)), Some("ids")),
        (&long, ("n", &text, None), Some("incompatible Parquet type")),
        (&long, ("n", &narrow, None), None),
        (&time, ("n", &millis, None), Some("incompatible Parquet type")),
    ] {
        let lake = Lake::new();
        let (name, array, id) = column;
        let file = file(&lake, "1", None, &[(name, Arc::clone(array), id)]);
        lake.commit(0, &[protocol(), table(fields, &[], json!({})), file]);
        let refused = match show(&lake, None).await {
            Ok(_) => None,
            Err(Error::Unsupported { what }) => Some(what),
            Err(error) => panic!("{error}"),
        };
        let is_right = match (&refused, expected) {
            (Some(what), Some(word)) => what.contains(word),
            (None, None) => true,
            _ => false,
        };
        assert!(is_right, "{name} {id:?}: {refused:?}, not {expected:?}");
    }
}

/// Clients that are built on Arrow go by the ids in its note of the schema, and took one column for another.
#[tokio::test(flavor = "multi_thread")]
#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
async fn ids_that_only_the_note_has_are_refused() {
    let lake = Lake::new();
    let numbered = |id: Option<i32>| {
        let id = id.map(|id| ("PARQUET:field_id".to_owned(), id.to_string()));
        let field = Field::new("n", DataType::Int64, true);
        Arc::new(Schema::new(vec![field.with_metadata(HashMap::from_iter(id))]))
    };
    let note = encode_arrow_schema(&numbered(Some(1)));
    let note = KeyValue::new("ARROW:schema".to_owned(), note);
    let properties = WriterProperties::builder().set_key_value_metadata(Some(vec![note]));
    let options = ArrowWriterOptions::new()
        .with_properties(properties.build())
        .with_skip_arrow_metadata(true);
    let plain = numbered(None);
    let batch = RecordBatch::try_new(Arc::clone(&plain), vec![longs(&[1])]).unwrap();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new_with_options(&mut bytes, plain, options).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    let size = bytes.len();
    lake.put("1", bytes);
    let add = json!({"add": {"path": "1", "partitionValues": {}, "size": size, "dataChange": true,
        "modificationTime": EPOCH}});
    let made = table(&json!([field("n", "long")]), &[], json!({}));
    lake.commit(0, &[protocol(), made, add]);
    let refused = show(&lake, None).await.unwrap_err();
    assert!(refused.to_string().contains("ids"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_rows_and_foreign_types_are_refused() {
    let lake = Lake::new();
    let long = json!([field("n", "long")]);
    let mut deleted = file(&lake, "1", None, &[("n", longs(&[1, 2]), None)]);
    deleted["add"]["deletionVector"] = json!({"storageType": "i", "sizeInBytes": 40, "cardinality": 1,
        "pathOrInlineDv": "wi5b=000010000siXQKl0rr91000f55c8Xg0@@D72lkbi5=-{L"});
    let features = json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"]}});
    lake.commit(0, &[features, table(&long, &[], json!({})), deleted]);
    let refused = show(&lake, None).await.unwrap_err();
    assert!(refused.to_string().contains("deletion vectors"), "{refused}");

    let lake = Lake::new();
    let bytes = json!([field("n", "long"), field("p", "binary")]);
    lake.commit(0, &[protocol(), table(&bytes, &["p"], json!({}))]);
    let refused = show(&lake, None).await.unwrap_err();
    assert!(refused.to_string().contains("binary"), "{refused}");
}

/// A time without a zone is a moment to Delta. `DuckDB` takes it for one of its own zone.
#[tokio::test(flavor = "multi_thread")]
async fn vague_times_are_noted_as_long_as_they_are_there() {
    let lake = Lake::new();
    let fields = json!([field("n", "timestamp")]);
    let vague: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![1]));
    let clear: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![1]).with_timezone("UTC"));
    let first = file(&lake, "1", None, &[("n", vague, None)]);
    let second = file(&lake, "2", None, &[("n", clear, None)]);
    let made = table(&fields, &[], json!({}));
    lake.commit(0, &[protocol(), made, first, second]);
    let first = show(&lake, None).await.unwrap();
    assert!(first.has_vague_times);
    lake.commit(1, &[remove("1")]);
    let second = show(&lake, Some(&first)).await.unwrap();
    assert!(!second.has_vague_times);
    assert_eq!(files_of(&lake, &second).len(), 1);
}

/// Ids and names that column mapping gives, in files from before and after it was switched on.
#[tokio::test(flavor = "multi_thread")]
async fn renamed_columns() {
    let lake = Lake::new();
    let mut renamed = field("new", "long");
    renamed["metadata"] =
        json!({"delta.columnMapping.id": 5, "delta.columnMapping.physicalName": "n"});
    let configuration = json!({"delta.columnMapping.mode": "name",
        "delta.columnMapping.maxColumnId": "5"});
    let mapped = json!({"protocol": {"minReaderVersion": 2, "minWriterVersion": 5}});
    let before = file(&lake, "1", None, &[("n", longs(&[1]), None)]);
    let after = file(&lake, "2", None, &[("n", longs(&[2]), Some(5))]);
    let made = table(&json!([renamed]), &[], configuration);
    lake.commit(0, &[mapped, made, before, after]);
    let converted = show(&lake, None).await.unwrap();
    let metadata = TableMetadata::parse(converted.metadata.to_string().as_bytes()).unwrap();
    let columns = metadata.current_schema().columns();
    assert_eq!((columns[0].id, columns[0].name), (5, "new"));
    let names = &metadata.properties()["schema.name-mapping.default"];
    let names: Value = serde_json::from_str(names).unwrap();
    assert_eq!(names, json!([{"field-id": 5, "names": ["n"]}]));
    assert_eq!(files_of(&lake, &converted).len(), 2);
}
