//! The calling end of a framed connection, which carries many shard reads or writes at once.

use super::limits::BULK_PINGS;
use super::link::Closable;
use super::peers::SILENT;
use super::pulse::Pulse;
use crate::error::Error;
use crate::flow::Stopwatch;
use crate::frame::{AlignedFrame, FRAME_BYTES_MAX, Frame};
use crate::framed::{Request, TOO_LARGE};
use crate::streams::{self, DRIVE_CREDIT_BYTES, Kind, Outbox, Watchdog, Writer};
use bytes::Buf;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

/// How long an unused connection is kept. It costs keepalives, but the next transfer would wait for a handshake.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// The frames of a small shard, which wait for their credit together.
const BATCH_FRAMES: usize = 3;
const CLOSED: &str = "the connection was closed";

pub(super) struct FramedConnection {
    /// The peer's name in errors.
    peer: String,
    pulse: Arc<Pulse>,
    outbox: Outbox,
    calls: Mutex<Calls>,
    check_pulse: Notify,
}

#[derive(Default)]
struct Calls {
    last_id: u64,
    /// A cancelled stream stays until the server confirms that, because its frames take memory until then.
    open: HashMap<u64, Call>,
    is_closed: bool,
}

/// Of the drive and of the peer.
type Credit = [OwnedSemaphorePermit; 2];
type Outcome = Result<AlignedFrame, Error>;

struct Call {
    respond: oneshot::Sender<Outcome>,
    credit: Option<Credit>,
    /// The stopwatch of a read, which is told when bytes of the response arrive.
    progress: Option<Stopwatch>,
}

impl Closable for Arc<FramedConnection> {
    fn is_closed(&self) -> bool {
        self.calls.lock().is_closed
    }
}

impl FramedConnection {
    /// Waits until the peer has accepted this node's certificate, and starts the connection's task.
    pub(super) async fn start(
        mut socket: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        peer: String,
        pulse: Arc<Pulse>,
    ) -> io::Result<Arc<Self>> {
        streams::read(&mut socket, |_| ()).await?;
        let (outbox, writer) = streams::outbox();
        let calls = Mutex::default();
        let connection = Arc::new(Self { peer, pulse, outbox, calls, check_pulse: Notify::new() });
        tokio::spawn(Arc::clone(&connection).run(socket, writer));
        Ok(connection)
    }

    async fn run(self: Arc<Self>, socket: impl AsyncRead + AsyncWrite, writer: Writer) {
        let (incoming, outgoing) = tokio::io::split(socket);
        let watchdog = Watchdog::default();
        let ended = tokio::select! {
            ended = self.receive(incoming, &watchdog) => ended,
            ended = writer.run(outgoing) => ended,
            error = watchdog.expired() => Err(error),
            () = self.silence() => Err(io::Error::other(SILENT)),
            () = self.keep_alive() => Ok(()),
        };
        self.close(&ended.map_or_else(|error| error.to_string(), |()| CLOSED.to_owned()));
    }

    /// Sends keepalives. Returns when the connection is no longer needed, and no stream can get it any more.
    async fn keep_alive(self: &Arc<Self>) {
        let mut last_id = 0;
        let mut idle = Duration::ZERO;
        loop {
            sleep(BULK_PINGS.every).await;
            self.outbox.signal(Kind::Keepalive, 0);
            if self.pulse.is_silent() {
                self.check_pulse.notify_one();
            }
            let mut calls = self.calls.lock();
            let is_idle = calls.last_id == last_id && calls.open.is_empty();
            idle = if is_idle { idle + BULK_PINGS.every } else { Duration::ZERO };
            last_id = calls.last_id;
            // This task has one handle, and the link another until it discards the connection.
            let unused_handles = if idle >= IDLE_TIMEOUT { 2 } else { 1 };
            if Arc::strong_count(self) <= unused_handles {
                calls.is_closed = true;
                return;
            }
        }
    }

