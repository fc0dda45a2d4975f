//! Log entries, and commits in a row while others write.

use super::*;
use lakeport_env::SystemClock;
use lakeport_table_read::{DeletionVector, MemoryTableStore, Settings};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};

const OPTIMIZE: Operation = Operation::Optimize { target_bytes: 9 };

fn partition() -> Partition {
    [("p".to_owned(), None)].into()
}

fn added(path: &str) -> AddFile {
    AddFile {
        path: path.to_owned(),
        size: 5,
        partition_values: partition(),
        stats: r#"{"numRecords":1}"#.to_owned(),
    }
}

fn replacing(old: &str, new: &str) -> Change {
    let old = OldFile { path: old.to_owned(), size: 7, ..OldFile::default() };
    Change { partition: partition(), removed: vec![old], added: vec![added(new)] }
}

fn lines(entry: &[u8]) -> Vec<Value> {
    let lines = serde_json::Deserializer::from_slice(entry).into_iter();
    lines.map(Result::unwrap).collect()
}

struct Lake {
    store: Arc<MemoryTableStore>,
    reader: Arc<TableReader>,
    table: TableRef,
}

impl Lake {
    fn new() -> Self {
        let store = Arc::new(MemoryTableStore::new());
        let handle = tokio::runtime::Handle::current();
        let reader = TableReader::new(store.clone(), Settings::default(), handle).unwrap();
        let table = TableRef::new("lake", "t");
        Self { store, reader, table }
    }

    /// Creates a table that is partitioned by `p` and has the files `a` and `b`.
    async fn create(&self, id: &str) -> Arc<TableSnapshot> {
        let field = |name| json!({"name": name, "type": "long", "nullable": true, "metadata": {}});
        let schema = json!({"type": "struct", "fields": [field("n"), field("p")]});
        let operation = Operation::Create {
            protocol: json!({"minReaderVersion": 1, "minWriterVersion": 2}),
            metadata: json!({
                "id": id, "format": {"provider": "parquet", "options": {}}, "configuration": {},
                "schemaString": schema.to_string(), "partitionColumns": ["p"],
            }),
        };
        let changes = [Change::adding(vec![added("a"), added("b")])];
        let source = SourceEncryption::default();
        let clock = SystemClock::new();
        let created =
            Committer::create(&*self.store, &clock, &self.table, &operation, &changes, &source);
        created.await.unwrap();
        self.reader.open(&self.table, At::Latest).await.unwrap()
    }

    fn put(&self, path: &str, text: &'static str) {
        self.store.put("lake", &self.table.key(path), text, TimestampMs(1));
    }

    fn get(&self, path: &str) -> Option<Bytes> {
        self.store.get("lake", &self.table.key(path))
    }
}

#[test]
fn the_lines_of_an_entry() {
    let mut change = replacing("p=a%20b/x", "p=a%20b/y");
    change.removed[0].vector = Some(OldVector {
        storage_type: "u".to_owned(),
        path_or_inline_dv: "ab".to_owned(),
        offset: Some(1),
        size_in_bytes: 34,
        cardinality: 2,
    });
    let lines = lines(&entry(None, &OPTIMIZE, &[change], TimestampMs(7), Some(i64::MAX), None));
    assert_eq!(lines.len(), 3);
    let info = &lines[0]["commitInfo"];
    assert_eq!(info["timestamp"], 7);
    assert_eq!(info["inCommitTimestamp"], i64::MAX);
    assert_eq!(info["operationMetrics"]["numRemovedBytes"], "7");
    let remove = json!({
        "path": "p=a%20b/x", "deletionTimestamp": info["timestamp"], "dataChange": false,
        "extendedFileMetadata": true, "partitionValues": {"p": null}, "size": 7,
        "deletionVector": {"storageType": "u", "pathOrInlineDv": "ab", "offset": 1, "sizeInBytes": 34, "cardinality": 2},
    });
    assert_eq!(lines[1]["remove"], remove);
    let add = json!({
        "path": "p=a%20b/y", "partitionValues": {"p": null}, "size": 5,
        "modificationTime": info["timestamp"], "dataChange": false, "stats": "{\"numRecords\":1}",
    });
    assert_eq!(lines[2]["add"], add);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_names_its_partitions() {
    let lake = Lake::new();
    let base = lake.create("first").await;
    let clock = SystemClock::new();
    let mut committer = Committer::new(&*lake.store, &clock, &lake.reader, &base);
    let changes = vec![Change::adding(vec![added("c")])];
    let append = Operation::Write { is_overwrite: false, metadata: None };
    committer.commit(&append, changes).await.unwrap();
    let lines = lines(&lake.get(&commit_path(1)).unwrap());
    let info = &lines[0]["commitInfo"];
    assert_eq!(info["operationParameters"]["partitionBy"], r#"["p"]"#);
    assert_eq!(info["readVersion"], 0);
    assert_eq!(lines[1]["add"]["partitionValues"], json!({"p": null}));
    assert_eq!(lines[1]["add"]["dataChange"], true);
}

/// A large compaction has several commits. That the first was rebased says nothing about the files of the second.
#[tokio::test(flavor = "multi_thread")]
async fn a_later_commit_does_not_bring_back_deleted_rows() {
    let lake = Lake::new();
    let base = lake.create("first").await;
    lake.put(&commit_path(1), r#"{"remove":{"path":"b","dataChange":true}}"#);
    lake.put("new-b", "rows");
    let clock = SystemClock::new();
    let mut committer = Committer::new(&*lake.store, &clock, &lake.reader, &base);
    let first = committer.commit(&OPTIMIZE, vec![replacing("a", "new-a")]);
    assert_eq!(first.await.unwrap().version, Some(2));
    let second = committer.commit(&OPTIMIZE, vec![replacing("b", "new-b")]);
    let second = second.await.unwrap();
    assert_eq!((second.version, second.conflicting.len()), (None, 1));
    assert_eq!((lake.get(&commit_path(3)), lake.get("new-b")), (None, None));
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_committed_to_another_table_at_the_same_location() {
    let lake = Lake::new();
    let base = lake.create("first").await;
    lake.store.delete("lake", &lake.table.key(&commit_path(0)));
    lake.create("second").await;
    let clock = SystemClock::new();
    let mut committer = Committer::new(&*lake.store, &clock, &lake.reader, &base);
    let result = committer.commit(&OPTIMIZE, vec![replacing("a", "new-a")]);
    assert!(matches!(result.await, Err(CommitError::Conflict(_))));
    assert_eq!(lake.get(&commit_path(1)), None);
}

#[test]
fn other_deleted_rows_make_another_file() {
    let vector = |path_or_inline, offset| DeletionVector {
        is_virtual: false,
        storage_type: "u",
        path_or_inline,
        offset,
        size_in_bytes: 0,
        cardinality: 0,
    };
    let all = [
        identity("a", None),
        identity("a", Some(vector("x", Some(1)))),
        identity("a", Some(vector("x", Some(9)))),
        identity("a", Some(vector("y", Some(1)))),
        identity("b", None),
    ];
    let distinct: std::collections::BTreeSet<&String> = all.iter().collect();
    assert_eq!(distinct.len(), all.len());
}
