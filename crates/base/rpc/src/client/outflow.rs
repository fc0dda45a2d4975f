//! Flow control for the frames of a stream.
//!
//! A stream has no acknowledgements, and the kernel accepts seconds of a slow link. But a connection delivers in order,
//! so the response to a later ping proves that a frame has arrived. Over gRPC, a ping is a call that any release refuses.

use super::limits::HTTP_FRAME_BYTES;
use super::peers::{LINK_STALL_MAX, Peers};
use super::route::{Lane, Route};
use super::streams::FramedStream;
use crate::error::Error;
use crate::flow::Stopwatch;
use crate::frame::Frame;
use bytes::Bytes;
use futures::Stream;
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A wait that is shorter than this costs no ping. A longer one costs another each time that it doubles.
const PING_AFTER: Duration = Duration::from_millis(200);
/// How long a body may take to leave before the first ping, and between two pings.
const PING_PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(1));
/// The gRPC streams of a connection take turns, so each can send an HTTP/2 frame during a ping. This many are enough for
/// the three cells that a stream buffers. A body that is still here then is held up by its drive.
const PINGS_MAX: usize = 12;

/// The sending side of one stream. It uses a framed connection if one is open, and otherwise gRPC.
#[derive(Clone)]
pub struct Outflow {
    peers: Arc<Peers>,
    to: NodeId,
    route: Route,
    /// The service and method of the stream.
    call: (&'static str, &'static str),
    framed: Option<FramedStream>,
    n_admitted: usize,
    has_admitted_body: bool,
    /// Only for gRPC: closed when the latest body has been written to the socket.
    unsent: Option<watch::Receiver<()>>,
    /// Only for gRPC, where nothing reports when the latest head has been written.
    head_bytes: usize,
}

struct Unsent {
    body: Bytes,
    _until_dropped: watch::Sender<()>,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

impl Outflow {
    /// `key` selects the connection, as in [`Lane::keyed`]. The method must refuse an empty stream, which is a ping.
    pub fn new(
        peers: Arc<Peers>,
        (to, drive): (NodeId, DriveId),
        call: (&'static str, &'static str),
        key: u64,
    ) -> Self {
        Self {
            framed: peers.framed_stream(to, key, drive),
            peers,
            to,
            route: Lane::Bulk.keyed(key),
            call,
            n_admitted: 0,
            has_admitted_body: false,
            unsent: None,
            head_bytes: 0,
        }
    }

    pub fn is_framed(&self) -> bool {
        self.framed.is_some()
    }

    /// Makes the stream's one call, as [`Peers::send`] does. Each frame should have passed [`Self::admit`].
    pub async fn send(
        &self,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let transport = if self.is_framed() { "framed" } else { "grpc" };
        metrics::counter!("lakeport_internode_shard_writes_total", "transport" => transport)
            .increment(1);
        let (peers, to) = (&self.peers, self.to);
        match &self.framed {
            Some(stream) => {
                peers.send_framed(to, stream, self.call, Box::pin(frames), allowed).await
            }
            None => peers.send(to, self.route, self.call, frames, allowed).await,
        }
    }

    /// Waits until the peer's window has room for the body of a frame. The result must be sent or dropped at once.
    pub async fn admit(&mut self, mut frame: Frame) -> Frame {
        self.n_admitted += 1;
        self.head_bytes = if self.is_framed() { 0 } else { frame.head.len() };
        if frame.body.is_empty() {
            return frame;
        }
        let priority = match std::mem::replace(&mut self.has_admitted_body, true) {
            true => Priority::current(),
            false => Priority::current().deferred(Priority::NEW_TRANSFER),
        };
        let (bytes, stopwatch) = (frame.len() as u64, Stopwatch::current());
        let permit = self.peers.writes.acquire(self.to, None, bytes, priority, &stopwatch).await;
        if !self.is_framed() {
            let (_until_dropped, unsent) = watch::channel(());
            self.unsent = Some(unsent);
            frame.body = Bytes::from_owner(Unsent { body: frame.body, _until_dropped });
        }
        if permit.is_tracked {
            let outflow = self.clone();
            tokio::spawn(async move {
                // The delay of a body that its drive holds up says nothing about the link.
                if outflow.drain().await && outflow.is_sent() {
                    permit.complete(u64::MAX);
                }
            });
        }
        frame
    }

    /// Waits for the peer to act on the admitted frames; `None` if it takes longer than `allowed`. Their time on the
    /// link does not count, here or on the current [`Stopwatch`].
    pub async fn within<T>(&self, allowed: Duration, work: impl Future<Output = T>) -> Option<T> {
        let mut work = pin!(work);
        let (mut left, mut is_drained) = (allowed, false);
        while !left.is_zero() {
            let pause = PING_AFTER.max(allowed - left).min(left);
            if let Ok(done) = timeout(pause, &mut work).await {
                return Some(done);
            }
            left -= pause;
            let on_link = async move {
                match is_drained {
                    false => self.drain().await,
                    // The response may be waiting for a retransmission.
                    true => self.ping().await,
                }
            };
            let stopwatch = Stopwatch::current();
            stopwatch.progress();
            let outcome = tokio::select! {
                biased;
                done = &mut work => Ok(done),
                is_alive = on_link => Err(is_alive),
            };
            stopwatch.resume();
            match outcome {
                Ok(done) => return Some(done),
                Err(true) => is_drained = true,
                Err(false) => break,
            }
        }
        timeout(left, work).await.ok()
    }

    /// Whether a ping would be behind the admitted frames.
    fn is_sent(&self) -> bool {
        match &self.framed {
            Some(stream) => *stream.n_queued.borrow() >= self.n_admitted,
            None => self.unsent.as_ref().is_none_or(|unsent| unsent.has_changed().is_err()),
        }
    }

    async fn until_sent(&self) {
        if let Some(stream) = &self.framed {
            let mut n_queued = stream.n_queued.subscribe();
            while !self.is_sent() && n_queued.changed().await.is_ok() {}
        } else if let Some(mut unsent) = self.unsent.clone() {
            let _ = unsent.changed().await;
        }
    }

    async fn ping(&self) -> bool {
        metrics::counter!("lakeport_internode_pings_total").increment(1);
        match &self.framed {
            Some(stream) => timeout(LINK_STALL_MAX, stream.ping()).await.unwrap_or(false),
            None => self.peers.ping(self.to, self.route, self.call).await,
        }
    }

    /// Returns when the link has delivered what the peer accepts of the admitted frames; `false` if a ping fails.
    async fn drain(&self) -> bool {
        for n in 0..PINGS_MAX {
            let pause = if n == 0 { PING_PAUSES.0 } else { PING_PAUSES.1 };
            if timeout(pause, self.until_sent()).await.is_ok() {
                break;
            }
            if !self.ping().await {
                return false;
            }
        }
        for _ in 0..=self.head_bytes / HTTP_FRAME_BYTES as usize {
            if !self.ping().await {
                return false;
            }
        }
        true
    }
}
