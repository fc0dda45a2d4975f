//! Serves a recipient's [`SnapshotChain`], which lets streams go on across commits.

use crate::chain::raw_metadata::RawMetadata;
use crate::chain::{IcebergHistory, SnapshotChain};
use crate::endpoint::Endpoint;
use crate::errors::{explain, no_such_file, unnamed};
use crate::forms::FileForms;
use crate::published;
use crate::request::ShareRequest;
use bytes::Bytes;
use lakeport_catalog::extension::{Error, Kind, Warehouse};
use lakeport_catalog::protocol::if_readable;
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::Grant;
use lakeport_metadata::control::{ControlView, TableSource};
use lakeport_sharing_history::{has_own_snapshots, has_snapshot_chain};
use lakeport_table_read::At;
use std::sync::Arc;
use uuid::Uuid;

/// Opens the chain of a table without restrictions, for a share and a recipient.
pub(crate) async fn open(
    api: &Endpoint,
    view: &ControlView,
    forms: &FileForms,
    recipient: Uuid,
    mut at: At,
) -> Result<Option<SnapshotChain>, Error> {
    let table = &forms.table;
    if !has_snapshot_chain(view, table) {
        return Ok(None);
    }
    let mut iceberg = None;
    if let TableSource::Uniform(_) = &table.source {
        let (warehouse, row) = view.entry_for_recipients(table)?.ok_or_else(no_such_file)?;
        let warehouse = Warehouse::of(warehouse)?;
        let loaded = published::table(api, view, table, &warehouse, &row).await?;
        let own = if !has_own_snapshots(view, table) {
            None
        } else if table.is_held_back() {
            // It may have been dropped, so that its metadata file is only retained.
            if_readable(api.catalog.table(&warehouse, &row).await)?
        } else {
            Some(api.catalog.table(&warehouse, &row).await.map_err(unnamed)?)
        };
        let live = own.iter().flat_map(|own| own.metadata.snapshots()).map(|one| one.id).collect();
        drop(own);
        if at == At::Latest && !table.is_held_back() {
            // The metadata lacks the snapshots of later commits.
            at = At::Version(row.delta_version);
        }
        iceberg = Some(IcebergHistory { metadata: Arc::new(loaded.metadata.clone()), live });
    }
    SnapshotChain::of_stored_files(forms, view, recipient, iceberg, at).await.map_err(explain)
}

/// Opens the chain for the holder of a table's credentials.
pub(crate) async fn of_grant(
    api: &Endpoint,
    view: &ControlView,
    grant: &Grant,
    forms: &FileForms,
    at: At,
) -> Result<Option<SnapshotChain>, Error> {
    let token = view.token(grant.token_id)?.ok_or_else(no_such_file)?;
    Box::pin(open(api, view, forms, token.recipient, at)).await
}

/// Records a load in the chain, and adds the chain to the metadata. If nothing can be recorded, the
/// table is still served. `start` becomes the [`SnapshotChain::start`] after the load.
pub(crate) async fn extend(
    req: &ShareRequest,
    chain: Option<SnapshotChain>,
    json: Bytes,
    start: &mut Option<u64>,
) -> Result<Bytes, Error> {
    let Some(mut chain) = chain else {
        return Ok(json);
    };
    let is_recorded =
        if req.client_has(Quirk::OnlyChecks) { Ok(true) } else { chain.extend(&json).await };
    match is_recorded {
        Ok(true) => {}
        // This kind of error makes the caller load the table again.
        Ok(false) => return Err(Error::new(Kind::Gone, "the table changed while it was loaded")),
        Err(error) => tracing::warn!(%error, "failed to record a snapshot of a shared table"),
    }
    *start = chain.start();
    chain.add_to_file(&json).map_err(explain)
}

/// Leaves only the current snapshot in a table's metadata, as `snapshots=refs` asks.
pub(crate) fn only_current(json: &[u8]) -> Result<Bytes, Error> {
    let failed = |error: serde_json::Error| Error::new(Kind::Internal, error.to_string());
    let mut metadata = RawMetadata::parse(json).map_err(failed)?;
    let current = metadata.integer("current-snapshot-id");
    metadata.snapshots.retain(|snapshot| Some(snapshot.keys.snapshot_id) == current);
    metadata.to_json().map_err(failed)
}
