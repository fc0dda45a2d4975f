//! Small files that become large ones, while others write.

use crate::engine::{State, Table};
use crate::support::text;
use lakeport_iceberg_format::FileContent;
use serde_json::{Value, json};

const JOB: &str = "icebergCompaction";
const MAINTENANCE: &str = "/warehouses/lake/namespaces/n/tables/t/maintenance";

impl Table {
    /// Has it done now, and says what came of it.
    pub(crate) async fn compact(&self) -> Value {
        let path = format!("{MAINTENANCE}/{JOB}/run");
        let answer = self.world.post(&path, json!({})).await.ok();
        answer["status"][JOB].clone()
    }

    async fn status(&self) -> Value {
        let path = format!("{MAINTENANCE}/{JOB}/status");
        let answer = self.world.get(&path).await.ok();
        answer["status"][JOB].clone()
    }

    /// Has it done by itself from now on.
    pub(crate) async fn enable(&self) {
        let path = format!("/warehouses/lake/maintenance/{JOB}");
        let body = json!({"value": {"status": "enabled"}}).to_string();
        self.world.ask("PUT", &path, &[], body).await.done();
    }

    /// The same when it must come to something. The state after it.
    pub(crate) async fn compacted(&self) -> State {
        let before = self.state().await;
        let status = self.compact().await;
        assert_eq!(status["status"], "Successful", "{status}");
        let after = self.state().await;
        assert_ne!(after.id(), before.id(), "nothing was done");
        assert_eq!(after.snapshot["parent-snapshot-id"], before.id().unwrap());
        assert_eq!(after.snapshot["summary"]["operation"], "replace");
        assert_eq!(self.rows(&after).await, self.rows(&before).await);
        after
    }

    pub(crate) async fn ids(&self) -> Vec<i64> {
        let rows = self.rows(&self.state().await).await;
        rows.into_iter().map(|row| row.id).collect()
    }
}

#[tokio::test]
async fn small_files_become_one() {
    let table = Table::new("2").await;
    assert_eq!(table.compact().await["status"], "Successful", "it is empty");
    for first in [0, 10, 20] {
        table.append(first..first + 10).await;
    }
    let before = table.state().await;
    let after = table.compacted().await;
    let files = table.files(&after).await;
    assert_eq!(files.len(), 1, "{files:?}");
    // What is deleted from now on is deleted of these rows too.
    assert_eq!(files[0].age, 3);
    let summary = &after.snapshot["summary"];
    for (name, expected) in [
        ("added-data-files", "1"),
        ("deleted-data-files", "3"),
        ("added-records", "30"),
        ("deleted-records", "30"),
        ("total-data-files", "1"),
        ("total-records", "30"),
        ("total-delete-files", "0"),
    ] {
        assert_eq!(text(summary, name), expected, "{name}");
    }
    // Who reads an older state finds all of it.
    let old = table.at(after.metadata.clone(), before.id()).await;
    assert_eq!(table.files(&old).await.len(), 3);
    assert_eq!(table.rows(&old).await.len(), 30);

    table.compact().await;
    assert_eq!(table.state().await.id(), after.id(), "there is nothing left");
    let files = table.world.files().await;
    let lists = files.iter().filter(|file| file.contains("/snap-"));
    assert_eq!(lists.count(), 4, "one for each snapshot: {files:?}");
}

#[tokio::test]
async fn deletes_go_with_their_rows() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.append(10..20).await;
    table.delete_one(3).await;
    table.delete_one(15).await;
    table.delete(&[0, 19, 100]).await;
    // As old as the deletes, or younger.
    table.append(19..21).await;
    let after = table.compacted().await;
    let expected: Vec<i64> = (0..21).filter(|id| ![0, 3, 15].contains(id)).collect();
    assert_eq!(table.ids().await, expected);
    let files = table.files(&after).await;
    assert!(files.iter().all(|file| file.content == FileContent::Data));
    assert_eq!(text(&after.snapshot["summary"], "removed-delete-files"), "3");
    assert_eq!(text(&after.snapshot["summary"], "total-delete-files"), "0");
}

