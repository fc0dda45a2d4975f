//! The metadata of Iceberg tables at the versions that their shares have published or promised.

use crate::chain::SnapshotChain;
use crate::endpoint::Endpoint;
use crate::errors::explain;
use lakeport_catalog::extension::{Error, Kind, Loaded, Warehouse, file_of};
use lakeport_iceberg_format::TableMetadata;
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_proto::control::{DeltaVersionRow, EntryRow};
use lakeport_table_read::{At, Error as TableError, Head, IcebergState};
use lakeport_table_store::CatalogTable;
use std::sync::Arc;

/// Resolves a version of a table whose share holds commits back, where [`At::Latest`] is the
/// published one. Returns `None` for any other table.
pub(crate) async fn state(
    api: &Endpoint,
    view: &ControlView,
    table: &SharedTable,
    at: At,
) -> Result<Option<IcebergState>, Error> {
    let (TableSource::Uniform(source), true) = (&table.source, table.is_held_back()) else {
        return Ok(None);
    };
    let head = api.pipeline.history.versions.head(view, table).await.map_err(explain)?;
    let found = CatalogTable::find_published(view, source).map_err(explain)?.ok_or_else(missing)?;
    found.with_head(head.as_ref()).state(at).map(Some).map_err(|_| missing())
}

/// The last version of a table that had some snapshot.
pub(crate) struct LastVersion {
    pub(crate) number: u64,
    pub(crate) schema_id: i32,
}

/// Finds the last version that recipients may read among those with this snapshot.
pub(crate) async fn last_version_with(
    api: &Endpoint,
    view: &ControlView,
    table: &SharedTable,
    snapshot_id: i64,
) -> Result<Option<LastVersion>, Error> {
    let TableSource::Uniform(source) = &table.source else {
        return Ok(None);
    };
    let head = api.pipeline.history.versions.head(view, table).await.map_err(explain)?;
    let if_it = |number: u64, row: &DeltaVersionRow| {
        let schema_id = row.schema_id;
        (row.snapshot_id == Some(snapshot_id)).then_some(LastVersion { number, schema_id })
    };
    if let Some(head) = head.as_ref().filter(|head| head.is_reference) {
        return Ok(head.states.iter().rev().find_map(|(number, row)| if_it(*number, row)));
    }
    let found = CatalogTable::find_published(view, source).map_err(explain)?.ok_or_else(missing)?;
    let found = found.with_head(head.as_ref());
    let latest = head.map_or(found.latest(), |head| head.version);
    let numbers = (latest.saturating_sub(SnapshotChain::VERSIONS_MAX)..=latest).rev();
    let mut rows = numbers.map_while(|number| Some((number, found.row(number).ok()?)));
    Ok(rows.find_map(|(number, row)| if_it(number, &row)))
}

/// Loads the latest metadata of a shared table, with the expired snapshots of its promised versions.
pub(crate) async fn table(
    api: &Endpoint,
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
        return api.catalog.table(warehouse, row).await;
    };
    let pinned = shared.published.as_ref().map(Head::pinned).map(Arc::new);
    let found = CatalogTable::find_published(view, source).map_err(explain)?.ok_or_else(missing)?;
    let found = found.with_head(pinned.as_ref()).with_promised(&promised);
    let versions = (found.first_promised().map_err(explain)?, &promised.versions);
    let name = format!("{versions:?} {}", file_of(row));
    let derive = async {
        match api.reader.promised_metadata(found.promised_state().map_err(explain)?).await {
            // The catalog says what is wrong with the latest file.
            Err(TableError::InvalidMetadata { .. }) => {
                Ok(api.catalog.table(warehouse, row).await?.metadata.clone())
            }
            read => read.map_err(explain),
        }
    };
    api.catalog.derived_table(warehouse, row, &name, Box::pin(derive)).await
}

/// A commit came between two lookups, or the table was registered again without that version.
fn missing() -> Error {
    Error::new(
        Kind::NotNow,
        "the published version of the table is not available: try again, or ask its provider",
    )
}

/// Returns a value that distinguishes this state from the table's other states.
pub(crate) fn identity(state: &IcebergState) -> String {
    format!("{:?} {}", state.snapshot_id, state.schema_id)
}

/// Returns the table's metadata as of `state`.
pub(crate) fn metadata(
    latest: &Loaded<TableMetadata>,
    state: &IcebergState,
) -> Result<Arc<Loaded<TableMetadata>>, Error> {
    let metadata = latest.metadata.as_of(state.snapshot_id, state.schema_id).ok_or_else(missing)?;
    Ok(Arc::new(latest.with_metadata(metadata)))
}
