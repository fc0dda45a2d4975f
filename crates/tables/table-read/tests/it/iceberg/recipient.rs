//! Reads a table as recipients do: the kernel of their clients gets a log made of what they are sent.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use super::story::Lake;
use arrow::array::RecordBatch;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use bytes::Bytes;
use delta_kernel::Snapshot;
use delta_kernel::engine::arrow_data::ArrowEngineData;
use delta_kernel_default_engine::DefaultEngineBuilder;
use futures::TryStreamExt;
use lakeport_table_read::{
    FileRow, IcebergState, TableSnapshot, TableStore, VectorLocation, VectorObject, VirtualVector,
};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use serde_json::{Value, json};
use std::sync::Arc;

/// The crate's own: there is as little to compile with it here.
#[path = "../../../src/kernel/executor.rs"]
mod executor;

/// Rows as text, sorted, behind the names of their columns.
pub(crate) type Rows = Vec<String>;

/// What a client reads of a version.
pub(crate) async fn read(
    lake: &Lake,
    state: &IcebergState,
) -> Result<Rows, lakeport_table_read::Error> {
    let snapshot = lake.reader.open_iceberg(state).await?;
    let client = Arc::new(InMemory::new());
    let mut log = head(&snapshot);
    let mut n_rows = 0;
    let mut files = lake.reader.files(&snapshot).await?;
    while let Some(batch) = files.next().await {
        for row in batch?.rows() {
            n_rows += row.n_rows().unwrap();
            log.push(fetch(lake, state, &snapshot, &client, &row).await);
        }
    }
    let lines: Vec<String> = log.iter().map(Value::to_string).collect();
    let commit = Path::from("t/_delta_log/00000000000000000000.json");
    client.put(&commit, lines.join("\n").into()).await.unwrap();
    let handle = tokio::runtime::Handle::current();
    let read = tokio::task::spawn_blocking(move || with_kernel(client, handle));
    let rows = read.await.unwrap();
    assert_eq!(rows.len() as u64, n_rows + 1, "statistics count the rows that are left");
    Ok(rows)
}

fn head(snapshot: &TableSnapshot) -> Vec<Value> {
    let protocol = &snapshot.protocol;
    let mut versions = json!({
        "minReaderVersion": protocol.min_reader_version,
        "minWriterVersion": protocol.min_writer_version,
    });
    if let Some(features) = &protocol.reader_features {
        versions["readerFeatures"] = json!(features);
        versions["writerFeatures"] = json!(protocol.writer_features);
    }
    let metadata = &snapshot.metadata;
    let metadata = json!({
        "id": metadata.id,
        "format": {"provider": metadata.format_provider, "options": {}},
        "schemaString": metadata.schema_string,
        "partitionColumns": metadata.partition_columns,
        "configuration": metadata.configuration,
    });
    vec![json!({ "protocol": versions }), json!({ "metaData": metadata })]
}

/// Gets a file and its deletion vector, and says how a log names them.
async fn fetch(
    lake: &Lake,
    state: &IcebergState,
    snapshot: &TableSnapshot,
    client: &InMemory,
    row: &FileRow<'_>,
) -> Value {
    let key = snapshot.table.resolve(row.path()).unwrap();
    let (_, _, body) = lake.store.read("lake", &key, None).await.unwrap();
    let pieces: Vec<Bytes> = body.try_collect().await.unwrap();
    let path = key.strip_prefix(&snapshot.table.prefix).unwrap();
    let path = Path::from(format!("t{path}"));
    client.put(&path, pieces.concat().into()).await.unwrap();
    let mut add = json!({
        "path": row.path(),
        "partitionValues": {},
        "size": row.size(),
        "modificationTime": row.modification_time(),
        "dataChange": true,
        "stats": row.stats(),
    });
    if let Some(vector) = row.deletion_vector() {
        let (kind, location) = match snapshot.table.resolve_vector(&vector).unwrap() {
            VectorLocation::Inline => ("i", vector.path_or_inline.to_owned()),
            VectorLocation::Virtual(path) => {
                let vector = VirtualVector::parse(&path).unwrap();
                let vector = lake.reader.open_vector(state, &vector).await.unwrap();
                let location = Path::from(format!("vectors/{}", path.replace('/', "-")));
                client.put(&location, whole(lake, &vector).await.into()).await.unwrap();
                ("p", format!("memory:///{location}"))
            }
            VectorLocation::Object(_) => panic!("Iceberg has no files of Delta's"),
        };
        add["deletionVector"] = json!({
            "storageType": kind,
            "pathOrInlineDv": location,
            "sizeInBytes": vector.size_in_bytes,
            "cardinality": vector.cardinality,
        });
        if let Some(offset) = vector.offset {
            add["deletionVector"]["offset"] = offset.into();
        }
    }
    json!({ "add": add })
}

