//! The rows, size and last commit of tables, from their metadata.

use super::readable;
use crate::error::AdminError;
use crate::json::{Body, print_time};
use crate::router::Admin;
use axum::Json;
use axum::extract::State;
use futures::{FutureExt, StreamExt, stream};
use lakeport_admin_api::{StatisticsList, StatisticsQuery, TableStatistics, TableView};
use lakeport_gateway::Caller;
use lakeport_table_read::Error;
use lakeport_types::TimestampMs;
use std::time::Duration;

const TABLES_MAX: usize = 50;
const TABLES_AT_ONCE: usize = 5;
/// All tables of a request then take less than the minute that load balancers wait.
const TIME_PER_TABLE: Duration = Duration::from_secs(5);

pub(super) async fn list(
    State(admin): State<Admin>,
    caller: Caller,
    body: Body<StatisticsQuery>,
) -> Result<Json<StatisticsList>, AdminError> {
    let tables = body.parse()?.tables;
    if tables.len() > TABLES_MAX {
        return Err(AdminError::invalid(format!("a request has at most {TABLES_MAX} tables")));
    }
    let all: Vec<_> = tables.iter().map(|table| of_table(&admin, &caller, table).boxed()).collect();
    Ok(Json(StatisticsList { tables: stream::iter(all).buffered(TABLES_AT_ONCE).collect().await }))
}

async fn of_table(admin: &Admin, caller: &Caller, table: &TableView) -> TableStatistics {
    let mut found = TableStatistics::default();
    if let Ok(Err(error)) =
        tokio::time::timeout(TIME_PER_TABLE, fill(admin, caller, table, &mut found)).await
    {
        found.error = Some(error.body().message.clone());
    }
    found
}

async fn fill(
    admin: &Admin,
    caller: &Caller,
    table: &TableView,
    found: &mut TableStatistics,
) -> Result<(), AdminError> {
    let (source, _) = readable(admin, caller, table).await?;
    let snapshot = source.snapshot(&admin.tables).await?;
    found.updated_at =
        snapshot.timestamp.and_then(|ms| Some(print_time(TimestampMs(ms.try_into().ok()?))));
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
