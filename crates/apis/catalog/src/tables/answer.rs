//! What clients are told of a table.

use super::judged::file_of;
use crate::access::Access;
use crate::api::{Warehouse, id_of};
use crate::error::{Error, Kind, UNKNOWN};
use crate::files::Loaded;
use crate::request::CatalogRequest;
use crate::rights::On;
use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use lakeport_iam::Action as A;
use lakeport_iceberg_format::TableMetadata;
use lakeport_proto::control::EntryRow;
use serde_json::Value;

/// Says why a client that asked for credentials gets none with a table.
const NO_CREDENTIALS: &str = "lakeport-no-credentials";

/// A table as a client gets it.
pub(crate) struct TableResponse<'a> {
    /// The metadata file; none of a table that is not made yet.
    pub(crate) file: Option<&'a str>,
    /// Its metadata, or what the client wants of them.
    pub(crate) json: &'a [u8],
    /// How the client reaches the table's files.
    pub(crate) access: Access,
    /// Names this answer.
    pub(crate) tag: Option<String>,
}

impl<'a> TableResponse<'a> {
    /// A table after a commit. The client has access already.
    pub(crate) fn committed(file: &'a str, loaded: &'a Loaded<TableMetadata>) -> Self {
        Self {
            file: Some(file),
            json: &loaded.json,
            access: Access::default(),
            tag: Some(tag(file, "all", "")),
        }
    }
}

/// Names what a client gets: another file, another choice of snapshots or other credentials make it
/// another answer. `mark`: see [`crate::access::mark`].
pub(crate) fn tag(file: &str, snapshots: &str, mark: &str) -> String {
    let mut hasher = blake3::Hasher::new();
    for part in [file, snapshots, mark] {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part.as_bytes());
    }
    format!("\"{}\"", hex::encode(&hasher.finalize().as_bytes()[..16]))
}

/// The answer to a load, a creation or a commit.
pub(crate) fn table(rendered: &TableResponse<'_>) -> Response {
    let mut response = object(rendered.file, rendered.json, &rendered.access.fields());
    let tag = rendered.tag.as_deref().map(HeaderValue::from_str);
    if let Some(Ok(tag)) = tag {
        response.headers_mut().insert(header::ETAG, tag);
    }
    let refusal = rendered.access.refusal.as_deref().map(HeaderValue::from_str);
    if let Some(Ok(refusal)) = refusal {
        response.headers_mut().insert(NO_CREDENTIALS, refusal);
    }
    response
}

/// An object of a metadata file, its content and further fields. The content is copied as it is: it may
/// have megabytes.
pub(crate) fn object(file: Option<&str>, json: &[u8], fields: &[(&str, Value)]) -> Response {
    let file = file.map_or(Value::Null, Value::from);
    let mut body = format!("{{\"metadata-location\":{file},\"metadata\":").into_bytes();
    body.extend_from_slice(json);
    for (name, value) in fields {
        body.extend_from_slice(format!(",\"{name}\":{value}").as_bytes());
    }
    body.push(b'}');
    let mut response = Response::new(Body::from(body));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// An answer in JSON.
pub fn json(value: &Value) -> Response {
    let mut response = Response::new(Body::from(value.to_string()));
    let json = HeaderValue::from_static("application/json");
    response.headers_mut().insert(header::CONTENT_TYPE, json);
    response
}

/// An answer without a body.
pub fn empty(status: StatusCode) -> Response {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
}

/// The answer to a request that was carried out before: the table as it was then, or as it is now if
/// that file is gone. The client must never hear "no": it would delete the files of its commit. Nor must it see what
/// others have done since, if it may not load the table any more.
pub(crate) async fn again(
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
    fn tags_differ_where_answers_do() {
        let all = tag("s3://w/t/metadata/1.json", "all", "");
        assert_eq!(all, tag("s3://w/t/metadata/1.json", "all", ""));
        assert_ne!(all, tag("s3://w/t/metadata/1.json", "all", "1 alice"));
        assert_ne!(all, tag("s3://w/t/metadata/1.json", "refs", ""));
        assert_ne!(all, tag("s3://w/t/metadata/2.json", "all", ""));
        assert!(all.starts_with('"') && all.ends_with('"') && all.len() == 34);
    }

    #[tokio::test]
    async fn metadata_stand_as_they_are_in_the_answer() {
        let fields = [("config", serde_json::json!({"a": "b"}))];
        let response = object(None, br#"{"x": 1.10}"#, &fields);
        let body = axum::body::to_bytes(response.into_body(), 1_000).await;
        let expected = r#"{"metadata-location":null,"metadata":{"x": 1.10},"config":{"a":"b"}}"#;
        assert_eq!(body.unwrap(), expected);
    }
}
