//! The commits of imports in both formats: races and lost responses.

use crate::client::{Client, CommitFault};
use crate::faulty::{Fault, Faulty};
use crate::iceberg_table::{Table, schema};
use crate::support::{Lake, add, metadata_with, protocol};
use lakeport_diagnostics::Warning;
use lakeport_env::SystemClock;
use lakeport_table_import::{
    DeltaRemoval, Import, ImportError, ImportOptions, Mode, Phase, Progress, Reporter, SchemaColumn,
};
use lakeport_table_read::At;
use serde_json::json;
use std::sync::Arc;
use tempfile::TempDir;

struct Quiet;

impl Reporter for Quiet {
    fn note(&self, _: &str) {}
    fn warning(&self, _: &Warning) {}
    fn schema(&self, _: &[SchemaColumn]) {}
    fn start(&self, _: Phase, _: u64) -> Box<dyn Progress> {
        Box::new(Self)
    }
}

impl Progress for Quiet {
    fn add(&self, _: u64) {}
}

/// An import of two rows, and the folder that it needs.
fn import(is_append: bool) -> (Import, TempDir) {
    import_with(if is_append { Mode::Append } else { Mode::Create })
}

fn import_with(mode: Mode) -> (Import, TempDir) {
    let folder = tempfile::tempdir().unwrap();
    let input = folder.path().join("a.csv");
    let scratch = folder.path().join("scratch");
    std::fs::write(&input, "n,p\n1,a\n2,b\n").unwrap();
    std::fs::create_dir(&scratch).unwrap();
    let options = ImportOptions {
        inputs: vec![input.display().to_string()],
        mode,
        types: Vec::from_iter((mode == Mode::Convert).then(|| "n=double".to_owned())),
        scratch,
        ..ImportOptions::default()
    };
    (Import::new(options, Arc::new(SystemClock::new()), Arc::new(Quiet)).unwrap(), folder)
}

