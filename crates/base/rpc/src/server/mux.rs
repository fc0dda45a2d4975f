//! Serves a multiplexed connection.

use super::listener::{Admit, Stream};
use crate::error::Refusal;
use crate::frame::Frame;
use crate::framed::Request;
use crate::mux::{CALLS_MAX, Endpoint, MESSAGE_BYTES_MAX, Message, Role, kind};
use crate::service::{Caller, Services};
use futures::FutureExt;
use lakeport_types::NodeId;
use std::io;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;

struct Session {
    endpoint: Endpoint<AbortHandle>,
    node: NodeId,
    services: Services,
    admit: Admit,
}

/// Returns when the connection ends. Once `running` is closed, the client is asked to close it after its open calls.
pub(super) async fn serve(
    stream: Stream,
    node: NodeId,
    services: Services,
    admit: Admit,
    mut running: watch::Receiver<()>,
) -> io::Result<()> {
    let session =
        Arc::new(Session { endpoint: Endpoint::new(Role::Server), node, services, admit });
    let mut serving = pin!(session.endpoint.run(stream, |message| session.receive(message)));
    let ended = tokio::select! {
        biased;
        ended = &mut serving => ended,
        _ = running.changed() => {
            session.endpoint.update(|state| state.outbox.signal(kind::GO_AWAY, 0));
            serving.await
        }
    };
    let calls = std::mem::take(&mut session.endpoint.state.lock().calls);
    calls.values().for_each(AbortHandle::abort);
    ended
}

impl Session {
    fn receive(self: &Arc<Self>, message: Message) -> io::Result<()> {
        let id = message.id;
        match message.kind {
            kind::REQUEST => {
                let request = Request::decode(message.frame).ok_or(io::ErrorKind::InvalidData)?;
                // Locked first, so that the call is registered before it can finish.
                let mut state = self.endpoint.state.lock();
                if state.calls.len() + state.outbox.n_messages() >= CALLS_MAX {
                    return Err(io::Error::other("too many open calls"));
                }
                let task = tokio::spawn(Arc::clone(self).respond(id, request));
                state.calls.insert(id, task.abort_handle());
            }
            kind::CANCEL => {
                let task = self.endpoint.update(|state| {
                    state.outbox.withdraw(id);
                    state.calls.remove(&id)
                });
                task.iter().for_each(AbortHandle::abort);
            }
            _ => return Err(io::ErrorKind::InvalidData.into()),
        }
        Ok(())
    }

    async fn respond(self: Arc<Self>, id: u64, request: Request) {
        let failed = |reason: &'static str| (kind::FAILED, Frame::of(reason));
        let allowed = request.allowed;
        let call = AssertUnwindSafe(self.call(request)).catch_unwind();
        let (kind, frame) = match timeout(allowed, call).await {
            Ok(Ok(Ok(frame))) if frame.len() <= MESSAGE_BYTES_MAX => (kind::RESPONSE, frame),
            Ok(Ok(Ok(_))) => failed("a frame exceeds the size limit"),
            Ok(Ok(Err(refusal))) => (kind::REFUSED, Frame::of(refusal.to_string())),
            Ok(Err(_)) => failed("the handler panicked"),
            Err(_) => failed("the caller's deadline has passed"),
        };
        self.endpoint.update(|state| {
            if state.calls.remove(&id).is_some() {
                state.outbox.push(Message { kind, id, frame });
            }
        });
    }

    async fn call(&self, request: Request) -> Result<Frame, Refusal> {
        if !(self.admit)(self.node) {
            return Err(Refusal::NotAllowed("the calling node is not a member of the cluster"));
        }
        let Some(service) = self.services.get(&request.service) else {
            return Err(Refusal::NotNow(format!(
                "service {} has not started yet",
                request.service
            )));
        };
        service.call(Caller::Node(self.node), &request.method, request.frame, request.allowed).await
    }
}
