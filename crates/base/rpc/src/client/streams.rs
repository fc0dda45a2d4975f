//! The connections for shard writes to one peer. No write waits for one: until it is open, writes use gRPC.

use super::connection::{CONNECT_TIMEOUT, Stream};
use super::limits::BULK_PINGS;
use super::peers::SILENT;
use super::pulse::Pulse;
use crate::error::Error;
use crate::frame::{FRAME_BYTES_MAX, Frame};
use crate::framed::{IDLE_TIMEOUT, Request, WRITE_BYTES};
use crate::streams::{self, DRIVE_CREDIT_BYTES, Kind, Outbox, PEER_CREDIT_BYTES, Watchdog};
use bytes::Buf;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use lakeport_types::DriveId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::ReadHalf;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot, watch};
use tokio::time::{sleep, timeout};

/// Each is encrypted by one core.
const CONNECTIONS: usize = 4;
/// The pause after a failed attempt: the peer is down, or runs an earlier release.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// The frames of a small shard, which wait for their credit together.
const BATCH_FRAMES: usize = 3;

pub(super) struct StreamPool {
    /// The peer's name in errors.
    peer: String,
    pulse: Arc<Pulse>,
    slots: Mutex<[Slot; CONNECTIONS]>,
    credit: Arc<Semaphore>,
    drive_credit: Mutex<HashMap<DriveId, Arc<Semaphore>>>,
}

#[derive(Default)]
enum Slot {
    #[default]
    Empty,
    /// Its task is connecting, closing, or pausing after a failure.
    Busy,
    Open(Arc<Connection>),
}

impl StreamPool {
    pub(super) fn new(peer: String, pulse: Arc<Pulse>) -> Arc<Self> {
        Arc::new(Self {
            peer,
            pulse,
            slots: Mutex::default(),
            credit: Arc::new(Semaphore::new(PEER_CREDIT_BYTES)),
            drive_credit: Mutex::default(),
        })
    }

    /// A stream to a drive, if the connection of `key` is open.
    pub(super) fn stream(&self, key: u64, drive: DriveId) -> Option<FramedStream> {
        let at = usize::try_from(key % CONNECTIONS as u64).ok()?;
        let connection = match &self.slots.lock()[at] {
            Slot::Open(connection) if !self.pulse.is_silent() => Arc::clone(connection),
            _ => return None,
        };
        let new = || Arc::new(Semaphore::new(DRIVE_CREDIT_BYTES as usize));
        let drive_credit = Arc::clone(self.drive_credit.lock().entry(drive).or_insert_with(new));
        let credit = [drive_credit, Arc::clone(&self.credit)];
        Some(FramedStream { connection, credit, n_queued: watch::Sender::new(0) })
    }

    /// Opens the missing connections in the background.
    pub(super) fn fill(
        self: &Arc<Self>,
        runtime: &Handle,
        open: impl Fn() -> Option<BoxFuture<'static, io::Result<Stream>>>,
    ) {
        for at in 0..CONNECTIONS {
            match &mut self.slots.lock()[at] {
                slot @ Slot::Empty => *slot = Slot::Busy,
                _ => continue,
            }
            let (pool, opening) = (Arc::clone(self), open());
            runtime.spawn(async move {
                if let Some(opening) = opening
                    && let Err(error) = pool.run(at, opening).await
                {
                    tracing::debug!(%error, "failed to open a connection for shard writes");
                    sleep(RETRY_AFTER).await;
                }
                pool.slots.lock()[at] = Slot::Empty;
            });
        }
    }

    /// The life of a connection. Fails only if the peer never accepted it.
    async fn run(
        &self,
        at: usize,
        opening: BoxFuture<'static, io::Result<Stream>>,
    ) -> io::Result<()> {
        let accepted = async {
            let mut socket = opening.await?;
            streams::read(&mut socket, || ()).await?;
            socket.get_mut().1.set_buffer_limit(Some(WRITE_BYTES));
            Ok::<_, io::Error>(tokio::io::split(socket))
        };
        let (incoming, outgoing) = timeout(CONNECT_TIMEOUT, accepted).await??;
        let ((outbox, writer), watchdog) = (streams::outbox(), Watchdog::default());
        let connection = Arc::new(Connection {
            peer: self.peer.clone(),
            pulse: Arc::clone(&self.pulse),
            outbox,
            calls: Mutex::default(),
            check_pulse: Notify::new(),
        });
        self.slots.lock()[at] = Slot::Open(Arc::clone(&connection));
        let ended = tokio::select! {
            ended = connection.receive(incoming, &watchdog) => ended,
            ended = writer.run(outgoing) => ended,
            error = watchdog.expired() => Err(error),
            () = connection.silence() => Err(io::Error::other(SILENT)),
            () = self.keep_alive(at, &connection) => Ok(()),
        };
        self.slots.lock()[at] = Slot::Busy;
        connection.close(&ended.map_or_else(|error| error.to_string(), |()| CLOSED.to_owned()));
        Ok(())
    }

