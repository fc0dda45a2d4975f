//! Table responses, and helpers for building other responses.

use super::validated::file_of;
use crate::access::Access;
use crate::api::{Warehouse, id_of};
use crate::error::{Error, Kind, UNKNOWN};
use crate::files::Loaded;
use crate::memory::in_pieces;
use crate::request::CatalogRequest;
use crate::rights::On;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};
use lakeport_iam::Action as A;
use lakeport_iceberg_format::TableMetadata;
use lakeport_proto::control::EntryRow;
use serde_json::Value;

/// The header that explains why a client that asked for credentials got none.
const NO_CREDENTIALS: &str = "lakeport-no-credentials";

pub struct TableResponse<'a> {
    /// The URL of the metadata file, which a staged table does not have.
    pub file: Option<&'a str>,
    /// The metadata, possibly reduced to the snapshots that the client asked for.
    pub json: &'a Bytes,
    pub access: Access,
    pub tag: Option<String>,
}

impl<'a> TableResponse<'a> {
    /// Builds the response to a commit. It has no credentials, since the client already has access.
    pub(crate) fn committed(file: &'a str, loaded: &'a Loaded<TableMetadata>) -> Self {
        Self {
            file: Some(file),
            json: &loaded.json,
            access: Access::default(),
            tag: Some(tag(file, "all", "")),
        }
    }
}

/// Computes the ETag of a table response from the metadata file, the `snapshots` parameter and the
/// credentials (see [`crate::access::etag_suffix`]).
pub fn tag(file: &str, snapshots: &str, suffix: &str) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in [file, snapshots, suffix] {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    format!("\"{}\"", hex::encode(&hasher.finalize().as_bytes()[..16]))
}

/// Builds the response to a load, a creation or a commit.
pub fn table(table: &TableResponse<'_>) -> Response {
    let mut response = object(table.file, table.json, &table.access.fields());
    let tag = table.tag.as_deref().map(HeaderValue::from_str);
    if let Some(Ok(tag)) = tag {
        response.headers_mut().insert(header::ETAG, tag);
    }
    let refusal = table.access.refusal.as_deref().map(str::as_bytes).map(HeaderValue::from_bytes);
    if let Some(Ok(refusal)) = refusal {
        response.headers_mut().insert(NO_CREDENTIALS, refusal);
    }
    response
}

/// Builds a JSON object of a metadata file's URL, its content and further fields. The content can
/// have megabytes, so it is neither parsed nor copied.
pub(crate) fn object(file: Option<&str>, json: &Bytes, fields: &[(&str, Value)]) -> Response {
    let file = file.map_or(Value::Null, Value::from);
    let head = format!("{{\"metadata-location\":{file},\"metadata\":");
    let mut tail = Vec::new();
    for (name, value) in fields {
        tail.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    tail.push(b'}');
    let mut response = Response::new(in_pieces([head.into(), json.clone(), tail.into()]));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

pub fn json(value: &Value) -> Response {
    let mut response = Response::new(Body::from(value.to_string()));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// Replays the response to a request that was already committed. It returns the table as of that
/// commit, or the current table if that file is gone and the caller may still load it. The replay
/// must never be a refusal, because the client would then delete the files of its commit.
pub(crate) async fn replay(
    req: &CatalogRequest,
    warehouse: &Warehouse,
    rows: Vec<EntryRow>,
) -> Result<Response, Error> {
    let unknown = || Error::new(Kind::Unknown, UNKNOWN);
    let then = rows.into_iter().next().ok_or_else(unknown)?;
    let api = &req.api;
    if let Ok(loaded) = api.table(warehouse, &then).await {
        return Ok(table(&TableResponse::committed(file_of(&then), &loaded)));
    }
    let view = api.view().await?;
    let now = view.entry_by_uuid(warehouse.id, id_of("entry", &then.uuid)?)?;
    let now = now.ok_or_else(unknown)?;
    let on = On::Entry(warehouse.name(), &now);
    req.may(A::GetTable, on).await.map_err(|_| unknown())?;
    let loaded = api.table(warehouse, &now).await.map_err(|_| unknown())?;
    Ok(table(&TableResponse::committed(file_of(&now), &loaded)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn etags_differ_when_responses_do() {
        let all = tag("s3://w/t/metadata/1.json", "all", "");
        assert_eq!(all, tag("s3://w/t/metadata/1.json", "all", ""));
        assert_ne!(all, tag("s3://w/t/metadata/1.json", "all", "1 alice"));
        assert_ne!(all, tag("s3://w/t/metadata/1.json", "refs", ""));
        assert_ne!(all, tag("s3://w/t/metadata/2.json", "all", ""));
        assert!(all.starts_with('"') && all.ends_with('"') && all.len() == 34);
    }

    #[tokio::test]
    async fn metadata_is_copied_verbatim() {
        let fields = [("config", serde_json::json!({"a": "b"}))];
        let response = object(None, &r#"{"x": 1.10}"#.into(), &fields);
        let body = axum::body::to_bytes(response.into_body(), 1_000).await;
        let expected = r#"{"metadata-location":null,"metadata":{"x": 1.10},"config":{"a":"b"}}"#;
        assert_eq!(body.unwrap(), expected);
    }
}