#[tokio::test]
async fn files_that_are_mostly_deleted() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.delete(&[0]).await;
    let after = table.compacted().await;
    assert!(after.snapshot["summary"]["deleted-data-files"].is_null(), "it is not worth it");
    table.delete(&[1, 2, 3]).await;
    let after = table.compacted().await;
    assert_eq!(table.files(&after).await.len(), 1);
    table.delete(&[4, 5, 6, 7, 8, 9]).await;
    let after = table.compacted().await;
    assert_eq!(table.files(&after).await.len(), 0);
    table.append(0..1).await;
    assert_eq!(table.ids().await, [0]);
}

/// Format version 3 knows each row, and when it was written.
#[tokio::test]
async fn rows_stay_who_they_are() {
    let table = Table::new("3").await;
    table.append(0..3).await;
    table.append(10..12).await;
    let state = table.compacted().await;
    let rows = table.rows(&state).await;
    let known: Vec<_> = rows.iter().map(|r| (r.row_id, r.updated_by)).collect();
    let expected = [(0, 1), (1, 1), (2, 1), (3, 2), (4, 2)];
    assert_eq!(known, expected.map(|(id, by)| (Some(id), Some(by))));
    table.append(20..22).await;
    table.append(30..31).await;
    let state = table.compacted().await;
    assert_eq!(table.files(&state).await.len(), 1);
    assert_eq!(table.rows(&state).await[..5], rows);
}

#[tokio::test]
async fn nobody_who_writes_meanwhile_loses_anything() {
    let table = Table::new("2").await;
    for first in 0..4 {
        table.append(first * 10..first * 10 + 10).await;
    }
    let writes = async {
        for first in 4..12 {
            table.append(first * 10..first * 10 + 10).await;
            table.delete_one(first * 10 - 35).await;
            table.delete(&[first * 10 - 34]).await;
        }
    };
    let runs = async {
        for _ in 0..8 {
            let status = table.compact().await;
            assert_eq!(status["status"], "Successful", "{status}");
        }
    };
    tokio::join!(writes, runs);
    let is_deleted = |id: &i64| (5..=76).contains(id) && [5, 6].contains(&(id % 10));
    let expected: Vec<i64> = (0..120).filter(|id| !is_deleted(id)).collect();
    assert_eq!(table.ids().await, expected);
    table.compact().await;
    assert_eq!(table.ids().await, expected);
}

/// Files that were written for one schema may lack columns of another.
#[tokio::test]
async fn columns_that_come_back_meanwhile() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.append(10..20).await;
    let only_id = json!({"type": "struct", "fields": [
        {"id": 1, "name": "id", "type": "long", "required": false},
    ]});
    let drop_name = json!([{"action": "add-schema", "schema": only_id},
        {"action": "set-current-schema", "schema-id": -1}]);
    table.world.commit("t", json!([]), drop_name).await.ok();
    let before = table.state().await;

    let gate = table.world.metadata.hold();
    let other = table.world.other_node();
    let meanwhile = async {
        gate.reached.notified().await;
        let back = json!([{"action": "set-current-schema", "schema-id": 0}]);
        other.commit("t", json!([]), back).await.ok();
        gate.opened.notify_one();
    };
    let (status, ()) = tokio::join!(table.compact(), meanwhile);
    assert_eq!(status["status"], "Successful", "{status}");
    assert_eq!(table.state().await.id(), before.id(), "names are lost");
    assert!(text(&status, "warningMessage").contains("2 files"));
    let after = table.compacted().await;
    assert_eq!(table.files(&after).await.len(), 1);
}

/// In a table that was just upgraded the next snapshot gives all rows their identity, whoever makes it.
#[tokio::test]
async fn rows_that_get_an_identity_meanwhile() {
    let table = Table::new("2").await;
    table.append(0..3).await;
    table.append(10..12).await;
    let upgrade = json!([{"action": "upgrade-format-version", "format-version": 3}]);
    table.world.commit("t", json!([]), upgrade).await.ok();

    let gate = table.world.metadata.hold();
    let other = Table { world: table.world.other_node() };
    let meanwhile = async {
        gate.reached.notified().await;
        other.append(20..22).await;
        let rows = other.rows(&other.state().await).await;
        gate.opened.notify_one();
        rows
    };
    let (status, rows) = tokio::join!(table.compact(), meanwhile);
    assert_eq!(status["status"], "Successful", "{status}");
    assert!(rows.iter().all(|row| row.row_id.is_some()), "{rows:?}");
    assert_eq!(table.rows(&table.state().await).await, rows);
    table.compacted().await;
}

