//! Purges and maintenance with quotas, Object Lock, and tables that can't be read.

use crate::maintenance::{Kept, TABLE, avro, entry, list_schema, manifest_schema, string};
use crate::support::{Answer, World, append, new_table, text};
use lakeport_env::Clock;
use lakeport_object::{LegalHold, SettingsChange};
use serde_json::{Value, json};

const DROP: &str = "/lake/namespaces/n/tables/t";

const DATA: [&str; 2] = ["data/1.parquet", "data/2.parquet"];

/// The table `n.t` gets two data files.
async fn fill(kept: &Kept) {
    kept.put_all(&DATA).await;
    kept.append(1, &DATA, "data/0.parquet").await;
}

async fn delayed(world: &World) -> Vec<Value> {
    let status = world.get("/warehouses/lake/maintenance/status").await.ok();
    status["purges"].as_array().unwrap().clone()
}

async fn records(world: &World) -> usize {
    let files = world.files().await;
    files.iter().filter(|file| file.contains("/.lakeport-purges/")).count()
}

/// Purges `n.t`, and waits until the first attempt has ended.
async fn purge(world: &World) -> Answer {
    let dropped = world.delete(&format!("{DROP}?purgeRequested=true")).await;
    dropped.done();
    while delayed(world).await.len() != records(world).await {
        tokio::task::yield_now().await;
    }
    dropped
}

async fn round_after(kept: &mut Kept, hours: u64) {
    kept.after(hours).await;
    kept.maintenance.round().await.unwrap();
}

/// Creates `WAREHOUSE/n/b`, which has imported `file`. Returns its manifest.
async fn importer(kept: &Kept, warehouse: &str, file: &str) -> String {
    let world = &kept.world;
    if warehouse != "lake" {
        world.post("/warehouses", json!({"name": warehouse})).await.ok();
        let path = format!("/{warehouse}/namespaces");
        world.post(&path, json!({"namespace": ["n"]})).await.ok();
    }
    let tables = format!("/{warehouse}/namespaces/n/tables");
    let mut updates = append(&world.post(&tables, new_table("b")).await.ok(), 1);
    updates[0]["snapshot"]["timestamp-ms"] = kept.clock.wall().0.into();
    let list = text(&updates[0]["snapshot"], "manifest-list");
    let manifest = format!("{list}-m0.avro");
    world.put(&manifest, avro(&manifest_schema(), &[entry(1, file)])).await;
    world.put(list, avro(&list_schema(), &[string(&manifest)])).await;
    let commit = json!({"requirements": [], "updates": updates});
    world.post(&format!("{tables}/b"), commit).await.ok();
    manifest
}

#[tokio::test]
async fn over_its_quota_a_warehouse_takes_only_what_frees_space() {
    let mut kept = Kept::new().await;
    fill(&kept).await;
    kept.append(2, &DATA[1..], DATA[0]).await;
    kept.world.configure(SettingsChange::Quota(1)).await;
    let set = json!({"action": "set-properties", "updates": {"a": "b"}});
    let remove = json!({"action": "remove-snapshots", "snapshot-ids": [1]});
    for updates in [json!([set]), json!([remove, set])] {
        let refused = kept.world.commit("t", json!([]), updates).await;
        refused.is(403, "ForbiddenException");
        assert!(text(&refused.json()["error"], "message").contains("quota"));
        assert_eq!(refused.header("retry-after"), "");
    }

    kept.after(200).await;
    let expire = format!("{TABLE}/icebergSnapshotManagement/run");
    kept.world.post(&expire, json!({})).await.ok();
    assert_eq!(kept.snapshots().await, [2]);
    let files = kept.world.files().await;
    kept.world.commit("t", json!([]), json!([remove])).await;
    assert_eq!(kept.world.files().await, files, "nothing is left to remove");
    kept.sweep().await;
    assert_eq!(kept.remaining(&DATA).await, DATA[1..]);
    purge(&kept.world).await;
    assert_eq!(kept.world.files().await, [""; 0]);
}

#[tokio::test]
async fn a_purge_reports_a_legal_hold_and_finishes_when_it_is_lifted() {
    let mut kept = Kept::new().await;
    kept.world.enable_lock(0).await;
    fill(&kept).await;
    let held = kept.at(DATA[0]);
    kept.world.set_legal_hold(&held, LegalHold::On).await;
    let dropped = purge(&kept.world).await;
    assert!(dropped.header("lakeport-purge-delayed").contains("Object Lock protects 1 files"));
    round_after(&mut kept, 1).await;
    assert_eq!(kept.remaining(&DATA).await, DATA[..1]);
    let status = delayed(&kept.world).await;
    assert_eq!((status.len(), records(&kept.world).await), (1, 1));
    assert_eq!((&status[0]["name"], &status[0]["lockedFiles"]), (&json!("t"), &json!(1)));

    kept.world.set_legal_hold(&held, LegalHold::Off).await;
    round_after(&mut kept, 1).await;
    assert_eq!(kept.world.versions().await, []);
}

