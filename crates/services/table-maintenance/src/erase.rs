//! The steps of an erasure of an Iceberg table's deleted rows.
//!
//! Compaction then rewrites every file that has a deleted row. The removal of files first expires the history of `main`, and
//! deletes its data files at once. Manifests stay for streams, and the admin API removes the bounds from them.

use lakeport_catalog::extension::{CatalogApi, Error, Published, Warehouse, id_of};
use lakeport_iceberg_format::{Retention, TableMetadata, TableUpdate};
use lakeport_proto::control::EntryRow;
use std::collections::HashSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Erasure {
    /// Whether young files that no snapshot has named are deleted too, because nobody is writing.
    pub(crate) takes_uncommitted: bool,
}

/// Whether an erasure leaves a file to the ordinary removal.
pub(crate) fn is_metadata(key: &str) -> bool {
    match key.rsplit('.').next() {
        Some("json" | "gz") => true,
        Some("avro") => key.rsplit('/').nth(1) == Some("metadata"),
        _ => false,
    }
}

/// Expires the earlier snapshots of `main`, and returns how many other snapshots remain. It never removes a tag, a
/// branch or a staged snapshot, which may be the only copy of its rows.
pub(crate) async fn expire_history(
    api: &CatalogApi,
    warehouse: &Warehouse,
    row: &EntryRow,
) -> Result<usize, Error> {
    let published = Published::of(&api.view().await?, warehouse.name(), row, Duration::ZERO)?;
    // An earlier expiry can have left a gap among the ancestors, and a rollback leaves them.
    let versions = api.view().await?.delta_versions(
        warehouse.id,
        id_of("entry", &row.uuid)?,
        0,
        usize::MAX,
    )?;
    let now_ms = api.now().0.cast_signed();
    let n_left = AtomicUsize::new(0);
    let updates = |table: &TableMetadata| {
        let ancestors =
            std::iter::successors(table.current_snapshot(), |one| table.snapshot(one.parent_id?));
        let ancestors: HashSet<i64> = ancestors
            .take(table.snapshots().len())
            .map(|one| one.id)
            .chain(versions.iter().filter_map(|(_, row)| row.snapshot_id))
            .collect();
        // The negative age covers a writer whose clock is ahead.
        let retention = Retention {
            now_ms,
            max_age_ms: -now_ms,
            min_to_keep: 1,
            max_ref_age_ms: i64::MAX,
            read_since_ms: i64::MAX,
        };
        let mut updates = table.expiry(&retention);
        let mut n_expired = 0;
        published.spare(table, &mut updates);
        updates.retain_mut(|update| {
            let TableUpdate::RemoveSnapshots(ids) = update else { return false };
            ids.retain(|id| {
                ancestors.contains(id)
                    && table.refs().values().all(|target| target.snapshot_id != *id)
            });
            n_expired += ids.len();
            !ids.is_empty()
        });
        n_left.store(
            table.snapshots().len() - n_expired - usize::from(table.current_snapshot().is_some()),
            Ordering::Relaxed,
        );
        updates
    };
    api.edit(warehouse, row, &warehouse.row.owner, None, &updates).await?;
    Ok(n_left.into_inner())
}
