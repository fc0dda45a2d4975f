//! Iceberg snapshots: races, totals and row lineage.

use crate::catalog::MemoryCatalog;
use crate::iceberg_table::{Table, file, schema};
use lakeport_table_write::{Folder, SnapshotError, SnapshotOperation};
use lakeport_types::TimestampMs;
use serde_json::{Value, json};

#[tokio::test]
async fn a_retry_gets_its_own_sequence_number_and_row_ids() {
    let table = Table::new(3, true);
    let loser = table.append(&[("a1", 10), ("b1", 20), ("a2", 5)]).await;
    let stale = table.request(&loser).await;
    table.commit(&table.append(&[("c1", 7)]).await).await;
    assert!(table.catalog.apply(&stale).is_err());
    table.commit(&loser).await;
    assert_eq!(table.files().await, ["a1 a 2 7", "a2 a 2 37", "b1 b 2 17", "c1 c 1 0"]);
    assert_eq!(table.catalog.table().next_row_id(), 42);
    table.check_summary(&[
        ("operation", "append"),
        ("added-records", "35"),
        ("changed-partition-count", "2"),
        ("total-data-files", "4"),
        ("total-records", "42"),
        ("total-files-size", "400"),
    ]);
}

#[tokio::test]
async fn replaced_files_keep_their_partition_and_sequence_number() {
    for (version, expected) in
        [(1, ["a2 a 0 -1", "b1 b 0 -1", "c1 c 0 -1"]), (2, ["a2 a 1 -1", "b1 b 1 -1", "c1 c 2 -1"])]
    {
        let table = Table::new(version, true);
        table.commit(&table.append(&[("a1", 10), ("b1", 20)]).await).await;
        let mut builder = table.without("a1").await;
        assert!(builder.replace("b1", &[], 1).is_err());
        builder.replace("a1", &[file("a2", 8)], 1).unwrap();
        let staged = builder.finish(SnapshotOperation::Replace, &table.io).await;
        table.commit(&table.append(&[("c1", 1)]).await).await;
        table.commit(&staged.unwrap()).await;
        assert_eq!(table.files().await, expected);
        table.check_summary(&[
            ("operation", "replace"),
            ("deleted-records", "10"),
            ("changed-partition-count", "1"),
            ("total-records", "29"),
            ("total-files-size", "300"),
        ]);
    }
}

#[tokio::test]
async fn rows_that_another_writer_deleted_do_not_return() {
    let table = Table::new(2, true);
    table.commit(&table.append(&[("a1", 1), ("b1", 2)]).await).await;
    let mut deletes = Vec::new();
    for name in ["a1", "b1", "missing"] {
        let builder = table.without(name).await;
        deletes.push(builder.finish(SnapshotOperation::Delete, &table.io).await.unwrap());
    }
    assert!(deletes[2].is_empty());
    table.commit(&deletes[0]).await;
    let refused = table.request_at(&deletes[1], TimestampMs(0)).await;
    assert!(matches!(refused, Err(SnapshotError::Manifest(_))));
    assert_eq!(table.files().await, ["b1 b 1 -1"]);
}

#[tokio::test]
async fn a_snapshot_follows_a_parent_without_totals_and_a_clock_that_is_ahead() {
    let table = Table::new(2, false);
    let mut first = table.request(&table.append(&[("a", 10)]).await).await;
    first["updates"][0]["snapshot"]["summary"] = json!({"operation": "append"});
    first["updates"][1]["min-snapshots-to-keep"] = 5.into();
    table.catalog.apply(&first).unwrap();
    let staged = table.append(&[("b", 1)]).await;
    let second = table.request_at(&staged, TimestampMs(0)).await.unwrap();
    table.catalog.apply(&second).unwrap();
    assert_eq!(second["updates"][1]["min-snapshots-to-keep"], 5);
    let time = |request: &Value| request["updates"][0]["snapshot"]["timestamp-ms"].clone();
    assert_eq!(time(&second), time(&first));
    table.check_summary(&[
        ("total-data-files", "2"),
        ("total-records", "11"),
        ("total-delete-files", "0"),
        ("total-position-deletes", "0"),
        ("total-files-size", "absent"),
    ]);
}

#[test]
fn new_files_stay_inside_the_table() {
    for (path, expected) in [
        ("s3a://lake/some/table/other/", "s3://lake/some/table/other"),
        ("s3://lake/some/table2", "s3://lake/some/table/data"),
        ("s3://other/some/table/x", "s3://lake/some/table/data"),
    ] {
        let catalog = MemoryCatalog::default();
        catalog.create_table(json!({"schema": schema(), "properties": {"write.data.path": path}}));
        assert_eq!(Folder::Data.url(&catalog.table()).unwrap(), expected);
    }
}
