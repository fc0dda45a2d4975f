//! The listener: connections in, requests to the APIs, nothing unbounded.
//!
//! HTTP/1.1 and HTTP/2 on one port, with or without TLS. Who a client is behind a balancer, the balancer
//! says, if it is trusted. Every limit is below. A stop is graceful:
//! no new connection, open requests finish within a drain time, then the rest is cut.

use crate::http::channel::Channel;
use crate::http::drain::Traffic;
use crate::http::header_timer::{HeaderTimer, within};
use crate::http::lingering::Lingering;
use crate::http::passthrough::{Failover, PassedThrough, is_plain_client};
use crate::http::proxy_header;
use crate::http::public::BypassedProxy;
use crate::http::request::{Ingress, RequestInfo};
use crate::http::request_span::{BodyInSpan, request_span};
use crate::http::slow_start::{PacedSocket, SlowStart};
use crate::http::stalled_streams::StreamExecutor;
use crate::http::timeouts::Timeouts;
use crate::http::tls::TlsReloader;
use crate::http::trusted_proxies::{
    Origin, TrustedProxies, is_addressed_to_loopback, is_forwarded, told_by,
};
use axum::body::Body;
use futures::future::BoxFuture;
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT};
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use lakeport_env::Randomness;
use lakeport_fair_queue::{FairQueue, Party};
use lakeport_types::RequestId;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce, watch};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tracing::Instrument;

/// What a connection may buffer in each direction, and the kernel may hold unsent. The larger size saves system calls;
/// only the first connections get it, since a slow client keeps its buffers full.
const BUFFER_BYTES: u32 = 128 * 1024;
const LARGE_BUFFER_BYTES: u32 = 512 * 1024;
const LARGE_BUFFER_CONNECTIONS: usize = 128;
/// The HTTP/2 upload window of those on the main listener: 100 MB/s at a round trip of 40 ms. Others keep hyper's 1 MiB.
const LARGE_WINDOW_BYTES: u32 = 4 << 20;
/// What those connections read at once with TLS. Without a buffer, rustls makes a system call for each record of 16 KiB.
const TLS_READ_BYTES: usize = 128 * 1024;
/// Connections that the kernel establishes before they are accepted.
const BACKLOG: u16 = 1_024;
/// How long after a stop a new connection may still send its first request. Clients and balancers retry a request on a
/// reused connection that closes, but not on a new one.
const FIRST_REQUEST_GRACE: Duration = Duration::from_secs(1);

/// Answers every request: the APIs, in their order.
pub type Dispatch =
    Arc<dyn Fn(Request<Incoming>) -> BoxFuture<'static, Response<Body>> + Send + Sync>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// All APIs, for the internal network.
    Api,
    Console,
    /// Only for recipients of shares.
    Public,
}

impl ListenerKind {
    /// The gauges of its open connections and of their limit.
    fn gauges(self) -> (metrics::Gauge, metrics::Gauge) {
        match self {
            Self::Api => (
                metrics::gauge!("lakeport_http_connections"),
                metrics::gauge!("lakeport_http_connections_limit"),
            ),
            Self::Public => (
                metrics::gauge!("lakeport_public_connections"),
                metrics::gauge!("lakeport_public_connections_limit"),
            ),
            Self::Console => (metrics::Gauge::noop(), metrics::Gauge::noop()),
        }
    }
}

#[derive(Clone, Debug)]
pub struct ListenerSettings {
    /// Connections at once: each idle one costs about 20 KiB, so ten thousand stay below 200 MiB.
    pub connections_max: usize,
    pub timeouts: Timeouts,
    /// Headers of one request in bytes: S3 allows 8 KiB, and presigned URLs with grants are long.
    pub header_bytes_max: usize,
    /// How long open requests may take after a stop: long downloads.
    pub drain: Duration,
    /// They are cut earlier when nothing moves on any connection for so long: clients that are gone.
    pub drain_idle: Duration,
    /// Who is believed about where a request comes from.
    pub trusted_proxies: TrustedProxies,
    /// Whether others than those proxies get only the health check. For a public listener whose TLS ends at them.
    pub serves_only_proxies: bool,
    pub kind: ListenerKind,
}

