//! Tables that are dropped, unregistered, and registered again.

use crate::engine::Table;
use crate::lossy::{DeleteFault, Fault};
use crate::support::{World, append, main_at, new_table, text};
use lakeport_env::{ManualClock, SeededRandom};
use lakeport_gateway::Sealer;
use lakeport_types::{Secret, TimestampMs};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;
use uuid::Uuid;

const TABLES: &str = "/lake/namespaces/n/tables";

const PURGE: &str = "/lake/namespaces/n/tables/t?purgeRequested=true";

/// 2026-11-20T00:00:00Z.
const T0: TimestampMs = TimestampMs(1_795_132_800_000);

/// All objects but the marks of tables that came where something lay.
async fn files(world: &World) -> Vec<String> {
    let mut files = world.files().await;
    files.retain(|file| !file.contains("/.lakeport-arrivals/"));
    files
}

#[tokio::test]
async fn unregistered_and_registered_again() {
    let world = World::new().await;
    let table = world.table("t").await;
    let updates = append(&table, 1);
    let list = text(&updates[0]["snapshot"], "manifest-list");
    world.put(list, "manifests").await;
    let committed = world.commit("t", json!([]), updates.clone()).await.ok();
    let path = "/lake/namespaces/n/tables/t";
    let last = world.post(&format!("{path}/unregister"), json!({})).await.ok();
    assert_eq!(last["metadata-location"], committed["metadata-location"]);
    assert_eq!(last["metadata"], committed["metadata"]);
    let late = world.commit("t", main_at(Some(1)), append(&table, 2)).await;
    late.is(404, "NoSuchTableException");
    let gone = world.post(&format!("{path}/unregister"), json!({})).await;
    gone.is(404, "NoSuchTableException");

    let register = json!({"name": "t2", "metadata-location": last["metadata-location"]});
    let path = "/lake/namespaces/n/register";
    let back = world.post(path, register.clone()).await.ok();
    assert_eq!(back["metadata"], last["metadata"]);
    world.post(path, register).await.is(409, "AlreadyExistsException");
    world.commit("t2", main_at(Some(1)), append(&table, 2)).await.ok();
}

#[tokio::test]
async fn a_table_goes_back_to_a_file_it_had() {
    let world = World::new().await;
    let table = world.table("t").await;
    world.commit("t", json!([]), append(&table, 1)).await.ok();
    let path = "/lake/namespaces/n/register";
    let mut back = json!({"name": "t", "metadata-location": table["metadata-location"]});
    world.post(path, back.clone()).await.is(409, "AlreadyExistsException");
    back["overwrite"] = json!(true);
    for _ in 0..2 {
        let restored = world.post(path, back.clone()).await.ok();
        assert_eq!(restored["metadata"], table["metadata"]);
        let now = world.get("/lake/namespaces/n/tables/t").await.ok();
        assert_eq!(now["metadata"], table["metadata"]);
    }
    // Another table's file is no state of this one.
    let other = world.table("u").await;
    world.delete("/lake/namespaces/n/tables/u").await.done();
    back["metadata-location"] = other["metadata-location"].clone();
    world.post(path, back).await.is(409, "AlreadyExistsException");
}

/// Snapshots expire, and their files go: then the metadata that are left lead nowhere.
#[tokio::test]
async fn a_state_without_its_files_does_not_come_back() {
    let world = World::new().await;
    let table = world.table("t").await;
    let updates = append(&table, 1);
    let list = text(&updates[0]["snapshot"], "manifest-list");
    world.put(list, "manifests").await;
    let first = world.commit("t", json!([]), updates.clone()).await.ok();
    let set = json!([{"action": "set-properties", "updates": {"a": "1"}}]);
    let last = world.commit("t", json!([]), set).await.ok();
    world.lose(list).await;
    let path = "/lake/namespaces/n/register";
    let mut back =
        json!({"name": "t", "metadata-location": first["metadata-location"], "overwrite": true});
    let refused = world.post(path, back.clone()).await;
    refused.is(404, "NotFoundException");
    assert!(text(&refused.json()["error"], "message").contains(list));
    let now = world.get("/lake/namespaces/n/tables/t").await.ok();
    assert_eq!(now["metadata-location"], last["metadata-location"]);
    (back["name"], back["overwrite"]) = (json!("u"), json!(false));
    world.delete("/lake/namespaces/n/tables/t").await.done();
    let refused = world.post(path, back.clone()).await;
    refused.is(404, "NotFoundException");
    world.put(list, "manifests").await;
    world.post(path, back).await.ok();
}

