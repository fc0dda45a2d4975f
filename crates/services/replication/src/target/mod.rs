//! The kinds of replica behind one interface.

mod archive;
mod archive_rows;
mod remote;

pub(crate) use archive::{Archive, HEAD};
pub(crate) use remote::{PATH, Remote, token_of};

use crate::error::{Error, Result};
use crate::versions::{ITEMS_AT_ONCE, Loaded};
use crate::wire::{Batch, Call, Response};
use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, TryStreamExt};
use lakeport_object::BodyError;
use lakeport_types::ErrorClass;

/// Items up to this size are held in memory, so that many can be on their way at once.
pub(crate) const SMALL_BYTES: u64 = 1 << 20;

pub(crate) type Items = BoxStream<'static, Result<Loaded>>;

/// A replica. Every call may be repeated.
#[async_trait]
pub(crate) trait Target: Send + Sync {
    /// `session` is 0 for a call that changes nothing.
    async fn call(&self, session: u64, call: Call) -> Result<Response>;

    /// When `Ok`, all items are durable there.
    async fn apply(&self, batch: Batch, items: Items) -> Result<()>;
}

/// Applies the items of a batch, concurrently unless they are ordered.
pub(crate) fn apply_each<'a>(
    batch: &Batch,
    items: Items,
    apply: impl Fn(Loaded) -> BoxFuture<'a, Result<()>> + Send + 'a,
) -> BoxFuture<'a, Result<()>> {
    let at_once = if batch.is_ordered { 1 } else { ITEMS_AT_ONCE };
    Box::pin(items.try_for_each_concurrent(at_once, move |loaded| {
        let (path, applied) = (loaded.item.path(), apply(loaded));
        async move { applied.await.map_err(|error| error.about(path)) }
    }))
}

pub(crate) fn body_error(error: Error) -> BodyError {
    BodyError::Source { what: error.message, class: ErrorClass::Unavailable }
}
