//! The framed connections to one peer. No call waits for one: without an idle connection, it uses gRPC.

use super::connection::{CONNECT_TIMEOUT, Stream};
use super::pulse::Heard;
use crate::flow::Stopwatch;
use crate::frame::{AlignedFrame, Frame};
use crate::framed::{self, IDLE_TIMEOUT};
use crate::sealed::Sealed;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use rustls::Side;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, oneshot};
use tokio::time::{Instant, timeout};

/// Several reads for each of a peer's 24 drives.
const CONNECTIONS_PER_PEER: usize = 64;
/// A cancelled call closes its connection. This bounds the handshakes, and the ports in `TIME_WAIT`.
const OPEN_EVERY: Duration = Duration::from_millis(10);
/// The pause after a failed attempt: the peer runs an earlier release, or is at its limit.
const RETRY_AFTER: Duration = Duration::from_secs(10);

/// A request, where its response goes, and who is told of its progress.
type Exchange = (Frame, oneshot::Sender<AlignedFrame>, Option<Stopwatch>);

pub(super) struct Pool {
    /// The most recently used is last and is taken first, so that spare ones expire.
    idle: Mutex<Vec<oneshot::Sender<Exchange>>>,
    next_open: Mutex<Instant>,
    slots: Arc<Semaphore>,
}

impl Pool {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            idle: Mutex::default(),
            next_open: Mutex::new(Instant::now()),
            slots: Arc::new(Semaphore::new(CONNECTIONS_PER_PEER)),
        })
    }

    /// Sends a request if a connection is idle. Dropping the receiver cancels the call.
    pub(super) fn send(
        &self,
        request: Frame,
        progress: Option<Stopwatch>,
    ) -> Option<oneshot::Receiver<AlignedFrame>> {
        let (respond, response) = oneshot::channel();
        let mut exchange = (request, respond, progress);
        loop {
            let connection = self.idle.lock().pop()?;
            match connection.send(exchange) {
                Ok(()) => return Some(response),
                Err(unsent) => exchange = unsent,
            }
        }
    }

    pub(super) fn close_idle(&self) {
        self.idle.lock().clear();
    }

    /// Opens another connection in the background, if the limits allow. `node_slots` is shared by all pools.
    pub(super) fn grow(
        self: &Arc<Self>,
        node_slots: &Arc<Semaphore>,
        runtime: &Handle,
        open: BoxFuture<'static, io::Result<Stream>>,
    ) {
        let (mut next_open, now) = (self.next_open.lock(), Instant::now());
        if now < *next_open {
            return;
        }
        *next_open = now + OPEN_EVERY;
        drop(next_open);
        let slots = [&self.slots, node_slots].map(|slots| Arc::clone(slots).try_acquire_owned());
        if slots.iter().any(Result::is_err) {
            return;
        }
        let pool = Arc::downgrade(self);
        runtime.spawn(async move {
            let accepted = async {
                let mut stream = open.await?;
                framed::read(&mut stream).await?;
                let (socket, tls) = stream.into_inner();
                Sealed::after_tls(socket.into_inner(), &tls, Side::Client)
            };
            match timeout(CONNECT_TIMEOUT, accepted).await.unwrap_or_else(|late| Err(late.into())) {
                Ok(stream) => {
                    run(stream, &pool).await;
                }
                Err(error) => {
                    tracing::debug!(%error, "failed to open a framed connection");
                    if let Some(pool) = pool.upgrade() {
                        *pool.next_open.lock() = Instant::now() + RETRY_AFTER;
                    }
                }
            }
            drop(slots);
        });
    }

    fn add_idle(&self) -> oneshot::Receiver<Exchange> {
        let (connection, next) = oneshot::channel();
        let mut idle = self.idle.lock();
        idle.retain(|connection| !connection.is_closed());
        idle.push(connection);
        next
    }
}

/// The task of a connection, so that a response is received even while its caller is not polled.
async fn run(mut stream: Sealed<Heard>, pool: &Weak<Pool>) -> Option<()> {
    let mut next = pool.upgrade()?.add_idle();
    loop {
        let (request, mut respond, progress) = tokio::select! {
            biased;
            next = timeout(IDLE_TIMEOUT, next) => next.ok()?.ok()?,
            () = stream.closed() => return None,
        };
        let exchange = async {
            stream.write(request).await?;
            stream.read(|| progress.iter().for_each(Stopwatch::progress)).await
        };
        let response = tokio::select! {
            biased;
            response = exchange => response.ok()?,
            () = respond.closed() => return None,
        };
        // First, so that the caller's next request finds it.
        next = pool.upgrade()?.add_idle();
        let _ = respond.send(response);
    }
}