#[tokio::test]
async fn a_dropped_table_keeps_its_files() {
    let world = World::new().await;
    let table = world.table("t").await;
    world.delete("/lake/namespaces/n/tables/t").await.done();
    assert!(world.read(text(&table, "metadata-location")).await.is_some());
    world.delete("/lake/namespaces/n/tables/t").await.is(404, "NoSuchTableException");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_purged_table_does_not() {
    let world = World::new().await;
    let mut wanted = new_table("t");
    wanted["location"] = json!("s3://lake/place");
    world.post("/lake/namespaces/n/tables", wanted.clone()).await.ok();
    world.put("s3://lake/place/data/1.parquet", "x").await;
    world.put("s3://lake/place2/neighbour", "x").await;
    world.delete("/lake/namespaces/n/tables/t?purgeRequested=True").await.done();
    // A table that comes to the same location at once keeps what it has.
    let next = world.post("/lake/namespaces/n/tables", wanted).await.ok();
    world.put("s3://lake/place/data/2.parquet", "y").await;
    let expected = [
        "s3://lake/place/data/2.parquet",
        text(&next, "metadata-location"),
        "s3://lake/place2/neighbour",
    ];
    while files(&world).await.len() > expected.len() {
        tokio::task::yield_now().await;
    }
    assert_eq!(files(&world).await, expected);

    let keep = json!([{"action": "set-properties", "updates": {"gc.enabled": "false"}}]);
    world.commit("t", json!([]), keep).await.ok();
    world.delete("/lake/namespaces/n/tables/t?purgeRequested=true").await.done();
    // One more metadata file, and no mark of a purge.
    assert_eq!(files(&world).await.len(), expected.len() + 1);
    let odd = world.delete("/lake/namespaces/n/tables/t?purgeRequested=maybe").await;
    odd.is(400, "BadRequestException");
}

/// A bucket that keeps former versions would keep all of it, and nobody would ever delete that.
#[tokio::test(flavor = "multi_thread")]
async fn nothing_is_left_of_a_purged_table_where_versions_are_kept() {
    let world = World::new().await;
    world.keep_versions().await;
    let before = "s3://lake/place/before.txt";
    world.put(before, "x").await;
    let mut wanted = new_table("t");
    wanted["location"] = json!("s3://lake/place");
    world.post(TABLES, wanted).await.ok();
    for name in ["1", "2", "1"] {
        let file = format!("s3://lake/place/data/{name}.parquet");
        world.put(&file, "rows").await;
    }
    world.lose("s3://lake/place/data/2.parquet").await;
    // It was somebody's before the table came, and has been deleted since.
    world.lose(before).await;
    world.delete(PURGE).await.done();
    while world.versions().await.len() > 2 {
        tokio::task::yield_now().await;
    }
    let expected = [true, false].map(|is_marker| (before.to_owned(), is_marker));
    assert_eq!(world.versions().await, expected);
}

/// The bucket keeps it for whoever has deleted it, and the location looked empty.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_spares_what_was_deleted_before_the_table_came() {
    let world = World::new().await;
    world.keep_versions().await;
    let before = "s3://lake/place/before.txt";
    world.put(before, "x").await;
    world.lose(before).await;
    let mut wanted = new_table("t");
    wanted["location"] = json!("s3://lake/place");
    world.post(TABLES, wanted).await.ok();
    world.delete(PURGE).await.done();
    while world.versions().await.len() > 2 {
        tokio::task::yield_now().await;
    }
    let expected = [true, false].map(|is_marker| (before.to_owned(), is_marker));
    assert_eq!(world.versions().await, expected);
}

#[tokio::test]
async fn clients_are_told_when_files_stay() {
    const KEPT: &str = "lakeport-files-kept";
    let world = World::new().await;
    let table = world.table("t").await;
    let keep = json!([{"action": "set-properties", "updates": {"gc.enabled": "false"}}]);
    world.commit("t", json!([]), keep).await.ok();
    let key = [("idempotency-key", "017F22E2-79B0-7CC3-98C4-DC0C0C07398F")];
    let other = world.other_node();
    for node in [&world, &other] {
        let dropped = node.ask("DELETE", PURGE, &key, "").await;
        dropped.done();
        assert_eq!(dropped.header(KEPT), "the table says gc.enabled=false");
    }
    let file = text(&table, "metadata-location");
    assert!(world.read(file).await.is_some());

    world.table("t").await;
    let dropped = world.delete(PURGE).await;
    dropped.done();
    assert_eq!(dropped.header(KEPT), "");
}

/// Between the end of a table and the answer that says so others may have made one in its location.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_spares_what_comes_before_the_answer() {
    let world = World::new().await;
    let mut wanted = new_table("t");
    wanted["location"] = json!("s3://lake/place");
    world.post(TABLES, wanted.clone()).await.ok();
    world.put("s3://lake/place/data/1.parquet", "x").await;
    world.metadata.inject(&[Fault::AnswerLost]);
    let next = async {
        let table = format!("{TABLES}/t");
        while world.head(&table).await != 404 {
            tokio::task::yield_now().await;
        }
        world.post(TABLES, wanted).await.ok()
    };
    let (dropped, next) = tokio::join!(world.delete(PURGE), next);
    dropped.done();
    while files(&world).await.len() > 1 {
        tokio::task::yield_now().await;
    }
    assert_eq!(files(&world).await, [text(&next, "metadata-location")]);
}

