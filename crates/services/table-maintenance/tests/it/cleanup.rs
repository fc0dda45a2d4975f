//! Each round also runs the catalog's own cleanup, which the catalog's tests cover in detail.

use crate::lossy::DeleteFault;
use crate::support::{World, text};
use lakeport_env::ManualClock;
use lakeport_proto::control::{
    ChangeEntries, CreateEntry, CreateShare, DeltaSource, EntryChange, EntryFacts, EntryKind,
    NewTable, command, entry_change, new_table,
};
use lakeport_types::TimestampMs;
use std::sync::Arc;
use std::time::Duration;

const PURGE: &str = "/lake/namespaces/n/tables/t?purgeRequested=true";

/// 2026-11-20T00:00:00Z.
const T0: TimestampMs = TimestampMs(1_795_132_800_000);

/// Who began it may be gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_purge_that_was_cut_off_is_finished() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let table = world.table("t").await;
    let location = text(&table["metadata"], "location");
    world.put(&format!("{location}/data/1.parquet"), "x").await;
    world.metadata.fail_deletes(Some(DeleteFault::Unavailable));
    world.delete(PURGE).await.done();
    // The first one was of a record that another has replaced.
    while world.metadata.n_failed_deletes() < 2 {
        tokio::task::yield_now().await;
    }
    world.metadata.fail_deletes(None);
    let mut maintenance = world.catalog.scheduler(|| true);
    maintenance.round().await.unwrap();
    assert_ne!(world.files().await.len(), 0, "somebody may be at it still");
    clock.advance(Duration::from_hours(2));
    maintenance.round().await.unwrap();
    assert_eq!(world.files().await, [""; 0]);
}

#[tokio::test]
async fn unfinished_iceberg_metadata_of_a_shared_delta_table_is_deleted() {
    let clock = Arc::new(ManualClock::at(T0));
    let world = World::on(clock.clone()).await;
    let source = DeltaSource { bucket: "lake".into(), location: "a".into(), entry: None };
    let table = NewTable {
        table_id: vec![2; 16].into(),
        schema: "eu".into(),
        name: "a".into(),
        source: Some(new_table::Source::Delta(source)),
        ..NewTable::default()
    };
    let share = CreateShare {
        share_id: vec![1; 16].into(),
        name: "sales".into(),
        tables: vec![table],
        ..CreateShare::default()
    };
    world.propose(command::Kind::CreateShare(share)).await;
    let data = "s3://lake/a/1.parquet";
    for file in [data, "s3://lake/a/.lakeport-shared/1/list.avro"] {
        world.put(file, "x").await;
    }
    clock.advance(Duration::from_hours(24));
    world.catalog.scheduler(|| true).round().await.unwrap();
    assert_eq!(world.files().await, [data]);
}

#[tokio::test]
async fn iceberg_metadata_of_a_delta_entry_is_kept_until_its_drop() {
    let clock = Arc::new(ManualClock::at(T0));
    let mut world = World::on(clock.clone()).await;
    let facts = EntryFacts { location: "s3://lake/a".into(), ..EntryFacts::default() };
    let create = CreateEntry { uuid: vec![2; 16].into(), facts: Some(facts), history: Vec::new() };
    let change = EntryChange {
        kind: EntryKind::EntryDelta.into(),
        levels: vec!["n".into()],
        name: "a".into(),
        change: Some(entry_change::Change::Create(create)),
    };
    let warehouse_id = world.view().await.warehouse("lake").unwrap().unwrap().warehouse_id;
    let register =
        ChangeEntries { warehouse_id, changes: vec![change], ..ChangeEntries::default() };
    world.propose(command::Kind::ChangeEntries(register)).await;
    let [record, unfinished, data] = [
        "s3://lake/a/.lakeport-catalog/1.json",
        "s3://lake/a/.lakeport-catalog/2/list.avro",
        "s3://lake/a/1.parquet",
    ];
    for file in [record, unfinished, data] {
        world.put(file, "x").await;
    }
    clock.advance(Duration::from_hours(24));
    world.log_in().await;
    let mut maintenance = world.catalog.scheduler(|| true);
    maintenance.round().await.unwrap();
    assert_eq!(world.files().await, [record, data]);
    world.delete("/lake/namespaces/n/tables/a").await.done();
    clock.advance(Duration::from_hours(2));
    maintenance.round().await.unwrap();
    assert_eq!(world.files().await, [data]);
}
