use super::address_book::AddressBook;
use super::connection::{CONNECT_TIMEOUT, Connection, Http2, Stream as Socket, connect};
use super::limits::{BULK_PINGS, QUICK_PINGS};
use super::link::{ATTEMPT_EVERY, Link, NoConnection};
use super::pool::Pool;
use super::pulse::Pulse;
use super::route::{Lane, Route};
use super::streams::{FramedStream, StreamPool};
use crate::error::Error;
use crate::flow::{Direction, QueueDelay, Stopwatch, Window};
use crate::frame::{AlignedFrame, Arrived, Frame, FrameCodec};
use crate::framed::{self, FRAMED_CONNECTIONS_MAX};
use crate::service::{ALLOWED, CALL, TAKE, message_bytes_max};
use crate::tls::{Protocol, Tls, why_not_joined};
use arc_swap::ArcSwap;
use futures::Stream;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::Uri;
use http::uri::PathAndQuery;
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tonic::{Request, Response, Status};

/// The other nodes, as far as this one can call them.
pub struct Peers {
    tls: Arc<Tls>,
    addresses: ArcSwap<BTreeMap<NodeId, String>>,
    /// Locked while `addresses` is changed.
    book: Mutex<AddressBook>,
    links: Mutex<HashMap<(NodeId, Lane), Arc<Link>>>,
    pulses: Mutex<HashMap<NodeId, Arc<Pulse>>>,
    pools: Mutex<HashMap<NodeId, Arc<Pool>>>,
    stream_pools: Mutex<HashMap<NodeId, Arc<StreamPool>>>,
    framed_slots: Arc<Semaphore>,
    reads: Arc<Window>,
    pub(super) writes: Arc<Window>,
    /// Where connections for shards are worked on, and all others.
    bulk: Handle,
    quick: Handle,
}

const LATE: &str = "timed out connecting";
pub(super) const SILENT: &str = "it has stopped responding";
/// The longest that a response may take while it makes progress: the largest frame at 0.3 Mbit/s.
const TRANSFER_MAX: Duration = Duration::from_secs(300);
/// The longest that a congested link may hold up a ping, or the next bytes of a response.
pub(super) const LINK_STALL_MAX: Duration = Duration::from_secs(60);
/// Below that, a response may stall for this many times the latency of its link.
const STALL_LATENCIES: u32 = 8;

struct Call<'a> {
    kind: &'static str,
    service: &'a str,
    method: &'a str,
    deadline: Instant,
    /// Is told when bytes of the response arrive.
    progress: Option<Stopwatch>,
}

impl Peers {
    /// Calls nobody before it is told where nodes are. Belongs to the runtime that it is made in.
    pub fn new(tls: Arc<Tls>) -> Arc<Self> {
        Self::with_quick(tls, Handle::current(), FRAMED_CONNECTIONS_MAX)
    }