/// Files from elsewhere don't say which column is which. The table may know it by their names.
#[tokio::test]
async fn files_that_do_not_name_their_columns() {
    const MAPPING: &str = "schema.name-mapping.default";
    let table = Table::new("2").await;
    let names = json!([{"field-id": 1, "names": ["id"]}, {"field-id": 2, "names": ["name"]}]);
    let names = json!({MAPPING: names.to_string()});
    let say = json!([{"action": "set-properties", "updates": names}]);
    table.world.commit("t", json!([]), say).await.ok();
    table.adopt(0..10).await;
    table.append(10..20).await;
    table.delete(&[3, 15]).await;
    let after = table.compacted().await;
    assert_eq!(table.files(&after).await.len(), 1);
    let expected: Vec<i64> = (0..20).filter(|id| ![3, 15].contains(id)).collect();
    assert_eq!(table.ids().await, expected);

    // Without that the others become one, and the file is named.
    let forget = json!([{"action": "remove-properties", "removals": [MAPPING]}]);
    table.world.commit("t", json!([]), forget).await.ok();
    table.adopt(20..30).await;
    let foreign = table.files(&table.state().await).await.pop().unwrap();
    table.append(30..40).await;
    table.delete(&[25, 35]).await;
    let after = table.compacted().await;
    let files = table.files(&after).await;
    let data = files.iter().filter(|f| f.content == FileContent::Data);
    assert_eq!(data.count(), 2, "{files:?}");
    let status = table.compact().await;
    assert_eq!(status["status"], "Successful", "{status}");
    let warning = text(&status, "warningMessage");
    assert!(warning.contains(&foreign.path), "{warning}");
    assert_eq!(table.state().await.id(), after.id(), "nothing is left to do");
}

#[tokio::test]
async fn a_damaged_file_keeps_no_others_small() {
    let table = Table::new("2").await;
    for first in [0, 10, 20] {
        table.append(first..first + 10).await;
    }
    let files = table.files(&table.state().await).await;
    let damaged = &files[0].path;
    let bytes = table.world.read(damaged).await.unwrap();
    table.world.put(damaged, vec![0; bytes.len()]).await;
    let status = table.compact().await;
    assert_eq!(status["status"], "Failed", "{status}");
    assert!(text(&status, "failureMessage").contains(damaged));
    let files = table.files(&table.state().await).await;
    assert_eq!(files.len(), 2, "{files:?}");
    assert!(files.iter().any(|file| file.path == *damaged));
}

#[tokio::test]
async fn how_far_it_is_and_what_came_of_it() {
    const OVERVIEW: &str = "/warehouses/lake/maintenance/status";
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.append(10..20).await;
    table.enable().await;
    let mut maintenance = table.world.catalog.scheduler(|| true);
    let gate = table.world.metadata.hold();
    let meanwhile = async {
        gate.reached.notified().await;
        let status = table.status().await;
        let overview = table.world.get(OVERVIEW).await.ok();
        // It does not do the same once more, which would be in vain for one of the two.
        maintenance.round().await.unwrap();
        gate.opened.notify_one();
        (status, overview)
    };
    let (ended, (status, overview)) = tokio::join!(table.compact(), meanwhile);
    assert_eq!(status["status"], "Running");
    let running = &status["running"];
    assert_eq!((&running["filesDone"], &running["filesTotal"]), (&json!(2), &json!(2)));
    assert_eq!(running["bytesDone"], running["bytesTotal"]);
    assert!(running["startedMs"].as_u64().unwrap() > 0);
    let expected = json!([{"namespace": ["n"], "name": "t", "status": {JOB: status}}]);
    assert_eq!(overview["tables"], expected);

    assert_eq!(ended["status"], "Successful", "{ended}");
    let last = &ended["lastRun"];
    assert_eq!((&last["files"], &last["newFiles"]), (&json!(2), &json!(1)));
    assert_eq!(last["bytes"], running["bytesTotal"]);
    assert!(last["newBytes"].as_u64().unwrap() > 0);
    assert!(last["endedMs"].as_u64() >= last["startedMs"].as_u64());
    assert_eq!(table.status().await, ended);
    let overview = table.world.get(OVERVIEW).await.ok();
    assert_eq!(overview["tables"], json!([]), "there is nothing to say");
    assert_eq!(overview["tables-looked-at"], 1);
}

