use super::address_book::AddressBook;
use super::connection::{CONNECT_TIMEOUT, Connection, LATE, NOT_A_NODE};
use super::lane::Lane;
use super::limits::QUICK_PINGS;
use super::link::{ATTEMPT_EVERY, Link, NoConnection};
use super::pulse::Pulse;
use super::shard_links::ShardLinks;
use crate::error::Error;
use crate::flow::{Direction, QueueDelay, Window};
use crate::frame::{Frame, FrameCodec};
use crate::framed;
use crate::service::{ALLOWED, CALL, TAKE, message_bytes_max};
use crate::tls::{Tls, why_not_joined};
use arc_swap::ArcSwap;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::Uri;
use http::uri::PathAndQuery;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

/// The other nodes, as far as this one can call them.
pub struct Peers {
    pub(super) tls: Arc<Tls>,
    addresses: ArcSwap<BTreeMap<NodeId, String>>,
    /// Locked while `addresses` is changed.
    book: Mutex<AddressBook>,
    links: Mutex<HashMap<(NodeId, Lane), Arc<LaneLink>>>,
    pulses: Mutex<HashMap<NodeId, Arc<Pulse>>>,
    shard_links: Mutex<HashMap<NodeId, Arc<ShardLinks>>>,
    pub(super) reads: Arc<Window>,
    pub(super) writes: Arc<Window>,
    /// Where connections for shards are worked on, and all others.
    bulk: Handle,
    quick: Handle,
}

type LaneLink = Link<Connection>;

pub(super) const NO_ADDRESS: &str = "its address is not known";
pub(super) const SILENT: &str = "it has stopped responding";
/// The longest that a congested link may hold up a ping, or the next bytes of a response.
pub(super) const LINK_STALL_MAX: Duration = Duration::from_secs(60);

pub(super) struct Call<'a> {
    kind: &'static str,
    service: &'a str,
    method: &'a str,
    started: Instant,
    deadline: Instant,
}

impl Peers {
    /// Calls nobody before it is told where nodes are. Belongs to the runtime that it is made in.
    pub fn new(tls: Arc<Tls>) -> Arc<Self> {
        Self::with_quick(tls, Handle::current())
    }

    /// As [`Self::new`], with threads of their own for all that is no shard: a heartbeat must not wait for its
    /// turn behind megabytes that are being encrypted either.
    pub fn with_quick(tls: Arc<Tls>, quick: Handle) -> Arc<Self> {
        Arc::new(Self {
            tls,
            addresses: ArcSwap::default(),
            book: Mutex::default(),
            links: Mutex::default(),
            pulses: Mutex::default(),
            shard_links: Mutex::default(),
            reads: Window::new(Direction::Read),
            writes: Window::new(Direction::Write),
            bulk: Handle::current(),
            quick,
        })
    }