impl Default for ListenerSettings {
    fn default() -> Self {
        Self {
            connections_max: 10_000,
            timeouts: Timeouts::default(),
            header_bytes_max: 64 * 1024,
            drain: Duration::from_secs(300),
            drain_idle: Duration::from_secs(30),
            trusted_proxies: TrustedProxies::default(),
            serves_only_proxies: false,
            kind: ListenerKind::Api,
        }
    }
}

#[derive(Clone)]
pub struct Shutdown(watch::Receiver<bool>);

impl Shutdown {
    /// A switch, and what waits for it.
    pub fn new() -> (watch::Sender<bool>, Self) {
        let (on, receiver) = watch::channel(false);
        (on, Self(receiver))
    }

    /// Resolves when the switch is thrown, or its owner is gone.
    pub async fn wait(&mut self) {
        let _ = self.0.wait_for(|stop| *stop).await;
    }
}

pub struct Listener {
    socket: TcpListener,
    settings: ListenerSettings,
    tls: Option<Arc<TlsReloader>>,
    random: Arc<dyn Randomness>,
}

impl Listener {
    /// Binds `address`. The port answers only after [`Self::serve`].
    pub fn bind(
        address: SocketAddr,
        settings: ListenerSettings,
        tls: Option<Arc<TlsReloader>>,
        random: Arc<dyn Randomness>,
    ) -> io::Result<Self> {
        use socket2::{Domain, Protocol, Socket, Type};
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        if address.is_ipv6() && address.ip().is_unspecified() {
            // `:9000` means both families.
            socket.set_only_v6(false)?;
        }
        socket.set_nonblocking(true)?;
        socket.bind(&address.into())?;
        socket.listen(BACKLOG.into())?;
        Ok(Self { socket: TcpListener::from_std(socket.into())?, settings, tls, random })
    }

    pub fn kind(&self) -> ListenerKind {
        self.settings.kind
    }

    /// The address in use, with the port the system chose when 0 was asked for.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves until `shutdown`, then drains.
    pub fn serve(self, dispatch: Dispatch, mut shutdown: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let slots = Arc::new(Semaphore::new(self.settings.connections_max));
            let large_buffers = Arc::new(Semaphore::new(LARGE_BUFFER_CONNECTIONS));
            let traffic = Traffic::default();
            let ListenerSettings { kind, connections_max: limit, .. } = self.settings;
            let (open, limit_gauge) = kind.gauges();
            limit_gauge.set(limit as f64);
            let of_recipients = FairQueue::within("recipient_connections", limit);
            let flag = if kind == ListenerKind::Public {
                "--public-max-connections"
            } else {
                "--max-connections"
            };
            let stop = shutdown.clone();
            let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
            let is_bound_to_loopback = self.address().is_ok_and(is_loopback);
            let start = |stream, remote, slot: OwnedSemaphorePermit| {
                let large_buffer = Arc::clone(&large_buffers).try_acquire_owned().ok();
                let connection = Connection {
                    remote,
                    is_over_loopback: is_bound_to_loopback || is_loopback(remote),
                    has_proxy_header: false,
                    is_passed_through: false,
                    buffer_bytes: match large_buffer {
                        Some(_) => LARGE_BUFFER_BYTES,
                        None => BUFFER_BYTES,
                    },
                    settings: self.settings.clone(),
                    tls: self.tls.clone(),
                    random: Arc::clone(&self.random),
                    dispatch: Arc::clone(&dispatch),
                    traffic: traffic.clone(),
                    shutdown: stop.clone(),
                    channel: Channel::new(of_recipients.clone()),
                };
                let open = open.clone();
                tokio::spawn(async move {
                    open.increment(1.0);
                    connection.run(stream).await;
                    open.decrement(1.0);
                    drop((slot, large_buffer));
                });
            };
            let mut warned: Option<Instant> = None;
            loop {
                if slots.available_permits() == 0
                    && warned.is_none_or(|at| at.elapsed().as_secs() >= 60)
                {
                    warned = Some(Instant::now());
                    tracing::warn!(
                        limit,
                        "connection limit reached, new clients wait; raise {flag} and the open file limit"
                    );
                }
                let slot = tokio::select! {
                    slot = Arc::clone(&slots).acquire_owned() => slot,
                    () = shutdown.wait() => break,
                };
                let Ok(slot) = slot else { break };
                let (stream, remote) = tokio::select! {
                    accepted = self.socket.accept() => match accepted {
                        Ok(pair) => pair,
                        Err(error) => {
                            // Out of descriptors, or a connection reset before it was taken.
                            tracing::warn!(%error, "accept failed");
                            tokio::time::sleep(Duration::from_millis(20)).await;
                            continue;
                        }
                    },
                    () = shutdown.wait() => break,
                };
                start(stream, remote, slot);
            }
            for (stream, remote) in close(self.socket) {
                if let Ok(slot) = Arc::clone(&slots).try_acquire_owned() {
                    start(stream, remote, slot);
                }
            }
            let all_slots = u32::try_from(limit).unwrap_or(u32::MAX);
            let why = tokio::select! {
                _ = slots.acquire_many(all_slots) => return,
                () = tokio::time::sleep(self.settings.drain) => "the drain timeout expired",
                () = traffic.stands_still(self.settings.drain_idle) => "the connections are idle",
            };
            tracing::warn!(why, "aborting open requests at shutdown");
        })
    }
}

