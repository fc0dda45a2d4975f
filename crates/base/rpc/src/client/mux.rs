//! The calling end of a multiplexed connection.

use super::connection::Stream;
use super::limits::Pings;
use crate::error::Error;
use crate::frame::Frame;
use crate::framed::Request;
use crate::mux::{CALLS_MAX, Endpoint, MESSAGE_BYTES_MAX, Message, Role, kind};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::Instant;

type Shared = Endpoint<oneshot::Sender<Message>>;

/// Dropping it closes the connection.
pub(super) struct Multiplexed {
    endpoint: Arc<Shared>,
    slots: Semaphore,
    next_id: AtomicU64,
    /// Closed when the connection is.
    pub(super) open: watch::Receiver<()>,
}

impl Multiplexed {
    pub(super) fn start(stream: Stream, pings: Pings) -> Arc<Self> {
        let endpoint = Arc::new(Shared::new(Role::Client(pings.when_idle)));
        let (is_open, open) = watch::channel(());
        tokio::spawn(Driver { endpoint: Arc::clone(&endpoint), _is_open: is_open }.run(stream));
        Arc::new(Self { endpoint, slots: Semaphore::new(CALLS_MAX), next_id: 1.into(), open })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.endpoint.state.lock().is_closing
    }

    /// Has no time limit of its own. Dropping the future cancels the call.
    pub(super) async fn call(&self, peer: &str, request: Request) -> Result<Frame, Error> {
        const CLOSED: &str = "the connection was closed";
        let unsent = || Error::Unreachable { peer: peer.to_owned(), reason: CLOSED.to_owned() };
        let lost = |reason: &str| Error::Lost { peer: peer.to_owned(), reason: reason.to_owned() };
        let frame = request.encode();
        if frame.len() > MESSAGE_BYTES_MAX {
            return Err(lost("a frame exceeds the size limit"));
        }
        let _slot = self.slots.acquire().await;
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let (respond, response) = oneshot::channel();
        self.endpoint.update(|state| {
            if state.is_closing {
                return Err(unsent());
            }
            if state.calls.is_empty() {
                state.busy_since = Instant::now();
            }
            state.calls.insert(id, respond);
            state.outbox.push(Message { kind: kind::REQUEST, id, frame });
            Ok(())
        })?;
        // Dropped before the slot, so that the server never sees too many calls.
        let _cancel = CancelOnDrop { endpoint: &self.endpoint, id };
        let Ok(response) = response.await else {
            let is_unsent = self.endpoint.state.lock().outbox.withdraw(id);
            return Err(if is_unsent { unsent() } else { lost(CLOSED) });
        };
        if response.kind == kind::RESPONSE {
            return Ok(response.frame);
        }
        let reason = String::from_utf8_lossy(&response.frame.head).into_owned();
        Err(match response.kind {
            kind::REFUSED => Error::Refused { peer: peer.to_owned(), reason },
            _ => lost(&reason),
        })
    }
}

impl Drop for Multiplexed {
    fn drop(&mut self) {
        self.endpoint.update(|state| state.is_closing = true);
    }
}

struct CancelOnDrop<'a> {
    endpoint: &'a Shared,
    id: u64,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        let was_open = self.endpoint.state.lock().calls.remove(&self.id).is_some();
        if was_open {
            self.endpoint.update(|state| {
                if !state.outbox.withdraw(self.id) {
                    state.outbox.signal(kind::CANCEL, self.id);
                }
            });
        }
    }
}

/// The connection's task. However it ends, the open calls fail.
struct Driver {
    endpoint: Arc<Shared>,
    _is_open: watch::Sender<()>,
}

impl Driver {
    async fn run(self, stream: Stream) {
        if let Err(error) = self.endpoint.run(stream, |message| self.receive(message)).await {
            tracing::debug!(%error, "connection to a peer ended");
        }
    }

    fn receive(&self, message: Message) -> io::Result<()> {
        match message.kind {
            kind::RESPONSE | kind::REFUSED | kind::FAILED => {
                let caller = self.endpoint.state.lock().calls.remove(&message.id);
                if let Some(caller) = caller {
                    let _ = caller.send(message);
                }
            }
            // It ends the incomplete response of a call that this end has cancelled.
            kind::CANCEL => {}
            kind::GO_AWAY => self.endpoint.state.lock().is_closing = true,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
        Ok(())
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let callers = self.endpoint.update(|state| {
            state.is_closing = true;
            std::mem::take(&mut state.calls)
        });
        drop(callers);
    }
}
