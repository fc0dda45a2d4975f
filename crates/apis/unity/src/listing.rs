//! Lists, which are streamed from one view of the control state.
//!
//! DuckDB and deltalake ignore `next_page_token`, so a request without `max_results` and `page_token` gets the whole list. If a
//! read fails halfway the connection is aborted, so that a truncated list never looks complete.

use crate::request::BATCH;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use http::header::CONTENT_TYPE;
use lakeport_catalog::extension::{CatalogRequest, Error, open_page_token, page_token};
use lakeport_metadata::control::ReadError;
use serde_json::Value;

/// The rows of a response, and the token of the next page.
pub(crate) struct Listing<T> {
    rows: BoxStream<'static, Result<T, Error>>,
    next: Option<String>,
}

impl<T: Send + 'static> Listing<T> {
    /// `read` returns up to a number of rows after a name. `scope` identifies the list, so that the token of another is refused.
    pub(crate) fn read(
        req: &CatalogRequest,
        scope: &str,
        name: fn(&T) -> &str,
        read: impl Fn(Option<&str>, usize) -> Result<Vec<T>, ReadError> + Send + 'static,
    ) -> Result<Self, Error> {
        let token = req.query("page_token").filter(|token| !token.is_empty());
        let after = token.map(|token| open_page_token(token, scope)).transpose()?;
        let size = req.query("max_results").filter(|size| !size.is_empty());
        if size.is_none() && after.is_none() {
            let mut next = Some(Ok(read(None, BATCH)?));
            let batches = std::iter::from_fn(move || {
                let batch: Result<Vec<T>, Error> = next.take()?;
                let full = batch.as_ref().ok().filter(|rows| rows.len() == BATCH);
                next = full.map(|rows| read(rows.last().map(name), BATCH).map_err(Error::from));
                Some(batch.map(|rows| stream::iter(rows).map(Ok::<T, Error>)))
            });
            return Ok(Self { rows: stream::iter(batches).try_flatten().boxed(), next: None });
        }
        let size = page_size(size)?;
        let mut rows = read(after.as_deref(), size + 1)?;
        let has_more = rows.len() > size;
        rows.truncate(size);
        let next = rows.last().filter(|_| has_more).map(|row| page_token(name(row), scope));
        Ok(Self { rows: stream::iter(rows).map(Ok).boxed(), next })
    }

    pub(crate) fn respond(
        self,
        field: &str,
        describe: impl Fn(&T) -> Value + Send + 'static,
    ) -> Response {
        self.respond_with(field, |rows| {
            rows.map_ok(move |row| Bytes::from(describe(&row).to_string()))
        })
    }

    /// Responds with the JSON texts into which `describe` turns the rows.
    pub(crate) fn respond_with<S: Stream<Item = Result<Bytes, Error>> + Send + 'static>(
        self,
        field: &str,
        describe: impl FnOnce(BoxStream<'static, Result<T, Error>>) -> S,
    ) -> Response {
        let text = |text: String| stream::iter([Ok::<_, Error>(Bytes::from(text))]);
        let items = describe(self.rows).enumerate().flat_map(|(at, item)| {
            let comma = (at > 0).then(|| Ok(Bytes::from_static(b",")));
            stream::iter(comma.into_iter().chain([item]))
        });
        let body = text(format!("{{\"{field}\":["))
            .chain(items)
            .chain(text(format!("],\"next_page_token\":{}}}", Value::from(self.next))))
            .inspect_err(|error| tracing::error!(%error, "a Unity listing was aborted"));
        ([(CONTENT_TYPE, "application/json")], Body::from_stream(body)).into_response()
    }
}

/// Zero, which Spark sends, asks for the server's limit.
fn page_size(max_results: Option<&str>) -> Result<usize, Error> {
    match max_results.map_or(Ok(0), str::parse::<usize>) {
        Ok(0) => Ok(BATCH),
        Ok(size) => Ok(size.min(BATCH)),
        Err(_) => Err(Error::malformed("max_results must be 0 or a positive integer")),
    }
}