/// Closes the socket, and returns the established connections that closing it would have reset.
fn close(socket: TcpListener) -> Vec<(TcpStream, SocketAddr)> {
    let Ok(socket) = socket.into_std() else {
        return Vec::new();
    };
    let waiting = std::iter::from_fn(|| socket.accept().ok()).take(BACKLOG.into());
    let adopt = |(stream, remote): (std::net::TcpStream, _)| {
        stream.set_nonblocking(true).ok()?;
        Some((TcpStream::from_std(stream).ok()?, remote))
    };
    waiting.filter_map(adopt).collect()
}

struct Connection {
    remote: SocketAddr,
    is_over_loopback: bool,
    has_proxy_header: bool,
    is_passed_through: bool,
    buffer_bytes: u32,
    settings: ListenerSettings,
    tls: Option<Arc<TlsReloader>>,
    random: Arc<dyn Randomness>,
    dispatch: Dispatch,
    traffic: Traffic,
    shutdown: Shutdown,
    channel: Channel,
}

impl Connection {
    async fn run(mut self, mut stream: TcpStream) {
        if let Err(error) = stream.set_nodelay(true) {
            tracing::debug!(%error, "failed to set TCP_NODELAY");
        }
        let stall = self.settings.timeouts.response;
        let Some(peer) = self.peer(&mut stream).await else {
            return;
        };
        self.is_passed_through = self.has_proxy_header && self.is_public_tls() && !peer.secure;
        // Clients without a token would otherwise take all connections: such a balancer keeps none of them away.
        if self.is_passed_through && !self.channel.count_for(&Party::address(peer.address)) {
            tracing::debug!(client = %peer.address, "connection closed: the address has its share of connections");
            return;
        }
        let slow_start = Arc::new(SlowStart::default());
        let stream = PacedSocket::new(stream, self.buffer_bytes, Arc::clone(&slow_start));
        let Some(tls) = &self.tls else {
            let io = Lingering::new(stream, self.traffic.clone(), stall);
            return self.http(io, peer, slow_start).await;
        };
        let secure = Origin { secure: true, ..peer };
        // With no capacity, reads go straight to the socket.
        let capacity = if self.buffer_bytes == LARGE_BUFFER_BYTES { TLS_READ_BYTES } else { 0 };
        let stream = BufReader::with_capacity(capacity, stream);
        let handshake = TlsAcceptor::from(tls.config()).accept(stream);
        match within(self.settings.timeouts.header, handshake).await {
            Some(Ok(mut stream)) => {
                // This much is encrypted before each system call.
                stream.get_mut().1.set_buffer_limit(Some(self.buffer_bytes as usize / 2));
                let io = Lingering::new(stream, self.traffic.clone(), stall);
                self.http(io, secure, slow_start).await;
            }
            Some(Err(error)) => {
                tracing::debug!(%error, remote = %self.remote, "tls handshake failed")
            }
            None => tracing::debug!(remote = %self.remote, "tls handshake timed out"),
        }
    }