fn outcome<T>(result: Result<T, ImportError>) -> &'static str {
    match result {
        Ok(_) => "committed",
        Err(ImportError::OutcomeUnknown { .. }) => "unknown",
        Err(ImportError::Store(_)) => "rejected",
        Err(ImportError::Conflict { .. } | ImportError::TableExists { .. }) => "conflict",
        Err(ImportError::Stale { .. }) => "stale",
        Err(other) => panic!("{other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delta_import_commits_at_most_once() {
    for is_append in [false, true] {
        for (fault, expected, n_live) in [
            (Fault::Silent, "committed", 1),
            (Fault::Late, "committed", 1),
            (Fault::Closed, "unknown", 1),
            (Fault::Lost, "unknown", 0),
            (Fault::Denied, "rejected", 0),
            if is_append { (Fault::Raced, "committed", 1) } else { (Fault::Raced, "conflict", 0) },
        ] {
            let lake = Lake::new();
            if is_append {
                lake.commit(0, &[protocol(), metadata_with(&[], json!({}))]);
            }
            let (import, _folder) = import(is_append);
            let store = Arc::new(Faulty::new(&lake.store, fault));
            let result = import.into_delta("t", &lake.table, store).await;
            let live = lake.paths(At::Latest).await.unwrap_or_default();
            // An entry that may still arrive needs its file.
            let stored = lake.store.keys("lake", "some/table/part-");
            assert_eq!(
                (outcome(result), live.len(), stored.len()),
                (expected, n_live, usize::from(expected != "conflict")),
                "{fault:?} {is_append}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_delta_overwrite_removes_each_file_with_its_deletion_vector() {
    let features = json!({"protocol": {
        "minReaderVersion": 3, "minWriterVersion": 7,
        "readerFeatures": ["deletionVectors"], "writerFeatures": ["deletionVectors"],
    }});
    let mut thinned = add("old-a", "a", 0, 9);
    thinned["add"]["deletionVector"] = json!({
        "storageType": "u", "pathOrInlineDv": "vBn[lx{q8@P<9BNH/isA", "offset": 1, "sizeInBytes": 36, "cardinality": 2,
    });
    for fault in [Fault::Silent, Fault::Late, Fault::Raced] {
        let lake = Lake::new();
        lake.commit(0, &[features.clone(), metadata_with(&["p"], json!({}))]);
        lake.commit(1, &[thinned.clone(), add("old-c", "c", 0, 9)]);
        let (import, _folder) = import_with(Mode::Overwrite);
        let store = Arc::new(Faulty::new(&lake.store, fault));
        import.into_delta("t", &lake.table, store).await.unwrap();
        let live = lake.paths(At::Latest).await.unwrap();
        assert_eq!(live.len(), 2, "{fault:?}");
        assert!(live.iter().all(|path| path.starts_with("p=")), "{live:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_append_only_table_is_not_overwritten() {
    let lake = Lake::new();
    let properties = json!({"delta.appendOnly": "true"});
    let first = [protocol(), metadata_with(&["p"], properties), add("old", "a", 0, 9)];
    lake.commit(0, &first);
    let (import, _folder) = import_with(Mode::Overwrite);
    let result = import.into_delta("t", &lake.table, lake.store.clone()).await;
    assert!(matches!(result, Err(ImportError::AppendOnly { .. })));
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["old"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_iceberg_import_commits_at_most_once() {
    let mut wider = schema();
    let column = json!({"id": 3, "name": "x", "type": "long", "required": false});
    wider["fields"].as_array_mut().unwrap().push(column);
    let alter = json!({"requirements": [], "updates": [
        {"action": "add-schema", "schema": wider}, {"action": "set-current-schema", "schema-id": -1},
    ]});
    for (fault, expected, n_records) in [
        (Some(CommitFault::LostResponse), "committed", "12"),
        (Some(CommitFault::SentTwice), "committed", "12"),
        (Some(CommitFault::LostRequest), "unknown", "10"),
        (Some(CommitFault::After(alter)), "conflict", "10"),
        (None, "committed", "112"),
    ] {
        let table = Table::new(2, false);
        table.commit(&table.append(&[("a", 10)]).await).await;
        let other = table.request(&table.append(&[("b", 100)]).await).await;
        let fault = fault.unwrap_or(CommitFault::After(other));
        let client = Client::new(&table.catalog, Some(fault.clone()));
        let (import, _folder) = import(true);
        let result = import.into_iceberg("t", &client, table.store.clone());
        assert_eq!(outcome(result.await), expected, "{fault:?}");
        table.check_summary(&[("total-records", n_records)]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_iceberg_overwrite_removes_the_rows_of_the_winner_too() {
    for (version, fault, n_deleted) in [
        (2, Some(CommitFault::LostResponse), "10"),
        (2, Some(CommitFault::SentTwice), "10"),
        (2, None, "110"),
        (3, None, "110"),
    ] {
        let table = Table::new(version, true);
        table.commit(&table.append(&[("a", 10)]).await).await;
        let other = table.request(&table.append(&[("c", 100)]).await).await;
        let fault = fault.unwrap_or(CommitFault::After(other));
        let client = Client::new(&table.catalog, Some(fault));
        let (import, _folder) = import_with(Mode::Overwrite);
        let result = import.into_iceberg("t", &client, table.store.clone());
        result.await.unwrap();
        table.check_summary(&[
            ("operation", "overwrite"),
            ("deleted-records", n_deleted),
            ("total-records", "2"),
        ]);
        let files = table.files().await;
        assert_eq!(files.len(), 2);
        assert!(files.iter().all(|file| file.starts_with("s3://")), "{files:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_gives_way_to_a_concurrent_commit() {
    for mode in [Mode::Convert, Mode::Undo] {
        let lake = Lake::new();
        let table = Table::new(2, false);
        lake.commit(0, &[protocol(), metadata_with(&[], json!({}))]);
        let (append, _folder) = import(true);
        append.into_delta("t", &lake.table, lake.store.clone()).await.unwrap();
        let before = lake.paths(At::Latest).await.unwrap();
        let (correction, _folder) = import_with(mode);
        let store = Arc::new(Faulty::new(&lake.store, Fault::Raced));
        assert_eq!(outcome(correction.into_delta("t", &lake.table, store).await), "stale");
        assert_eq!(lake.paths(At::Latest).await.unwrap(), before);

        let (append, _folder) = import(true);
        let client = Client::new(&table.catalog, None);
        append.into_iceberg("t", &client, table.store.clone()).await.unwrap();
        let other = table.request(&table.append(&[("b", 100)]).await).await;
        let client = Client::new(&table.catalog, Some(CommitFault::After(other)));
        let (correction, _folder) = import_with(mode);
        let result = correction.into_iceberg("t", &client, table.store.clone()).await;
        assert_eq!(outcome(result), "stale");
        table.check_summary(&[("total-records", "102")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_delta_table_leaves_a_table_in_its_folder_alone() {
    let lake = Lake::new();
    let inner = lakeport_table_read::TableRef::new("lake", "some/table/inner");
    for table in [&lake.table, &lake.table, &inner] {
        let (import, _folder) = import_with(Mode::Overwrite);
        import.into_delta("t", table, lake.store.clone()).await.unwrap();
    }
    let clock = SystemClock::new();
    let remove = async |version| {
        let store = lake.store.clone();
        let removal = DeltaRemoval::prepare("t", &lake.table, store, &clock, Some(version)).await?;
        assert!(!removal.is_resumed().await?);
        removal.delete().await
    };
    let kept = lake.store.keys("lake", "some/table/inner/");
    assert_eq!(outcome(remove("0").await), "stale");
    assert!(remove("1").await.unwrap());
    assert_eq!(lake.store.keys("lake", "some/"), kept);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_conditional_removal_loses_a_race_with_a_commit_and_needs_no_write() {
    for (fault, expected, n_left) in [(Fault::Raced, "stale", 1), (Fault::Denied, "committed", 0)] {
        let lake = Lake::new();
        let (import, _folder) = import(false);
        import.into_delta("t", &lake.table, lake.store.clone()).await.unwrap();
        let store = Arc::new(Faulty::new(&lake.store, fault));
        let clock = SystemClock::new();
        let removed = match DeltaRemoval::prepare("t", &lake.table, store, &clock, Some("0")).await
        {
            Ok(removal) => removal.delete().await,
            Err(error) => Err(error),
        };
        assert_eq!(
            (outcome(removed), lake.store.keys("lake", "some/table/part-").len()),
            (expected, n_left)
        );
    }
}
