//! Tables that are looked after, also while others write to them.
#![allow(clippy::disallowed_methods, reason = "reads files with the crate's own reader")]

use crate::faulty::{Fault, Faulty};
use crate::support::{EPOCH, Lake, metadata, metadata_with, protocol, remove};
use arrow::array::{ArrayRef, AsArray, Float64Array, Int64Array, RecordBatch};
use arrow::datatypes::Int64Type;
use lakeport_env::{Clock, SystemClock};
use lakeport_iceberg_format::DeletedRows;
use lakeport_table_read::low_level::has_new_column_order;
use lakeport_table_read::{At, Sse, TableStore};
use lakeport_table_write::{
    COMMIT_TIME, Compacted, DeltaMaintenance, Garbage, GuardedClock, MaintenanceError,
};
use lakeport_types::TimestampMs;
use parquet::arrow::ArrowWriter;
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use parquet::file::properties::WriterProperties;
use serde_json::{Value, json};
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tempfile::TempDir;

const TARGET_BYTES: u64 = 1 << 20;
const WEEK: Duration = Duration::from_hours(7 * 24);

/// The machine's clock, with a guarded time that a test sets. `None` is a clock in doubt.
struct TestClock(Mutex<Option<TimestampMs>>);

impl TestClock {
    fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Some(SystemClock::new().wall()))))
    }

    fn set_guarded(&self, time: Option<TimestampMs>) {
        *self.0.lock().unwrap() = time;
    }
}

