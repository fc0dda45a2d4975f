//! The kinds of replica behind one interface.

mod archive;
mod archive_rows;
mod remote;

pub(crate) use archive::{Archive, DAMAGED, DamageWatch, HEAD};
pub(crate) use remote::{PATH, Remote, token_of};

use crate::error::{Error, Result};
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{Batch, Call, Response};
use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, StreamExt};
use lakeport_object::BodyError;
use lakeport_types::ErrorClass;

/// Items up to this size are held in memory, so that many can be on their way at once.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

/// The codes of errors that a sender acts on, beside [`DAMAGED`]. The replica will not take this item.
pub(crate) const REFUSED: &str = "Refused";
/// The primary can't read this item at present.
pub(crate) const UNREADABLE: &str = "Unreadable";
pub(crate) const OUT_OF_SPACE: &str = "OutOfSpace";

pub(crate) type Items = BoxStream<'static, Result<Loaded>>;

/// A replica. Every call may be repeated.
#[async_trait]
pub(crate) trait Target: Send + Sync {
    /// `session` is 0 for a call that changes nothing.
    async fn call(&self, session: u64, call: Call) -> Result<Response>;

    /// When `Ok`, all items are durable there.
    async fn apply(&self, batch: Batch, items: Items) -> Result<()>;

    /// Marks a copy as incomplete without a write.
    async fn drop_checkpoint(&self) -> Result<()> {
        Err(Error::invalid("only an off-site backup drops its checkpoint"))
    }

    /// A bounded step of the replica's own background work, between rounds.
    async fn maintain(&self) -> Result<Option<lakeport_admin_api::CopyStatus>> {
        Ok(None)
    }
}

/// Applies the items of a batch, concurrently unless they are ordered. After an error, those that have begun still finish.
pub(crate) fn apply_each<'a>(
    batch: &Batch,
    mut items: Items,
    apply: impl Fn(Loaded) -> BoxFuture<'a, Result<()>> + Send + 'a,
) -> BoxFuture<'a, Result<()>> {
    let at_once = if batch.is_ordered { 1 } else { ITEMS_AT_ONCE };
    Box::pin(async move {
        let mut running = FuturesUnordered::new();
        let mut is_open = true;
        let mut applied: Result<()> = Ok(());
        let mut read: Result<()> = Ok(());
        loop {
            tokio::select! {
                biased;
                Some(result) = running.next() => applied = applied.and(result),
                next = items.next(), if is_open && applied.is_ok() && running.len() < at_once => match next {
                    Some(Ok(loaded)) => {
                        let path = loaded.item.path();
                        let one = apply(loaded);
                        running.push(async move { one.await.map_err(|error| error.about(path)) });
                    }
                    Some(Err(error)) => (is_open, read) = (false, Err(error)),
                    None => is_open = false,
                },
                // An item that fails leaves its bytes unread, so its error is the cause of the other.
                else => return applied.and(read),
            }
        }
    })
}

pub(crate) fn body_error(error: Error) -> BodyError {
    BodyError::Source { what: error.message, class: ErrorClass::Unavailable }
}
