//! How far a download reads ahead of its client.
//!
//! Spark, Iceberg's Java reader and S3A request everything up to the end of a file, and disconnect when they seek. pandas
//! requests a whole shared file only to learn its size. Such a request does not say how much is needed, so its
//! read-ahead starts small and grows with the bytes that were taken.

use bytes::Bytes;
use futures::{Stream, StreamExt};
use lakeport_types::ByteRange;
use std::task::Poll;

/// Bytes of one read during slow start. Socket buffers hold about two of them.
const SLICE_BYTES: u64 = 256 << 10;
/// Up to this length, a whole S3 object or a range that ends before the object does is expected to be read completely. It covers
/// the parts of the AWS SDKs' downloads, and most column chunks.
const EXACT_BYTES_MAX: u64 = 16 << 20;

tokio::task_local! {
    static CURRENT: Scope;
}

#[derive(Clone, Copy)]
enum Scope {
    Client,
    Recipient,
    Part(ReadAhead),
}

/// The read-ahead of one response. The server's own reads are [`Self::FULL`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadAhead {
    /// Bytes that were passed on to the client.
    taken: u64,
}

impl ReadAhead {
    /// Limited only by the engine's settings and memory.
    pub const FULL: Self = Self { taken: u64::MAX };
    /// Slow start lasts for this many bytes, which is more than the buffers of a new connection hold.
    pub const SLOW_START_BYTES: u64 = 1 << 20;

    /// For a recipient's request for `range` of a file of `size` bytes.
    pub fn of_request(range: ByteRange, size: u64) -> Self {
        let limit = if range.end == size { Self::SLOW_START_BYTES } else { EXACT_BYTES_MAX };
        if range.len() <= limit { Self::FULL } else { Self { taken: 0 } }
    }

    /// Objects that `open` opens get the read-ahead [of their request](Self::of_request).
    pub fn for_recipient<F: Future>(open: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Scope::Recipient, open)
    }

    /// The same for an S3 client, which uses HEAD to learn a size, and so reads an object that it requests without a range.
    pub fn for_client<F: Future>(open: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Scope::Client, open)
    }

    /// Objects that `open` opens start with this read-ahead. For responses that are assembled from ranges of objects.
    pub fn scope<F: Future>(self, open: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(Scope::Part(self), open)
    }

    /// As [`Self::scope`] for the objects that a body opens later, with the read-ahead that it has reached by then.
    pub fn follow<E>(
        mut self,
        mut body: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> impl Stream<Item = Result<Bytes, E>> {
        futures::stream::poll_fn(move |cx| {
            let next = CURRENT.sync_scope(Scope::Part(self), || body.poll_next_unpin(cx));
            if let Poll::Ready(Some(Ok(bytes))) = &next {
                self = self.after(bytes.len() as u64);
            }
            next
        })
    }

    /// That of the enclosing [`Self::scope`] or [`Self::follow`].
    pub fn current() -> Self {
        match CURRENT.try_with(|scope| *scope) {
            Ok(Scope::Part(read_ahead)) => read_ahead,
            _ => Self::FULL,
        }
    }

    /// What an object that this task opens now starts with.
    pub(crate) fn at_open(range: ByteRange, size: u64, has_range_header: bool) -> Self {
        match CURRENT.try_with(|scope| *scope) {
            Ok(Scope::Client) if !has_range_header && size <= EXACT_BYTES_MAX => Self::FULL,
            Ok(Scope::Client | Scope::Recipient) => Self::of_request(range, size),
            _ => Self::current(),
        }
    }

    /// The most bytes to have requested beyond those that were taken.
    pub fn window(self) -> u64 {
        if self.is_slow_start() { SLICE_BYTES } else { self.taken }
    }

    /// The most bytes of the next read, a multiple of the block size, if there is a limit.
    pub(crate) fn slice_max(self) -> Option<u64> {
        self.is_slow_start().then_some(SLICE_BYTES)
    }

    pub(crate) fn after(self, n_bytes: u64) -> Self {
        Self { taken: self.taken.saturating_add(n_bytes) }
    }

    fn is_slow_start(self) -> bool {
        self.taken < Self::SLOW_START_BYTES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_open_ended_and_long_requests_start_slowly() {
        for (start, end, size, has_range, is_slow) in [
            (0, 8, 8, true, true),
            (5, 8, 8, true, true),
            (0, 40, 48, true, true),
            (0, 48, 48, false, true),
            (0, 8, 8, false, false),
            (8, 24, 48, true, false),
            (47, 48, 48, true, false),
        ] {
            let range = ByteRange { start: start << 20, end: end << 20 };
            let open = || ReadAhead::at_open(range, size << 20, has_range);
            assert_eq!(open(), ReadAhead::FULL);
            let of_recipient = CURRENT.sync_scope(Scope::Recipient, open);
            assert_eq!(of_recipient.is_slow_start(), is_slow || !has_range);
            let read_ahead = CURRENT.sync_scope(Scope::Client, open);
            assert_eq!(read_ahead.is_slow_start(), is_slow, "{start}..{end} of {size} MiB");
        }
    }

    #[tokio::test]
    async fn later_parts_of_a_response_continue_its_read_ahead() {
        let mut windows = Vec::new();
        let parts = futures::stream::iter(0..4).map(|_| {
            windows.push(ReadAhead::current().window() >> 10);
            Ok::<_, ()>(Bytes::from(vec![0; 512 << 10]))
        });
        assert_eq!(ReadAhead { taken: 0 }.follow(parts).count().await, 4);
        assert_eq!(windows, [256, 256, 1_024, 1_536]);
        assert_eq!(ReadAhead::current(), ReadAhead::FULL);
    }
}
