//! Serves a connection for shard writes. Reading it never waits for a service, so a hung drive blocks only its own streams.

use super::listener::{Admit, Stream};
use crate::error::Refusal;
use crate::frame::{AlignedFrame, Frame};
use crate::framed::Request;
use crate::service::{Caller, Frames, Services};
use crate::streams::{self, Kind, Outbox, PEER_CREDIT_BYTES, Watchdog};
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
const NOT_A_MEMBER: &str = "the calling node is not a member of the cluster";

/// A frame with its share of the connection's buffer, or `None` at the end of the stream.
type Item = Option<(AlignedFrame, OwnedSemaphorePermit)>;

struct OpenStream {
    items: mpsc::UnboundedSender<Item>,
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
}

/// Returns when the connection ends, or after its open streams once `running` is closed.
pub(super) async fn serve(
    socket: Stream,
    node: NodeId,
    (services, admit): (Services, Admit),
    streams_max: u32,
    mut running: watch::Receiver<()>,
) -> io::Result<()> {
    if !admit(node) {
        return Err(io::Error::other(NOT_A_MEMBER));
    }
    let (incoming, outgoing) = tokio::io::split(socket);
    let ((outbox, writer), watchdog) = (streams::outbox(), Watchdog::default());
    outbox.signal(Kind::Keepalive, 0);
    let (open, slots) = (Mutex::default(), Arc::new(Semaphore::new(streams_max as usize)));
    let connection = Arc::new(Connection { node, services, admit, outbox, open, slots });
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
        let progress = || {
            if watchdog.feed() {
                self.outbox.signal(Kind::Keepalive, 0);
            }
        };
        loop {
            let (kind, id, frame) = streams::read(&mut socket, progress).await?;
            match kind {
                Kind::Keepalive => {}
                Kind::Ping => self.outbox.signal(Kind::Response, id),
                Kind::Open => {
                    let request = Request::decode(Frame::of(frame.head));
                    if let Err(refusal) = self.start(id, request.ok_or_else(streams::unexpected)?) {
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
        if let Some(stream) = self.open.lock().get(&id) {
            let _ = stream.items.send(item);
        }
    }

    fn start(self: &Arc<Self>, id: u64, request: Request) -> Result<(), Refusal> {
        let Request { allowed, service: name, method, .. } = request;
        if !(self.admit)(self.node) {
            return Err(Refusal::NotAllowed(NOT_A_MEMBER));
        }
        let Some(service) = self.services.get(&name) else {
            return Err(Refusal::NotNow(format!("service {name} has not started yet")));
        };
        let Ok(_slot) = Arc::clone(&self.slots).try_acquire_owned() else {
            return Err(Refusal::NotNow("the node is stopping or has too many streams".to_owned()));
        };
        let ((sender, items), (_cancel, cancelled)) =
            (mpsc::unbounded_channel(), oneshot::channel::<()>());
        self.open.lock().insert(id, OpenStream { items: sender, _cancel });
        let inflow = Inflow { id, items, outbox: self.outbox.clone(), owed: 0, has_ended: false };
        let responder = Responder { connection: Arc::clone(self), id, outcome: None, _slot };
        let caller = Caller::Node(self.node);
        tokio::spawn(async move {
            let work = service.take(caller, &method, Frames::of_framed(inflow), allowed);
            let outcome = tokio::select! {
                biased;
                _ = cancelled => None,
                outcome = timeout(allowed, work) => outcome.ok(),
            };
            responder.finish(outcome);
        });
        Ok(())
    }
}

fn cost(frame: &AlignedFrame) -> u32 {
    streams::cost(frame.head.len() + frame.body.len())
}

/// Sends the last message of a stream, also if its service panics: the client keeps the stream's credit until then.
struct Responder {
    connection: Arc<Connection>,
    id: u64,
    outcome: Option<Result<Frame, Refusal>>,
    _slot: OwnedSemaphorePermit,
}

impl Responder {
    fn finish(mut self, outcome: Option<Result<Frame, Refusal>>) {
        self.outcome = outcome;
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.connection.open.lock().remove(&self.id);
        let (kind, frame) = match self.outcome.take() {
            Some(Ok(frame)) => (Kind::Response, frame),
            Some(Err(refusal)) => (Kind::Refused, Frame::of(refusal.to_string())),
            None => (Kind::Aborted, Frame::default()),
        };
        self.connection.outbox.send(kind, self.id, frame);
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
