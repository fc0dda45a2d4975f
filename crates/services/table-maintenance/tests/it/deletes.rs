//! Conversion of deletes and merging of manifests, while others write.

use crate::engine::Table;
use crate::support::text;
use lakeport_iceberg_format::FileContent;
use serde_json::{Value, json};

/// Returns a table with the ids from 0 to 39 in two files, neither of which counts as small.
async fn two_large_files(format_version: &str) -> Table {
    let table = Table::new(format_version).await;
    let updates =
        json!({"write.target-file-size-bytes": "100", "commit.manifest.min-count-to-merge": "2"});
    let set = json!([{"action": "set-properties", "updates": updates}]);
    table.world.commit("t", json!([]), set).await.ok();
    table.append(0..20).await;
    table.append(20..40).await;
    table
}

/// Returns the numbers of position delete files and equality delete files.
async fn delete_files(table: &Table) -> [usize; 2] {
    let files = table.files(&table.state().await).await;
    [FileContent::PositionDeletes, FileContent::EqualityDeletes]
        .map(|content| files.iter().filter(|file| file.content == content).count())
}

/// Runs a compaction whose commit `write` overtakes, and checks that it changes no row or row id.
async fn overtaken(table: &Table, write: impl AsyncFnOnce(&Table)) -> Value {
    let gate = table.world.metadata.hold();
    let other = Table { world: table.world.other_node() };
    let meanwhile = async {
        gate.reached.notified().await;
        write(&other).await;
        let rows = other.rows(&other.state().await).await;
        gate.opened.notify_one();
        rows
    };
    let (status, rows) = tokio::join!(table.compact(), Box::pin(meanwhile));
    assert_eq!(status["status"], "Successful", "{status}");
    assert_eq!(table.rows(&table.state().await).await, rows);
    status
}

#[tokio::test]
async fn a_concurrent_upsert_keeps_its_deletes() {
    for version in ["2", "3"] {
        let table = two_large_files(version).await;
        table.delete(&[1, 21]).await;
        let upsert = async |other: &Table| {
            other.delete(&[1, 2]).await;
            other.append(1..3).await;
        };
        overtaken(&table, upsert).await;
        assert_eq!(delete_files(&table).await, [2, 1]);
        let after = table.compacted().await;
        assert_eq!(text(&after.snapshot["summary"], "added-delete-files"), "1");
        assert_eq!(delete_files(&table).await, [2, 0]);
        assert_eq!(table.ids().await.len(), 39);
    }
}

#[tokio::test]
async fn a_concurrent_position_delete_costs_only_its_file() {
    let table = two_large_files("2").await;
    table.delete(&[1, 21]).await;
    let status = overtaken(&table, async |other: &Table| other.delete_one(2).await).await;
    assert_eq!(status["lastRun"]["newDeleteFiles"], 1);
    assert!(text(&status, "warningMessage").contains("1 equality delete file"));
    table.compacted().await;
    assert_eq!(delete_files(&table).await, [2, 0]);
}

#[tokio::test]
async fn two_conversions_leave_one_vector_for_a_file() {
    let table = two_large_files("3").await;
    table.delete(&[1]).await;
    overtaken(&table, async |other: &Table| drop(other.compacted().await)).await;
    assert_eq!(delete_files(&table).await, [1, 0]);
}

#[tokio::test]
async fn deletes_that_were_rolled_back_do_not_return() {
    let table = two_large_files("3").await;
    let id = table.state().await.id();
    table.delete(&[1]).await;
    let back = json!([{"action": "set-snapshot-ref", "ref-name": "main", "type": "branch", "snapshot-id": id}]);
    let roll_back = async |other: &Table| {
        other.world.commit("t", json!([]), back).await.ok();
    };
    overtaken(&table, roll_back).await;
    assert_eq!(delete_files(&table).await, [0, 0]);
}

#[tokio::test]
async fn merged_manifests_keep_row_ids_that_were_assigned_meanwhile() {
    let table = two_large_files("2").await;
    let upgrade = json!([{"action": "upgrade-format-version", "format-version": 3}]);
    table.world.commit("t", json!([]), upgrade).await.ok();
    let status = overtaken(&table, async |other: &Table| other.append(40..42).await).await;
    assert_eq!(status["lastRun"]["manifests"], 2);
}
