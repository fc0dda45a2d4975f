//! The three routes that respond with files.

use super::asynchronous::{self, Outcome};
use super::changes_request::ChangesRequest;
use super::read::Read;
use super::request::{BODY_MAX, QueryRequest};
use crate::api::{FoundTable, SharingApi};
use crate::capabilities::Capabilities;
use crate::error::Error;
use crate::wire::read_body;
use axum::body::Body;
use http::request::Parts;
use lakeport_gateway::Caller;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(crate) enum FilesRoute {
    /// `POST …/query`
    Query,
    /// `POST …/queries/ID`
    Poll,
    /// `GET …/changes`
    Changes,
}

pub(crate) async fn files(
    api: &Arc<SharingApi>,
    caller: &Caller,
    found: &FoundTable,
    route: FilesRoute,
    query_id: &str,
    request: &Parts,
    body: Body,
) -> Result<Outcome, Error> {
    let capabilities = Capabilities::parse(&request.headers)?;
    let mut is_async = false;
    let read = match route {
        FilesRoute::Query => {
            let request = QueryRequest::parse(&read_body(body, BODY_MAX).await?)?;
            is_async = capabilities.async_query && request.page_token.is_none();
            Read::of_query(api, caller, found, capabilities, request)?
        }
        FilesRoute::Poll => {
            let requested = match &read_body(body, BODY_MAX).await?[..] {
                [] => QueryRequest::default(),
                body => QueryRequest::parse(body)?,
            };
            let poll = asynchronous::poll(api, caller, found, query_id, capabilities, requested);
            return Box::pin(poll).await;
        }
        FilesRoute::Changes => {
            let query = request.uri.query();
            let changes = ChangesRequest::parse(query)?;
            let paging = ChangesRequest::parse_paging(query)?;
            let mut read = Read::of_query(api, caller, found, capabilities, paging)?;
            read.changes = Some(changes);
            read
        }
    };
    let found = &*read.table_for_renewal().await?;
    let read = Read { found, ..read };
    if is_async {
        return Box::pin(read.submit()).await;
    }
    Ok(Outcome::Files(read.prepare(None).await?))
}