/// The table is dropped, and nobody hears of it.
#[tokio::test(start_paused = true)]
async fn a_purge_whose_outcome_was_lost_is_made_later() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let table = world.table("t").await;
    world.metadata.inject(&[Fault::AnswerLost]);
    world.metadata.inject(&[Fault::Unavailable; 200]);
    let unknown = world.delete(PURGE).await;
    unknown.is(500, "CommitStateUnknownException");
    assert_eq!(world.head("/lake/namespaces/n/tables/t").await, 404);
    let file = text(&table, "metadata-location");
    assert!(world.read(file).await.is_some());
    clock.advance(Duration::from_mins(15));
    world.finish_purges().await;
    assert_eq!(world.files().await, [""; 0]);
}

/// The request to purge it came to nothing, and then somebody dropped the table and wants its files.
#[tokio::test(start_paused = true)]
async fn a_purge_that_was_never_made_takes_no_files() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let table = world.table("t").await;
    world.metadata.inject(&[Fault::CommandLost]);
    world.metadata.inject(&[Fault::Unavailable; 200]);
    let unknown = world.delete(PURGE).await;
    unknown.is(500, "CommitStateUnknownException");
    world.metadata.recover();
    world.delete("/lake/namespaces/n/tables/t").await.done();
    let is_record = |file: &String| file.contains("/.lakeport-purges/");
    assert!(world.files().await.iter().any(is_record));
    clock.advance(Duration::from_mins(15));
    world.finish_purges().await;
    let file = text(&table, "metadata-location");
    assert!(world.read(file).await.is_some());
    assert!(!world.files().await.iter().any(is_record));
}

/// Who has purged a large table by mistake can save what is left of it.
#[tokio::test(start_paused = true)]
async fn a_purge_ends_when_the_table_comes_back() {
    let world = World::new().await;
    let table = world.table("t").await;
    world.metadata.fail_deletes(Some(DeleteFault::Endless));
    world.delete(PURGE).await.done();
    while world.metadata.n_failed_deletes() == 0 {
        tokio::task::yield_now().await;
    }
    let file = text(&table, "metadata-location");
    let back = json!({"name": "t", "metadata-location": file});
    let path = "/lake/namespaces/n/register";
    world.post(path, back).await.ok();
    let is_record = |file: &String| file.contains("/.lakeport-purges/");
    let ended = async {
        while world.files().await.iter().any(is_record) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    // By a clock that runs ahead while nothing else happens.
    let ended = tokio::time::timeout(Duration::from_mins(1), ended);
    assert!(ended.await.is_ok(), "it goes on");
    assert!(world.read(file).await.is_some());
}

/// Some clients delete the files themselves too.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_goes_on_when_others_delete_the_same() {
    let world = World::new().await;
    world.table("t").await;
    world.metadata.fail_deletes(Some(DeleteFault::Rival));
    world.delete(PURGE).await.done();
    while !world.files().await.is_empty() {
        tokio::task::yield_now().await;
    }
}

/// The first attempt got as far as the data files and one manifest.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_of_a_registered_table_is_resumed() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    world.table("t").await;
    let table = Table { world };
    table.append(0..1).await;
    table.append(1..2).await;
    let world = table.world;
    let unregister = format!("{TABLES}/t/unregister");
    let last = world.post(&unregister, json!({})).await.ok();
    let location = text(&last["metadata"], "location");
    let loose = format!("{location}/data/loose.parquet");
    world.put(&loose, "x").await;
    let register = json!({"name": "t", "metadata-location": last["metadata-location"]});
    let path = "/lake/namespaces/n/register";
    world.post(path, register).await.ok();

    world.metadata.fail_deletes(Some(DeleteFault::Unavailable));
    world.delete(PURGE).await.done();
    while world.metadata.n_failed_deletes() < 2 {
        tokio::task::yield_now().await;
    }
    world.metadata.fail_deletes(None);
    for name in ["data/1.parquet", "metadata/1-m0.avro"] {
        world.lose(&format!("{location}/{name}")).await;
    }
    clock.advance(Duration::from_hours(2));
    world.finish_purges().await;
    assert_eq!(world.files().await, [loose]);
}

/// Such a record names no metadata file.
#[tokio::test]
async fn a_purge_that_an_earlier_version_began_is_finished() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let kept = [
        "s3://lake/t/data/delta/1.parquet",
        "s3://lake/t/data/delta/_delta_log/0.json",
        "s3://lake/t/raw/2024.csv",
    ];
    let own = [
        "s3://lake/t/data/1.parquet",
        "s3://lake/t/metadata/snap-1.avro",
        "s3://lake/t/.lakeport-purge",
    ];
    for file in kept.iter().chain(&own) {
        world.put(file, "x").await;
    }
    let record = json!({"table": Uuid::from_u128(1), "location": "s3://lake/t", "lastCommitOrder": u32::MAX});
    let warehouse = world.view().await.warehouse("lake").unwrap().unwrap();
    let purpose = format!("purge/{}", warehouse.bucket_id);
    // The key of every `World`.
    let sealer = Sealer::new(&Secret::new([7; 32]), Arc::new(SeededRandom::new(1)));
    let sealed = sealer.seal(&purpose, record.to_string().as_bytes());
    world.put("s3://lake/.lakeport-purges/1", sealed).await;
    clock.advance(Duration::from_hours(2));
    world.finish_purges().await;
    assert_eq!(world.files().await, kept);
}
