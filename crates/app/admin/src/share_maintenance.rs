//! The status of scheduled maintenance, from the record that each run leaves in its table's folder.

use crate::error::AdminError;
use crate::json::print_time;
use crate::router::Admin;
use crate::routes::Routes;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::{Path, State};
use futures::{StreamExt, TryStreamExt, stream};
use lakeport_admin_api::{self as api, MaintenanceState, ShareMaintenance, TableMaintenance};
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::limits::TABLES_PER_SHARE_MAX;
use lakeport_metadata::control::{SharedTable, TableSource};
use lakeport_table_read::TableRef;
use lakeport_table_write::ScheduledRun;
use lakeport_types::TimestampMs;

/// Records that are read at once.
const READS_AT_ONCE: usize = 16;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&api::GET_SHARE_MAINTENANCE, get)
}

async fn get(
    State(admin): State<Admin>,
    caller: Caller,
    Path(name): Path<String>,
) -> Result<Json<ShareMaintenance>, AdminError> {
    authorize_on_share(&caller, &name).await?;
    let share = admin.share(&name).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let mut tables = view.tables(share.id, None, TABLES_PER_SHARE_MAX as usize)?;
    tables.retain(|table| table.options.maintenance_interval_secs > 0);
    let reads: Vec<_> = tables.into_iter().map(|table| status(&admin, table)).collect();
    let tables = stream::iter(reads).buffered(READS_AT_ONCE).try_collect().await?;
    Ok(Json(ShareMaintenance { tables }))
}

async fn status(admin: &Admin, table: SharedTable) -> Result<TableMaintenance, AdminError> {
    let last = match &table.source {
        TableSource::Delta { bucket, location, .. } => {
            ScheduledRun::read(admin.tables.table_store(), &TableRef::new(bucket, location)).await
        }
        TableSource::Uniform(_) => Ok(None),
    };
    let last = last.map_err(|error| {
        let message = format!(
            "the maintenance status of '{}.{}' can't be read: {error}",
            table.schema, table.name
        );
        AdminError::unavailable(message)
    })?;
    let state = match &last {
        None => MaintenanceState::Pending,
        Some(run) if run.ended_ms.is_none() => MaintenanceState::Running,
        Some(run) if run.error.is_some() => MaintenanceState::Failed,
        Some(_) => MaintenanceState::Succeeded,
    };
    let started_at = last.as_ref().map(|run| print_time(TimestampMs(run.started_ms)));
    let run = last.unwrap_or_default();
    Ok(TableMaintenance {
        schema: table.schema,
        name: table.name,
        interval_seconds: table.options.maintenance_interval_secs,
        state,
        started_at,
        ended_at: run.ended_ms.map(|ms| print_time(TimestampMs(ms))),
        removed_files: run.removed_files,
        removed_bytes: run.removed_bytes,
        added_files: run.added_files,
        repaired_files: run.repaired_files.filter(|n| *n > 0),
        checkpoint: run.checkpoint,
        message: run.error.or(run.warning),
    })
}
