//! Delta tables of a share, asked for as clients of Iceberg ask.

use crate::shares::{TOKEN, ask, delta, get, id, share};
use crate::support::{World, text};
use arrow::array::{ArrayRef, Int64Array, RecordBatch, TimestampMicrosecondArray, UInt64Array};
use lakeport_env::ManualClock;
use lakeport_gateway::aliased_manifest;
use lakeport_iceberg_format::{ManifestReader, TableMetadata, read_manifest_list};
use lakeport_proto::control::{AlterTable, TableName, UpdateShare, command};
use lakeport_sharing_iceberg::ConvertedCleanup;
use lakeport_types::TimestampMs;
use parquet::arrow::ArrowWriter;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const TABLE: &str = "/shares/Sales/namespaces/eu/tables/a";
const CONVERTED: &str = "s3://lake/a/.lakeport-shared";

/// Writes a data file of the table, and returns the line that adds it.
#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
async fn file(world: &World, name: &str, column: ArrayRef) -> Value {
    let batch = RecordBatch::try_from_iter([("n", column)]).unwrap();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut bytes, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    let size = bytes.len();
    world.put(&format!("s3://lake/a/{name}"), bytes).await;
    json!({"add": {"path": name, "partitionValues": {}, "size": size, "modificationTime": 1, "dataChange": true}})
}

/// Whether a loaded table is served from copies, which are outside its own folder.
fn is_of_copies(loaded: &Value) -> bool {
    text(&loaded["metadata"], "location").starts_with("s3://lake/.lakeport-shared/")
}

fn longs(numbers: &[i64]) -> ArrayRef {
    Arc::new(Int64Array::from(numbers.to_vec()))
}

async fn commit(world: &World, version: u64, actions: &[Value]) {
    let lines: Vec<String> = actions.iter().map(Value::to_string).collect();
    let log = format!("s3://lake/a/_delta_log/{version:020}.json");
    world.put(&log, lines.join("\n")).await;
}

/// A table with one column `n` of this type.
fn table(kind: &str) -> [Value; 2] {
    let schema = json!({"type": "struct", "fields": [
        {"name": "n", "type": kind, "nullable": true, "metadata": {}}]});
    [
        json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}}),
        json!({"metaData": {"id": "5fba94ed-9794-4965-ba6e-6ee3c0d22af9", "partitionColumns": [],
            "format": {"provider": "parquet", "options": {}}, "configuration": {}, "createdTime": 1,
            "schemaString": schema.to_string()}}),
    ]
}

/// The table `a` with some numbers, shared as `eu.a`.
async fn sales_on(clock: Arc<ManualClock>) -> World {
    let world = World::on(clock).await;
    let [protocol, metadata] = table("long");
    let file = file(&world, "1.parquet", longs(&[1, 2, 3])).await;
    commit(&world, 0, &[protocol, metadata, file]).await;
    share(&world, 10, "Sales", TOKEN, vec![delta(20, "a")]).await;
    world
}

async fn sales() -> World {
    sales_on(clock()).await
}

fn clock() -> Arc<ManualClock> {
    Arc::new(ManualClock::at(TimestampMs(1_795_132_800_000)))
}

/// Lists the files that were generated for Iceberg clients.
async fn converted_files(world: &World) -> Vec<String> {
    let files = world.files().await.into_iter();
    files.filter(|file| file.starts_with(CONVERTED)).collect()
}

/// Rows of all files that an answer leads to.
async fn rows(world: &World, answer: &Value) -> Vec<u64> {
    let metadata = answer["metadata"].to_string();
    let metadata = TableMetadata::parse(metadata.as_bytes()).unwrap();
    let list = metadata.current_snapshot().unwrap().manifest_list().unwrap();
    let list = world.read(list).await.unwrap();
    let mut rows = Vec::new();
    for manifest in read_manifest_list(&list[..], 100).unwrap() {
        let stored = aliased_manifest(&manifest.path).unwrap_or_else(|| manifest.path.clone());
        let bytes = world.read(&stored).await.unwrap();
        let mut reader = ManifestReader::open(&bytes[..], &manifest).unwrap();
        while let Some(entry) = reader.next_entry().unwrap() {
            assert!(entry.file.path.starts_with(&format!("{CONVERTED}/files/")));
            rows.push(entry.file.n_records);
        }
    }
    rows.sort_unstable();
    rows
}

#[tokio::test]
async fn a_delta_table_is_written_down_once() {
    let world = sales().await;
    assert_eq!(ask(&world, "HEAD", TABLE, &[]).await.status, 204);
    let answer = get(&world, TABLE).await;
    let tag = answer.header("etag").to_owned();
    let first = answer.ok();
    assert_eq!(rows(&world, &first).await, [3]);
    let credentials = &first["storage-credentials"][0];
    assert_eq!(text(credentials, "prefix"), format!("{CONVERTED}/"));
    let config = &first["config"];
    assert!(text(config, "s3.access-key-id").starts_with("LPTEMP"));
    let same = ask(&world, "GET", TABLE, &[("if-none-match", &tag)]).await;
    assert_eq!(same.status, 304);

    // A record, a manifest, and the list of it.
    let written = converted_files(&world).await;
    assert_eq!(written.len(), 3, "{written:?}");
    let other = world.other_node();
    let again = get(&other, TABLE).await.ok();
    assert_eq!(again["metadata"], first["metadata"]);
    assert_eq!(converted_files(&world).await, written);

    let more = file(&world, "2.parquet", longs(&[4])).await;
    commit(&world, 1, &[more]).await;
    let second = get(&world, TABLE).await.ok();
    assert_eq!(rows(&world, &second).await, [1, 3]);
    let fresh = ask(&world, "GET", TABLE, &[("if-none-match", &tag)]).await;
    assert_eq!(fresh.ok()["metadata"], second["metadata"]);
}