/// The bytes of a vector, once at a stretch and once in parts.
async fn whole(lake: &Lake, vector: &VectorObject) -> Bytes {
    let read = async |range| {
        let body = lake.reader.read_vector(vector, range).await.unwrap();
        let pieces: Vec<Bytes> = body.try_collect().await.unwrap();
        pieces.concat()
    };
    let all = read(0..vector.size).await;
    assert_eq!(all.len() as u64, vector.size);
    let middle = vector.size / 2;
    for (start, end) in [(0, 1), (0, middle), (1, 2), (1, vector.size), (middle, vector.size)] {
        let expected = &all[usize::try_from(start).unwrap()..usize::try_from(end).unwrap()];
        assert_eq!(read(start..end).await, expected, "{start}..{end}");
    }
    all.into()
}

fn with_kernel(client: Arc<InMemory>, handle: tokio::runtime::Handle) -> Rows {
    let executor = Arc::new(executor::Executor::new(handle));
    let engine = DefaultEngineBuilder::new(client as Arc<dyn ObjectStore>);
    let engine = Arc::new(engine.with_task_executor(executor).build());
    let snapshot = Snapshot::builder_for("memory:///t/").build(&*engine).unwrap();
    let schema = snapshot.schema();
    let names: Vec<&str> = schema.fields().map(|field| field.name().as_str()).collect();
    let scan = snapshot.scan_builder().build().unwrap();
    let mut rows = Vec::new();
    for data in scan.execute(engine).unwrap() {
        let data = ArrowEngineData::try_from_engine_data(data.unwrap()).unwrap();
        rows.extend(texts(data.record_batch()));
    }
    behind(&names, rows)
}

/// The rows of a Parquet file that has all of a version.
pub(crate) fn expected(file: Bytes) -> Rows {
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let reader =
        ParquetRecordBatchReaderBuilder::try_new_with_options(file.clone(), options).unwrap();
    let fields = reader.schema().fields().iter();
    let names: Vec<&str> = fields.map(|f| f.name().as_str()).collect();
    selected([file], &names)
}

/// These columns of some Parquet files.
pub(crate) fn selected(files: impl IntoIterator<Item = Bytes>, names: &[&str]) -> Rows {
    let mut rows = Vec::new();
    for file in files {
        let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
        let reader = ParquetRecordBatchReaderBuilder::try_new_with_options(file, options).unwrap();
        for batch in reader.build().unwrap() {
            let batch = batch.unwrap();
            let schema = batch.schema();
            let indexes: Vec<usize> = names.iter().map(|n| schema.index_of(n).unwrap()).collect();
            rows.extend(texts(&batch.project(&indexes).unwrap()));
        }
    }
    behind(names, rows)
}

fn behind(names: &[&str], mut rows: Vec<String>) -> Rows {
    rows.sort();
    rows.insert(0, names.join(" | "));
    rows
}

fn texts(batch: &RecordBatch) -> Vec<String> {
    let options = FormatOptions::new().with_null("null");
    let columns = batch.columns().iter();
    let columns: Vec<_> =
        columns.map(|column| ArrayFormatter::try_new(column, &options).unwrap()).collect();
    let row = |at| {
        let values: Vec<String> = columns.iter().map(|c| c.value(at).to_string()).collect();
        values.join(" | ")
    };
    (0..batch.num_rows()).map(row).collect()
}
