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
use lakeport_diagnostics::clients::Quirk;
use lakeport_gateway::Caller;
use lakeport_table_read::At;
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

/// Whether a request for changes asks for all of them, so that its 0 can stand for the first version after a break.
///
/// Spark's streams count up from the number that they sent. So does the Python client in the delta format, with a file for each.
fn asks_for_all(capabilities: &Capabilities, start: At, end: At) -> bool {
    start == At::Version(0)
        && !matches!(end, At::Version(_))
        && !capabilities.delta
        && !capabilities.client.has(Quirk::ChecksTableId)
}

/// Replaces the recipient's version numbers by the table's.
fn translate(read: &mut Read<'_>) -> Result<(), Error> {
    let found = read.found;
    let request = &mut read.request;
    request.version = request.version.map(|number| found.version_of(number)).transpose()?;
    let Some(changes) = &mut read.changes else {
        return Ok(());
    };
    if !asks_for_all(&read.capabilities, changes.start, changes.end) {
        changes.start = found.at(changes.start)?;
    }
    changes.end = found.at(changes.end)?;
    // The id of an asynchronous query has the request, from which each poll derives the changes again.
    for (number, bound) in
        [(&mut request.starting_version, changes.start), (&mut request.ending_version, changes.end)]
    {
        if let (Some(number), At::Version(version)) = (number, bound) {
            *number = version;
        }
    }
    Ok(())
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
    let mut read = match route {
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
    translate(&mut read)?;
    let found = &*read.table_for_renewal().await?;
    let read = Read { found, ..read };
    if let Some(response) = read.respond_if_idle().await? {
        return Ok(Outcome::Complete(response));
    }
    if is_async {
        return Box::pin(read.submit()).await;
    }
    Ok(Outcome::Files(read.prepare(None).await?))
}