    /// As [`Self::new`], with threads of their own for all that is no shard: a heartbeat must not wait for its
    /// turn behind megabytes that are being encrypted either. It opens at most `framed_max` framed connections.
    pub fn with_quick(tls: Arc<Tls>, quick: Handle, framed_max: usize) -> Arc<Self> {
        Arc::new(Self {
            tls,
            addresses: ArcSwap::default(),
            book: Mutex::default(),
            links: Mutex::default(),
            pulses: Mutex::default(),
            pools: Mutex::default(),
            stream_pools: Mutex::default(),
            framed_slots: Arc::new(Semaphore::new(framed_max)),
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
        self.pools.lock().retain(|node, _| !moved(node));
        self.stream_pools.lock().retain(|node, _| !moved(node));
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
            let connected = self.connect(node, Lane::Calls.into(), soon, &pulse).await;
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
                match self.connect(node, Lane::Calls.into(), soon, &pulse).await {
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
        (service, method): (&str, &str),
        request: Frame,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let answer = self.ask(to, lane.into(), (service, method), Sent::Frame(request), allowed);
        answer.await.map(Frame::from)
    }

    /// As [`Self::call`], for who needs the body of the answer in a buffer for drives. Over [`Lane::Bulk`] it is put
    /// there as it arrives.
    pub async fn call_aligned(
        &self,
        to: NodeId,
        route: impl Into<Route>,
        (service, method): (&str, &str),
        request: Frame,
        allowed: Duration,
    ) -> Result<AlignedFrame, Error> {
        let answer = self.ask(to, route.into(), (service, method), Sent::Frame(request), allowed);
        answer.await.map(AlignedFrame::from)
    }

    /// What [`Self::call`] and [`Self::send`] share.
    fn ask<'a>(
        &'a self,
        to: NodeId,
        route: Route,
        (service, method): (&'a str, &'a str),
        sent: Sent,
        allowed: Duration,
    ) -> BoxFuture<'a, Result<Arrived, Error>> {
        Box::pin(async move {
            let kind = match sent {
                Sent::Frame(_) => CALL,
                Sent::Stream(_) => TAKE,
            };
            let call = Call::new(kind, service, method, allowed);
            let started = Instant::now();
            let answer = match self.connect(to, route, call.deadline, &self.pulse(to)).await {
                Ok(connection) => self.exchange(to, route, connection, &call, sent).await,
                Err(failure) => Err(unreachable(name_of(to), failure)),
            };
            self.conclude(to, route, &call, started, &answer);
            answer
        })
    }

    async fn exchange(
        &self,
        to: NodeId,
        route: Route,
        connection: Connection,
        call: &Call<'_>,
        sent: Sent,
    ) -> Result<Arrived, Error> {
        let answer = async {
            match sent {
                Sent::Frame(frame) => {
                    if route.prefers_framed
                        && let Some(outcome) = self.call_framed(to, call, &frame).await
                    {
                        return outcome;
                    }
                    call.unary(connection, name_of(to), frame).await
                }
                Sent::Stream(frames) => call.streaming(connection, name_of(to), frames).await,
            }
        };
        unless_silent(&self.pulse(to), to, answer).await
    }

    fn conclude(
        &self,
        to: NodeId,
        route: Route,
        call: &Call<'_>,
        started: Instant,
        answer: &Result<Arrived, Error>,
    ) {
        // Framed connections have no pings, and may have died unnoticed.
        if answer.is_err() && self.is_silent(to) {
            self.pool(to).close_idle();
            // This lane may have no call during the outage that would replace its connection.
            let calls = self.links.lock().get(&(to, Lane::Calls)).cloned();
            if let Some(calls) = calls.filter(|_| route.lane == Lane::Raft) {
                calls.discard_connections();
            }
        }
        if let Err(Error::Unreachable { .. }) = answer {
            self.reads.forget_latency(to);
            self.writes.forget_latency(to);
        }
        record(call, route.lane, started, answer);
    }

    /// As [`Self::call_aligned`], but `allowed` counts from the last progress of the response. With `read`, its drive
    /// and expected size, the call first waits for the peer's window. It uses the current [`Priority`] and [`Stopwatch`].
    pub fn fetch<'a>(
        &'a self,
        to: NodeId,
        route: Route,
        (service, method): (&'a str, &'a str),
        request: Frame,
        (read, allowed): (Option<(DriveId, u64)>, Duration),
    ) -> BoxFuture<'a, Result<AlignedFrame, Error>> {
        Box::pin(async move {
            let (watch, pulse, mut started) =
                (Stopwatch::current(), self.pulse(to), Instant::now());
            // Connecting comes first, so that a call to a dead peer fails without queueing.
            let mut connected = self.connect(to, route, started + allowed, &pulse).await;
            let permit = match read.filter(|_| connected.is_ok()) {
                Some((drive, bytes)) => Some(
                    self.reads.acquire(to, Some(drive), bytes, Priority::current(), &watch).await,
                ),
                None => {
                    watch.attach(&self.reads, to);
                    None
                }
            };
            if permit.as_ref().is_some_and(|permit| permit.has_waited) {
                started = Instant::now();
                connected = self.connect(to, route, started + allowed, &pulse).await;
            }
            let call = Call {
                progress: Some(watch.clone()),
                ..Call::new(CALL, service, method, TRANSFER_MAX)
            };
            let answer = match connected {
                Ok(connection) => tokio::select! {
                    biased;
                    answer = self.exchange(to, route, connection, &call, Sent::Frame(request)) => answer,
                    error = self.until_stalled(to, &watch, allowed) => Err(error),
                },
                Err(failure) => Err(unreachable(name_of(to), failure)),
            };
            self.conclude(to, route, &call, started, &answer);
            let answer = answer.map(AlignedFrame::from);
            if let (Some(permit), Ok(frame)) = (permit, &answer) {
                permit.complete(frame.body.len() as u64);
            }
            watch.resume();
            answer
        })
    }

    async fn until_stalled(&self, to: NodeId, watch: &Stopwatch, allowed: Duration) -> Error {
        let started = Instant::now();
        let mut deadline = started + allowed;
        while Instant::now() < deadline {
            tokio::time::sleep_until(deadline).await;
            let latency = self.reads.latency(to).max(self.read_congestion());
            let limit = allowed.max(LINK_STALL_MAX.min(STALL_LATENCIES * latency));
            deadline = watch.progressed().max(started) + limit;
        }
        Error::Lost { peer: name_of(to), reason: "timed out waiting for the response".to_owned() }
    }

    /// Makes a round trip on a gRPC connection, and returns whether that worked. It sends an empty stream, which the method
    /// must refuse once it has read to its end. That end takes its turn with the data of other streams, but needs no room
    /// in the connection's HTTP/2 window, which streams to a hung drive can fill.
    pub(super) fn ping<'a>(
        &'a self,
        to: NodeId,
        route: Route,
        (service, method): (&'a str, &'a str),
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let call = Call::new(TAKE, service, method, LINK_STALL_MAX);
            let Ok(connection) = self.connect(to, route, call.deadline, &self.pulse(to)).await
            else {
                return false;
            };
            let empty = Sent::Stream(Box::pin(futures::stream::empty()));
            let answer = self.exchange(to, route, connection, &call, empty);
            matches!(answer.await, Ok(_) | Err(Error::Refused { .. }))
        })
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

    /// `None` if the call has to use gRPC.
    async fn call_framed(
        &self,
        to: NodeId,
        call: &Call<'_>,
        frame: &Frame,
    ) -> Option<Result<Arrived, Error>> {
        let request = call.framed(frame.clone());
        let pool = self.pool(to);
        let Some(response) = pool.send(request.encode(), call.progress.clone()) else {
            count_framed("no_connection");
            pool.grow(&self.framed_slots, &self.bulk, self.open_framed(to, Protocol::Framed)?);
            return None;
        };
        let (result, outcome) = match timeout_at(call.deadline, response).await {
            Ok(Ok(frame)) => ("ok", Some(Ok(Arrived::Parted(frame)))),
            Ok(Err(_closed)) => ("failed", None),
            Err(late) => ("failed", Some(call.outcome(name_of(to), Err(late)))),
        };
        count_framed(result);
        outcome
    }

    fn open_framed(
        &self,
        to: NodeId,
        protocol: Protocol,
    ) -> Option<BoxFuture<'static, std::io::Result<Socket>>> {
        let (name, tls) = self.tls.client(to, protocol)?;
        let (address, pulse) = (self.address(to)?, self.pulse(to));
        Some(Box::pin(async move { connect(&address, name, tls, pulse, BULK_PINGS).await }))
    }

    /// `None` if the stream has to use gRPC.
    pub(super) fn framed_stream(
        &self,
        to: NodeId,
        key: u64,
        drive: DriveId,
    ) -> Option<FramedStream> {
        let new = || StreamPool::new(name_of(to), self.pulse(to));
        let pool = Arc::clone(self.stream_pools.lock().entry(to).or_insert_with(new));
        let stream = pool.stream(key, drive);
        if stream.is_none() {
            pool.fill(&self.bulk, || self.open_framed(to, Protocol::Streams));
        }
        stream
    }

    /// As [`Self::send`], on a framed connection.
    pub(super) fn send_framed<'a>(
        &'a self,
        to: NodeId,
        stream: &'a FramedStream,
        (service, method): (&'a str, &'a str),
        frames: BoxStream<'static, Frame>,
        allowed: Duration,
    ) -> BoxFuture<'a, Result<Frame, Error>> {
        Box::pin(async move {
            let (call, started) = (Call::new(TAKE, service, method, allowed), Instant::now());
            let sent = stream.send(call.framed(Frame::default()), frames);
            let answer = match timeout_at(call.deadline, sent).await {
                Ok(answer) => answer.map(Arrived::Whole),
                Err(late) => call.outcome(name_of(to), Err(late)),
            };
            self.conclude(to, Lane::Bulk.into(), &call, started, &answer);
            answer.map(Frame::from)
        })
    }

    fn pool(&self, node: NodeId) -> Arc<Pool> {
        Arc::clone(self.pools.lock().entry(node).or_insert_with(Pool::new))
    }

    /// Sends frames to a method of a service on a node as the node takes them, and waits for its
    /// one answer. It may come before the last frame is sent: then the rest is not. If the peer
    /// refuses in the middle, it says itself what it keeps of the rest.
    pub async fn send(
        &self,
        to: NodeId,
        route: impl Into<Route>,
        (service, method): (&str, &str),
        frames: impl Stream<Item = Frame> + Send + 'static,
        allowed: Duration,
    ) -> Result<Frame, Error> {
        let frames = Sent::Stream(Box::pin(frames));
        let answer = self.ask(to, route.into(), (service, method), frames, allowed);
        answer.await.map(Frame::from)
    }

    /// Calls whoever is at an address and knows the join secret.
    pub fn call_joining<'a>(
        &'a self,
        address: &'a str,
        (service, method): (&'a str, &'a str),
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
            let answer = call.unary(connection, address.to_owned(), request);
            answer.await.map(Frame::from)
        })
    }

    fn pulse(&self, node: NodeId) -> Arc<Pulse> {
        let mut pulses = self.pulses.lock();
        Arc::clone(pulses.entry(node).or_insert_with(|| {
            let pulse = Pulse::new();
            self.reads.set_pulse(node, &pulse);
            self.writes.set_pulse(node, &pulse);
            pulse
        }))
    }

    async fn connect(
        &self,
        to: NodeId,
        Route { lane, key, .. }: Route,
        deadline: Instant,
        pulse: &Arc<Pulse>,
    ) -> Result<Connection, NoConnection> {
        let Some(address) = self.address(to) else {
            return Err(NoConnection::because("its address is not known"));
        };
        let link = {
            let mut links = self.links.lock();
            let link = links.entry((to, lane)).or_insert_with(|| {
                let runtime = match lane {
                    Lane::Raft | Lane::Calls => &self.quick,
                    Lane::Bulk => &self.bulk,
                };
                let up = metrics::gauge!("lakeport_peer_up", "peer" => to.to_string(), "lane" => lane.as_str());
                Arc::new(Link::new(lane.n_connections(), runtime.clone(), up))
            });
            Arc::clone(link)
        };
        let (tls, told) = (Arc::clone(&self.tls), Arc::clone(pulse));
        let open = async move {
            told.ask();
            let tls = tls.client(to, lane.protocol());
            let (name, tls) =
                tls.ok_or_else(|| std::io::Error::other("this node is not a member of a cluster"))?;
            Connection::open(&address, name, tls, told, lane.pings()).await
        };
        let connected = tokio::select! {
            // An open connection needs no timer.
            biased;
            connected = timeout_at(deadline, link.connection(key, pulse, open)) => {
                connected.unwrap_or_else(|_| Err(NoConnection::because(LATE)))
            }
            () = pulse.silence() => Err(NoConnection::because(SILENT)),
        };
        link.up.set(if connected.is_ok() { 1.0 } else { 0.0 });
        match lane {
            Lane::Raft | Lane::Calls => connected,
            Lane::Bulk => connected.map(Connection::for_shards),
        }
    }
}