#[tokio::test]
async fn a_default_retention_delays_a_purge_and_locks_no_record() {
    let mut kept = Kept::new().await;
    kept.world.enable_lock(3).await;
    fill(&kept).await;
    let run = format!("{TABLE}/icebergUnreferencedFileRemoval/run");
    kept.world.post(&run, json!({})).await.ok();
    purge(&kept.world).await;
    round_after(&mut kept, 48).await;
    assert_eq!(kept.remaining(&DATA).await, DATA);
    let versions = kept.world.versions().await;
    for record in ["/.lakeport-maintenance", "/.lakeport-purges/"] {
        let found = versions.iter().filter(|(key, _)| key.contains(record));
        assert_eq!(found.count(), 1, "{versions:?}");
    }
    round_after(&mut kept, 25).await;
    assert_eq!(kept.world.versions().await, []);
}

#[tokio::test]
async fn a_delayed_purge_never_deletes_a_table_that_was_rescued() {
    let mut kept = Kept::new().await;
    kept.world.enable_lock(3).await;
    fill(&kept).await;
    let file = kept.world.get(DROP).await.ok()["metadata-location"].clone();
    purge(&kept.world).await;
    let back = json!({"name": "t", "metadata-location": file});
    kept.world.post("/lake/namespaces/n/register", back.clone()).await.ok();
    kept.world.delete(DROP).await.done();
    assert_eq!(delayed(&kept.world).await.len(), 0);
    round_after(&mut kept, 100).await;
    assert_eq!(records(&kept.world).await, 0);
    assert_eq!(kept.remaining(&DATA).await, DATA);
    kept.world.post("/lake/namespaces/n/register", back).await.ok();
}

#[tokio::test]
async fn a_locked_orphan_is_reported_and_goes_in_the_first_run_after_its_lock() {
    let mut kept = Kept::new().await;
    kept.world.enable_lock(0).await;
    kept.put_all(&DATA).await;
    let held = kept.at(DATA[0]);
    kept.world.set_legal_hold(&held, LegalHold::On).await;
    let status = kept.sweep().await;
    assert_eq!(kept.remaining(&DATA).await, DATA[..1]);
    assert_eq!(status["lastRun"]["lockedFiles"], 1);
    assert!(text(&status, "warningMessage").contains("Object Lock"));
    kept.world.set_legal_hold(&held, LegalHold::Off).await;
    let run = format!("{TABLE}/icebergUnreferencedFileRemoval/run");
    kept.world.post(&run, json!({})).await.ok();
    assert!(!kept.has(DATA[0]).await);
}

#[tokio::test]
async fn files_that_a_table_of_another_warehouse_has_imported_stay() {
    let mut kept = Kept::new().await;
    kept.put_all(&DATA).await;
    importer(&kept, "other", &kept.at(DATA[0])).await;
    kept.sweep().await;
    assert_eq!(kept.remaining(&DATA).await, DATA[..1]);
    purge(&kept.world).await;
    assert_eq!(kept.world.files().await, [kept.at(DATA[0])]);
}

#[tokio::test]
async fn orphans_that_an_unreadable_table_may_use_stay() {
    for warehouse in ["lake", "other"] {
        let mut kept = Kept::new().await;
        kept.put_all(&DATA[..1]).await;
        let manifest = importer(&kept, warehouse, &kept.at(DATA[0])).await;
        kept.world.put(&manifest, "torn").await;
        kept.after(1).await;
        kept.put_all(&DATA[1..]).await;
        let status = kept.sweep().await;
        assert_eq!(kept.remaining(&DATA).await, DATA[..1], "{warehouse}");
        assert!(text(&status, "warningMessage").contains(&format!("{warehouse}/n/b")));

        let declare =
            json!({"action": "set-properties", "updates": {"lakeport.self-contained": "true"}});
        let commit = json!({"requirements": [], "updates": [declare]});
        let path = format!("/{warehouse}/namespaces/n/tables/b");
        kept.world.post(&path, commit).await.ok();
        kept.sweep().await;
        assert!(!kept.has(DATA[0]).await, "{warehouse}");
    }
}

#[tokio::test]
async fn a_purge_waits_until_an_unreadable_table_is_repaired() {
    let mut kept = Kept::new().await;
    fill(&kept).await;
    let manifest = importer(&kept, "lake", &kept.at(DATA[0])).await;
    let bytes = kept.world.read(&manifest).await.unwrap();
    kept.world.lose(&manifest).await;
    purge(&kept.world).await;
    assert_eq!(kept.remaining(&DATA).await, DATA);
    assert!(text(&delayed(&kept.world).await[0], "message").contains("lake/n/b"));
    kept.world.put(&manifest, bytes).await;
    round_after(&mut kept, 1).await;
    assert_eq!(kept.remaining(&DATA).await, DATA[..1]);
    assert_eq!(records(&kept.world).await, 0);
}

#[tokio::test]
async fn an_unreadable_first_metadata_file_may_be_another_tables() {
    let mut kept = Kept::new().await;
    kept.put_all(&[DATA[0], "metadata/00000-other.metadata.json"]).await;
    let status = kept.sweep().await;
    assert!(kept.has(DATA[0]).await);
    assert!(text(&status, "failureMessage").contains("00000-other"));
}