    /// Says where nodes are, as `host:port` of their cluster listeners. Open connections stay.
    pub fn set_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        let mut book = self.book.lock();
        self.use_addresses(book.record(addresses));
    }

    fn use_addresses(&self, addresses: BTreeMap<NodeId, String>) {
        let before = self.addresses.swap(Arc::new(addresses));
        let now = self.addresses.load();
        let moved = |node: &NodeId| before.get(node) != now.get(node);
        self.links.lock().retain(|(node, _), _| !moved(node));
        self.pulses.lock().retain(|node, _| !moved(node));
        self.shard_links.lock().retain(|node, _| !moved(node));
    }

    /// Takes the address of a node of which nothing was known.
    pub fn learn(&self, node: NodeId, address: &str) {
        if !address.is_empty() && !self.addresses.load().contains_key(&node) {
            self.set_address(node, address);
        }
    }

    /// Takes the address of one node, whatever was known before.
    pub fn set_address(&self, node: NodeId, address: &str) {
        let _book = self.book.lock();
        let mut addresses = BTreeMap::clone(&self.addresses.load());
        if addresses.insert(node, address.to_owned()).as_deref() != Some(address) {
            self.use_addresses(addresses);
        }
    }

    /// Takes the address that a node has just given itself. It holds until [`Self::set_addresses`] has news of that node.
    pub fn discover(&self, node: NodeId, address: &str) {
        self.book.lock().discover(node, address);
        self.set_address(node, address);
    }

    /// Whether a discovered address differs from the one given to [`Self::set_addresses`].
    pub fn has_unrecorded_address(&self) -> bool {
        self.book.lock().is_outdated()
    }

    pub fn nodes(&self) -> Vec<NodeId> {
        self.addresses.load().keys().copied().collect()
    }

    pub fn address(&self, node: NodeId) -> Option<String> {
        self.addresses.load().get(&node).cloned()
    }

    /// Whether nobody should wait for a node: its process has ended, or nothing is heard of it although it was
    /// asked. It may be back a moment later.
    pub fn is_away(&self, node: NodeId) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let pulse = self.pulse(node);
            let soon = Instant::now() + ATTEMPT_EVERY;
            let connected = self.connect(node, Lane::Calls, soon, &pulse).await;
            pulse.is_silent() || connected.is_err_and(|failure| failure.is_refused)
        })
    }

    /// Whether a node owes a sign of life for longer than anybody waits for one. Asks nobody: of a node that was not
    /// asked anything it is not known.
    pub fn is_silent(&self, node: NodeId) -> bool {
        self.pulse(node).is_silent()
    }

    /// Returns when the process of a node has certainly ended: its connection is closed, and its machine refuses
    /// another one. One that is only silent may be at work. Cancel safe.
    pub fn until_gone(&self, node: NodeId) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let pulse = self.pulse(node);
            loop {
                let soon = Instant::now() + CONNECT_TIMEOUT;
                match self.connect(node, Lane::Calls, soon, &pulse).await {
                    Ok(connection) => connection.closed().await,
                    Err(failure) if failure.is_refused => return,
                    Err(_) => tokio::time::sleep(ATTEMPT_EVERY).await,
                }
            }
        })
    }

    /// Calls a method of a service on a node, and waits for its answer for `allowed` at most, and no longer than
    /// anything is heard of the node.
    ///
    /// # Cancel safety
    /// Dropping the future tells the peer to drop the call; whether it had acted is not known.
    pub async fn call(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        self.ask(to, lane, Call::new(CALL, service, method, allowed), Sent::Frame(request)).await
    }

    /// Makes the call of [`Self::call`] or [`Self::send`].
    fn ask<'a>(
        &'a self,
        to: NodeId,
        lane: Lane,
        call: Call<'a>,
        sent: Sent,
    ) -> BoxFuture<'a, Result<Frame, Error>> {
        Box::pin(async move {
            let pulse = self.pulse(to);
            let answer = match self.connect(to, lane, call.deadline, &pulse).await {
                Ok(connection) => {
                    let answer = async {
                        match sent {
                            Sent::Frame(frame) => call.unary(connection, name_of(to), frame).await,
                            Sent::Stream(frames) => {
                                call.streaming(connection, name_of(to), frames).await
                            }
                        }
                    };
                    unless_silent(&pulse, to, answer).await
                }
                Err(failure) => Err(unreachable(name_of(to), failure)),
            };
            self.conclude(to, lane, &call, answer.as_ref().err());
            answer
        })
    }

    /// Counts a call that has ended, and acts on what its failure says about the peer.
    pub(super) fn conclude(&self, to: NodeId, lane: Lane, call: &Call<'_>, error: Option<&Error>) {
        // Connections that have no call during an outage may die unnoticed.
        if error.is_some() && self.is_silent(to) {
            let shard_links = self.shard_links.lock().get(&to).cloned();
            if let Some(shard_links) = shard_links {
                shard_links.discard_connections();
            }
            let calls = self.links.lock().get(&(to, Lane::Calls)).cloned();
            if let Some(calls) = calls.filter(|_| lane == Lane::Raft) {
                calls.discard_connections();
            }
        }
        if let Some(Error::Unreachable { .. }) = error {
            self.reads.forget_latency(to);
            self.writes.forget_latency(to);
        }
        record(call, lane, error);
    }

    /// Takes no lock while nothing is queued.
    pub fn queue_delay(&self) -> QueueDelay {
        QueueDelay { reads: self.reads.queue_delay(), writes: self.writes.queue_delay() }
    }

    /// The usual delay of a read on the link while that is congested, and otherwise zero.
    pub fn read_congestion(&self) -> Duration {
        // Requests and acknowledgements queue behind writes.
        self.reads.congestion().max(self.writes.congestion())
    }

    pub(super) fn shard_links(&self, node: NodeId) -> Arc<ShardLinks> {
        let new = || Arc::new(ShardLinks::new(node, &self.bulk));
        Arc::clone(self.shard_links.lock().entry(node).or_insert_with(new))
    }

    /// Sends frames to a method of a service on a node as the node takes them, and waits for its
    /// one answer. It may come before the last frame is sent: then the rest is not. If the peer
    /// refuses in the middle, it says itself what it keeps of the rest.
    pub async fn send(
        &self,
        to: NodeId,
        lane: Lane,
        service: &str,
        method: &str,
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let frames = Sent::Stream(Box::pin(frames));
        self.ask(to, lane, Call::new(TAKE, service, method, allowed), frames).await
    }

    /// Calls whoever is at an address and knows the join secret.
    pub fn call_joining<'a>(
        &'a self,
        address: &'a str,
        service: &'a str,
        method: &'a str,
        request: Frame,
        allowed: Duration,
    ) -> BoxFuture<'a, Result<Frame, Error>> {
        Box::pin(async move {
            let call = Call::new(CALL, service, method, allowed);
            let failed = |reason: &str| {
                let failure = NoConnection::because(reason);
                unreachable(address.to_owned(), failure)
            };
            let (name, tls) =
                self.tls.joining_client().ok_or_else(|| failed("this node has no join secret"))?;
            let opening = Connection::open(address, name, tls, Pulse::new(), QUICK_PINGS);
            let connection = match timeout_at(call.deadline, opening).await {
                Ok(opened) => opened.map_err(|e| failed(&why_not_joined(&e)))?,
                Err(_) => return Err(failed(LATE)),
            };
            call.unary(connection, address.to_owned(), request).await
        })
    }

    pub(super) fn pulse(&self, node: NodeId) -> Arc<Pulse> {
        let mut pulses = self.pulses.lock();
        Arc::clone(pulses.entry(node).or_insert_with(|| {
            let pulse = Pulse::new();
            self.reads.set_pulse(node, &pulse);
            self.writes.set_pulse(node, &pulse);
            pulse
        }))
    }

    pub(super) async fn connect(
        &self,
        to: NodeId,
        lane: Lane,
        deadline: Instant,
        pulse: &Arc<Pulse>,
    ) -> Result<Connection, NoConnection> {
        let Some(address) = self.address(to) else {
            return Err(NoConnection::because(NO_ADDRESS));
        };
        let link = {
            let mut links = self.links.lock();
            let link = links.entry((to, lane)).or_insert_with(|| {
                let runtime = match lane {
                    Lane::Raft | Lane::Calls => &self.quick,
                    Lane::Bulk => &self.bulk,
                };
                Arc::new(Link::new(lane.n_connections(), runtime.clone(), to, lane))
            });
            Arc::clone(link)
        };
        let tls = Arc::clone(&self.tls);
        let told = Arc::clone(pulse);
        let open = async move {
            told.ask();
            let tls = tls.client(to, lane.protocol());
            let (name, tls) = tls.ok_or_else(|| std::io::Error::other(NOT_A_NODE))?;
            Connection::open(&address, name, tls, told, lane.pings()).await
        };
        link.connection(None, pulse, deadline, open).await
    }
}

