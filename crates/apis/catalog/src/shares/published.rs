//! Iceberg tables of shares that don't publish every commit: what recipients get, and what the
//! table must keep for them.

use super::restricted::explain;
use crate::api::{CatalogApi, Warehouse, id_of};
use crate::error::{Error, Kind};
use crate::files::Loaded;
use crate::tables::validated::file_of;
use lakeport_iceberg_format::{TableMetadata, TableUpdate};
use lakeport_metadata::control::{
    ControlView, IcebergSource, Publishing, SharedTable, TableSource,
};
use lakeport_proto::control::{DeltaVersionRow, EntryRow};
use lakeport_share_rewrite::{SnapshotChain, iceberg_sources};
use lakeport_table_read::{At, CatalogTable, Error as TableError, Head, IcebergState};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

/// Resolves a version of a table whose share holds commits back, where [`At::Latest`] is the
/// published one. Returns `None` for any other table.
pub(super) async fn state(
    api: &CatalogApi,
    view: &ControlView,
    table: &SharedTable,
    at: At,
) -> Result<Option<IcebergState>, Error> {
    let (TableSource::Uniform(source), true) = (&table.source, table.is_held_back()) else {
        return Ok(None);
    };
    let head = api.rewriter.head(view, table).await.map_err(explain)?;
    let found = CatalogTable::find_published(view, source).map_err(explain)?.ok_or_else(missing)?;
    found.with_head(head.as_ref()).state(at).map(Some).map_err(|_| missing())
}

/// Loads the latest metadata of a shared table, with the expired snapshots of its promised versions.
pub(super) async fn table(
    api: &CatalogApi,
    view: &ControlView,
    shared: &SharedTable,
    warehouse: &Warehouse,
    row: &EntryRow,
) -> Result<Arc<Loaded<TableMetadata>>, Error> {
    let mut promised = view.promised(shared)?;
    if shared.has_all_versions() {
        let earliest = row.delta_version.saturating_sub(SnapshotChain::VERSIONS_MAX);
        promised.from_version = promised.from_version.map(|first| first.max(earliest));
    }
    let (TableSource::Uniform(source), false) = (&shared.source, promised.is_empty()) else {
        return api.table(warehouse, row).await;
    };
    let pinned = shared.published.as_ref().map(Head::pinned).map(Arc::new);
    let found = CatalogTable::find_published(view, source).map_err(explain)?.ok_or_else(missing)?;
    let found = found.with_head(pinned.as_ref()).with_promised(&promised);
    let versions = (found.first_promised().map_err(explain)?, &promised.versions);
    let name = format!("{versions:?} {}", file_of(row));
    if let Some(loaded) = api.files.kept_table(&name, row.revision) {
        return Ok(loaded);
    }
    let metadata =
        match api.reader.promised_metadata(found.promised_state().map_err(explain)?).await {
            // The catalog says what is wrong with the latest file.
            Err(TableError::InvalidMetadata { .. }) => return api.table(warehouse, row).await,
            read => read.map_err(explain)?,
        };
    let loaded = Arc::new(Loaded::of_table(metadata));
    api.files.keep_table(&name, row.revision, Arc::clone(&loaded));
    Ok(loaded)
}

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
            && iceberg_sources(&table).iter().any(is_it);
    })?;
    Ok(is_served)
}

/// A commit came between two lookups, or the table was registered again without that version.
fn missing() -> Error {
    Error::new(
        Kind::NotNow,
        "the published version of the table is not available: try again, or ask its provider",
    )
}

/// Returns a value that distinguishes this state from the table's other states.
pub(super) fn identity(state: &IcebergState) -> String {
    format!("{:?} {}", state.snapshot_id, state.schema_id)
}

/// Returns the table's metadata as of `state`.
pub(super) fn metadata(
    latest: &Loaded<TableMetadata>,
    state: &IcebergState,
) -> Result<Arc<Loaded<TableMetadata>>, Error> {
    let metadata = latest.metadata.as_of(state.snapshot_id, state.schema_id).ok_or_else(missing)?;
    Ok(Arc::new(Loaded { json: latest.json.clone(), metadata }))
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
            let Some(found) = CatalogTable::find(view, &source).map_err(explain)? else {
                continue;
            };
            for version in needed(view, &table, &found, reading).map_err(explain)? {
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