impl<'a> Call<'a> {
    fn new(kind: &'static str, service: &'a str, method: &'a str, allowed: Duration) -> Self {
        Self { kind, service, method, deadline: Instant::now() + allowed, progress: None }
    }

    fn framed(&self, frame: Frame) -> framed::Request {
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
    ) -> Result<Arrived, Error> {
        let connection = match connection {
            Connection::Http2(http2) => http2,
            Connection::Multiplexed(multiplexed) => {
                let answer = multiplexed.call(&peer, self.framed(frame));
                let answer = timeout_at(self.deadline, answer).await;
                return match answer {
                    Ok(answer) => answer.map(Arrived::Whole),
                    Err(late) => self.outcome(peer, Err(late)),
                };
            }
        };
        let codec = FrameCodec::new(connection.zero_copy_body());
        let mut grpc = grpc(connection.reporting_to(self.progress.clone()));
        // Boxed, or every other call would copy a future of this size.
        let answer = Box::pin(grpc.unary(self.request(frame), self.path(), codec));
        self.outcome(peer, timeout_at(self.deadline, answer).await)
    }

    async fn streaming(
        &self,
        connection: Connection,
        peer: String,
        frames: BoxStream<'static, Frame>,
    ) -> Result<Arrived, Error> {
        let Connection::Http2(connection) = connection else {
            return Err(unreachable(peer, NoConnection::because("streams need the bulk lane")));
        };
        let codec = FrameCodec::new(connection.zero_copy_body());
        let mut grpc = grpc(connection);
        let answer = Box::pin(grpc.client_streaming(self.request(frames), self.path(), codec));
        self.outcome(peer, timeout_at(self.deadline, answer).await)
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let left = self.deadline.saturating_duration_since(Instant::now());
        let left = u64::try_from(left.as_millis()).unwrap_or(u64::MAX);
        let mut request = Request::new(message);
        request.metadata_mut().insert(ALLOWED, left.into());
        request
    }

