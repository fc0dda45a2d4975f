//! What the portal shows of a table. These routes are Lakeport's additions to the protocol.

use crate::api::{FoundTable, SharingApi};
use crate::error::{Error, json};
use crate::wire::parameter;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use lakeport_gateway::audit;
use lakeport_sharing_pipeline::{Export, ExportFormat, TableNotes, TableView};
use lakeport_table_read::At;

const SAMPLE_ROWS: usize = 20;

async fn latest(api: &SharingApi, found: &FoundTable) -> Result<TableView, Error> {
    let source = api.open(&found.table, At::Latest).await?;
    found.check_start(source.version())?;
    source.view(None).await.map_err(|error| found.explain(error))
}

/// `GET …/details`. Unlike the metadata, it does not count the files.
pub(crate) async fn details(api: &SharingApi, found: &FoundTable) -> Result<Response, Error> {
    let view = latest(api, found).await?;
    let snapshot = view.snapshot();
    let notes = if found.table.restrictions().withholds_columns_or_rows() {
        let notes = api.pipeline.previews.notes(&found.table, snapshot.version).await;
        notes.map_err(|error| found.explain(error))?
    } else {
        TableNotes { description: snapshot.metadata.description.clone(), masks: Vec::new() }
    };
    let details = serde_json::json!({
        "description": notes.description,
        "masks": notes.masks,
        "schemaString": snapshot.metadata.schema_string,
        "version": found.number_of(snapshot.version),
        "timestamp": snapshot.timestamp,
        "history": found.table.history,
    });
    Ok(json(StatusCode::OK, &details))
}

/// `GET …/sample`: the first rows that the recipient gets, as text.
pub(crate) async fn sample(api: &SharingApi, found: &FoundTable) -> Result<Response, Error> {
    latest(api, found).await?.audit_columns();
    let preview = api
        .pipeline
        .previews
        .preview_as(&found.table, SAMPLE_ROWS)
        .await
        .map_err(|error| found.explain(error))?;
    audit::version(preview.version);
    audit::purpose(audit::Purpose::Preview);
    let sample = serde_json::json!({
        "version": found.number_of(preview.version),
        "columns": preview.columns,
        "types": preview.types,
        "rows": preview.rows,
        "complete": preview.is_complete,
    });
    Ok(json(StatusCode::OK, &sample))
}

/// `GET …/download?format=csv|parquet`: all rows that the recipient gets, as one file.
pub(crate) async fn download(
    api: &SharingApi,
    found: &FoundTable,
    query: Option<&str>,
) -> Result<Response, Error> {
    let name = parameter(query, "format").unwrap_or_default();
    let (format, media_type) = match name.as_str() {
        "csv" => (ExportFormat::Csv, "text/csv; charset=utf-8"),
        "parquet" => (ExportFormat::Parquet, "application/vnd.apache.parquet"),
        _ => return Err(Error::parameter("'format' must be csv or parquet")),
    };
    latest(api, found).await?.audit_columns();
    match api
        .pipeline
        .previews
        .export(&found.table, format)
        .await
        .map_err(|error| found.explain(error))?
    {
        Export::File { version, n_rows, content } => {
            audit::version(version);
            audit::detail(&format_args!("download={name} rows={n_rows}"));
            audit::listing().add([(content.len() as u64, Some(n_rows as u64))]);
            let headers = [
                (header::CONTENT_TYPE, media_type),
                (header::CONTENT_DISPOSITION, "attachment"),
                (header::CACHE_CONTROL, "no-store"),
                (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
            ];
            Ok((headers, content).into_response())
        }
        Export::TooLarge(limit) => Err(Error::unsupported(format!(
            "the table is too large for a download, whose limit is {limit}: read it with a client such as Power BI, \
             pandas or Spark"
        ))),
        Export::Busy => Err(Error::new(
            StatusCode::TOO_MANY_REQUESTS,
            "RESOURCE_EXHAUSTED",
            "the server is busy with other downloads, try again",
        )),
    }
}
