//! Maintenance as background jobs.

use crate::engine::Table;
use bytes::Bytes;
use lakeport_jobs::Runner;
use lakeport_proto::control::{
    CreateShare, DeltaSource, NewTable, TableOptions, command, new_table,
};
use lakeport_table_read::TableRef;
use lakeport_table_write::ScheduledRun;
use serde_json::json;
use std::time::Duration;
use tokio::time::{pause, resume, sleep, timeout};

/// Shares an empty Delta table with a maintenance interval.
async fn share_delta_table(table: &Table) -> TableRef {
    let column = json!({"name": "id", "type": "long", "nullable": true, "metadata": {}});
    let schema = json!({"type": "struct", "fields": [column]}).to_string();
    let protocol = json!({"protocol": {"minReaderVersion": 1, "minWriterVersion": 2}});
    let metadata = json!({"metaData": {"id": "d", "format": {"provider": "parquet", "options": {}},
        "schemaString": schema, "partitionColumns": [], "configuration": {}}});
    let commit = "s3://lake/delta/_delta_log/00000000000000000000.json";
    let actions = format!("{protocol}\n{metadata}\n");
    table.world.put(commit, actions).await;
    let shared = NewTable {
        table_id: Bytes::from_static(&[1; 16]),
        schema: "s".into(),
        name: "delta".into(),
        source: Some(new_table::Source::Delta(DeltaSource {
            bucket: "lake".into(),
            location: "delta".into(),
            entry: None,
        })),
        options: Some(TableOptions { maintenance_interval_secs: 3_600, ..TableOptions::default() }),
        ..NewTable::default()
    };
    let share = command::Kind::CreateShare(CreateShare {
        share_id: Bytes::from_static(&[2; 16]),
        name: "share".into(),
        tables: vec![shared],
        ..CreateShare::default()
    });
    table.world.propose(share).await;
    TableRef::new("lake", "delta")
}

#[tokio::test]
async fn a_long_iceberg_round_does_not_delay_delta_maintenance() {
    let table = Table::new("2").await;
    table.append(0..10).await;
    table.append(10..20).await;
    table.enable().await;
    let gate = table.world.metadata.hold();
    let runner = Runner::default();
    let mut jobs = runner.job_set();
    table.world.catalog.scheduler(|| true).start(&mut jobs);
    pause();
    sleep(Duration::from_mins(5)).await;
    resume();
    let limit = Duration::from_mins(1);
    let reached = timeout(limit, gate.reached.notified()).await;
    reached.expect("the compaction waits to commit");

    let delta = share_delta_table(&table).await;
    let store = table.world.catalog.api().reader().table_store();
    let ended = async {
        loop {
            match ScheduledRun::read(store, &delta).await.unwrap() {
                Some(run) if run.ended_ms.is_some() => return run,
                _ => sleep(Duration::from_millis(20)).await,
            }
        }
    };
    let run = timeout(limit, ended).await.expect("the Delta run ends");
    assert_eq!((run.error, run.checkpoint), (None, Some(0)));
    let statuses = runner.statuses();
    let iceberg = statuses.iter().find(|s| s.name == "iceberg-maintenance");
    assert_eq!(iceberg.unwrap().since_success, None, "it is still running");
}