/// What nobody can be reading any more goes, and all of it when the table is shared no more.
#[tokio::test]
async fn what_was_written_down_is_tidied_up() {
    let clock = clock();
    let world = sales_on(clock.clone()).await;
    let mut cleanup = ConvertedCleanup::default();
    let first = get(&world, TABLE).await.ok();
    clock.advance(Duration::from_secs(60));
    let more = file(&world, "2.parquet", longs(&[4])).await;
    commit(&world, 1, &[more]).await;
    get(&world, TABLE).await.ok();
    cleanup.round(&world.catalog).await;
    assert_eq!(converted_files(&world).await.len(), 6);
    assert_eq!(rows(&world, &first).await, [3], "somebody may read it still");
    clock.advance(Duration::from_secs(4 * 3_600));
    cleanup.round(&world.catalog).await;
    assert_eq!(converted_files(&world).await.len(), 4, "the first manifest is still listed");
    let second = get(&world, TABLE).await.ok();
    assert_eq!(rows(&world, &second).await, [1, 3]);

    commit(&world, 2, &[crate::tables::remove("1.parquet")]).await;
    assert_eq!(rows(&world, &get(&world, TABLE).await.ok()).await, [1]);
    clock.advance(Duration::from_secs(2 * 3_600));
    cleanup.round(&world.catalog).await;
    assert_eq!(rows(&world, &second).await, [1, 3], "an old manifest lasts as long as its list");
    clock.advance(Duration::from_secs(2 * 3_600));
    cleanup.round(&world.catalog).await;
    assert_eq!(converted_files(&world).await.len(), 3);
    assert_eq!(rows(&world, &get(&world, TABLE).await.ok()).await, [1]);

    let name = TableName { schema: "eu".into(), table: "a".into() };
    let update =
        UpdateShare { share_id: id(10), remove_tables: vec![name], ..UpdateShare::default() };
    world.propose(command::Kind::UpdateShare(update)).await;
    clock.advance(Duration::from_secs(2 * 3_600));
    cleanup.round(&world.catalog).await;
    assert_eq!(converted_files(&world).await, Vec::<String>::new());
    let data = world.read("s3://lake/a/1.parquet").await;
    assert!(data.is_some(), "the table itself stays");
}

#[tokio::test]
async fn unfit_tables_are_copied_and_refusals_say_why() {
    let refused = async |world: &World, word: &str| {
        let answer = get(world, TABLE).await;
        answer.is(400, "ValidationException");
        let error = answer.json()["error"].clone();
        let message = text(&error, "message");
        assert!(message.contains(word), "{message}");
        assert!(message.contains("Delta Sharing"), "{message}");
    };
    let world = sales().await;
    let unsigned: ArrayRef = Arc::new(UInt64Array::from(vec![1]));
    let odd = file(&world, "2.parquet", unsigned).await;
    commit(&world, 1, &[odd]).await;
    assert!(is_of_copies(&get(&world, TABLE).await.ok()));
    // The reason is stored too, so that no footer is read again.
    let written = converted_files(&world).await;
    assert!(is_of_copies(&get(&world, TABLE).await.ok()));
    assert_eq!(converted_files(&world).await, written);

    let alter = AlterTable {
        schema: "eu".into(),
        table: "a".into(),
        start_version: 5,
        ..AlterTable::default()
    };
    let update =
        UpdateShare { share_id: id(10), alter_tables: vec![alter], ..UpdateShare::default() };
    world.propose(command::Kind::UpdateShare(update)).await;
    refused(&world, "from version 5,").await;

    // There is no such table in the bucket.
    share(&world, 30, "other", &TOKEN.replace('1', "2"), vec![delta(33, "b")]).await;
    let token = format!("Bearer {}", TOKEN.replace('1', "2"));
    let path = "/shares/other/namespaces/eu/tables/b";
    let absent = ask(&world, "GET", path, &[("authorization", &token)]).await;
    absent.is(404, "NoSuchTableException");
}

/// `DuckDB` takes times that don't say whether they have a zone for times of its own one.
#[tokio::test]
async fn a_client_that_would_read_other_times_gets_copies() {
    let world = World::on(clock()).await;
    let [protocol, metadata] = table("timestamp");
    let vague: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![1]));
    let file = file(&world, "1.parquet", vague).await;
    commit(&world, 0, &[protocol, metadata, file]).await;
    share(&world, 10, "Sales", TOKEN, vec![delta(20, "a")]).await;
    let java = get(&world, TABLE).await.ok();
    assert_eq!(rows(&world, &java).await, [1]);
    let agent = [("user-agent", "duckdb/v1.5.5(linux_amd64)")];
    let duckdb = ask(&world, "GET", TABLE, &agent).await;
    assert!(is_of_copies(&duckdb.ok()) && !is_of_copies(&java));
}
