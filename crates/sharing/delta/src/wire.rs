//! Reads the parameters and bodies of requests, and sets the headers of responses.

use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::{HeaderValue, header};
use http_body_util::LengthLimitError;

/// Exactly what clients compare with.
const NDJSON: &str = "application/x-ndjson; charset=utf-8";

pub(crate) const TABLE_VERSION: &str = "delta-table-version";

/// The head of an answer of lines.
pub(crate) fn ndjson(
    version: u64,
    capabilities: &Capabilities,
    format: Format,
    end_stream_action: bool,
) -> Response<()> {
    let mut response = Response::new(());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(NDJSON));
    headers.insert(TABLE_VERSION, HeaderValue::from(version));
    // Lines must reach the client as they are made.
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
    capabilities.echo(headers, format, end_stream_action);
    response
}

/// A parameter that has a value.
pub(crate) fn parameter(query: Option<&str>, name: &str) -> Option<String> {
    url::form_urlencoded::parse(query.unwrap_or_default().as_bytes())
        .find(|(n, value)| n == name && !value.is_empty())
        .map(|(_, value)| value.into_owned())
}

/// Returns the body, which the gateway has received within its limits of memory and time.
pub(crate) async fn read_body(body: Body, max: usize) -> Result<Bytes, Error> {
    axum::body::to_bytes(body, max).await.map_err(|error| {
        if error.into_inner().is::<LengthLimitError>() {
            Error::too_large(max)
        } else {
            Error::malformed("the request body is incomplete, or took too long to arrive")
        }
    })
}
