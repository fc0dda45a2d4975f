//! Serves a connection for shard reads or writes. Reading it never waits for a service, so a hung drive blocks only its own streams.

use super::listener::{Admit, Stream};
use crate::error::Refusal;
use crate::frame::{AlignedFrame, FRAME_BYTES_MAX, Frame};
use crate::framed::{Request, TOO_LARGE, WRITE_BYTES};
use crate::service::{Caller, Frames, Service, Services};
use crate::streams::{self, Kind, Outbox, PEER_CREDIT_BYTES, Watchdog};
use bytes::Bytes;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::ReadHalf;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

/// Less credit than this is not returned while the stream has more to take. A small shard then costs one message, its response.
const RETURNED_BYTES_MIN: u32 = 64 * 1024;
/// How long a server that stops waits for the client to read the last responses and close the connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Responses to reads that may be in the outbox, where they can't be cancelled. Two cells and their heads keep the writer busy.
const QUEUED_BYTES_MAX: u32 = 3 << 20;

/// A frame with its share of the connection's buffer, or `None` at the end of the stream.
type Item = Option<(AlignedFrame, OwnedSemaphorePermit)>;

struct OpenStream {
    /// `None` for a read.
    items: Option<mpsc::UnboundedSender<Item>>,
    /// Dropping it ends the stream's task.
    _cancel: oneshot::Sender<()>,
}

struct Connection {
    node: NodeId,
    services: Services,
    admit: Admit,
    outbox: Outbox,
    open: Mutex<HashMap<u64, OpenStream>>,
    slots: Arc<Semaphore>,
    /// The unused part of [`QUEUED_BYTES_MAX`].
    queue_room: Arc<Semaphore>,
}

/// Returns when the connection ends, or after its open streams once `running` is closed.
pub(super) async fn serve(
    mut socket: Stream,
    node: NodeId,
    services: Services,
    admit: Admit,
    streams_max: u32,
    mut running: watch::Receiver<()>,
) -> io::Result<()> {
    socket.get_mut().1.set_buffer_limit(Some(WRITE_BYTES));
    let (incoming, outgoing) = tokio::io::split(socket);
    let (outbox, writer) = streams::outbox();
    let watchdog = Watchdog::default();
    outbox.signal(Kind::Keepalive, 0);
    let open = Mutex::default();
    let slots = Arc::new(Semaphore::new(streams_max as usize));
    let queue_room = Arc::new(Semaphore::new(QUEUED_BYTES_MAX as usize));
    let connection =
        Arc::new(Connection { node, services, admit, outbox, open, slots, queue_room });
    let stopped = async {
        let _ = running.changed().await;
        // New streams find no slot from here on.
        let _all = connection.slots.acquire_many(streams_max).await;
        connection.outbox.signal(Kind::Close, 0);
        sleep(CLOSE_TIMEOUT).await;
    };
    let ended = tokio::select! {
        ended = connection.receive(incoming, &watchdog) => ended,
        ended = writer.run(outgoing) => ended,
        error = watchdog.expired() => Err(error),
        () = stopped => Ok(()),
    };
    connection.open.lock().clear();
    ended
}

impl Connection {
    async fn receive(
        self: &Arc<Self>,
        mut socket: ReadHalf<Stream>,
        watchdog: &Watchdog,
    ) -> io::Result<()> {
        // The client's credit keeps this from running out.
        let buffer = Arc::new(Semaphore::new(PEER_CREDIT_BYTES));
        // On a slow link, the client's keepalive may be far behind the bytes that are arriving.
        let progress = |_| {
            if watchdog.feed() {
                self.outbox.signal(Kind::Keepalive, 0);
            }
        };
        loop {
            let (kind, id, frame) = streams::read(&mut socket, progress).await?;
            match kind {
                Kind::Keepalive => {}
                Kind::Ping => self.outbox.signal(Kind::Response, id),
                Kind::Open | Kind::Call => {
                    let request = Request::decode(frame.into()).ok_or_else(streams::unexpected)?;
                    let started = if kind == Kind::Call {
                        self.start_read(id, request)
                    } else {
                        self.start_write(id, request)
                    };
                    if let Err(refusal) = started {
                        self.outbox.send(Kind::Refused, id, Frame::of(refusal.to_string()));
                    }
                }
                Kind::Data => {
                    let share = Arc::clone(&buffer).acquire_many_owned(cost(&frame)).await;
                    self.deliver(id, Some((frame, share.map_err(io::Error::other)?)));
                }
                Kind::End => self.deliver(id, None),
                Kind::Cancel => drop(self.open.lock().remove(&id)),
                _ => return Err(streams::unexpected()),
            }
        }
    }

    /// Drops what arrives after a stream's response.
    fn deliver(&self, id: u64, item: Item) {
        if let Some(items) = self.open.lock().get(&id).and_then(|stream| stream.items.as_ref()) {
            let _ = items.send(item);
        }
    }