    /// Sends a request and waits for its response, without a time limit. Dropping the future cancels the read.
    pub(super) async fn read(&self, request: Request, progress: &Stopwatch) -> Outcome {
        let request = request.encode();
        if request.len() > FRAME_BYTES_MAX {
            return Err(self.unsent(TOO_LARGE));
        }
        let (id, response) = self.begin(Kind::Call, request, Some(progress.clone()))?;
        let _cancel = CancelOnDrop(self, id);
        response.await.unwrap_or_else(|_| Err(self.lost(CLOSED)))
    }

    fn begin(
        &self,
        kind: Kind,
        frame: Frame,
        progress: Option<Stopwatch>,
    ) -> Result<(u64, oneshot::Receiver<Outcome>), Error> {
        let mut calls = self.calls.lock();
        if calls.is_closed {
            return Err(self.unsent(CLOSED));
        }
        calls.last_id += 1;
        let id = calls.last_id;
        let (respond, response) = oneshot::channel();
        calls.open.insert(id, Call { respond, credit: None, progress });
        self.pulse.ask();
        self.check_pulse.notify_one();
        self.outbox.send(kind, id, frame);
        Ok((id, response))
    }

    /// Does nothing if the stream has its response.
    fn queue(&self, id: u64, frames: Vec<Frame>, credit: Credit) {
        let mut calls = self.calls.lock();
        let Some(call) = calls.open.get_mut(&id) else {
            return;
        };
        match &mut call.credit {
            Some(held) => held.iter_mut().zip(credit).for_each(|(held, more)| held.merge(more)),
            None => call.credit = Some(credit),
        }
        for frame in frames {
            self.outbox.send(Kind::Data, id, frame);
        }
    }

    fn return_credit(&self, id: u64, bytes: usize) {
        let mut calls = self.calls.lock();
        let credit = calls.open.get_mut(&id).and_then(|call| call.credit.as_mut());
        for held in credit.into_iter().flatten() {
            let bytes = bytes.min(held.num_permits());
            drop(held.split(bytes));
        }
    }

    async fn receive(
        &self,
        mut socket: impl AsyncRead + Unpin,
        watchdog: &Watchdog,
    ) -> io::Result<()> {
        let progress = |id: u64| {
            watchdog.feed();
            let calls = self.calls.lock();
            if let Some(stopwatch) = calls.open.get(&id).and_then(|call| call.progress.as_ref()) {
                stopwatch.progress();
            }
        };
        loop {
            let (kind, id, mut frame) = streams::read(&mut socket, progress).await?;
            let outcome = match kind {
                Kind::Keepalive => continue,
                Kind::Credit => {
                    let bytes = frame.head.try_get_u32().map_err(|_| streams::unexpected())?;
                    self.return_credit(id, bytes as usize);
                    continue;
                }
                Kind::Response => Ok(frame),
                Kind::Refused => Err(Error::Refused {
                    peer: self.peer.clone(),
                    reason: String::from_utf8_lossy(&frame.head).into_owned(),
                }),
                Kind::Aborted if frame.head.is_empty() => Err(self.lost("it aborted the stream")),
                Kind::Aborted => Err(self.lost(&String::from_utf8_lossy(&frame.head))),
                Kind::Close => return Ok(()),
                _ => return Err(streams::unexpected()),
            };
            let call = self.calls.lock().open.remove(&id);
            if let Some(call) = call {
                let _ = call.respond.send(outcome);
            }
        }
    }

    /// Returns when the peer is silent. An idle connection sets no timer for that.
    async fn silence(&self) {
        while timeout(BULK_PINGS.every, self.pulse.silence()).await.is_err() {
            let is_idle = self.calls.lock().open.is_empty();
            if is_idle {
                self.check_pulse.notified().await;
            }
        }
    }

