use crate::config::Config;
use crate::{exemption, reading_time};
use lakeport_catalog::extension::{CatalogApi, Error, Published, Warehouse};
use lakeport_iceberg_format::{Retention, TableMetadata, TableUpdate};
use lakeport_proto::control::EntryRow;
use lakeport_settings::maintenance::Number;
use lakeport_types::TimestampMs;
use std::sync::atomic::{AtomicUsize, Ordering};

const HOUR_MS: u64 = 3_600_000;

/// Expires the snapshots that are past their retention, and returns their number. Their files stay
/// until the sweep finds them unreferenced.
///
/// A snapshot that was recently the head of `main` is kept however old it is. Recipients of a share
/// may still be reading it, and the deletes that were gathered for them can be read only while it
/// exists.
pub(crate) async fn expire(
    api: &CatalogApi,
    warehouse: &Warehouse,
    table: &EntryRow,
    config: &Config,
    now: TimestampMs,
) -> Result<usize, Error> {
    let max_age_hours = config.get(Number::MaxSnapshotAgeHours);
    let min_to_keep = config.get(Number::MinSnapshotsToKeep);
    let reading = reading_time(api, now).await?;
    let ms = |ms: u64| i64::try_from(ms).unwrap_or(i64::MAX);
    let now_ms = ms(now.0);
    let reading_ms = i64::try_from(reading.as_millis()).unwrap_or(i64::MAX);
    let published = Published::of(&api.view().await?, warehouse.name(), table, reading)?;
    let n_expired = AtomicUsize::new(0);
    let updates = |table: &TableMetadata| {
        if exemption(table).is_some() {
            return Vec::new();
        }
        let max_ref_age_ms = table.properties().get("history.expire.max-ref-age-ms");
        let mut updates = table.expiry(&Retention {
            now_ms,
            max_age_ms: ms(max_age_hours.saturating_mul(HOUR_MS)),
            min_to_keep: usize::try_from(min_to_keep).unwrap_or(usize::MAX),
            max_ref_age_ms: max_ref_age_ms.and_then(|ms| ms.parse().ok()).unwrap_or(i64::MAX),
            read_since_ms: now_ms.saturating_sub(reading_ms),
        });
        published.spare(table, &mut updates);
        let mut schemas = vec![TableUpdate::RemoveSchemas(table.expired_schemas(&updates))];
        published.spare(table, &mut schemas);
        updates.extend(schemas);
        let of_update = |update: &TableUpdate| match update {
            TableUpdate::RemoveSnapshots(ids) => ids.len(),
            _ => 0,
        };
        n_expired.store(updates.iter().map(of_update).sum(), Ordering::Relaxed);
        updates
    };
    let owner = &warehouse.row.owner;
    api.edit(warehouse, table, owner, None, &updates).await?;
    Ok(n_expired.into_inner())
}
