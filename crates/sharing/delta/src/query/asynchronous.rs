//! Asynchronous queries. A query's id holds the request and the version that it is pinned to, so any node answers a poll:
//! the node lists the table's files if it has not yet, and reports `pending` meanwhile.

use super::body::Prepared;
use super::pin::Pin;
use super::read::Read;
use super::request::QueryRequest;
use super::tokens::{TOKEN_MAX, digest};
use crate::api::{FoundTable, SharingApi};
use crate::capabilities::{Capabilities, Format};
use crate::error::Error;
use crate::wire::ndjson;
use axum::body::Body;
use axum::response::Response;
use futures::FutureExt;
use lakeport_gateway::Caller;
use lakeport_gateway::audit::{self, Columns, Exposure, Purpose};
use lakeport_table_read::Position;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

const KEY_PURPOSE: &str = "query ids of shares";
/// How long a poll waits for the files before it reports `pending`.
const POLL_WAIT: Duration = Duration::from_secs(2);
/// Times in an id are rounded down to this, so that a repeated submission gets the same id on any node.
const TIME_STEP_MS: u64 = 3_600_000;

/// The content of a query id.
#[derive(Clone, Serialize, Deserialize)]
struct Submitted {
    pin: Pin,
    expires_ms: u64,
    /// Digest of the idempotency key.
    key: u128,
    request: QueryRequest,
    parquet: bool,
    delta: bool,
    reader_features: Vec<String>,
}

/// A response that is complete, or the beginning of one that streams files.
pub(crate) enum Outcome {
    Complete(Response),
    Files(Prepared),
}

fn pending(id: &str, pin: &Pin, read: &Read<'_>) -> Response {
    // The poll that gets the files has their columns.
    audit::columns(Columns::all(Exposure::Withheld));
    audit::purpose(Purpose::Pending);
    let capabilities = &read.capabilities;
    let line = serde_json::json!({"queryStatus": {"queryId": id, "status": "pending"}});
    let format = if capabilities.parquet { Format::Parquet } else { Format::Delta };
    // The Spark connector requires the version header here too.
    let mut response =
        ndjson(read.found.number_of(pin.first_version()), capabilities, format, false);
    Capabilities::echo_async(response.headers_mut());
    response.map(|()| Body::from(format!("{line}\n")))
}

impl Read<'_> {
    /// Pins the query and starts to list its files. A query whose hints don't fit into an id is answered at once, which
    /// the protocol allows.
    pub(super) async fn submit(mut self) -> Result<Outcome, Error> {
        let signer = self.signer(KEY_PURPOSE);
        let key = self.request.idempotency_key.as_deref();
        let key = key.map_or(0, |key| digest(key.as_bytes()));
        let Capabilities { parquet, delta, reader_features, .. } = self.capabilities.clone();
        let submission = (key, &self.request, &self.request.refresh_token);
        let submission = signer.encode(&(submission, parquet, delta, &reader_features));
        let submission = digest(submission.as_bytes());
        let known =
            self.api.submitted.get(&submission).and_then(|id| signer.decode::<Submitted>(&id));
        if let Some(known) = known.filter(|known| known.expires_ms > self.now_ms()) {
            let response = pending(&signer.encode(&known), &known.pin, &self);
            return Ok(Outcome::Complete(response));
        }
        let (subject, mut pin) = self.open(None).await?;
        pin.table.latest_at_ms -= pin.table.latest_at_ms % TIME_STEP_MS;
        // The id holds no refresh token, and a refresh has no limit.
        self.request.limit = self.request.limit.filter(|_| self.request.refresh_token.is_none());
        let now_ms = self.now_ms();
        let submitted = Submitted {
            expires_ms: self.expiry_ms(&pin, now_ms - now_ms % TIME_STEP_MS),
            request: self.request.clone(),
            pin,
            key,
            parquet,
            delta,
            reader_features,
        };
        let id = signer.encode(&submitted);
        if id.len() > TOKEN_MAX {
            return Ok(Outcome::Files(self.prepare(Some(pin)).await?));
        }
        // The scan goes on in the background.
        let _ = self.list(&subject, &pin, Position::default()).now_or_never();
        if key != 0 {
            self.api.submitted.insert(submission, id.clone());
        }
        Ok(Outcome::Complete(pending(&id, &pin, &self)))
    }
}

/// Answers a poll. A query that fails gets an error status, not the status line `failed`, which the Spark connector
/// takes for `pending`.
pub(super) async fn poll(
    api: &Arc<SharingApi>,
    caller: &Caller,
    found: &FoundTable,
    id: &str,
    capabilities: Capabilities,
    requested: QueryRequest,
) -> Result<Outcome, Error> {
    let client = crate::api::recipient_of(caller)?.recipient_id;
    let submitted = api.signer(KEY_PURPOSE, found, client).decode(id);
    let now_ms = api.gateway.clock().wall().0;
    let submitted = submitted.filter(|submitted: &Submitted| submitted.expires_ms > now_ms);
    let submitted = submitted.ok_or_else(|| {
        Error::absent(
            "the query id has expired, or was not issued to this recipient for this table as it is \
             shared now: submit the query again",
        )
    })?;
    let capabilities = Capabilities {
        parquet: submitted.parquet,
        delta: submitted.delta,
        reader_features: submitted.reader_features,
        ..capabilities
    };
    let request = QueryRequest {
        max_files: requested.max_files.or(submitted.request.max_files),
        page_token: requested.page_token,
        ..submitted.request
    };
    let read = Read::of_query(api, caller, found, capabilities, request)?;
    let found = &*read.table_for_renewal().await?;
    let read = Read { found, ..read };
    if read.request.page_token.is_none() {
        let (subject, pin) = read.open(Some(&submitted.pin)).await?;
        let listing = read.list(&subject, &pin, Position::default());
        match tokio::time::timeout(POLL_WAIT, listing).await {
            Ok(listed) => drop(listed.map_err(|error| found.explain(error))?),
            Err(_) => return Ok(Outcome::Complete(pending(id, &pin, &read))),
        }
    }
    Ok(Outcome::Files(read.prepare(Some(submitted.pin)).await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_of_format_1_stay_valid() {
        let content = include_str!("../../tests/data/v1/query-id.json").trim();
        let submitted: Submitted = serde_json::from_str(content).unwrap();
        assert_eq!(submitted.request.predicate_hints, ["a = 1"]);
        assert_eq!(serde_json::to_string(&submitted).unwrap(), content);
    }
}
