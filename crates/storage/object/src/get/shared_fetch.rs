//! Readers that want the same bytes at the same time share one fetch.

use crate::error::Error;
use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, WeakShared};
use lakeport_env::Priority;
use lakeport_types::ShardId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;

/// A range of bytes in a shard.
pub(super) type ShardBytes = (ShardId, u64, u64);

/// What is read, from where, how much, and whether in the background: a client must not wait at that priority.
type Key = (ShardBytes, bool);
type InFlight<T> = Arc<Mutex<HashMap<Key, WeakShared<BoxFuture<'static, T>>>>>;

#[derive(Default)]
pub(crate) struct SharedFetches {
    /// With the sizes of their buffers.
    pub(super) cells: Fetches<Result<(Bytes, usize), Error>>,
    pub(super) stripes: Fetches<Result<Vec<Bytes>, Error>>,
    /// With their CRCs.
    pub(super) copies: Fetches<Option<(Bytes, u64)>>,
}

pub(super) struct Fetches<T>(InFlight<T>);

impl<T> Default for Fetches<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

/// Forgets a fetch when it ends, or when its last reader has gone.
struct Listed<T>(InFlight<T>, Key);

impl<T> Drop for Listed<T> {
    fn drop(&mut self) {
        self.0.lock().remove(&self.1);
    }
}

impl<T: Clone + Send + Sync + 'static> Fetches<T> {
    /// Joins the fetch of these bytes, or starts `fetch`. Each reader drives it, so one that pauses or leaves holds up no other.
    pub(super) fn join(
        &self,
        bytes: ShardBytes,
        fetch: BoxFuture<'static, T>,
    ) -> impl Future<Output = T> + use<T> {
        let key = (bytes, Priority::current() == Priority::Background);
        let mut in_flight = self.0.lock();
        in_flight.get(&key).and_then(WeakShared::upgrade).unwrap_or_else(|| {
            let listed = Listed(Arc::clone(&self.0), key);
            let shared = fetch.inspect(move |_| drop(listed)).boxed().shared();
            in_flight.extend(shared.downgrade().map(|weak| (key, weak)));
            shared
        })
    }
}