    fn path(&self) -> PathAndQuery {
        let path = format!("/{}/{}/{}", self.kind, self.service, self.method);
        PathAndQuery::try_from(path).expect("names of services and methods are plain words")
    }

    fn outcome(
        &self,
        peer: String,
        answer: Result<Result<Response<Arrived>, Status>, tokio::time::error::Elapsed>,
    ) -> Result<Arrived, Error> {
        match answer {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) => Err(Error::of_status(peer, &status)),
            Err(_) => {
                Err(Error::Lost { peer, reason: "timed out waiting for the response".to_owned() })
            }
        }
    }
}

enum Sent {
    Frame(Frame),
    Stream(BoxStream<'static, Frame>),
}

/// Asks a peer, and waits for the answer unless the peer falls silent before it comes.
async fn unless_silent(
    pulse: &Pulse,
    to: NodeId,
    answer: impl Future<Output = Result<Arrived, Error>>,
) -> Result<Arrived, Error> {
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

fn unreachable(peer: String, failure: NoConnection) -> Error {
    let reason = failure.reason;
    Error::Unreachable { peer, reason }
}

fn grpc(connection: Http2) -> tonic::client::Grpc<Http2> {
    // HTTP/2 wants an authority; who the peer is was settled when the connection was made.
    let origin = Uri::from_static("https://node.lakeport");
    tonic::client::Grpc::with_origin(connection, origin)
        .max_decoding_message_size(message_bytes_max())
        .max_encoding_message_size(message_bytes_max())
}

fn name_of(node: NodeId) -> String {
    format!("node {node}")
}

fn count_framed(result: &'static str) {
    metrics::counter!("lakeport_internode_framed_reads_total", "result" => result).increment(1);
}

fn record(call: &Call<'_>, lane: Lane, started: Instant, answer: &Result<Arrived, Error>) {
    let result = match answer {
        Ok(_) => "ok",
        Err(Error::Unreachable { .. }) => "unreachable",
        Err(Error::Refused { .. }) => "refused",
        Err(Error::Lost { .. }) => "lost",
    };
    let rpc = format!("{}.{}", call.service, call.method);
    metrics::counter!("lakeport_internode_requests_total", "rpc" => rpc.clone(), "result" => result)
        .increment(1);
    metrics::histogram!("lakeport_internode_request_duration_seconds", "rpc" => rpc, "lane" => lane.as_str())
        .record(started.elapsed().as_secs_f64());
}
