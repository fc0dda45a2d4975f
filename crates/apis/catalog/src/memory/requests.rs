//! Charges for request bodies, as text and as parsed trees.

use super::{MIB, Memory, PARSED_REQUEST_BYTES, SMALL_BYTES, WAIT_MAX, busy, measure};
use crate::error::{Error, Kind};
use axum::body::Body;
use bytes::Bytes;
use http_body::Body as _;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use std::time::Duration;
use tokio::time::timeout;

/// How long a request waits for memory for its body.
const BODY_WAIT_MAX: Duration = Duration::from_secs(10);

/// The memory for the bodies of one kind of request.
#[derive(Clone)]
pub(crate) struct Bodies(FairQueue);

impl Bodies {
    /// Takes about `budget` bytes. The reserve lets the longest body pass a client that has stalled.
    pub(crate) fn new(name: &'static str, budget: usize, body_max: usize) -> Self {
        Self(FairQueue::with_reserve(name, budget.max(body_max), body_max))
    }

    pub(crate) async fn charge(&self, party: &Party, bytes: usize) -> Result<Permit, Error> {
        let permit = timeout(BODY_WAIT_MAX, self.0.acquire(party, bytes)).await;
        permit.map_err(|_| Error::new(Kind::NotNow, "too many large requests, try again"))
    }
}

/// Returns the length that a body may reach, or fails if it is sure to exceed `body_max`.
pub(crate) fn announced_length(body: &Body, body_max: usize) -> Result<usize, Error> {
    let hint = body.size_hint();
    if hint.lower() > body_max as u64 {
        return Err(Error::too_large(body_max));
    }
    let announced = hint.upper().and_then(|n| usize::try_from(n).ok());
    Ok(announced.map_or(body_max, |n| n.min(body_max)))
}

impl Memory {
    /// Waits for the memory that a request's body takes when it is parsed. A body that can never fit is refused at once.
    pub(crate) async fn charge_parsed(&self, body: &Bytes) -> Result<Option<Permit>, Error> {
        let parsed = measure(body).await?;
        let max = self.budget.max(PARSED_REQUEST_BYTES);
        if parsed > max {
            let message = format!(
                "the request would take {} MiB of memory when it is parsed, and this node's limit is {} MiB: leave out \
                 long lists of values, split the change into several requests, or raise --catalog-cache above that size",
                parsed.div_ceil(MIB),
                max / MIB
            );
            return Err(Error::new(Kind::TooLarge, message));
        }
        // New metadata gets a copy of the request's parts, to assign their ids.
        let bytes = 2 * parsed;
        if bytes < SMALL_BYTES {
            return Ok(None);
        }
        let permit =
            timeout(WAIT_MAX, self.parsed_requests.acquire(&Party::current(), bytes)).await;
        permit.map(Some).map_err(|_| busy())
    }
}