    /// Returns when the connection has been idle for long, and no stream can get it any more.
    async fn keep_alive(&self, at: usize, connection: &Arc<Connection>) {
        let (mut last_id, mut idle) = (0, Duration::ZERO);
        loop {
            sleep(BULK_PINGS.every).await;
            connection.outbox.signal(Kind::Keepalive, 0);
            if self.pulse.is_silent() {
                connection.check_pulse.notify_one();
            }
            let id = connection.calls.lock().last_id;
            idle = if id == last_id { idle + BULK_PINGS.every } else { Duration::ZERO };
            last_id = id;
            let mut slots = self.slots.lock();
            // The slot and this task have a reference each.
            if idle >= IDLE_TIMEOUT && Arc::strong_count(connection) == 2 {
                slots[at] = Slot::Busy;
                return;
            }
        }
    }
}

const CLOSED: &str = "the connection was closed";

struct Connection {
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
type Outcome = Result<Frame, Error>;

struct Call {
    respond: oneshot::Sender<Outcome>,
    credit: Option<Credit>,
}

impl Connection {
    fn begin(&self, kind: Kind, frame: Frame) -> Result<(u64, oneshot::Receiver<Outcome>), Error> {
        let mut calls = self.calls.lock();
        if calls.is_closed {
            return Err(Error::Unreachable { peer: self.peer.clone(), reason: CLOSED.to_owned() });
        }
        calls.last_id += 1;
        let (id, (respond, response)) = (calls.last_id, oneshot::channel());
        calls.open.insert(id, Call { respond, credit: None });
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

    async fn receive(&self, mut socket: ReadHalf<Stream>, watchdog: &Watchdog) -> io::Result<()> {
        loop {
            let (kind, id, mut frame) = streams::read(&mut socket, || ()).await?;
            watchdog.feed();
            let outcome = match kind {
                Kind::Keepalive => continue,
                Kind::Credit => {
                    let bytes = frame.head.try_get_u32().map_err(|_| streams::unexpected())?;
                    self.return_credit(id, bytes as usize);
                    continue;
                }
                Kind::Response => Ok(Frame::from(frame)),
                Kind::Refused => Err(Error::Refused {
                    peer: self.peer.clone(),
                    reason: String::from_utf8_lossy(&frame.head).into_owned(),
                }),
                Kind::Aborted => Err(self.lost("it aborted the stream")),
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
        tracing::debug!(reason, peer = %self.peer, "a connection for shard writes ended");
        let mut calls = self.calls.lock();
        calls.is_closed = true;
        for (_, call) in calls.open.drain() {
            let _ = call.respond.send(Err(self.lost(reason)));
        }
    }

    fn lost(&self, reason: &str) -> Error {
        Error::Lost { peer: self.peer.clone(), reason: reason.to_owned() }
    }
}

/// Cancels a stream that has no response yet.
struct CancelOnDrop<'a>(&'a Connection, u64);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if self.0.calls.lock().open.contains_key(&self.1) {
            self.0.outbox.signal(Kind::Cancel, self.1);
        }
    }
}

/// One stream on an open connection.
#[derive(Clone)]
pub(super) struct FramedStream {
    connection: Arc<Connection>,
    /// Of the drive and of the peer.
    credit: [Arc<Semaphore>; 2],
    /// Its frames that have had their credit. A later ping is behind them.
    pub(super) n_queued: watch::Sender<usize>,
}

impl FramedStream {
    /// Sends frames as their credit allows, until the response comes. Dropping the future cancels the stream.
    pub(super) async fn send(
        &self,
        request: Request,
        frames: BoxStream<'static, Frame>,
    ) -> Outcome {
        let (connection, mut batches) = (&*self.connection, frames.ready_chunks(BATCH_FRAMES));
        // The peer learns of a stream only once it has credit, so those of a hung drive don't pile up there.
        let first = batches.next().await.unwrap_or_default();
        let credit = self.take_credit(&first).await?;
        let (id, response) = connection.begin(Kind::Open, request.encode())?;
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
            return Err(self.connection.lost("a frame exceeds the size limit"));
        }
        let bytes: u32 = frames.iter().map(|frame| streams::cost(frame.len())).sum();
        let (bytes, [drive, peer]) = (bytes.min(DRIVE_CREDIT_BYTES), self.credit.clone());
        let drive = drive.acquire_many_owned(bytes).await.expect("it is never closed");
        Ok([drive, peer.acquire_many_owned(bytes).await.expect("it is never closed")])
    }

    /// Returns when all that is queued on the connection has arrived; `false` if the connection ends first.
    pub(super) async fn ping(&self) -> bool {
        match self.connection.begin(Kind::Ping, Frame::default()) {
            Ok((_, response)) => matches!(response.await, Ok(Ok(_))),
            Err(_) => false,
        }
    }
}