impl Clock for TestClock {
    fn wall(&self) -> TimestampMs {
        SystemClock::new().wall()
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

impl GuardedClock for TestClock {
    fn guarded_time(&self) -> Result<TimestampMs, String> {
        self.0.lock().unwrap().ok_or_else(|| "the clock is in doubt".to_owned())
    }
}

fn open_by(lake: &Lake, store: Arc<dyn TableStore>) -> (DeltaMaintenance, TempDir) {
    open_with(lake, store, TestClock::new())
}

/// Maintenance of the table, with a folder for its files.
fn open_with(
    lake: &Lake,
    store: Arc<dyn TableStore>,
    clock: Arc<TestClock>,
) -> (DeltaMaintenance, TempDir) {
    let scratch = tempfile::tempdir().unwrap();
    let handle = tokio::runtime::Handle::current();
    let path = scratch.path().to_owned();
    let maintenance =
        DeltaMaintenance::new(store, lake.table.clone(), clock, path, handle).unwrap();
    (maintenance, scratch)
}

fn open(lake: &Lake) -> (DeltaMaintenance, TempDir) {
    open_by(lake, lake.store.clone())
}

async fn compact(maintenance: &DeltaMaintenance) -> Result<Compacted, MaintenanceError> {
    let plan = maintenance.plan_compaction(TARGET_BYTES).await?;
    maintenance.compact(plan, |_| ()).await
}

/// Writes a data file with these numbers, and returns the line that adds it.
#[expect(clippy::disallowed_methods, reason = "imitates another writer")]
fn data(lake: &Lake, path: &str, numbers: Range<i64>, deleted: &[u64]) -> Value {
    let column: ArrayRef = Arc::new(Int64Array::from_iter_values(numbers.clone()));
    let batch = RecordBatch::try_from_iter([("n", column)]).unwrap();
    let mut bytes = Vec::new();
    let mut writer = ArrowWriter::try_new(&mut bytes, batch.schema(), None).unwrap();
    writer.write(&batch).unwrap();
    writer.close().unwrap();
    let size = bytes.len();
    lake.put(path, bytes);
    let partition = path.split_once('/').map(|(folder, _)| folder.replace("p=", ""));
    let mut add = json!({
        "path": path, "partitionValues": {"p": partition}, "size": size, "dataChange": true,
        "modificationTime": EPOCH, "stats": json!({"numRecords": numbers.count()}).to_string(),
    });
    if !deleted.is_empty() {
        let rows: DeletedRows = deleted.iter().copied().collect();
        let inline = rows.to_inline();
        add["deletionVector"] = json!({"storageType": "i", "pathOrInlineDv": inline.text,
            "sizeInBytes": inline.len, "cardinality": rows.len()});
    }
    json!({ "add": add })
}

/// The lines of a first commit.
fn table(head: &[Value], files: &[Value]) -> Vec<Value> {
    [head, files].concat()
}

fn with_vectors() -> Value {
    let features = ["deletionVectors"];
    json!({"protocol": {"minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": features,
        "writerFeatures": features}})
}

/// The numbers in all live files of a partition, none of which may have deleted rows.
async fn numbers(lake: &Lake, partition: &str) -> Vec<i64> {
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let mut files = lake.reader.files(&snapshot).await.unwrap();
    let mut numbers = Vec::new();
    while let Some(batch) = files.next().await {
        for row in batch.unwrap().rows() {
            assert_eq!(row.deletion_vector(), None, "{}", row.path());
            if row.partition_values().next() != Some(("p", Some(partition))) {
                continue;
            }
            let key = lake.table.resolve(row.path()).unwrap();
            let bytes = lake.store.get("lake", &key).unwrap();
            assert_eq!(bytes.len() as u64, row.size());
            let rows = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap();
            for batch in rows.build().unwrap() {
                let batch = batch.unwrap();
                numbers.extend(batch.column(0).as_primitive::<Int64Type>().values());
            }
        }
    }
    numbers.sort_unstable();
    numbers
}

fn last_entry(lake: &Lake, version: u64) -> Vec<Value> {
    let key = lake.table.key(&format!("_delta_log/{version:020}.json"));
    let entry = lake.store.get("lake", &key).unwrap();
    let lines = std::str::from_utf8(&entry).unwrap().lines();
    lines.map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn small_files_and_deleted_rows_become_one_file_of_each_partition() {
    let lake = Lake::new();
    let files = [
        data(&lake, "p=a/1", 0..5, &[]),
        data(&lake, "p=a/2", 5..10, &[0, 4]),
        data(&lake, "p=b/1", 10..12, &[]),
        data(&lake, "p=c/1", 20..22, &[0, 1]),
    ];
    lake.commit(0, &table(&[with_vectors(), metadata()], &files));
    let (maintenance, _scratch) = open(&lake);
    let plan = maintenance.plan_compaction(TARGET_BYTES).await.unwrap();
    assert_eq!((plan.n_files(), plan.n_new_files(), plan.is_partial), (3, 2, false));
    let done = maintenance.compact(plan, |_| ()).await.unwrap();
    // Of the last partition no row is left, and no file either.
    assert_eq!((done.version, done.n_removed, done.n_added, done.n_left), (Some(1), 3, 1, 0));
    assert_eq!(numbers(&lake, "a").await, [0, 1, 2, 3, 4, 6, 7, 8]);
    assert_eq!(numbers(&lake, "b").await, [10, 11]);
    assert_eq!(numbers(&lake, "c").await, [0_i64; 0]);
    let entry = last_entry(&lake, 1);
    let added = entry.iter().find(|line| !line["add"].is_null()).unwrap();
    let added = &added["add"];
    assert_eq!(added["dataChange"], false);
    assert!(added["path"].as_str().unwrap().starts_with("p=a/part-"), "{added}");
    let stats: Value = serde_json::from_str(added["stats"].as_str().unwrap()).unwrap();
    assert_eq!((&stats["numRecords"], &stats["maxValues"]["n"]), (&json!(8), &json!(8)));
    // Earlier versions have their files, and a second time there is nothing to do.
    assert_eq!(lake.paths(At::Version(0)).await.unwrap().len(), 4);
    assert_eq!(compact(&maintenance).await.unwrap(), Compacted::default());
}

/// A table with two files in partition `a` and two in `b`, of which those in `keys` are encrypted.
fn encrypted(keys: &[(&str, &str)]) -> Lake {
    let lake = Lake::new();
    let files = ["p=a/1", "p=a/2", "p=b/1", "p=b/2"].map(|path| data(&lake, path, 0..2, &[]));
    lake.commit(0, &table(&[with_vectors(), metadata()], &files));
    for (path, key) in keys {
        let sse = Sse::Kms((*key).to_owned());
        lake.store.encrypt("lake", &lake.table.key(path), sse);
    }
    lake
}

#[tokio::test(flavor = "multi_thread")]
async fn new_files_take_the_encryption_of_their_inputs() {
    let lake = encrypted(&[("p=a/2", "finance")]);
    let (maintenance, scratch) = open(&lake);
    let run = maintenance.run_scheduled(None).await.unwrap();
    assert_eq!((run.error, run.checkpoint), (None, Some(1)));
    let finance = Some(Sse::Kms("finance".to_owned()));
    for (start, expected) in [
        ("p=a/part-", &finance),
        ("p=b/part-", &None),
        ("_delta_log/00000000000000000001.json", &finance),
        ("_delta_log/00000000000000000001.checkpoint", &finance),
        ("_delta_log/_last_checkpoint", &finance),
    ] {
        let keys = lake.store.keys("lake", &lake.table.key(start));
        assert_eq!(keys.len(), 1, "{start}");
        assert_eq!(&lake.store.sse("lake", &keys[0]), expected, "{start}");
    }
    assert_eq!(std::fs::read_dir(scratch.path()).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_written_from_inputs_with_different_keys() {
    // The log entry holds the statistics of both partitions.
    for other in ["p=a/2", "p=b/1", "_delta_log/00000000000000000000.json"] {
        let lake = encrypted(&[("p=a/1", "finance"), (other, "hr")]);
        let before = lake.store.keys("lake", "");
        let (maintenance, _scratch) = open(&lake);
        let error = compact(&maintenance).await.unwrap_err().to_string();
        assert!(error.contains("different KMS keys (finance, hr)"), "{error}");
        assert_eq!(lake.store.keys("lake", ""), before, "{other}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn others_write_in_between() {
    let lake = Lake::new();
    let files: Vec<Value> = ["p=a/1", "p=a/2", "p=b/1", "p=b/2"]
        .iter()
        .zip(0..)
        .map(|(path, n)| data(&lake, path, n..n + 1, &[]))
        .collect();
    lake.commit(0, &table(&[protocol(), metadata()], &files));
    let (maintenance, _scratch) = open(&lake);
    let plan = maintenance.plan_compaction(TARGET_BYTES).await.unwrap();
    // One file more, and one less: what was to become one with that stays as it is.
    lake.commit(1, &[data(&lake, "p=a/3", 7..8, &[])]);
    lake.commit(2, &[remove("p=b/1")]);
    let done = maintenance.compact(plan, |_| ()).await.unwrap();
    assert_eq!((done.version, done.n_removed, done.n_added, done.n_left), (Some(3), 2, 1, 2));
    assert_eq!(numbers(&lake, "a").await, [0, 1, 7]);
    assert_eq!(numbers(&lake, "b").await, [3]);
    assert_eq!(last_entry(&lake, 3)[0]["commitInfo"]["readVersion"], 2);
    // The file that nobody will have is gone.
    assert_eq!(lake.store.keys("lake", "some/table/p=b/part-"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn other_columns_or_properties_end_it() {
    let lake = Lake::new();
    let files = [data(&lake, "p=a/1", 0..1, &[]), data(&lake, "p=a/2", 1..2, &[])];
    lake.commit(0, &table(&[protocol(), metadata()], &files));
    let (maintenance, _scratch) = open(&lake);
    let plan = maintenance.plan_compaction(TARGET_BYTES).await.unwrap();
    lake.commit(1, &[metadata_with(&["p"], json!({"delta.appendOnly": "true"}))]);
    let ended = maintenance.compact(plan, |_| ()).await;
    assert!(matches!(ended, Err(MaintenanceError::Overtaken { .. })), "{ended:?}");
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["p=a/1", "p=a/2"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn times_in_the_log_go_on() {
    let lake = Lake::new();
    let features = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
        "writerFeatures": ["inCommitTimestamp"]}});
    let properties = metadata_with(&["p"], json!({"delta.enableInCommitTimestamps": "true"}));
    // A clock that was wrong by a century.
    let time = EPOCH + 100 * 365 * 86_400_000;
    let info = json!({"commitInfo": {"timestamp": time, "inCommitTimestamp": time}});
    let files = [data(&lake, "p=a/1", 0..1, &[]), data(&lake, "p=a/2", 1..2, &[])];
    lake.commit(0, &table(&[info, features, properties], &files));
    let (maintenance, _scratch) = open(&lake);
    assert_eq!(compact(&maintenance).await.unwrap().version, Some(1));
    let entry = last_entry(&lake, 1);
    assert_eq!(entry[0]["commitInfo"]["inCommitTimestamp"], time + 1);
    assert_eq!(numbers(&lake, "a").await, [0, 1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn what_would_not_be_kept_right_is_refused_by_name() {
    for feature in ["materializePartitionColumns", "fromTheFuture"] {
        let lake = Lake::new();
        let features = ["domainMetadata", feature];
        let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 7,
            "writerFeatures": features}});
        lake.commit(0, &[protocol, metadata()]);
        let (maintenance, _scratch) = open(&lake);
        let refused = compact(&maintenance).await.unwrap_err().to_string();
        assert!(refused.contains(&format!("'{feature}'")), "{refused}");
        let swept = maintenance.find_garbage(WEEK, COMMIT_TIME).await;
        assert_eq!(swept.is_err(), feature == "fromTheFuture", "{feature}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_checkpoint_takes_the_place_of_the_log() {
    let lake = Lake::new();
    let files = [data(&lake, "p=a/1", 0..1, &[]), data(&lake, "p=a/2", 1..2, &[])];
    lake.commit(0, &[protocol(), metadata(), files[0].clone()]);
    lake.commit(1, &[files[1].clone(), remove("p=a/1")]);
    let (maintenance, _scratch) = open(&lake);
    let made = maintenance.checkpoint().await.unwrap();
    assert_eq!((made.version, made.written.map(|(n_files, _)| n_files)), (1, Some(1)));
    assert_eq!(maintenance.checkpoint().await.unwrap().written, None);
    for version in 0..2 {
        let key = lake.table.key(&format!("_delta_log/{version:020}.json"));
        lake.store.delete("lake", &key);
    }
    lake.commit(2, &[data(&lake, "p=a/3", 2..3, &[])]);
    assert_eq!(numbers(&lake, "a").await, [1, 2]);
}

fn keys(garbage: &Garbage) -> Vec<String> {
    let files = garbage.files().map(Result::unwrap);
    files.map(|file| file.key.replace("some/table/", "")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_nothing_needs() {
    let lake = Lake::new();
    let now = TimestampMs(u64::MAX / 2);
    let removed_now = |path: &str| {
        let mut line = remove(path);
        line["remove"]["deletionTimestamp"] = json!(now.0);
        line
    };
    let files: Vec<Value> = ["p=a/live", "p=a/old", "p=a/young"]
        .iter()
        .map(|path| data(&lake, path, 0..1, &[]))
        .collect();
    lake.commit(0, &table(&[protocol(), metadata()], &files));
    lake.commit(1, &[remove("p=a/old"), removed_now("p=a/young")]);
    for stray in [
        "_change_data/cdc.parquet",
        "deletion_vector_1.bin",
        "p=a/lost.parquet",
        // None of its business.
        "_tmp/x.parquet",
        "notes.txt",
        "inner/_delta_log/00000000000000000000.json",
        "inner/x.parquet",
        "inner.parquet",
    ] {
        lake.put(stray, "x");
    }
    lake.store.put("lake", "some/table/p=a/new.parquet", "x", now);
    lake.store.put("lake", "some/table2/x.parquet", "x", TimestampMs(EPOCH));
    let (maintenance, _scratch) = open(&lake);
    // Data files without an ending are not found, so nothing says that they may go.
    let expected =
        ["_change_data/cdc.parquet", "deletion_vector_1.bin", "inner.parquet", "p=a/lost.parquet"];
    let garbage = maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap();
    assert_eq!(keys(&garbage), expected);
    assert_eq!((garbage.n_files, garbage.bytes), (4, 4));
    let before = lake.store.keys("lake", "some/").len();
    // Somebody brings one of them back in the meantime.
    lake.commit(2, &[data(&lake, "p=a/lost.parquet", 5..6, &[])]);
    assert_eq!(maintenance.delete(&garbage, |_| ()).await.unwrap(), (3, 3));
    assert_eq!(lake.store.keys("lake", "some/").len(), before + 1 - 3);
    assert_eq!(numbers(&lake, "a").await, [0, 5]);
    let again = maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap();
    assert_eq!((again.n_files, keys(&again)), (0, Vec::new()));
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_files_stay_for_their_time() {
    let lake = Lake::new();
    let files = ["old.parquet", "young.parquet"].map(|path| data(&lake, path, 0..1, &[]));
    lake.commit(0, &table(&[protocol(), metadata_with(&[], json!({}))], &files));
    let mut young = remove("young.parquet");
    young["remove"]["deletionTimestamp"] = json!(u64::MAX / 2);
    lake.commit(1, &[remove("old.parquet"), young]);
    let (maintenance, _scratch) = open(&lake);
    assert_eq!(keys(&maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap()), ["old.parquet"]);
    // A checkpoint remembers the young one, and no other.
    maintenance.checkpoint().await.unwrap();
    let (maintenance, _scratch) = open(&lake);
    assert_eq!(keys(&maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap()), ["old.parquet"]);
    // The log can't say more than it remembers.
    let longer = maintenance.find_garbage(2 * WEEK, COMMIT_TIME).await;
    assert!(matches!(longer, Err(MaintenanceError::Refused { .. })));
}

/// By the machine's clock, the file was removed long ago.
#[tokio::test(flavor = "multi_thread")]
async fn files_expire_by_the_guarded_time() {
    let lake = Lake::new();
    let file = data(&lake, "removed.parquet", 0..1, &[]);
    lake.commit(0, &[protocol(), metadata_with(&[], json!({})), file]);
    let removed_at = TimestampMs(EPOCH).plus(WEEK);
    let mut removal = remove("removed.parquet");
    removal["remove"]["deletionTimestamp"] = json!(removed_at.0);
    lake.commit(1, &[removal]);
    let clock = TestClock::new();
    let (maintenance, _scratch) = open_with(&lake, lake.store.clone(), Arc::clone(&clock));
    let second = Duration::from_secs(1);
    for (age, n_files) in [(WEEK - second, 0), (WEEK + second, 1)] {
        clock.set_guarded(Some(removed_at.plus(age)));
        let garbage = maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap();
        assert_eq!(garbage.n_files, n_files, "{age:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_expires_while_the_clock_is_in_doubt() {
    fn is_paused<T>(result: Result<T, MaintenanceError>) -> bool {
        matches!(result, Err(MaintenanceError::ClockInDoubt { .. }))
    }
    let lake = Lake::new();
    let files = [data(&lake, "p=a/1", 0..1, &[]), data(&lake, "p=a/2", 1..2, &[])];
    lake.commit(0, &table(&[protocol(), metadata()], &files));
    lake.put("p=a/stray.parquet", "x");
    let clock = TestClock::new();
    let (maintenance, _scratch) = open_with(&lake, lake.store.clone(), Arc::clone(&clock));
    let garbage = maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap();

    clock.set_guarded(None);
    assert!(is_paused(maintenance.find_garbage(WEEK, COMMIT_TIME).await));
    assert!(is_paused(maintenance.delete(&garbage, |_| ()).await));
    assert!(is_paused(maintenance.checkpoint().await));
    assert!(is_paused(compact(&maintenance).await));
    assert_eq!(lake.store.keys("lake", "some/table/_delta_log/").len(), 1);
    assert_eq!(lake.store.keys("lake", "some/table/p=a/stray").len(), 1);

    clock.set_guarded(Some(clock.wall()));
    assert_eq!(maintenance.delete(&garbage, |_| ()).await.unwrap(), (1, 1));
}

/// What a job writes before it commits looks like a file that nobody needs.
#[tokio::test(flavor = "multi_thread")]
async fn files_that_somebody_may_be_about_to_commit() {
    const MINUTE: Duration = Duration::from_secs(60);
    let lake = Lake::new();
    let removed = data(&lake, "removed.parquet", 0..1, &[]);
    let head = [protocol(), metadata_with(&[], json!({}))];
    lake.commit(0, &table(&head, &[removed]));
    lake.commit(1, &[remove("removed.parquet")]);
    let hour_ago = TimestampMs(SystemClock::new().wall().0 - 3_600_000);
    for name in ["removed.parquet", "written.parquet"] {
        let key = lake.table.key(name);
        lake.store.put("lake", &key, "x", hour_ago);
    }
    let (maintenance, _scratch) = open(&lake);
    // The log says that nobody is about to commit the first.
    let garbage = maintenance.find_garbage(MINUTE, COMMIT_TIME).await.unwrap();
    assert_eq!(keys(&garbage), ["removed.parquet"]);
    assert_eq!((garbage.n_files, garbage.n_uncommitted), (1, 1));
    let garbage = maintenance.find_garbage(MINUTE, Duration::ZERO).await.unwrap();
    assert_eq!(keys(&garbage), ["removed.parquet", "written.parquet"]);
    assert_eq!((garbage.n_files, garbage.n_uncommitted), (2, 0));
    let garbage = maintenance.find_garbage(WEEK, Duration::ZERO).await.unwrap();
    assert_eq!(keys(&garbage), [""; 0]);
}

/// No version removes them, so the log can only say which version has written them down.
#[tokio::test(flavor = "multi_thread")]
async fn changed_rows_go_with_their_version() {
    const HOURS: Duration = Duration::from_hours(2);
    let cdc = |path: &str| {
        let partition = json!({"p": "a"});
        json!({"cdc": {"path": path, "partitionValues": partition, "size": 1, "dataChange": false}})
    };
    let lake = Lake::new();
    let now = SystemClock::new().wall().0;
    let hours_ago = |hours: u64| now - hours * 3_600_000;
    let written = [
        "_change_data/lost.parquet",
        "_change_data/p=a/old%201.parquet",
        "_change_data/slow.parquet",
    ];
    for name in written {
        let key = lake.table.key(&name.replace("%20", " "));
        lake.store.put("lake", &key, "x", TimestampMs(hours_ago(5)));
    }
    lake.commit_at(0, hours_ago(6), &[protocol(), metadata()]);
    lake.commit_at(1, hours_ago(4), &[cdc(written[1])]);
    // A job that took hours, and so many versions since that their times are not in one list.
    lake.commit_at(2, hours_ago(1), &[cdc(written[2])]);
    for version in 3..600 {
        lake.commit_at(version, now, &[json!({"commitInfo": {}})]);
    }
    let (maintenance, _scratch) = open(&lake);
    let garbage = maintenance.find_garbage(HOURS, COMMIT_TIME).await.unwrap();
    assert_eq!(keys(&garbage), ["_change_data/p=a/old 1.parquet"]);
    assert_eq!((garbage.n_files, garbage.n_uncommitted), (1, 1));
    let garbage = maintenance.find_garbage(HOURS, Duration::ZERO).await.unwrap();
    assert_eq!(garbage.n_files, 2);
    // One of them is committed after all.
    lake.commit_at(600, now, &[cdc(written[0])]);
    assert_eq!(maintenance.delete(&garbage, |_| ()).await.unwrap(), (1, 1));
    let left = lake.store.keys("lake", "some/table/_change_data/");
    let expected = [written[0], written[2]].map(|name| lake.table.key(name));
    assert_eq!(left, expected);
}

/// Had the names in the log another meaning than it seems, everything would be garbage.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_goes_when_files_of_the_table_are_not_found() {
    let lake = Lake::new();
    let add = data(&lake, "p=a/1", 0..1, &[]);
    lake.commit(0, &[protocol(), metadata(), add]);
    lake.put("p=a/stray.parquet", "x");
    lake.store.delete("lake", "some/table/p=a/1");
    let (maintenance, _scratch) = open(&lake);
    let refused = maintenance.find_garbage(WEEK, COMMIT_TIME).await;
    assert!(matches!(refused, Err(MaintenanceError::Refused { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_without_an_answer_is_looked_for() {
    for fault in [Fault::Silent, Fault::Lost, Fault::Late, Fault::Closed] {
        let lake = Lake::new();
        let files = [data(&lake, "p=a/1", 0..1, &[]), data(&lake, "p=a/2", 1..2, &[])];
        lake.commit(0, &table(&[protocol(), metadata()], &files));
        let store = Faulty::new(&lake.store, fault);
        let (maintenance, _scratch) = open_by(&lake, Arc::new(store));
        let is_known = match compact(&maintenance).await {
            Ok(done) => done.version == Some(1),
            Err(MaintenanceError::Unknown { version: 1, .. }) => false,
            Err(other) => panic!("{fault:?}: {other:?}"),
        };
        assert_eq!(is_known, matches!(fault, Fault::Silent | Fault::Late));
        // It may still come, so what it names has to be there.
        assert_eq!(lake.store.keys("lake", "some/table/p=a/part-").len(), 1);
        assert_eq!(numbers(&lake, "a").await, [0, 1]);
    }
}

fn with_features(features: &[&str]) -> Value {
    let mut protocol = with_vectors();
    protocol["protocol"]["writerFeatures"] =
        json!([&["deletionVectors", "domainMetadata"][..], features].concat());
    protocol
}

fn domain(name: &str, configuration: &Value) -> Value {
    json!({"domainMetadata": {"domain": name, "configuration": configuration.to_string(), "removed": false}})
}

fn high_water_mark(mark: i64) -> Value {
    domain("delta.rowTracking", &json!({"rowIdHighWaterMark": mark}))
}

fn tracked(mut file: Value, base_row_id: i64, version: u64) -> Value {
    file["add"]["baseRowId"] = base_row_id.into();
    file["add"]["defaultRowCommitVersion"] = version.into();
    file
}

/// The protocol and metadata of a table that supports row tracking, and in which `property` is true.
fn row_tracking(property: &str) -> [Value; 2] {
    let properties = json!({
        property: "true",
        "delta.rowTracking.materializedRowIdColumnName": "id",
        "delta.rowTracking.materializedRowCommitVersionColumnName": "version",
    });
    [with_features(&["rowTracking"]), metadata_with(&["p"], properties)]
}

fn actions(lake: &Lake, version: u64, name: &str) -> Vec<Value> {
    last_entry(lake, version).iter().filter_map(|line| line.get(name).cloned()).collect()
}

/// The sorted rows of an added file, with its hidden columns.
fn stored_rows(lake: &Lake, add: &Value) -> Vec<Vec<i64>> {
    let bytes = lake.store.get("lake", &lake.table.key(add["path"].as_str().unwrap())).unwrap();
    let mut rows: Vec<Vec<i64>> = Vec::new();
    for batch in ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap().build().unwrap() {
        let batch = batch.unwrap();
        for row in 0..batch.num_rows() {
            rows.push(
                batch.columns().iter().map(|c| c.as_primitive::<Int64Type>().value(row)).collect(),
            );
        }
    }
    rows.sort();
    rows
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_keep_their_ids_and_new_files_follow_a_concurrent_writer() {
    let lake = Lake::new();
    // A whole batch of the reader is deleted.
    let deleted: Vec<u64> = (1..19_999).collect();
    let file = tracked(data(&lake, "p=a/1", 0..20_000, &deleted), 100, 0);
    lake.commit(
        0,
        &table(&row_tracking("delta.enableRowTracking"), &[file, high_water_mark(20_099)]),
    );
    let (maintenance, _scratch) = open(&lake);
    let plan = maintenance.plan_compaction(TARGET_BYTES).await.unwrap();
    lake.commit(1, &[tracked(data(&lake, "p=a/2", 7..8, &[]), 20_100, 1), high_water_mark(20_100)]);
    maintenance.compact(plan, |_| ()).await.unwrap();
    let add = &actions(&lake, 2, "add")[0];
    assert_eq!([&add["baseRowId"], &add["defaultRowCommitVersion"]], [20_101, 2]);
    assert_eq!(actions(&lake, 2, "remove")[0]["baseRowId"], 100);
    assert_eq!(actions(&lake, 2, "commitInfo")[0]["tags"]["delta.rowTracking.preserved"], "true");

    maintenance.checkpoint().await.unwrap();
    let (maintenance, _scratch) = open(&lake);
    compact(&maintenance).await.unwrap();
    let rows = stored_rows(&lake, &actions(&lake, 3, "add")[0]);
    assert_eq!(rows, [[0, 100, 0], [7, 20_100, 1], [19_999, 20_099, 0]]);
    assert!(last_entry(&lake, 3).contains(&high_water_mark(20_105)));
}

#[tokio::test(flavor = "multi_thread")]
async fn row_tracking_that_is_not_enabled_assigns_ids_unless_suspended() {
    for (property, base_row_id) in [("other", Some(0)), ("delta.rowTrackingSuspended", None)] {
        let lake = Lake::new();
        lake.commit(0, &table(&row_tracking(property), &[data(&lake, "p=a/1", 0..2, &[0])]));
        let (maintenance, _scratch) = open(&lake);
        compact(&maintenance).await.unwrap();
        let add = &actions(&lake, 1, "add")[0];
        assert_eq!(add["baseRowId"].as_i64(), base_row_id);
        assert_eq!(stored_rows(&lake, add), [[1]]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_with_doubtful_row_ids_stays() {
    let lake = Lake::new();
    let file = data(&lake, "p=a/1", 0..2, &[0]);
    lake.commit(0, &table(&row_tracking("delta.enableRowTracking"), std::slice::from_ref(&file)));
    let (maintenance, _scratch) = open(&lake);
    assert!(compact(&maintenance).await.unwrap().skipped[0].reason.contains("no row ids"));
    lake.commit(1, &[tracked(file.clone(), 5, 1)]);
    assert!(compact(&maintenance).await.unwrap_err().to_string().contains("high-water mark"));
    let plan = maintenance.plan_compaction(TARGET_BYTES).await.unwrap();
    lake.commit(2, &[tracked(file, 7, 2), high_water_mark(8)]);
    assert_eq!(maintenance.compact(plan, |_| ()).await.unwrap().n_left, 1);
    assert_eq!(lake.store.keys("lake", "some/table/p=a/"), ["some/table/p=a/1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn clustered_files_are_not_merged() {
    for columns in [json!([["n"]]), json!(["n"])] {
        let lake = Lake::new();
        let clustered = |mut file: Value| {
            file["add"]["clusteringProvider"] = "liquid".into();
            file["add"]["tags"] = json!({"ZCUBE_ID": "z", "other": "x"});
            file
        };
        let commit = [
            with_features(&["clustering", "collations", "checkpointProtection"]),
            metadata_with(&[], json!({"delta.dataSkippingNumIndexedCols": "0"})),
            domain("delta.clustering", &json!({"clusteringColumns": columns})),
            clustered(data(&lake, "1", 0..2, &[])),
            clustered(data(&lake, "2", 2..4, &[0])),
            data(&lake, "3", 4..5, &[]),
            data(&lake, "4", 5..6, &[]),
        ];
        lake.commit(0, &commit);
        let (maintenance, _scratch) = open(&lake);
        assert_eq!(compact(&maintenance).await.unwrap().n_removed, 3);
        let describe = |add: &Value| {
            let stats: Value = serde_json::from_str(add["stats"].as_str().unwrap()).unwrap();
            format!("{} {} {}", stats["maxValues"]["n"], add["clusteringProvider"], add["tags"])
        };
        let mut added: Vec<String> = actions(&lake, 1, "add").iter().map(describe).collect();
        added.sort();
        assert_eq!(added, [r#"3 "liquid" {"ZCUBE_ID":"z"}"#, "5 null null"]);
        assert_eq!(maintenance.checkpoint().await.unwrap().version, 1);
        assert_eq!(maintenance.find_garbage(WEEK, COMMIT_TIME).await.unwrap().n_files, 0);
    }
}

/// Writes a file with the numbers 0 to 3 as releases up to 0.3.0 did, and returns the line that adds it.
#[expect(clippy::disallowed_methods, reason = "imitates an earlier release")]
fn file_to_repair(lake: &Lake, partition: &str, base_row_id: i64, deleted: &[u64]) -> Value {
    let path = format!("p={partition}/part-00000-{}.parquet", uuid::Uuid::from_u128(7));
    let mut line = data(lake, &path, 0..4, deleted);
    let column: ArrayRef = Arc::new(Float64Array::from(vec![0.0, 1.0, 2.0, 3.0]));
    let batch = RecordBatch::try_from_iter([("n", column)]).unwrap();
    let properties = WriterProperties::builder().set_created_by("parquet-rs version 60.1.0".into());
    let writer = ArrowWriter::try_new(Vec::new(), batch.schema(), Some(properties.build()));
    let mut writer = writer.unwrap();
    writer.write(&batch).unwrap();
    let bytes = writer.into_inner().unwrap();
    line["add"]["size"] = bytes.len().into();
    line["add"]["baseRowId"] = base_row_id.into();
    line["add"]["defaultRowCommitVersion"] = 0.into();
    lake.put(&path, bytes);
    line
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repair_of_large_files_keeps_deletes_row_ids_and_encryption() {
    let lake = Lake::new();
    let mut protocol = with_vectors();
    protocol["protocol"]["writerFeatures"] =
        json!(["deletionVectors", "rowTracking", "domainMetadata"]);
    let properties = json!({
        "delta.enableRowTracking": "true",
        "delta.rowTracking.materializedRowIdColumnName": "row",
        "delta.rowTracking.materializedRowCommitVersionColumnName": "version",
    });
    let mut metadata = metadata_with(&["p"], properties);
    let schema = metadata["metaData"]["schemaString"].as_str().unwrap().replace("long", "double");
    metadata["metaData"]["schemaString"] = schema.into();
    let mark = json!({"domainMetadata": {"domain": "delta.rowTracking", "removed": false,
        "configuration": r#"{"rowIdHighWaterMark":23}"#}});
    let files = [file_to_repair(&lake, "a", 10, &[]), file_to_repair(&lake, "b", 20, &[1])];
    lake.commit(0, &table(&[protocol, metadata, mark], &files));
    let finance = Sse::Kms("finance".to_owned());
    let first = lake.table.key(files[0]["add"]["path"].as_str().unwrap());
    lake.store.encrypt("lake", &first, finance.clone());

    let (maintenance, _scratch) = open(&lake);
    assert_eq!(maintenance.plan_erasure().await.unwrap().n_files(), 1);
    // With this target size, every file is large.
    let plan = maintenance.plan_compaction(100).await.unwrap();
    let done = maintenance.compact(plan, |_| ()).await.unwrap();
    assert_eq!((done.n_repaired, done.n_added), (2, 2));
    let paths = lake.paths(At::Latest).await.unwrap();
    assert_eq!(lake.store.sse("lake", &lake.table.key(&paths[0])), Some(finance));
    for (path, row_ids) in paths.iter().zip([&[10, 11, 12, 13][..], &[20, 22, 23]]) {
        let bytes = lake.store.get("lake", &lake.table.key(path)).unwrap();
        let reader = ParquetRecordBatchReaderBuilder::try_new(bytes).unwrap();
        assert!(!has_new_column_order(reader.metadata()));
        let rows = reader.build().unwrap().next().unwrap().unwrap();
        assert_eq!(rows["row"].as_primitive::<Int64Type>().values(), row_ids);
    }
    assert_eq!(compact(&maintenance).await.unwrap(), Compacted::default());
}