    fn close(&self, reason: &str) {
        tracing::debug!(reason, peer = %self.peer, "a connection for shards ended");
        let mut calls = self.calls.lock();
        calls.is_closed = true;
        for (_, call) in calls.open.drain() {
            let _ = call.respond.send(Err(self.lost(reason)));
        }
    }

    fn unsent(&self, reason: &str) -> Error {
        Error::Unreachable { peer: self.peer.clone(), reason: reason.to_owned() }
    }

    fn lost(&self, reason: &str) -> Error {
        Error::Lost { peer: self.peer.clone(), reason: reason.to_owned() }
    }
}

/// Cancels a stream that has no response yet.
struct CancelOnDrop<'a>(&'a FramedConnection, u64);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.0.calls.lock().open.get_mut(&self.1) {
            // The stopwatch may go on to time another read.
            call.progress = None;
            self.0.outbox.signal(Kind::Cancel, self.1);
        }
    }
}

/// One write on an open connection.
#[derive(Clone)]
pub(super) struct FramedStream {
    connection: Arc<FramedConnection>,
    /// Of the drive and of the peer.
    credit: [Arc<Semaphore>; 2],
    /// Its frames that have had their credit. A later ping is behind them.
    pub(super) n_queued: watch::Sender<usize>,
}

impl FramedStream {
    pub(super) fn new(connection: Arc<FramedConnection>, credit: [Arc<Semaphore>; 2]) -> Self {
        Self { connection, credit, n_queued: watch::Sender::new(0) }
    }

    /// Sends frames as their credit allows, until the response comes. Dropping the future cancels the stream.
    pub(super) async fn send(
        &self,
        request: Request,
        frames: BoxStream<'static, Frame>,
    ) -> Outcome {
        let connection = &*self.connection;
        let mut batches = frames.ready_chunks(BATCH_FRAMES);
        // The peer learns of a stream only once it has credit, so those of a hung drive don't pile up there.
        let first = batches.next().await.unwrap_or_default();
        let credit = self.take_credit(&first).await?;
        let (id, response) = connection.begin(Kind::Open, request.encode(), None)?;
        let _cancel = CancelOnDrop(connection, id);
        self.queue(id, first, credit);
        let sending = async {
            while let Some(batch) = batches.next().await {
                let credit = self.take_credit(&batch).await?;
                self.queue(id, batch, credit);
            }
            connection.outbox.signal(Kind::End, id);
            Ok::<(), Error>(())
        };
        tokio::select! {
            biased;
            outcome = response => outcome.unwrap_or_else(|_| Err(connection.lost(CLOSED))),
            Err(error) = sending => Err(error),
        }
    }

    fn queue(&self, id: u64, frames: Vec<Frame>, credit: Credit) {
        let n_frames = frames.len();
        self.connection.queue(id, frames, credit);
        self.n_queued.send_modify(|n| *n += n_frames);
    }

    /// The drive's comes first, so that waiting for a hung drive takes nothing from the others.
    async fn take_credit(&self, frames: &[Frame]) -> Result<Credit, Error> {
        if frames.iter().any(|frame| frame.len() > FRAME_BYTES_MAX) {
            return Err(self.connection.lost(TOO_LARGE));
        }
        let bytes: u32 = frames.iter().map(|frame| streams::cost(frame.len())).sum();
        let bytes = bytes.min(DRIVE_CREDIT_BYTES);
        let [drive, peer] = self.credit.clone();
        let drive = drive.acquire_many_owned(bytes).await.expect("it is never closed");
        Ok([drive, peer.acquire_many_owned(bytes).await.expect("it is never closed")])
    }

    /// Returns when all that is queued on the connection has arrived; `false` if the connection ends first.
    pub(super) async fn ping(&self) -> bool {
        match self.connection.begin(Kind::Ping, Frame::default(), None) {
            Ok((_, response)) => matches!(response.await, Ok(Ok(_))),
            Err(_) => false,
        }
    }
}
