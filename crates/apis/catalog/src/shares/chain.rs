//! Serves a recipient's [`SnapshotChain`], which lets streams go on across commits.

use super::generated::no_such_file;
use super::published;
use super::restricted::explain;
use crate::api::{CatalogApi, Warehouse};
use crate::error::{Error, Kind};
use bytes::Bytes;
use lakeport_gateway::Grant;
use lakeport_metadata::control::{ControlView, SharedTable, TableSource};
use lakeport_share_rewrite::SnapshotChain;
use lakeport_table_read::At;
use serde_json::Value;
use uuid::Uuid;

/// Opens the chain of a table without restrictions, for a share and a recipient.
pub(super) async fn open(
    api: &CatalogApi,
    view: &ControlView,
    reader: (Uuid, Uuid),
    (table, at): (&SharedTable, At),
) -> Result<Option<SnapshotChain>, Error> {
    if !SnapshotChain::is_generated(view, table) {
        return Ok(None);
    }
    let mut iceberg = None;
    if let TableSource::Uniform(_) = &table.source {
        let (warehouse, row) = view.entry_for_recipients(table)?.ok_or_else(no_such_file)?;
        let loaded = published::table(api, view, table, (&Warehouse::of(warehouse)?, &row)).await?;
        iceberg = Some(loaded.metadata.clone());
    }
    api.rewriter.snapshot_chain(view, reader, (table, iceberg), at).await.map_err(explain)
}

/// The same for the holder of a table's credentials.
pub(super) async fn of_grant(
    api: &CatalogApi,
    view: &ControlView,
    (grant, table): (&Grant, &SharedTable),
    at: At,
) -> Result<Option<SnapshotChain>, Error> {
    let token = view.token(grant.token_id)?.ok_or_else(no_such_file)?;
    Box::pin(open(api, view, (grant.share_id, token.recipient), (table, at))).await
}

/// Records a load in the chain, and adds the chain to the metadata. If nothing can be recorded, the
/// table is still served with its single snapshot.
pub(super) async fn extend(chain: Option<SnapshotChain>, json: Bytes) -> Result<Bytes, Error> {
    let Some(mut chain) = chain else {
        return Ok(json);
    };
    let mut metadata: Value = serde_json::from_slice(&json)
        .map_err(|error| Error::new(Kind::Internal, error.to_string()))?;
    match chain.extend(&metadata).await {
        Ok(true) => {}
        // This kind of error makes the caller load the table again.
        Ok(false) => return Err(Error::new(Kind::Gone, "the table changed while it was loaded")),
        Err(error) => tracing::warn!(%error, "failed to record a snapshot of a shared table"),
    }
    chain.add_to(&mut metadata);
    Ok(metadata.to_string().into())
}