    /// Finds the service of a request, if the caller is still a member.
    fn service(&self, name: &str) -> Result<Arc<dyn Service>, Refusal> {
        if !(self.admit)(self.node) {
            return Err(Refusal::NotAllowed("the calling node is not a member of the cluster"));
        }
        let service = self.services.get(name);
        service.ok_or_else(|| Refusal::NotNow(format!("service {name} has not started yet")))
    }

    fn start_read(self: &Arc<Self>, id: u64, request: Request) -> Result<(), Refusal> {
        let service = self.service(&request.service)?;
        let Request { allowed, method, frame, .. } = request;
        let caller = Caller::Node(self.node);
        let queue_room = Arc::clone(&self.queue_room);
        self.spawn(id, None, allowed, async move {
            let Frame { head, body } = service.call(caller, &method, frame, allowed).await?;
            let bytes = streams::cost(head.len() + body.len()).min(QUEUED_BYTES_MAX);
            let _room = queue_room.acquire_many_owned(bytes).await.expect("it is never closed");
            Ok(Frame { head, body: Bytes::from_owner(QueuedBody { body, _room }) })
        })
    }

    fn start_write(self: &Arc<Self>, id: u64, request: Request) -> Result<(), Refusal> {
        let service = self.service(&request.service)?;
        let Request { allowed, method, .. } = request;
        let caller = Caller::Node(self.node);
        let (sender, items) = mpsc::unbounded_channel();
        let inflow = Inflow { id, items, outbox: self.outbox.clone(), owed: 0, has_ended: false };
        self.spawn(id, Some(sender), allowed, async move {
            service.take(caller, &method, Frames::of_framed(inflow), allowed).await
        })
    }

    /// Runs a stream's work until it ends, is cancelled or runs out of time, and then sends the stream's last message.
    fn spawn(
        self: &Arc<Self>,
        id: u64,
        items: Option<mpsc::UnboundedSender<Item>>,
        allowed: Duration,
        work: impl Future<Output = Result<Frame, Refusal>> + Send + 'static,
    ) -> Result<(), Refusal> {
        let Ok(_slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            return Err(Refusal::NotNow("the node is stopping or has too many streams".to_owned()));
        };
        let (_cancel, cancelled) = oneshot::channel::<()>();
        self.open.lock().insert(id, OpenStream { items, _cancel });
        let ending = Ending::aborted("the handler panicked");
        let responder = Responder { connection: Arc::clone(self), id, ending, _slot };
        tokio::spawn(async move {
            let ending = tokio::select! {
                biased;
                _ = cancelled => Ending::aborted("the caller cancelled"),
                outcome = timeout(allowed, work) => match outcome {
                    Ok(outcome) => Ending::of(outcome),
                    Err(_) => Ending::aborted("the caller's deadline has passed"),
                },
            };
            responder.finish(ending);
        });
        Ok(())
    }
}

/// A response's body, which keeps its room in the outbox until it has been written.
struct QueuedBody {
    body: Bytes,
    _room: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for QueuedBody {
    fn as_ref(&self) -> &[u8] {
        &self.body
    }
}

/// The last message of a stream.
struct Ending {
    kind: Kind,
    frame: Frame,
}

impl Ending {
    fn of(outcome: Result<Frame, Refusal>) -> Self {
        match outcome {
            Ok(frame) if frame.len() > FRAME_BYTES_MAX => Self::aborted(TOO_LARGE),
            Ok(frame) => Self { kind: Kind::Response, frame },
            Err(refusal) => Self { kind: Kind::Refused, frame: Frame::of(refusal.to_string()) },
        }
    }

    fn aborted(reason: &'static str) -> Self {
        Self { kind: Kind::Aborted, frame: Frame::of(reason) }
    }
}

fn cost(frame: &AlignedFrame) -> u32 {
    streams::cost(frame.head.len() + frame.body.len())
}

/// Sends the last message of a stream, also if its service panics: the client keeps the stream's credit until then.
struct Responder {
    connection: Arc<Connection>,
    id: u64,
    ending: Ending,
    _slot: OwnedSemaphorePermit,
}

impl Responder {
    fn finish(mut self, ending: Ending) {
        self.ending = ending;
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.connection.open.lock().remove(&self.id);
        let frame = std::mem::take(&mut self.ending.frame);
        self.connection.outbox.send(self.ending.kind, self.id, frame);
    }
}

/// The receiving side of one stream. Taking a frame returns its credit.
pub(crate) struct Inflow {
    id: u64,
    items: mpsc::UnboundedReceiver<Item>,
    outbox: Outbox,
    owed: u32,
    has_ended: bool,
}

impl Inflow {
    pub(crate) async fn next(&mut self) -> Result<Option<AlignedFrame>, String> {
        if self.has_ended {
            return Ok(None);
        }
        let Some((frame, _share)) = self.items.recv().await.ok_or("the stream broke off")? else {
            self.has_ended = true;
            return Ok(None);
        };
        self.owed += cost(&frame);
        if self.owed >= RETURNED_BYTES_MIN || self.items.is_empty() {
            let bytes = std::mem::take(&mut self.owed).to_be_bytes();
            self.outbox.send(Kind::Credit, self.id, Frame::of(bytes.to_vec()));
        }
        Ok(Some(frame))
    }
}
