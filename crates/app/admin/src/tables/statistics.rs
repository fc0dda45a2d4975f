//! The rows, size and last commit of tables, from their metadata.

use super::{commit_time, readable};
use crate::error::AdminError;
use crate::json::Body;
use crate::router::Admin;
use crate::table_check::Source;
use axum::Json;
use axum::extract::State;
use futures::{FutureExt, StreamExt, stream};
use lakeport_admin_api::{StatisticsList, StatisticsQuery, TableRef, TableStatistics, TableView};
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::ControlView;
use lakeport_table_read::Error;
use std::time::Duration;

const TABLES_MAX: usize = 50;
pub(super) const TABLES_AT_ONCE: usize = 5;
/// All tables of a request then take less than the minute that load balancers wait.
pub(super) const TIME_PER_TABLE: Duration = Duration::from_secs(5);

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<StatisticsQuery>,
) -> Result<Json<StatisticsList>, AdminError> {
    let mut tables = body.parse()?.tables;
    if tables.len() > TABLES_MAX {
        return Err(AdminError::invalid(format!("a request has at most {TABLES_MAX} tables")));
    }
    for table in &mut tables {
        // Counting needs no column, so types that Delta lacks are no obstacle.
        if let TableRef::Uniform { leave_out_columns, .. } = &mut table.source {
            *leave_out_columns = true;
        }
    }
    let view = admin.control(Freshness::Linearizable).await?;
    let all: Vec<_> =
        tables.iter().map(|table| of_request(&admin, &caller, &view, table).boxed()).collect();
    Ok(Json(StatisticsList { tables: stream::iter(all).buffered(TABLES_AT_ONCE).collect().await }))
}

async fn of_request(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    table: &TableView,
) -> TableStatistics {
    match readable(admin, caller, view, table).await {
        Ok((source, _)) => of_source(admin, &source).await,
        Err(error) => failed(&error),
    }
}

pub(super) fn failed(error: &AdminError) -> TableStatistics {
    TableStatistics { error: Some(error.body().message.clone()), ..TableStatistics::default() }
}

pub(super) async fn of_source(admin: &Admin, source: &Source) -> TableStatistics {
    let mut found = TableStatistics::default();
    if let Ok(Err(error)) =
        tokio::time::timeout(TIME_PER_TABLE, fill(admin, source, &mut found)).await
    {
        found.error = Some(error.body().message.clone());
    }
    found
}

async fn fill(
    admin: &Admin,
    source: &Source,
    found: &mut TableStatistics,
) -> Result<(), AdminError> {
    let snapshot = source.snapshot(&admin.tables).await?;
    found.updated_at = snapshot.timestamp.and_then(commit_time);
    let unreadable = |error: Error| source.unreadable(&error);
    let mut files = admin.tables.files(&snapshot).await.map_err(unreadable)?;
    let mut n_rows = Some(0_u64);
    let mut n_files = 0;
    let mut bytes = 0_u64;
    while let Some(batch) = files.next().await.transpose().map_err(unreadable)? {
        for file in batch.rows() {
            n_rows = n_rows.and_then(|sum| sum.checked_add(file.n_rows()?));
            (n_files, bytes) = (n_files + 1, bytes.saturating_add(file.size()));
        }
        tokio::task::yield_now().await;
    }
    (found.rows, found.files, found.bytes) = (n_rows, Some(n_files), Some(bytes));
    Ok(())
}
