use super::*;
use crate::low_level::Files;
use crate::{MemoryTableStore, Settings, StoreError, TableReader, TableRef};
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use lakeport_types::TimestampMs;
use serde::Deserialize;
use std::io::Read;
use std::sync::Arc;
use tokio::runtime::Runtime;

/// Returns the hash of each file, and panics at one that says so.
#[derive(Serialize, Deserialize)]
struct Hash(Vec<String>);

impl Task for Hash {
    const NAME: &'static str = "hash";
    type Output = Vec<Blob>;

    fn run(self, host: &Host) -> Result<Vec<Blob>, Error> {
        // A task can widen its own copy of the table, but not the node's.
        let files = Files { table: TableRef::new("b", ""), ..host.files().clone() };
        let hash = |key: &String| {
            let mut bytes = Vec::new();
            files.open(&format!("s3://b/{key}"))?.read_to_end(&mut bytes).unwrap();
            assert_ne!(bytes, b"panic");
            Ok(hash_of(&bytes))
        };
        self.0.iter().map(hash).collect()
    }
}

#[derive(Serialize, Deserialize)]
struct Talk;

impl Task for Talk {
    const NAME: &'static str = "talk";
    type Output = Vec<Blob>;

    fn run(self, host: &Host) -> Result<Vec<Blob>, Error> {
        host.send_batch(&batch())?;
        let key: String = host.ask(&"which?", &[])?.head()?;
        host.files().run(&Hash(vec![key]))
    }
}

fn hash_of(bytes: &[u8]) -> Blob {
    Blob(blake3::hash(bytes).as_bytes().to_vec().into())
}

fn batch() -> RecordBatch {
    let texts: ArrayRef = Arc::new(StringArray::from(vec![Some("a"), None]));
    RecordBatch::try_from_iter([("text", texts)]).unwrap()
}

fn files(runtime: &Runtime, objects: &[(&str, &[u8])]) -> Files {
    let store = Arc::new(MemoryTableStore::new());
    for (key, bytes) in objects {
        store.put("b", key, bytes.to_vec(), TimestampMs(1));
    }
    let reader = TableReader::new(store, Settings::default(), runtime.handle().clone()).unwrap();
    reader.files_in(TableRef::new("b", "t"))
}

fn hash(files: &Files, keys: &[&str]) -> Result<Vec<Blob>, Error> {
    files.run(&Hash(keys.iter().map(|key| (*key).to_owned()).collect()))
}

#[test]
fn a_task_reads_files_of_any_size_and_only_those_of_its_table() {
    let runtime = Runtime::new().unwrap();
    let large: Vec<u8> = (0..=250).cycle().take((17 << 20) + 3).collect();
    let files = files(&runtime, &[("t/large", &large), ("t/empty", b""), ("other", b"secret")]);
    assert_eq!(hash(&files, &["t/large", "t/empty"]), Ok(vec![hash_of(&large), hash_of(b"")]));
    assert!(matches!(hash(&files, &["t/missing"]), Err(Error::InvalidMetadata { .. })));
    assert!(matches!(hash(&files, &["other"]), Err(Error::Store(StoreError::Refused { .. }))));
}

#[test]
fn a_panic_names_the_file_that_was_being_decoded() {
    let runtime = Runtime::new().unwrap();
    let files = files(&runtime, &[("t/good", b"good"), ("t/bad", b"panic")]);
    let failed = hash(&files, &["t/good", "t/bad", "t/good"]);
    assert!(matches!(failed, Err(Error::Undecodable { path, .. }) if path == "t/bad"));
}

#[test]
fn a_task_exchanges_messages_and_runs_another_in_place() {
    let runtime = Runtime::new().unwrap();
    let mut running = files(&runtime, &[("t/a", b"a")]).start(&Talk).unwrap();
    assert_eq!(running.receive().unwrap().unwrap().batch(), Ok(batch()));
    assert_eq!(running.receive().unwrap().unwrap().head(), Ok("which?".to_owned()));
    running.reply(&"t/a", &[]).unwrap();
    assert_eq!(running.finish(), Ok(vec![hash_of(b"a")]));
}

#[test]
fn a_cancelled_query_stops_waiting_for_its_task() {
    let runtime = Runtime::new().unwrap();
    let files = files(&runtime, &[]);
    let running = files.start(&Talk).unwrap();
    files.cancel.cancel();
    assert_eq!(running.finish(), Err(Error::Cancelled));
}
