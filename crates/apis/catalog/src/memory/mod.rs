//! The memory that the catalog takes outside its cache, charged by [`parsed_size`].
//!
//! A request takes memory in this order, each kind from its own fair queue: its body, the parsed body ([`requests`]),
//! the metadata that it reads or builds ([`account`]), and its response ([`responses`]). Concurrent requests share what
//! they have in common ([`flights`]).

mod account;
mod flights;
mod requests;
mod responses;

pub(crate) use account::{Charges, release, with_account};
pub(crate) use flights::Flights;
pub(crate) use requests::{Bodies, announced_length};
pub(crate) use responses::in_pieces;

use crate::error::{Error, Kind};
use bytes::Bytes;
use lakeport_fair_queue::FairQueue;
use lakeport_iceberg_format::{METADATA_BYTES_MAX, REQUEST_BYTES_MAX, parsed_size};
use std::any::TypeId;
use std::time::Duration;

const MIB: usize = 1024 * 1024;

/// Less memory than this is not charged, and is worked on inline. That takes about a millisecond, and moving it to
/// another thread would cost as much.
const SMALL_BYTES: usize = 512 * 1024;

/// Ordinary metadata of this length is small when it is parsed.
const SMALL_TEXT_BYTES: usize = SMALL_BYTES / 4;

/// How long a request waits for memory. That is enough to parse a dozen of the largest files, one after the other.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The parsed size that a request may have on every node. It fits the removal of all snapshots of a full table.
const PARSED_REQUEST_BYTES: usize = 4 * REQUEST_BYTES_MAX;

/// The parsed size that metadata may reach on every node. It fits the longest file of snapshots or schemas.
const PARSED_METADATA_BYTES: usize = 7 * METADATA_BYTES_MAX;

/// Metadata that is over the limit may still grow this much in a commit, so that ordinary commits and remedies succeed.
const GROWTH_ALLOWED: usize = 64 * 1024;

pub(crate) struct Memory {
    budget: usize,
    parsed_requests: FairQueue,
    metadata: FairQueue,
    /// One slot, whose holder may exceed the budget for metadata.
    large_metadata: FairQueue,
    responses: FairQueue,
    texts: Flights<(TypeId, String), responses::Text>,
}

impl Memory {
    /// Gives each kind of memory about `budget` bytes.
    pub(crate) fn new(budget: usize) -> Self {
        // The reserve lets the longest response pass a client that has stalled.
        let responses = budget.max(2 * METADATA_BYTES_MAX);
        Self {
            budget,
            parsed_requests: FairQueue::new("catalog_parsed_requests", budget),
            metadata: FairQueue::within("catalog_metadata", budget),
            large_metadata: FairQueue::with_reserve("catalog_large_metadata", 1, 0),
            responses: FairQueue::with_reserve("catalog_responses", responses, METADATA_BYTES_MAX),
            texts: Flights::default(),
        }
    }

    pub(crate) fn budget(&self) -> usize {
        self.budget
    }

    /// Charges `bytes` and runs `work`, on a blocking thread if that is much. Fails with [`Kind::NotNow`] if no memory
    /// became free in time, and with [`Kind::Internal`] if `work` panicked.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        if bytes < SMALL_BYTES {
            return Ok(work());
        }
        with_account(async {
            self.charge(bytes).await?;
            on_thread(work).await
        })
        .await
    }

    /// Refuses new metadata whose parsed size is over the limit. `before` is that of the metadata that it replaces.
    pub(crate) fn check_metadata(&self, parsed: usize, before: usize) -> Result<(), Error> {
        let max = self.budget.max(PARSED_METADATA_BYTES);
        if parsed <= max.max(before + GROWTH_ALLOWED) {
            return Ok(());
        }
        Err(Error::invalid(format!(
            "the metadata would take {} MiB of memory when it is parsed, and this node's limit is {} MiB: expire \
             snapshots, remove unused schemas and long lists of values, or raise --catalog-cache above that size",
            parsed.div_ceil(MIB),
            max / MIB
        )))
    }
}

/// Returns the memory that `text` takes when it is parsed.
pub(crate) async fn measure(text: &Bytes) -> Result<usize, Error> {
    let text = text.clone();
    offload(text.len(), move || parsed_size(&text)).await
}

/// Runs `work`, whose memory is charged already, on a blocking thread if it processes a long text.
pub(crate) async fn offload<T: Send + 'static>(
    text_bytes: usize,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    if text_bytes < SMALL_TEXT_BYTES { Ok(work()) } else { on_thread(work).await }
}

async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    // The thread goes on if the request is cancelled, so it keeps the request's charges.
    let charges = Charges::current().await;
    let work = move || {
        let done = work();
        drop(charges);
        done
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| {
        tracing::error!(%error, "a metadata task panicked or was cancelled");
        Error::new(Kind::Internal, "the metadata can't be processed")
    })
}

fn busy() -> Error {
    Error::new(Kind::NotNow, "the server is busy processing metadata, try again")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_over_the_limit_can_still_take_ordinary_commits() {
        let memory = Memory::new(32 * MIB);
        let over = PARSED_METADATA_BYTES + MIB;
        assert_eq!(memory.check_metadata(PARSED_METADATA_BYTES, 0), Ok(()));
        assert_eq!(memory.check_metadata(over + 4_000, over), Ok(()));
        let refusal = memory.check_metadata(over + MIB, over).unwrap_err();
        assert!(refusal.message.contains("450 MiB") && refusal.message.contains("448 MiB"));
        assert_eq!(Memory::new(over).check_metadata(over, 0), Ok(()));
    }
}