/// Nobody notes the end of a run whose node stops.
#[tokio::test]
async fn a_run_that_is_cut_off() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.append(10..20).await;
    table.enable().await;
    let mut maintenance = table.world.catalog.scheduler(|| true);
    let gate = table.world.metadata.hold();
    tokio::select! {
        _ = maintenance.round() => panic!("it waits at the gate"),
        () = gate.reached.notified() => {}
    }
    let status = table.status().await;
    assert_eq!(status["status"], "Failed");
    assert!(text(&status, "failureMessage").contains("interrupted"));
    maintenance.round().await.unwrap();
    let status = table.status().await;
    assert_eq!(status["status"], "Successful", "{status}");
    assert_eq!(status["lastRun"]["files"], 2);
}

#[tokio::test]
async fn the_status_reports_compaction() {
    let table = Table::new("2").await;
    let status = async || table.status().await;
    assert_eq!(status().await, json!({"status": "Disabled"}));
    table.compact().await;
    let ended = status().await;
    assert_eq!(ended["status"], "Disabled", "only this once");
    assert!(ended["lastRunTimestamp"].is_i64(), "{ended}");

    let say = async |megabytes: u64| {
        let settings = json!({JOB: {"targetFileSizeMB": megabytes}});
        let body = json!({"value": {"status": "enabled", "settings": settings}});
        let path = format!("{MAINTENANCE}/{JOB}");
        table.world.ask("PUT", &path, &[], body.to_string()).await
    };
    say(63).await.is(400, "BadRequestException");
    say(513).await.is(400, "BadRequestException");
    say(128).await.done();
    assert_eq!(status().await["status"], "Successful");
    let found = table.world.get(MAINTENANCE).await.ok();
    let settings = &found["configuration"][JOB]["settings"][JOB];
    assert_eq!(*settings, json!({"targetFileSizeMB": 128, "interval": 60}));
}

#[tokio::test]
async fn tables_that_are_left_alone() {
    let table = Table::new("2").await;
    let keep = json!([{"action": "set-properties", "updates": {"gc.enabled": "false"}}]);
    table.world.commit("t", json!([]), keep).await.ok();
    let path = format!("{MAINTENANCE}/{JOB}/run");
    let refused = table.world.post(&path, json!({})).await;
    refused.is(400, "ValidationException");
}

#[tokio::test]
async fn a_rewrite_of_all_files() {
    let table = Table::new("3").await;
    table.append(0..10).await;
    table.delete(&[3]).await;
    let keep = json!([{"action": "set-properties", "updates": {"gc.enabled": "false"}}]);
    table.world.commit("t", json!([]), keep).await.ok();
    let before = table.state().await;
    let run = async |job: &str, query: &str| {
        let path = format!("{MAINTENANCE}/{job}/run?{query}");
        table.world.post(&path, json!({})).await
    };
    let answer = run(JOB, "rewriteAll=true").await.ok();
    assert_eq!(answer["status"][JOB]["lastRun"]["files"], 1, "{answer}");
    let after = table.state().await;
    assert_eq!(table.files(&after).await.len(), 1, "the delete is applied");
    assert_eq!(table.rows(&after).await, table.rows(&before).await);

    let other_job = run("icebergSnapshotManagement", "rewriteAll=true").await;
    other_job.is(400, "BadRequestException");
    let alone = run(JOB, "truncateTimestamps=true").await;
    alone.is(400, "BadRequestException");
}

/// Unlike an ordinary run, it does not leave the file for the next one.
#[tokio::test]
async fn a_rewrite_of_all_files_repeats_what_a_writer_overtook() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    let gate = table.world.metadata.hold();
    let other = Table { world: table.world.other_node() };
    let meanwhile = async {
        gate.reached.notified().await;
        other.delete_one(3).await;
        gate.opened.notify_one();
    };
    let path = format!("{MAINTENANCE}/{JOB}/run?rewriteAll=true");
    let (answer, ()) = tokio::join!(table.world.post(&path, json!({})), meanwhile);
    let status = &answer.ok()["status"][JOB];
    assert_eq!(status["status"], "Successful", "{status}");
    assert_eq!(table.files(&table.state().await).await.len(), 1);
    assert_eq!(table.ids().await, [0, 1, 2, 4, 5, 6, 7, 8, 9]);
}
