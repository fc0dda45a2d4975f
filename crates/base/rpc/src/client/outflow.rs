//! Flow control for the frames of a stream.
//!
//! A stream has no acknowledgements, and the kernel accepts seconds of a slow link. But a connection delivers in order,
//! so the response to a later call proves that a frame has arrived. A refusal proves it too, so any release can respond.

use super::limits::HTTP_FRAME_BYTES;
use super::peers::Peers;
use super::route::{Lane, Route};
use crate::flow::Stopwatch;
use crate::frame::Frame;
use bytes::Bytes;
use lakeport_env::Priority;
use lakeport_types::NodeId;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A wait that is shorter than this costs no ping. A longer one costs another each time that it doubles.
const PING_AFTER: Duration = Duration::from_millis(200);
/// How long a body may take to leave before the first ping, and between two pings.
const PING_PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(1));
/// The streams of a connection take turns, so each can send an HTTP/2 frame during a ping. This many are enough for
/// the three cells that a stream buffers. A body that is still here then is held up by its drive.
const PINGS_MAX: usize = 12;

/// The sending side of one stream, which must use [`Self::route`].
#[derive(Clone)]
pub struct Outflow {
    peers: Arc<Peers>,
    to: NodeId,
    route: Route,
    /// The service and method of the stream.
    call: (&'static str, &'static str),
    /// Closed when the latest body has been written to the socket.
    unsent: Option<watch::Receiver<()>>,
    /// Nothing reports when the latest head has been written.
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
        to: NodeId,
        call: (&'static str, &'static str),
        key: u64,
    ) -> Self {
        Self { peers, to, route: Lane::Bulk.keyed(key), call, unsent: None, head_bytes: 0 }
    }

    pub fn route(&self) -> Route {
        self.route
    }

    /// Waits until the peer's window has room for the body of a frame. The result must be sent or dropped at once.
    pub async fn admit(&mut self, frame: Frame) -> Frame {
        self.head_bytes = frame.head.len();
        if frame.body.is_empty() {
            return frame;
        }
        let priority = match self.unsent {
            Some(_) => Priority::current(),
            None => Priority::current().deferred(Priority::NEW_TRANSFER),
        };
        let (bytes, stopwatch) = (frame.len() as u64, Stopwatch::current());
        let permit = self.peers.writes.acquire(self.to, None, bytes, priority, &stopwatch).await;
        let (_until_dropped, unsent) = watch::channel(());
        self.unsent = Some(unsent);
        if permit.is_tracked {
            let outflow = self.clone();
            tokio::spawn(async move {
                // The delay of a body that its drive holds up says nothing about the link.
                if outflow.drain().await && outflow.is_sent() {
                    permit.complete(u64::MAX);
                }
            });
        }
        Frame {
            head: frame.head,
            body: Bytes::from_owner(Unsent { body: frame.body, _until_dropped }),
        }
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
                    true => self.peers.ping(self.to, self.route, self.call).await,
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

    fn is_sent(&self) -> bool {
        self.unsent.as_ref().is_none_or(|unsent| unsent.has_changed().is_err())
    }

    /// Returns when the link has delivered what the peer accepts of the admitted frames; `false` if a ping fails.
    async fn drain(&self) -> bool {
        let ping = || self.peers.ping(self.to, self.route, self.call);
        if let Some(mut unsent) = self.unsent.clone() {
            for n in 0..PINGS_MAX {
                let pause = if n == 0 { PING_PAUSES.0 } else { PING_PAUSES.1 };
                if timeout(pause, unsent.changed()).await.is_ok() {
                    break;
                }
                if !ping().await {
                    return false;
                }
            }
        }
        for _ in 0..=self.head_bytes / HTTP_FRAME_BYTES as usize {
            if !ping().await {
                return false;
            }
        }
        true
    }
}