impl<'a> Call<'a> {
    pub(super) fn new(
        kind: &'static str,
        service: &'a str,
        method: &'a str,
        allowed: Duration,
    ) -> Self {
        let started = Instant::now();
        Self { kind, service, method, started, deadline: started + allowed }
    }

    /// Waits for a response until the call's deadline.
    pub(super) async fn in_time<T>(
        &self,
        peer: &str,
        response: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        timeout_at(self.deadline, response).await.unwrap_or_else(|_| Err(late(peer.to_owned())))
    }

    pub(super) fn framed(&self, frame: Frame) -> framed::Request {
        framed::Request {
            allowed: self.deadline.saturating_duration_since(Instant::now()),
            service: self.service.to_owned(),
            method: self.method.to_owned(),
            frame,
        }
    }

    async fn unary(
        &self,
        connection: Connection,
        peer: String,
        frame: Frame,
    ) -> Result<Frame, Error> {
        let connection = match connection {
            Connection::Http2(http2) => http2,
            Connection::Multiplexed(multiplexed) => {
                return self.in_time(&peer, multiplexed.call(&peer, self.framed(frame))).await;
            }
        };
        let mut grpc = grpc(connection);
        // Boxed, or every other call would copy a future of this size.
        let answer = Box::pin(grpc.unary(self.request(frame), self.path(), FrameCodec));
        self.outcome(peer, timeout_at(self.deadline, answer).await)
    }

