//! Typed calls. A [`Method`] is declared once, and both its callers and its handler use that declaration.

use crate::{Caller, Error, Frame, Lane, Peers, Refusal, Service, Services};
use async_trait::async_trait;
use futures::future::BoxFuture;
use lakeport_types::NodeId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// A request or a response. Serde's types are sent as JSON, and a [`Frame`] is sent unchanged.
pub trait Payload: Sized {
    fn to_frame(&self) -> Result<Frame, String>;

    fn from_frame(frame: Frame) -> Result<Self, String>;
}

impl<T: Serialize + DeserializeOwned> Payload for T {
    fn to_frame(&self) -> Result<Frame, String> {
        serde_json::to_vec(self).map(Frame::of).map_err(|error| error.to_string())
    }

    fn from_frame(frame: Frame) -> Result<Self, String> {
        // Serde's own message can quote a value, which may be a key.
        serde_json::from_slice(&frame.head)
            .map_err(|error| format!("unexpected JSON at column {}", error.column()))
    }
}

impl Payload for Frame {
    fn to_frame(&self) -> Result<Frame, String> {
        Ok(self.clone())
    }

    fn from_frame(frame: Frame) -> Result<Self, String> {
        Ok(frame)
    }
}

/// A method that members of the cluster call. Nodes of different releases call each other during an
/// upgrade, so its names and encodings must not change.
pub struct Method<Request, Response> {
    service: &'static str,
    name: &'static str,
    lane: Lane,
    types: PhantomData<fn(Request) -> Response>,
}

impl<Request: Payload, Response: Payload> Method<Request, Response> {
    pub const fn new(service: &'static str, name: &'static str) -> Self {
        Self { service, name, lane: Lane::Calls, types: PhantomData }
    }

    /// Uses [`Lane::Bulk`], so that the handler does not run on the threads that Raft needs.
    #[must_use]
    pub const fn bulk(self) -> Self {
        Self { lane: Lane::Bulk, ..self }
    }

    /// A response that can't be decoded is [`Error::Lost`], because the peer may have acted.
    pub async fn call(
        self,
        peers: &Peers,
        to: NodeId,
        request: &Request,
        allowed: Duration,
    ) -> Result<Response, Error> {
        let peer = || format!("node {to}");
        let request =
            request.to_frame().map_err(|reason| Error::Unreachable { peer: peer(), reason })?;
        let response = peers.call(to, self.lane, self.service, self.name, request, allowed).await?;
        Response::from_frame(response).map_err(|reason| Error::Lost { peer: peer(), reason })
    }
}

type Handler =
    Box<dyn Fn(NodeId, Frame) -> BoxFuture<'static, Result<Frame, Refusal>> + Send + Sync>;

/// The handlers of a service's methods. Each gets a clone of the state, the caller and the request.
#[must_use]
pub struct Router<State> {
    state: State,
    services: HashMap<&'static str, Handlers>,
}

impl<State: Clone + Send + Sync + 'static> Router<State> {
    pub fn new(state: State) -> Self {
        Self { state, services: HashMap::new() }
    }

    pub fn on<Request, Response, Work>(
        mut self,
        method: Method<Request, Response>,
        handle: fn(State, NodeId, Request) -> Work,
    ) -> Self
    where
        Request: Payload + Send + 'static,
        Response: Payload + 'static,
        Work: Future<Output = Result<Response, Refusal>> + Send + 'static,
    {
        let state = self.state.clone();
        let handler: Handler = Box::new(move |caller, frame| {
            let state = state.clone();
            Box::pin(async move {
                let request = Request::from_frame(frame).map_err(Refusal::NotUnderstood)?;
                handle(state, caller, request).await?.to_frame().map_err(Refusal::NotNow)
            })
        });
        self.services.entry(method.service).or_default().0.insert(method.name, handler);
        self
    }

    /// Starts answering calls. It replaces an earlier service of the same name.
    pub fn register(self, services: &Services) {
        for (name, handlers) in self.services {
            services.add(name, Arc::new(handlers));
        }
    }
}

#[derive(Default)]
struct Handlers(HashMap<&'static str, Handler>);

#[async_trait]
impl Service for Handlers {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let handler = self.0.get(method).ok_or_else(|| Refusal::unknown_method(method))?;
        handler(caller.member()?, request).await
    }
}
