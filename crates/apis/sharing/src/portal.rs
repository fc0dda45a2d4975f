//! What the portal shows of a table. These routes are Lakeport's additions to the protocol.

use crate::api::{FoundTable, SharingApi};
use crate::error::{Error, json};
use axum::response::Response;
use http::StatusCode;
use lakeport_share_rewrite::TableView;
use lakeport_table_read::At;

const SAMPLE_ROWS: usize = 20;

async fn latest(api: &SharingApi, found: &FoundTable) -> Result<TableView, Error> {
    let source = api.open(&found.table, At::Latest).await?;
    api.check_opened(found, &source, At::Latest).await?;
    source.view(None).await.map_err(|error| found.explain(error))
}

/// `GET …/details`. Unlike the metadata, it does not count the files.
pub(crate) async fn details(api: &SharingApi, found: &FoundTable) -> Result<Response, Error> {
    let view = latest(api, found).await?;
    let snapshot = view.snapshot();
    let details = serde_json::json!({
        "description": snapshot.metadata.description,
        "schemaString": snapshot.metadata.schema_string,
        "version": snapshot.version,
        "timestamp": snapshot.timestamp,
        "history": found.table.history,
    });
    Ok(json(StatusCode::OK, &details))
}

/// `GET …/sample`: the first rows that the recipient gets, as text.
pub(crate) async fn sample(api: &SharingApi, found: &FoundTable) -> Result<Response, Error> {
    latest(api, found).await?;
    let preview = api
        .tables
        .preview_as(&found.table, SAMPLE_ROWS)
        .await
        .map_err(|error| found.explain(error))?;
    lakeport_gateway::audit::version(preview.version);
    let sample = serde_json::json!({
        "version": preview.version,
        "columns": preview.columns,
        "types": preview.types,
        "rows": preview.rows,
        "complete": preview.is_complete,
    });
    Ok(json(StatusCode::OK, &sample))
}