    fn is_public_tls(&self) -> bool {
        self.settings.kind == ListenerKind::Public && self.tls.is_some()
    }

    /// Where the connection comes from: the other end, or whom a trusted proxy names there before the first
    /// byte. `None` when it is to be closed.
    async fn peer(&mut self, stream: &mut TcpStream) -> Option<Origin> {
        let other_end = Origin { address: self.remote.ip().to_canonical(), secure: false };
        if !self.settings.trusted_proxies.trust(other_end.address) {
            let timeout = self.settings.timeouts.header;
            let may_go_on = !self.is_public_tls()
                || within(timeout, is_plain_client(stream, other_end.address)).await?;
            return may_go_on.then_some(other_end);
        }
        let header = proxy_header::read(stream);
        let header = within(self.settings.timeouts.header, header);
        let header = tokio::select! {
            header = header => header,
            () = self.stop(std::future::pending::<()>()) => return None,
        };
        match header {
            Some(Ok(Some(client))) => {
                self.has_proxy_header = true;
                Some(Origin { address: told_by(other_end.address, client.address), ..client })
            }
            Some(Ok(None)) => Some(other_end),
            Some(Err(error)) => {
                tracing::debug!(%error, remote = %self.remote, "invalid PROXY protocol header");
                None
            }
            None => {
                tracing::debug!(remote = %self.remote, "connection closed: timed out waiting for the first bytes");
                None
            }
        }
    }

    fn ingress<B>(&self, request: &Request<B>) -> Ingress {
        if self.settings.kind == ListenerKind::Public {
            Ingress::Public
        } else if self.has_proxy_header
            || is_forwarded(request.headers())
            || (self.is_over_loopback && !is_addressed_to_loopback(request))
        {
            Ingress::Forwarded
        } else {
            Ingress::Direct
        }
    }

    /// Resolves after a stop, once the first request has arrived or had its time.
    async fn stop(&self, first_request: impl Future) {
        self.shutdown.clone().wait().await;
        let _ = tokio::time::timeout(FIRST_REQUEST_GRACE, first_request).await;
    }

    fn builder(&self) -> auto::Builder<StreamExecutor> {
        /// Streams of one HTTP/2 connection at once.
        const STREAMS_MAX: u32 = 256;
        let timeout = self.settings.timeouts.response;
        let mut builder =
            auto::Builder::new(StreamExecutor { timeout, connection: self.channel.clone() });
        builder
            .http1()
            .timer(HeaderTimer)
            .header_read_timeout(self.settings.timeouts.header)
            .max_buf_size(self.settings.header_bytes_max.max(self.buffer_bytes as usize));
        let takes_uploads = self.settings.kind != ListenerKind::Public;
        let window = (takes_uploads && self.buffer_bytes == LARGE_BUFFER_BYTES)
            .then_some(LARGE_WINDOW_BYTES);
        builder
            .http2()
            .initial_connection_window_size(window)
            .initial_stream_window_size(window)
            .timer(TokioTimer::new())
            .max_concurrent_streams(STREAMS_MAX)
            .max_header_list_size(u32::try_from(self.settings.header_bytes_max).unwrap_or(u32::MAX))
            .keep_alive_interval(Duration::from_secs(30));
        builder
    }

