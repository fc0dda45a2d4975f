//! Logs with checkpoints of every form, as other writers make them: see `data/generate.py`.

use crate::support::{Lake, add, load, metadata, metadata_with, protocol, remove};
use lakeport_table_read::At;
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_of_every_form() {
    for name in ["classic", "multi-part", "v2-sidecars", "v2-parquet"] {
        let lake = Lake::new();
        let expected = load(&lake, name);
        assert_eq!(lake.version().await, 6, "{name}");
        assert_eq!(lake.paths(At::Latest).await.unwrap(), expected, "{name}");
        let report = lake.reader.check(&lake.table).await.unwrap();
        assert_eq!((report.version, report.n_files), (6, Some(expected.len() as u64)), "{name}");
        assert!(report.readable_as_parquet && report.features.is_empty(), "{name}: {report:?}");
        // Partition values and statistics come through checkpoints, too.
        let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
        let mut files = lake.reader.files(&snapshot).await.unwrap();
        while let Some(batch) = files.next().await {
            for row in batch.unwrap().rows() {
                assert_eq!(row.n_rows(), Some(10), "{name} {}", row.path());
                let (key, value) = row.partition_values().next().unwrap();
                assert!(key == "p" && value.unwrap().starts_with("p "), "{name}");
                assert!(lake.table.resolve(row.path()).unwrap().starts_with("some/table/p=p"));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_goes_on_behind_a_checkpoint() {
    let lake = Lake::new();
    let mut expected = load(&lake, "classic");
    assert_eq!(lake.paths(At::Latest).await.unwrap(), expected);
    let gone = expected.remove(0);
    lake.commit(7, &[remove(&gone), add("p=x/new", "x", 0, 9)]);
    expected.push("p=x/new".to_owned());
    expected.sort();
    assert_eq!(lake.paths(At::Latest).await.unwrap(), expected);
    // What lies before the checkpoint was cleaned up.
    assert!(lake.paths(At::Version(2)).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn compacted_logs() {
    let lake = Lake::new();
    lake.commit(0, &[protocol(), metadata(), add("0", "a", 0, 9)]);
    lake.commit(1, &[add("1", "a", 0, 9)]);
    lake.commit(2, &[remove("0"), add("2", "a", 0, 9)]);
    let compacted = [add("1", "a", 0, 9), remove("0"), add("2", "a", 0, 9)];
    let text: Vec<String> = compacted.iter().map(ToString::to_string).collect();
    lake.put(
        "_delta_log/00000000000000000001.00000000000000000002.compacted.json",
        text.join("\n"),
    );
    lake.commit(3, &[add("3", "a", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), ["1", "2", "3"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_of_many_files_streams_and_can_be_dropped() {
    let lake = Lake::new();
    let mut actions = vec![protocol(), metadata()];
    actions.extend((0..20_000).map(|n| add(&format!("{n:06}"), "a", n, n)));
    lake.commit(0, &actions);
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let mut dropped = lake.reader.files(&snapshot).await.unwrap();
    assert!(!dropped.next().await.unwrap().unwrap().is_empty());
    drop(dropped);
    // Both threads of the pool are free again, or this would wait for ever.
    for _ in 0..4 {
        assert_eq!(lake.paths(At::Latest).await.unwrap().len(), 20_000);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn absolute_paths() {
    let lake = Lake::new();
    let inside = "s3://lake/some/table/p=a%20b/1";
    lake.commit(0, &[protocol(), metadata(), add(inside, "a b", 0, 9)]);
    assert_eq!(lake.paths(At::Latest).await.unwrap(), [inside]);
    assert_eq!(lake.table.resolve(inside).unwrap(), "some/table/p=a b/1");
    assert!(lake.reader.check(&lake.table).await.is_ok());
    lake.commit(1, &[add("s3://elsewhere/x", "a", 0, 9)]);
    let refused = lake.reader.check(&lake.table).await;
    assert!(matches!(refused, Err(lakeport_table_read::Error::OutsidePath { .. })), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn features_that_plain_readers_get_wrong() {
    let lake = Lake::new();
    let configuration = json!({"delta.columnMapping.mode": "name"});
    let protocol = json!({"protocol": {"minReaderVersion": 2, "minWriterVersion": 5}});
    let mut mapped = metadata_with(&["p"], configuration);
    let schema = json!({"type": "struct", "fields": [
        {"name": "n", "type": "long", "nullable": true,
         "metadata": {"delta.columnMapping.id": 1, "delta.columnMapping.physicalName": "col-1"}},
        {"name": "p", "type": "string", "nullable": true,
         "metadata": {"delta.columnMapping.id": 2, "delta.columnMapping.physicalName": "col-2"}},
    ]});
    mapped["metaData"]["schemaString"] = json!(schema.to_string());
    let mut file = add("1", "a", 0, 9);
    file["add"]["partitionValues"] = json!({"col-2": "a"});
    file["add"]["stats"] =
        json!({"numRecords": 3, "minValues": {"col-1": 5}, "maxValues": {"col-1": 7}})
            .to_string()
            .into();
    lake.commit(0, &[protocol, mapped, file]);
    let report = lake.reader.check(&lake.table).await.unwrap();
    assert_eq!(report.features, [lakeport_table_read::Feature::ColumnMapping]);
    assert!(report.readable_as_parquet, "the store chooses each file's form");
    // Hints name logical columns, statistics physical ones.
    let snapshot = lake.reader.open(&lake.table, At::Latest).await.unwrap();
    let mut files = lake.reader.files(&snapshot).await.unwrap();
    let batch = files.next().await.unwrap().unwrap();
    let row = batch.rows().next().unwrap();
    let keeps = |sql: &str| {
        lakeport_table_read::Pruning::new(&snapshot.schema, &[sql.to_owned()], None).keeps(&row)
    };
    assert!(keeps("n = 5") && keeps("p = 'a'") && !keeps("n = 8") && !keeps("p = 'b'"));
}
