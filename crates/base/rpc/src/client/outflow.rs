//! Flow control for the frames of a stream.
//!
//! A stream has no acknowledgements, and the kernel accepts seconds of a slow link. But a connection delivers in order,
//! so the response to a later ping proves that a frame has arrived.

use super::lane::Lane;
use super::peers::{Call, LINK_STALL_MAX, Peers, name_of, unreachable};
use super::streams::FramedStream;
use crate::error::Error;
use crate::flow::{Direction, Stopwatch};
use crate::frame::Frame;
use crate::service::TAKE;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A wait that is shorter than this costs no ping. A longer one costs another each time that it doubles.
const PING_AFTER: Duration = Duration::from_millis(200);
/// How long a body may take to leave before the first ping, and between two pings.
const PING_PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(1));
/// A frame waits for its drive's credit, which returns with each round trip while the drive works. A frame that is still
/// here after this many is held up by its drive.
const PINGS_MAX: usize = 12;

/// The drive that a stream is for, and the method that takes it.
#[derive(Clone, Copy, Debug)]
pub struct Destination {
    pub node: NodeId,
    pub drive: DriveId,
    pub service: &'static str,
    pub method: &'static str,
}

/// The sending side of one stream on a framed connection.
#[derive(Clone)]
pub struct Outflow {
    peers: Arc<Peers>,
    to: Destination,
    stream: FramedStream,
    n_admitted: usize,
    has_admitted_body: bool,
}

impl Outflow {
    /// Waits for a connection, for `allowed` at most, and pauses the current [`Stopwatch`] meanwhile. A peer that is down
    /// fails sooner. Streams with the same `key` take the same connection, so small ones share network writes.
    pub async fn connect(
        peers: Arc<Peers>,
        to: Destination,
        key: u64,
        allowed: Duration,
    ) -> Result<Self, Error> {
        let call = Call::new(TAKE, to.service, to.method, allowed);
        let links = peers.shard_links(to.node);
        let stopwatch = Stopwatch::current();
        stopwatch.attach(&peers.writes, to.node);
        stopwatch.progress();
        let deadline = Instant::now() + allowed;
        let connected = links.connect(&peers, Direction::Write, Some(key), deadline).await;
        stopwatch.resume();
        let connection = connected
            .map_err(|failure| unreachable(name_of(to.node), failure))
            .inspect_err(|error| peers.conclude(to.node, Lane::Bulk, &call, Some(error)))?;
        let stream = FramedStream::new(connection, links.credit(to.drive));
        Ok(Self { peers, to, stream, n_admitted: 0, has_admitted_body: false })
    }

    /// Makes the stream's one call: sends frames as the peer takes them, and waits for its response. If that comes early, the
    /// other frames are not sent. Each frame should have passed [`Self::admit`].
    pub async fn send(
        &self,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        metrics::counter!("lakeport_internode_shard_writes_total", "transport" => "framed")
            .increment(1);
        self.send_boxed(Box::pin(frames), allowed).await
    }

    fn send_boxed(
        &self,
        frames: BoxStream<'static, Frame>,
        allowed: Duration,
    ) -> BoxFuture<'_, Result<Frame, Error>> {
        Box::pin(async move {
            let call = Call::new(TAKE, self.to.service, self.to.method, allowed);
            let sent = self.stream.send(call.framed(Frame::default()), frames);
            let response = call.in_time(&name_of(self.to.node), sent).await;
            self.peers.conclude(self.to.node, Lane::Bulk, &call, response.as_ref().err());
            response.map(Frame::from)
        })
    }

    /// Waits until the peer's window has room for the body of a frame. The result must be sent or dropped at once.
    pub async fn admit(&mut self, frame: Frame) -> Frame {
        self.n_admitted += 1;
        if frame.body.is_empty() {
            return frame;
        }
        let priority = if std::mem::replace(&mut self.has_admitted_body, true) {
            Priority::current()
        } else {
            Priority::current().deferred(Priority::NEW_TRANSFER)
        };
        let bytes = frame.len() as u64;
        let stopwatch = Stopwatch::current();
        let permit =
            self.peers.writes.acquire(self.to.node, None, bytes, priority, &stopwatch).await;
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
        let mut left = allowed;
        let mut is_drained = false;
        while !left.is_zero() {
            let pause = PING_AFTER.max(allowed - left).min(left);
            if let Ok(done) = timeout(pause, &mut work).await {
                return Some(done);
            }
            left -= pause;
            let on_link = async move {
                if is_drained {
                    // The response may be waiting for a retransmission.
                    self.ping().await
                } else {
                    self.drain().await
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
        *self.stream.n_queued.borrow() >= self.n_admitted
    }

    async fn until_sent(&self) {
        let mut n_queued = self.stream.n_queued.subscribe();
        while !self.is_sent() && n_queued.changed().await.is_ok() {}
    }

    async fn ping(&self) -> bool {
        metrics::counter!("lakeport_internode_pings_total").increment(1);
        timeout(LINK_STALL_MAX, self.stream.ping()).await.unwrap_or(false)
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
        self.ping().await
    }
}