    async fn http<IO>(&self, io: Lingering<IO>, peer: Origin, slow_start: Arc<SlowStart>)
    where
        IO: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let builder = self.builder();
        let failover = Failover::default();
        let has_bypassed_proxy = self.settings.serves_only_proxies
            && !self.settings.trusted_proxies.trust(self.remote.ip().to_canonical());
        // A balancer that passes TLS through can't remove a client's `X-Forwarded-` headers, and behind NAT any partner may
        // have an address of a trusted network.
        let nobody = TrustedProxies::default();
        let proxies = if self.is_passed_through { &nobody } else { &self.settings.trusted_proxies };
        let requested = SetOnce::new();
        let service = service_fn(|mut request: Request<Incoming>| {
            let _ = requested.set(());
            let origin = proxies.origin(peer, request.headers());
            let info = RequestInfo {
                id: RequestId(self.random.next_u64()),
                remote: origin.address,
                secure: origin.secure,
                ingress: self.ingress(&request),
            };
            request.extensions_mut().insert(info);
            if has_bypassed_proxy {
                request.extensions_mut().insert(BypassedProxy);
            }
            if self.is_passed_through {
                request.extensions_mut().insert(PassedThrough);
            }
            if let Some(prefix) = proxies.prefix(peer, request.headers()) {
                request.extensions_mut().insert(prefix);
            }
            request.extensions_mut().insert(self.settings.timeouts);
            let waits = waits_to_upload(&request);
            // botocore takes the status of an answer that it got in place of "100 Continue" for that of the next one
            // too, and then waits for the rest of it for a minute.
            let has_no_body = request.body().is_end_stream();
            let is_head = request.method() == Method::HEAD;
            let version = request.version();
            let slow_start = (version < Version::HTTP_2).then(|| Arc::clone(&slow_start));
            let failover = self.is_passed_through.then(|| failover.clone());
            let span = request_span(&request, info.id);
            let answer = (self.dispatch)(request).instrument(span.clone());
            async move {
                let mut answer = without_forbidden_body(with_id(answer.await, info.id), is_head);
                if waits && (has_no_body || !answer.status().is_success()) {
                    let close = HeaderValue::from_static("close");
                    answer.headers_mut().insert(CONNECTION, close);
                }
                if let Some(failover) = failover {
                    failover.observe(&mut answer, version);
                }
                if let Some(slow_start) = slow_start {
                    answer = slow_start.apply(answer);
                }
                let answer = answer.map(|body| BodyInSpan { body, span });
                Ok::<_, std::convert::Infallible>(answer)
            }
        });
        let mut serving = pin!(builder.serve_connection(TokioIo::new(io), service));
        let closing = async {
            tokio::select! {
                () = self.stop(requested.wait()) => {}
                () = failover.wait() => {}
            }
        };
        let connection = async {
            let ended = tokio::select! {
                ended = serving.as_mut() => ended,
                () = closing => {
                    serving.as_mut().graceful_shutdown();
                    serving.as_mut().await
                }
            };
            if let Err(error) = ended {
                tracing::debug!(%error, remote = %self.remote, "connection ended");
            }
        };
        tokio::select! {
            biased;
            () = self.channel.clone().serve(connection) => {}
            () = silence(&requested, self.settings.timeouts.header) => {
                tracing::debug!(remote = %self.remote, "connection closed: timed out waiting for a request");
            }
        }
    }
}

/// Resolves when nothing was asked within `timeout`. The timeout of headers begins only when the
/// version of HTTP is known, which a client that sends nothing never lets us know.
async fn silence(requested: &SetOnce<()>, timeout: Duration) {
    if within(timeout, requested.wait()).await.is_some() {
        std::future::pending::<()>().await;
    }
}

/// Whether the client sends its body only when asked. An answer given instead ends the connection, as the
/// body may come or not; a client that isn't told sends its next request there, and loses it.
fn waits_to_upload<B>(request: &Request<B>) -> bool {
    request.version() < Version::HTTP_2 && request.headers().contains_key(EXPECT)
}

/// Responses to HEAD, and 204 and 304, have no body (RFC 9110). hyper drops it over HTTP/1.1 only; over HTTP/2
/// clients reset the stream.
fn without_forbidden_body(mut response: Response<Body>, is_head: bool) -> Response<Body> {
    let status = response.status();
    if !is_head && status != StatusCode::NO_CONTENT && status != StatusCode::NOT_MODIFIED {
        return response;
    }
    let body = std::mem::take(response.body_mut());
    if is_head && let Some(length @ 1..) = body.size_hint().exact() {
        let headers = response.headers_mut();
        headers.entry(CONTENT_LENGTH).or_insert(length.into());
    }
    response
}

