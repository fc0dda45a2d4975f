//! Erases the rewritten copies and the retained files of a shared table.

use super::{consequences, find, find_table};
use crate::error::AdminError;
use crate::recovery_window;
use crate::router::Admin;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::ErasedCopies;
use lakeport_diagnostics::{Advice, Warning};
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ControlView, SharedTable, TableLocations, TableSource};
use lakeport_proto::control::ErasureRow;

/// A folder or file of a table.
struct Location {
    bucket: String,
    folder: String,
    /// Whether only deleted buckets have that name.
    only_deleted: bool,
    /// Whether a recovery window or a replica may have its deleted files.
    is_recoverable: bool,
    /// The right to share a table is not one to take away its owner's means of recovery.
    may_erase: bool,
}

/// Returns the locations in which this store can erase deleted files. A standby has none.
async fn locations(
    admin: &Admin,
    caller: &Caller,
    view: &ControlView,
    table: &SharedTable,
) -> Result<Vec<Location>, AdminError> {
    if view.is_read_only() {
        return Ok(Vec::new());
    }
    let has_replicas = admin.replication.has_replicas(view)?;
    let found = lakeport_sharing_history::locations_of(view, table);
    let mut all = Vec::new();
    for (bucket, folder) in found.map_err(|error| AdminError::unavailable(error.to_string()))? {
        let only_deleted = view.bucket(&bucket)?.is_none();
        let has_window =
            view.deleted_buckets()?.iter().flat_map(|b| &b.deleted).any(|b| b.name == bucket)
                || !only_deleted
                    && crate::buckets::find(admin, &bucket).await?.settings.recovery_period_ms > 0;
        let may_erase = recovery_window::may_change(caller, &bucket).await?;
        let is_recoverable = has_window || has_replicas;
        all.push(Location { bucket, folder, only_deleted, is_recoverable, may_erase });
    }
    Ok(all)
}

pub(super) async fn erase(
    State(admin): State<Admin>,
    caller: Caller,
    Path((share, schema, table)): Path<(String, String, String)>,
) -> Result<Json<ErasedCopies>, AdminError> {
    authorize_on_share(&caller, &share).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let name = format!("{schema}.{table}");
    let found = find_table(&view, &find(&view, &share)?, &schema, &table)?;
    let locations = locations(&admin, &caller, &view, &found).await?;
    let kept = locations.iter().filter(|one| one.is_recoverable && !one.may_erase);
    let kept = kept.map(|Location { bucket, folder, .. }| {
        format!(
            "Recovery windows keep the deleted files of {bucket}/{folder}, because erasing them needs admin:RecoveryWindow."
        )
    });
    consequences::confirm(kept.collect())?;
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
        done.warnings.push(Warning::new(
            Advice::HistoryStillShared,
            "recipients may still read deleted rows, in earlier versions or behind deletion vectors: to erase these too, run \
             `lakeport table erase-deleted` on the table",
        ));
    }
    let entry = match &found.source {
        TableSource::Uniform(source) => {
            view.published_entry(source)?.map(|(_, entry)| TableLocations::of(&entry))
        }
        TableSource::Delta { .. } => None,
    };
    for Location { bucket, folder, only_deleted, is_recoverable, may_erase } in locations {
        admin
            .sharing
            .history
            .retention
            .withhold_earlier_bounds(&bucket, &folder)
            .await
            .map_err(|error| AdminError::unavailable(error.to_string()))?;
        if !may_erase {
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
        if is_recoverable {
            done.erasures.push(recovery_window::erase(&admin, row).await?);
        } else if !only_deleted {
            // Only for the record, from which the restore of an earlier backup repeats it.
            recovery_window::erase(&admin, row).await?;
        }
    }
    Ok(Json(done))
}