    async fn streaming(
        &self,
        connection: Connection,
        peer: String,
        frames: BoxStream<'static, Frame>,
    ) -> Result<Frame, Error> {
        let Connection::Http2(connection) = connection else {
            return Err(unreachable(peer, NoConnection::because("streams need the bulk lane")));
        };
        let mut grpc = grpc(connection);
        let answer = Box::pin(grpc.client_streaming(self.request(frames), self.path(), FrameCodec));
        self.outcome(peer, timeout_at(self.deadline, answer).await)
    }

    pub(super) fn request<T>(&self, message: T) -> Request<T> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let left = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        let mut request = Request::new(message);
        request.metadata_mut().insert(ALLOWED, left.into());
        request
    }

    pub(super) fn path(&self) -> PathAndQuery {
        let path = format!("/{}/{}/{}", self.kind, self.service, self.method);
        PathAndQuery::try_from(path).expect("names of services and methods are plain words")
    }

    fn outcome(
        &self,
        peer: String,
        answer: Result<Result<Response<Frame>, Status>, tokio::time::error::Elapsed>,
    ) -> Result<Frame, Error> {
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Error::of_status(peer, &status)),
            Err(_) => Err(late(peer)),
        }
    }
}

enum Sent {
    Frame(Frame),
    Stream(BoxStream<'static, Frame>),
}

/// Asks a peer, and waits for the answer unless the peer falls silent before it comes.
pub(super) async fn unless_silent<T>(
    pulse: &Pulse,
    to: NodeId,
    answer: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    pulse.ask();
    tokio::select! {
        // An answer that is there is no unknown outcome.
        biased;
        answer = answer => answer,
        () = pulse.silence() => Err(Error::Lost {
            peer: name_of(to),
            reason: SILENT.to_owned(),
        }),
    }
}

pub(super) fn late(peer: String) -> Error {
    Error::Lost { peer, reason: "timed out waiting for the response".to_owned() }
}

pub(super) fn unreachable(peer: String, failure: NoConnection) -> Error {
    let reason = failure.reason;
    Error::Unreachable { peer, reason }
}

pub(super) fn grpc<T>(connection: T) -> tonic::client::Grpc<T> {
    // HTTP/2 wants an authority; who the peer is was settled when the connection was made.
    let origin = Uri::from_static("https://node.lakeport");
    tonic::client::Grpc::with_origin(connection, origin)
        .max_decoding_message_size(message_bytes_max())
        .max_encoding_message_size(message_bytes_max())
}

pub(super) fn name_of(node: NodeId) -> String {
    format!("node {node}")
}

fn record(call: &Call<'_>, lane: Lane, error: Option<&Error>) {
    let result = match error {
        None => "ok",
        Some(Error::Unreachable { .. }) => "unreachable",
        Some(Error::Refused { .. }) => "refused",
        Some(Error::Lost { .. }) => "lost",
    };
    let rpc = format!("{}.{}", call.service, call.method);
    metrics::counter!("lakeport_internode_requests_total", "rpc" => rpc.clone(), "result" => result)
        .increment(1);
    metrics::histogram!("lakeport_internode_request_duration_seconds", "rpc" => rpc, "lane" => lane.as_str())
        .record(call.started.elapsed().as_secs_f64());
}
