//! Erases the rewritten copies of a shared table.

use super::{find, find_table};
use crate::error::AdminError;
use crate::router::Admin;
use crate::share_access::authorize_on_share;
use axum::Json;
use axum::extract::{Path, State};
use lakeport_admin_api::ErasedCopies;
use lakeport_gateway::Caller;
use lakeport_metadata::Freshness;

pub(super) async fn erase(
    State(admin): State<Admin>,
    caller: Caller,
    Path((share, schema, table)): Path<(String, String, String)>,
) -> Result<Json<ErasedCopies>, AdminError> {
    authorize_on_share(&caller, &share).await?;
    let view = admin.control(Freshness::Linearizable).await?;
    let name = format!("{schema}.{table}");
    let found = find_table(&view, &find(&view, &share)?, &schema, &table)?;
    let erased = admin.rewriter.erase_copies(&found.source).await;
    let erased = erased.map_err(|error| {
        AdminError::unavailable(format!("copies of '{name}' may remain: {error}"))
    })?;
    Ok(Json(ErasedCopies { table: name, erased_files: erased.files, erased_bytes: erased.bytes }))
}
