//! Erases the rewritten copies and the retained files of a shared table.

use super::{find, find_table};
use crate::error::AdminError;
use crate::recovery_window;
use crate::router::Admin;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::ErasedCopies;
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{TableLocations, TableSource};
use lakeport_proto::control::ErasureRow;

pub(super) async fn erase(
    State(admin): State<Admin>,
    caller: Caller,
    Path((share, schema, table)): Path<(String, String, String)>,
) -> Result<Json<ErasedCopies>, AdminError> {
    authorize_on_share(&caller, &share).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let name = format!("{schema}.{table}");
    let found = find_table(&view, &find(&view, &share)?, &schema, &table)?;
    let erased = admin.sharing.history.erasure.erase_copies(&found.source).await;
    let erased = erased.map_err(|error| {
        AdminError::unavailable(format!("copies of '{name}' may remain: {error}"))
    })?;
    let mut done = ErasedCopies {
        table: name,
        erased_files: erased.files,
        erased_bytes: erased.bytes,
        ..ErasedCopies::default()
    };
    if admin.sharing.history.retention.serves_deleted_rows(&view, &found).await != Ok(false) {
        done.warnings.push("recipients may still read deleted rows, in earlier versions or behind deletion vectors: to erase these too, run `lakeport table erase-deleted` on the table".to_owned());
    }
    if view.is_read_only() {
        return Ok(Json(done));
    }
    let has_replicas = admin.replication.has_replicas(&view)?;
    let entry = match &found.source {
        TableSource::Uniform(source) => {
            view.published_entry(source)?.map(|(_, entry)| TableLocations::of(&entry))
        }
        TableSource::Delta { .. } => None,
    };
    let locations = lakeport_sharing_history::locations_of(&view, &found);
    for (bucket, folder) in locations.map_err(|error| AdminError::unavailable(error.to_string()))? {
        admin
            .sharing
            .history
            .retention
            .withhold_earlier_bounds(&bucket, &folder)
            .await
            .map_err(|error| AdminError::unavailable(error.to_string()))?;
        let only_deleted = view.bucket(&bucket)?.is_none();
        let has_window =
            view.deleted_buckets()?.iter().flat_map(|b| &b.deleted).any(|b| b.name == bucket)
                || !only_deleted
                    && crate::buckets::find(&admin, &bucket).await?.settings.recovery_period_ms > 0;
        // The right to share a table is not one to take away its owner's means of recovery.
        if !recovery_window::may_change(&caller, &bucket).await? {
            done.warnings.extend((has_window || has_replicas).then(|| format!(
                "recovery windows may still hold deleted files of {bucket}/{folder}: erasing them needs admin:RecoveryWindow"
            )));
            continue;
        }
        let is_key = entry.as_ref().is_some_and(|locations| locations.is_file(&folder));
        let prefix = if folder.is_empty() || is_key { folder } else { folder + "/" };
        let row = ErasureRow {
            bucket,
            prefix,
            is_key,
            only_deleted,
            spares_promised: true,
            ..ErasureRow::default()
        };
        if has_window || has_replicas {
            done.erasures.push(recovery_window::erase(&admin, row).await?);
        } else if !only_deleted {
            // Only for the record, from which the restore of an earlier backup repeats it.
            recovery_window::erase(&admin, row).await?;
        }
    }
    Ok(Json(done))
}