fn with_id(mut response: Response<Body>, id: RequestId) -> Response<Body> {
    if let Ok(value) = HeaderValue::from_str(&id.to_string()) {
        let headers = response.headers_mut();
        headers.insert(const { HeaderName::from_static("x-amz-request-id") }, value.clone());
        headers.insert(const { HeaderName::from_static("x-request-id") }, value);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_env::SeededRandom;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

    /// Serves one connection whose requests are answered after a while.
    fn serve(answer_after: Duration) -> DuplexStream {
        let (client, server) = tokio::io::duplex(4096);
        let (running, shutdown) = Shutdown::new();
        let connection = Connection {
            remote: ([127, 0, 0, 1], 5).into(),
            is_over_loopback: true,
            has_proxy_header: false,
            is_passed_through: false,
            buffer_bytes: BUFFER_BYTES,
            settings: ListenerSettings::default(),
            tls: None,
            random: Arc::new(SeededRandom::new(1)),
            dispatch: Arc::new(move |request| {
                Box::pin(async move {
                    tokio::time::sleep(answer_after).await;
                    let mut answer = Response::new(Body::from("done"));
                    if request.uri().path() == "/large" {
                        let part = || Ok::<_, io::Error>(vec![0_u8; 1 << 16]);
                        let parts = std::iter::repeat_with(part).take(512);
                        *answer.body_mut() = Body::from_stream(futures::stream::iter(parts));
                    }
                    if request.uri().path() == "/aborted" {
                        Channel::current().unwrap().abort();
                        std::future::pending::<()>().await;
                    }
                    if request.uri().path() == "/refused" {
                        *answer.status_mut() = StatusCode::FORBIDDEN;
                    }
                    answer
                })
            }),
            traffic: Traffic::default(),
            shutdown,
            channel: Channel::new(FairQueue::new("test", 1)),
        };
        tokio::spawn(async move {
            let io = Lingering::new(server, Traffic::default(), Timeouts::default().response);
            let peer = Origin { address: [127, 0, 0, 1].into(), secure: false };
            connection.http(io, peer, Arc::default()).await;
            drop(running);
        });
        client
    }

    #[tokio::test]
    async fn connections_established_before_a_stop_get_their_first_response() {
        let random = Arc::new(SeededRandom::new(1));
        let address = ([127, 0, 0, 1], 0).into();
        let listener = Listener::bind(address, ListenerSettings::default(), None, random).unwrap();
        let mut clients = Vec::new();
        for _ in 0..8 {
            let address = listener.address().unwrap();
            clients.push(TcpStream::connect(address).await.unwrap());
        }
        let (stop, shutdown) = Shutdown::new();
        stop.send_replace(true);
        let dispatch: Dispatch = Arc::new(|_| Box::pin(async { Response::new("done".into()) }));
        let serving = tokio::spawn(listener.serve(dispatch, shutdown));
        for client in &mut clients {
            let request = b"GET / HTTP/1.1\r\nhost: x\r\n\r\n";
            client.write_all(request).await.unwrap();
        }
        for mut client in clients {
            let mut response = String::new();
            client.read_to_string(&mut response).await.unwrap();
            assert!(response.ends_with("done"), "{response}");
        }
        serving.await.unwrap();
    }

    #[test]
    fn head_and_304_have_no_body() {
        for (status, is_head, body_bytes, length) in [
            (StatusCode::NOT_FOUND, true, 0, Some("5")),
            (StatusCode::NOT_MODIFIED, false, 0, None),
            (StatusCode::NOT_FOUND, false, 5, None),
        ] {
            let mut response = Response::new(Body::from("error"));
            *response.status_mut() = status;
            let response = without_forbidden_body(response, is_head);
            assert_eq!(response.body().size_hint().exact(), Some(body_bytes));
            let header = response.headers().get(CONTENT_LENGTH);
            assert_eq!(header.map(|value| value.to_str().unwrap()), length);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_asks_nothing_is_cut_off() {
        // Nothing, and the beginning of what every HTTP/2 connection begins with.
        for sent in ["", "PRI * HT"] {
            let mut client = serve(Duration::ZERO);
            let started = Instant::now();
            client.write_all(sent.as_bytes()).await.unwrap();
            assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0, "{sent}");
            let timeout = ListenerSettings::default().timeouts.header;
            assert!(started.elapsed() < 2 * timeout, "{sent}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_that_is_noticed_just_after_a_stall_is_served() {
        let mut client = serve(Duration::ZERO);
        for connection in ["new", "reused"] {
            tokio::time::sleep(Duration::from_secs(1)).await;
            tokio::time::advance(2 * Timeouts::default().header).await;
            tokio::time::sleep(Duration::from_millis(1)).await;
            client.write_all(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
            let mut response = Vec::new();
            while !response.ends_with(b"done") {
                assert!(client.read_buf(&mut response).await.unwrap() > 0, "{connection}");
            }
        }
        assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn an_http2_stream_is_reset_only_when_its_client_stops_reading() {
        use http_body_util::BodyExt;
        use hyper::client::conn::http2;
        let io = TokioIo::new(serve(Duration::ZERO));
        let executor = hyper_util::rt::TokioExecutor::new();
        let (mut client, connection) = http2::handshake(executor, io).await.unwrap();
        tokio::spawn(connection);
        let request = Request::get("http://x/large").body(Body::empty()).unwrap();
        let mut body = client.send_request(request).await.unwrap().into_body();
        let limit = Timeouts::default().response;
        for _ in 0..5 {
            tokio::time::sleep(limit / 2).await;
            let mut read = 0;
            while read < 3 << 20 {
                read += body.frame().await.unwrap().unwrap().into_data().unwrap().len();
            }
        }
        tokio::time::sleep(2 * limit).await;
        assert!(body.collect().await.is_err());
        let request = Request::get("http://x/").body(Body::empty()).unwrap();
        assert!(client.send_request(request).await.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn an_abort_ends_an_http1_connection_but_only_one_http2_stream() {
        let mut client = serve(Duration::ZERO);
        client.write_all(b"GET /aborted HTTP/1.1\r\nhost: x\r\n\r\n").await.unwrap();
        assert_eq!(client.read(&mut [0; 8]).await.unwrap(), 0);
        let io = TokioIo::new(serve(Duration::ZERO));
        let executor = hyper_util::rt::TokioExecutor::new();
        let handshake = hyper::client::conn::http2::handshake(executor, io);
        let (mut client, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        for (url, is_served) in [("http://x/aborted", false), ("http://x/", true)] {
            let request = Request::get(url).body(Body::empty()).unwrap();
            assert_eq!(client.send_request(request).await.is_ok(), is_served);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn one_that_has_asked_gets_its_answer_however_late() {
        let mut client = serve(Duration::from_secs(600));
        let request = "GET / HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n";
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.ends_with("done"), "{answer}");
        assert!(answer.contains("x-request-id: "), "{answer}");
    }

    #[tokio::test(start_paused = true)]
    async fn who_is_refused_before_uploading_learns_that_the_connection_ends() {
        let mut client = serve(Duration::ZERO);
        let head = "PUT /refused HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n";
        let request = format!("{head}expect: 100-continue\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 403"), "{answer}");
        assert!(answer.contains("connection: close"), "{answer}");
    }

    #[tokio::test(start_paused = true)]
    async fn who_asks_to_upload_nothing_gets_no_other_answer_there() {
        let mut client = serve(Duration::ZERO);
        let head = "PUT / HTTP/1.1\r\nhost: x\r\ncontent-length: 0\r\n";
        let request = format!("{head}expect: 100-continue\r\n\r\n");
        client.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        client.read_to_string(&mut answer).await.unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        assert!(answer.contains("connection: close"), "{answer}");
    }
}
