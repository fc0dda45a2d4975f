use super::limits::{
    CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, Pings, READ_BUFFER_BYTES, STREAM_WINDOW_BYTES,
};
use super::link::Closable;
use super::mux::Multiplexed;
use super::pulse::{Heard, Pulse};
use crate::tls::Protocol;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::body::Body;

pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
pub(super) const LATE: &str = "timed out connecting";
pub(super) const NOT_A_NODE: &str = "this node is not a member of a cluster";

pub(super) type Stream = TlsStream<BufReader<Heard>>;

/// Opens a socket, without a time limit. Whatever arrives counts for the pulse.
pub(super) async fn dial(address: &str, pulse: Arc<Pulse>, pings: Pings) -> io::Result<Heard> {
    let stream = TcpStream::connect(address).await.inspect_err(|error| {
        // The machine has answered.
        if error.kind() == io::ErrorKind::ConnectionRefused {
            pulse.beat();
        }
    })?;
    stream.set_nodelay(true)?;
    pings.keep_short(&stream);
    Ok(Heard::new(stream, pulse))
}

/// Makes the handshake of mutual TLS, without a time limit.
pub(super) async fn handshake(
    socket: Heard,
    name: ServerName<'static>,
    tls: Arc<ClientConfig>,
) -> io::Result<Stream> {
    let socket = BufReader::with_capacity(READ_BUFFER_BYTES, socket);
    TlsConnector::from(tls).connect(name, socket).await
}

/// Limits the time for opening a connection to [`CONNECT_TIMEOUT`].
pub(super) async fn in_time<T>(opening: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let opened = tokio::time::timeout(CONNECT_TIMEOUT, opening).await;
    opened.unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, LATE)))
}

/// An open connection. Clones share it.
#[derive(Clone)]
pub(super) enum Connection {
    Http2(Http2),
    Multiplexed(Arc<Multiplexed>),
}

#[derive(Clone)]
pub(super) struct Http2 {
    requests: SendRequest<Body>,
    /// Closed when the connection is.
    open: watch::Receiver<()>,
}

impl Connection {
    /// Connects, and proves to each end who the other one is. What arrives is told to the pulse.
    pub(super) fn open<'a>(
        address: &'a str,
        name: ServerName<'static>,
        tls: Arc<ClientConfig>,
        pulse: Arc<Pulse>,
        pings: Pings,
    ) -> BoxFuture<'a, io::Result<Self>> {
        Box::pin(async move {
            let opening = async {
                let stream = handshake(dial(address, pulse, pings).await?, name, tls).await?;
                if Protocol::is_multiplexed(stream.get_ref().1.alpn_protocol()) {
                    return Ok(Self::Multiplexed(Multiplexed::start(stream, pings)));
                }
                let mut builder = Builder::new(TokioExecutor::new());
                builder
                    .timer(TokioTimer::new())
                    .initial_stream_window_size(STREAM_WINDOW_BYTES)
                    .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                    .max_frame_size(HTTP_FRAME_BYTES)
                    // What comes of reads that were given up is counted for as long as the connection lives.
                    .max_local_error_reset_streams(None::<usize>)
                    .keep_alive_interval(pings.every)
                    .keep_alive_timeout(pings.timeout)
                    .keep_alive_while_idle(true);
                let handshake = builder.handshake(TokioIo::new(stream)).await;
                let (requests, connection) = handshake.map_err(io::Error::other)?;
                let (is_open, open) = watch::channel(());
                tokio::spawn(async move {
                    if let Err(error) = connection.await {
                        tracing::debug!(%error, "connection to a peer ended");
                    }
                    drop(is_open);
                });
                Ok(Self::Http2(Http2 { requests, open }))
            };
            in_time(opening).await
        })
    }

    /// Returns when the connection is closed. Cancel safe.
    pub(super) async fn closed(&self) {
        let mut open = match self {
            Self::Http2(http2) => http2.open.clone(),
            Self::Multiplexed(multiplexed) => multiplexed.open.clone(),
        };
        // Nothing is ever sent: this returns when the other end is dropped.
        let _ = open.changed().await;
    }
}

impl Closable for Connection {
    fn is_closed(&self) -> bool {
        match self {
            Self::Http2(http2) => http2.requests.is_closed(),
            Self::Multiplexed(multiplexed) => multiplexed.is_closed(),
        }
    }
}

impl tower::Service<http::Request<Body>> for Http2 {
    type Response = http::Response<Incoming>;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Self::Response, Self::Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.requests.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        Box::pin(self.requests.send_request(request))
    }
}
