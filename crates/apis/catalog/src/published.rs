//! The snapshots, schemas and refs that a table must keep for shares that don't publish every
//! commit.

use crate::api::id_of;
use crate::error::{Error, Kind};
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::{
    ControlView, IcebergSource, Publishing, SharedTable, TableSource,
};
use lakeport_proto::control::{DeltaVersionRow, EntryRow};
use lakeport_table_read::Error as TableError;
use lakeport_table_store::CatalogTable;
use lakeport_types::{ErrorClass, HasClass};
use std::collections::HashMap;
use std::time::Duration;

/// Whether a pinned or delayed share serves a table, or waits to serve it as the successor of another.
pub(crate) fn outlives_drop(
    view: &ControlView,
    warehouse: &str,
    entry: &EntryRow,
) -> Result<bool, Error> {
    let uuid = id_of("entry", &entry.uuid)?;
    let mut is_served = false;
    view.for_each_held_back_table(|_, table| {
        let is_it =
            |source: &IcebergSource| source.warehouse == warehouse && source.uuid == Some(uuid);
        is_served |= (table.published.is_some()
            || matches!(table.publishing, Publishing::Delayed(_)))
            && table.iceberg_sources().iter().any(is_it);
    })?;
    Ok(is_served)
}

/// Translates a failure to read a table's versions from control state.
#[allow(clippy::needless_pass_by_value, reason = "for map_err")]
fn unreadable(error: TableError) -> Error {
    tracing::warn!(%error, "failed to find the versions of a table that shares publish");
    match error.class() {
        ErrorClass::Unavailable | ErrorClass::Throttled => {
            Error::new(Kind::NotNow, "the table can't be read now, try again")
        }
        _ => Error::new(Kind::Internal, "the table can't be read"),
    }
}

/// The snapshots, schemas and refs of a table that shares need, each with the name of one such
/// share.
#[derive(Default)]
pub struct Published {
    snapshots: HashMap<i64, String>,
    schemas: HashMap<i32, String>,
    references: HashMap<String, String>,
}

/// Returns the versions that are or will be published, and those that were superseded less than
/// `reading` ago.
fn needed(
    view: &ControlView,
    table: &SharedTable,
    found: &CatalogTable<'_>,
    reading: Duration,
) -> Result<Vec<DeltaVersionRow>, TableError> {
    if let Publishing::Delayed(delay) = table.publishing {
        let first = found.committed_by(view.delayed_until(delay + reading))?;
        return found.versions_from(first.unwrap_or(0));
    }
    let Some(published) = &table.published else {
        return Ok(Vec::new());
    };
    let is_recent =
        !reading.is_zero() && published.published_ms.cast_signed() > view.delayed_until(reading);
    let mut versions = match (is_recent, table.needs_later_versions()) {
        (true, _) => found.versions_from(published.previous_version.min(published.version))?,
        (false, true) => found.versions_from(published.version)?,
        (false, false) => Vec::new(),
    };
    versions.extend(published.state.clone());
    Ok(versions)
}

impl Published {
    /// Collects what shares need of a table. `reading` is how long a version is kept after the next
    /// one is published.
    pub fn of(
        view: &ControlView,
        warehouse: &str,
        entry: &EntryRow,
        reading: Duration,
    ) -> Result<Self, Error> {
        let mut shared = Vec::new();
        let mut all = Self::default();
        view.for_each_held_back_table(|share, table| {
            if let TableSource::Uniform(source) = &table.source
                && source.warehouse == warehouse
                && source.uuid.is_some_and(|uuid| entry.uuid == uuid.as_bytes()[..])
            {
                shared.push((share.name.clone(), source.clone(), table));
            }
        })?;
        for (share, source, table) in shared {
            let Some(found) = CatalogTable::find(view, &source).map_err(unreadable)? else {
                continue;
            };
            for version in needed(view, &table, &found, reading).map_err(unreadable)? {
                all.snapshots.extend(version.snapshot_id.map(|id| (id, share.clone())));
                all.schemas.insert(version.schema_id, share.clone());
            }
            if let Publishing::Reference(name) = table.publishing {
                all.references.insert(name, share);
            }
        }
        Ok(all)
    }

    fn share_of(&self, table: &TableMetadata, snapshot: i64) -> Option<&String> {
        let is_at =
            |name: &String| table.refs().get(name).is_some_and(|r| r.snapshot_id == snapshot);
        let following =
            || self.references.iter().find_map(|(name, share)| is_at(name).then_some(share));
        self.snapshots.get(&snapshot).or_else(following)
    }

    /// Removes from the updates of a snapshot expiry whatever shares still need.
    pub fn spare(&self, table: &TableMetadata, updates: &mut Vec<TableUpdate>) {
        updates.retain_mut(|update| match update {
            TableUpdate::RemoveSnapshotRef(name) => !self.references.contains_key(name),
            TableUpdate::RemoveSnapshots(ids) => {
                ids.retain(|id| self.share_of(table, *id).is_none());
                !ids.is_empty()
            }
            TableUpdate::RemoveSchemas(ids) => {
                ids.retain(|id| !self.schemas.contains_key(id));
                !ids.is_empty()
            }
            _ => true,
        });
    }

    /// Refuses a commit that removes a snapshot or schema which a share needs, unless recipients can read it
    /// from an earlier metadata file.
    pub(crate) fn check(
        view: &ControlView,
        warehouse: &str,
        entry: &EntryRow,
        table: &TableMetadata,
        updates: &[TableUpdate],
    ) -> Result<(), Error> {
        if !updates
            .iter()
            .any(|u| matches!(u, TableUpdate::RemoveSnapshots(_) | TableUpdate::RemoveSchemas(_)))
        {
            return Ok(());
        }
        let mut all = Self::of(view, warehouse, entry, Duration::ZERO)?;
        all.snapshots.clear();
        // The next schema would take such an ID again.
        all.schemas.retain(|id, _| *id > table.current_schema().id());
        let needed = updates.iter().find_map(|update| match update {
            TableUpdate::RemoveSnapshots(ids) => ids
                .iter()
                .find_map(|id| Some((format!("snapshot {id}"), all.share_of(table, *id)?))),
            TableUpdate::RemoveSchemas(ids) => {
                ids.iter().find_map(|id| Some((format!("schema {id}"), all.schemas.get(id)?)))
            }
            _ => None,
        });
        needed.map_or(Ok(()), |(what, share)| {
            Err(Error::invalid(format!(
                "{what} can't be removed, because share '{share}' publishes it or will. Expire only older snapshots, or \
                 wait until a later version is published; `lakeport table maintenance` expires all others"
            )))
        })
    }
}
