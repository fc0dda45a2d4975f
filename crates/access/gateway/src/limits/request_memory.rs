//! Receives the request bodies of recipients, within one budget of memory.

use super::WAIT_MAX;
use axum::body::Body;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http_body::Body as _;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use std::time::Duration;
use tokio::time::timeout;

/// Bodies up to this size are not charged, so ordinary queries never wait for large ones. A request's headers may take more.
const FREE_BYTES: usize = 16 * 1024;
/// Requests of one party that may wait for memory. The buffers of their connections are full meanwhile.
const WAITERS_MAX: usize = 64;

pub(crate) struct RequestMemory(FairQueue);

pub(crate) struct Received {
    /// Yields what the client sent. It fails if that was incomplete or late, and ends one byte after the limit, so that the
    /// handler can report both in the format of its API.
    pub(crate) body: Body,
    /// Also covers what is parsed from the body, so it is kept until the response has been sent.
    pub(crate) memory: Option<Permit>,
}

impl RequestMemory {
    pub(super) fn new(bytes: usize) -> Self {
        Self(FairQueue::within("request_body_bytes", bytes))
    }

    /// Reads a body of up to `bytes_max`, for which the client has `time_max`. Returns `None` if no memory became free.
    pub(crate) async fn receive(
        &self,
        party: &Party,
        body: Body,
        bytes_max: usize,
        time_max: Duration,
    ) -> Option<Received> {
        if body.is_end_stream() {
            return Some(Received { body, memory: None });
        }
        let read = timeout(time_max, self.read(party, body, bytes_max + 1)).await;
        read.unwrap_or_else(|late| Some(Received::failed(axum::Error::new(late))))
    }

    async fn read(&self, party: &Party, body: Body, limit: usize) -> Option<Received> {
        let announced = body.size_hint().exact().and_then(|bytes| usize::try_from(bytes).ok());
        let most = announced.map_or(limit, |bytes| bytes.min(limit));
        let mut frames = body.into_data_stream();
        // Frames are copied at once, because even a single byte keeps a whole buffer of the connection alive.
        let mut content = Vec::new();
        let mut memory = None;
        while content.len() < limit
            && let Some(frame) = frames.next().await
        {
            let mut frame = match frame {
                Ok(frame) => frame,
                Err(error) => return Some(Received::failed(error)),
            };
            frame.truncate(limit - content.len());
            if memory.is_none() && content.len() + frame.len() > FREE_BYTES {
                memory = Some(self.acquire(party, most).await?);
                content.reserve_exact(most.saturating_sub(content.len()));
            }
            content.extend_from_slice(&frame);
        }
        if let Some(memory) = &mut memory {
            content.shrink_to_fit();
            memory.shrink_to(content.len());
        }
        Some(Received { body: Body::from(content), memory })
    }

    async fn acquire(&self, party: &Party, bytes: usize) -> Option<Permit> {
        if self.0.n_waiting(party) >= WAITERS_MAX {
            return None;
        }
        timeout(WAIT_MAX, self.0.acquire(party, bytes)).await.ok()
    }
}

impl Received {
    fn failed(error: axum::Error) -> Self {
        Self { body: Body::from_stream(stream::iter([Err::<Bytes, _>(error)])), memory: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::to_bytes;
    use futures::FutureExt;

    const MIB: usize = 1 << 20;
    const TIME_MAX: Duration = Duration::from_secs(120);

    /// Returns a body of unknown length that stalls after `bytes`, unless it `ends`.
    fn chunked(bytes: usize, ends: bool) -> Body {
        let pieces = stream::repeat_with(|| Ok::<_, axum::Error>(vec![7_u8; 1_024]));
        let rest = stream::pending().take(usize::from(!ends));
        Body::from_stream(pieces.take(bytes / 1_024).chain(rest))
    }

    #[tokio::test(start_paused = true)]
    async fn a_body_is_charged_for_its_size_and_cut_after_the_limit() {
        let memory = RequestMemory::new(8 * MIB);
        for (sent, kept, charged) in
            [(FREE_BYTES, FREE_BYTES, 0), (MIB, MIB, MIB), (3 * MIB, 2 * MIB + 1, 2 * MIB + 1)]
        {
            for body in [chunked(sent, true), Body::from(vec![7; sent])] {
                let received = memory.receive(&Party::NODE, body, 2 * MIB, TIME_MAX).await.unwrap();
                assert_eq!(memory.0.in_use(), charged);
                assert!(to_bytes(received.body, usize::MAX).await.unwrap() == vec![7; kept]);
            }
        }
        let late = memory.receive(&Party::NODE, chunked(MIB, false), 2 * MIB, TIME_MAX).await;
        assert_eq!(memory.0.in_use(), 0);
        assert!(to_bytes(late.unwrap().body, usize::MAX).await.is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn slow_bodies_of_one_party_leave_room_for_another() {
        let memory = RequestMemory::new(4 * MIB);
        let [slow, other] = ["slow", "other"].map(Party::user);
        let begin = || memory.receive(&slow, chunked(MIB / 2, false), MIB - 1, TIME_MAX).boxed();
        let mut arriving: Vec<_> = (0..3 + WAITERS_MAX).map(|_| begin()).collect();
        assert!(arriving.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(memory.0.in_use(), 3 * MIB);
        assert!(begin().now_or_never().unwrap().is_none());
        let large = memory.receive(&other, chunked(MIB / 2, true), MIB - 1, TIME_MAX);
        assert!(large.now_or_never().unwrap().is_some());
    }
}
