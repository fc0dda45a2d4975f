use super::{dispatch, mux, streams};
use crate::client::limits::{
    BULK_PINGS, CONNECTION_WINDOW_BYTES, HTTP_FRAME_BYTES, QUICK_PINGS, READ_BUFFER_BYTES,
    STREAM_WINDOW_BYTES,
};
use crate::error::Refusal;
use crate::service::{Caller, Services};
use crate::tls::{CallerKind, Protocol, Tls, node_of_certificate};
use futures::future::BoxFuture;
use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2::Builder;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use lakeport_types::NodeId;
use std::convert::Infallible;
use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tonic::Status;

/// Whether a node is a member now. Asked on every call, so it must be quick: a removed node keeps its
/// certificate.
pub type Admit = Arc<dyn Fn(NodeId) -> bool + Send + Sync>;

pub(super) type Stream = TlsStream<BufReader<TcpStream>>;

#[derive(Clone, Debug)]
pub struct ServerSettings {
    /// Connections at once: each node opens up to 14 to each other one, and there may be 1,000.
    pub connections_max: usize,
    /// A peer that has not proved who it is by then is cut off.
    pub handshake_timeout: Duration,
    /// Calls at once on one connection for gRPC or for shards.
    pub calls_max: u32,
    /// How long open calls may take after a stop.
    pub drain: Duration,
    /// Where connections that carry shards are served; by default where the server runs. Then nothing that is
    /// quickly answered waits for its turn behind them.
    pub bulk: Option<Handle>,
}

impl Default for ServerSettings {
    fn default() -> Self {
        Self {
            connections_max: 16_384,
            handshake_timeout: Duration::from_secs(5),
            calls_max: 4_096,
            drain: Duration::from_secs(5),
            bulk: None,
        }
    }
}

/// The cluster listener of a node.
pub struct Server {
    socket: TcpListener,
    settings: ServerSettings,
    tls: Arc<Tls>,
    services: Services,
    admit: Admit,
}

impl Server {
    /// Binds `address`. It answers after [`Self::serve`].
    pub async fn bind(
        address: SocketAddr,
        settings: ServerSettings,
        tls: Arc<Tls>,
        services: Services,
        admit: Admit,
    ) -> io::Result<Self> {
        Ok(Self { socket: TcpListener::bind(address).await?, settings, tls, services, admit })
    }

    /// The address in use, with the port the system chose when 0 was asked for.
    pub fn address(&self) -> io::Result<SocketAddr> {
        self.socket.local_addr()
    }

    /// Serves until `stop` resolves; then open calls may end.
    pub fn serve(self, stop: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
        self.serve_until(Box::pin(stop))
    }

    fn serve_until(self, mut stop: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let slots = Arc::new(Semaphore::new(self.settings.connections_max));
            let (is_running, running) = watch::channel(());
            let graceful = GracefulShutdown::new();
            loop {
                let next = async {
                    let slot = Arc::clone(&slots).acquire_owned().await;
                    (slot, self.socket.accept().await)
                };
                let (slot, accepted) = tokio::select! {
                    next = next => next,
                    () = &mut stop => break,
                };
                let stream = match accepted {
                    Ok((stream, _)) => stream,
                    Err(error) => {
                        tracing::warn!(%error, "accept failed on the cluster listener");
                        tokio::time::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                };
                let connection = Connection {
                    settings: self.settings.clone(),
                    tls: Arc::clone(&self.tls),
                    services: self.services.clone(),
                    admit: Arc::clone(&self.admit),
                    running: running.clone(),
                };
                let watcher = graceful.watcher();
                tokio::spawn(async move {
                    let _slot = slot;
                    connection.run(stream, watcher).await;
                });
            }
            drop(is_running);
            let drained = tokio::time::timeout(self.settings.drain, graceful.shutdown());
            if drained.await.is_err() {
                tracing::info!("aborted calls from other nodes when the drain timeout expired");
            }
        })
    }
}

struct Connection {
    settings: ServerSettings,
    tls: Arc<Tls>,
    services: Services,
    admit: Admit,
    /// Closed when the server stops.
    running: watch::Receiver<()>,
}

/// Registers a socket with another runtime. Otherwise each of its events first wakes a thread of the one that accepted it.
fn move_socket(socket: &mut TcpStream, runtime: &Handle) -> io::Result<()> {
    let _entered = runtime.enter();
    *socket = TcpStream::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
    Ok(())
}

impl Connection {
    async fn run(self, stream: TcpStream, watcher: Watcher) {
        let handshake = tokio::time::timeout(self.settings.handshake_timeout, self.greet(stream));
        match handshake.await {
            Ok(Ok((caller, protocol, mut stream))) => {
                let is_quick = matches!(protocol, Protocol::Quick | Protocol::Multiplexed);
                let bulk = self.settings.bulk.clone().filter(|_| !is_quick);
                if let Some(bulk) = &bulk
                    && let Err(error) = move_socket(stream.get_mut().0.get_mut(), bulk)
                {
                    tracing::debug!(%error, "failed to move a socket to the data threads");
                }
                let serving = match protocol {
                    Protocol::Reads | Protocol::Writes => {
                        self.serve_streams(caller, stream, watcher)
                    }
                    Protocol::Multiplexed => self.serve_multiplexed(caller, stream, watcher),
                    _ => self.serve(caller, protocol == Protocol::Bulk, stream, watcher),
                };
                match bulk {
                    // Fails only when the process ends.
                    Some(bulk) => drop(bulk.spawn(serving).await),
                    None => serving.await,
                }
            }
            Ok(Err(error)) => tracing::debug!(%error, "TLS handshake with a peer failed"),
            Err(_) => tracing::debug!("TLS handshake with a peer timed out"),
        }
    }

    /// Finds out who is there, and whether it comes for shards.
    async fn greet(&self, stream: TcpStream) -> io::Result<(Caller, Protocol, Stream)> {
        stream.set_nodelay(true)?;
        let stream = BufReader::with_capacity(READ_BUFFER_BYTES, stream);
        let hello = LazyConfigAcceptor::new(rustls::server::Acceptor::default(), stream).await?;
        let wanted = self.tls.server(hello.client_hello().server_name());
        let protocol = Protocol::of(&hello.client_hello());
        let (kind, config) = wanted.ok_or_else(|| {
            io::Error::other("unknown TLS server name: the peer may belong to another cluster")
        })?;
        let stream = hello.into_stream(config).await?;
        let caller = match kind {
            CallerKind::Joining => Caller::Joining,
            CallerKind::Node(cluster) => {
                let (_, session) = stream.get_ref();
                let certificate = session.peer_certificates().and_then(|c| c.first());
                let node = certificate.and_then(|c| node_of_certificate(cluster, c));
                Caller::Node(node.ok_or_else(|| {
                    io::Error::other("the peer presented no node certificate of this cluster")
                })?)
            }
        };
        Ok((caller, protocol, stream))
    }

    fn serve_streams(
        self,
        caller: Caller,
        stream: Stream,
        watcher: Watcher,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Caller::Node(node) = caller else { return };
            BULK_PINGS.keep_short(stream.get_ref().0.get_ref());
            let streams_max = self.settings.calls_max;
            let serving =
                streams::serve(stream, node, self.services, self.admit, streams_max, self.running);
            if let Err(error) = serving.await {
                tracing::debug!(%error, ?caller, "a peer's connection for shards ended");
            }
            // A graceful stop waits for this.
            drop(watcher);
        })
    }

    fn serve_multiplexed(
        self,
        caller: Caller,
        stream: Stream,
        watcher: Watcher,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Caller::Node(node) = caller else { return };
            QUICK_PINGS.keep_short(stream.get_ref().0.get_ref());
            let serving = mux::serve(stream, node, self.services, self.admit, self.running);
            if let Err(error) = serving.await {
                tracing::debug!(%error, ?caller, "connection of a peer ended");
            }
            // A graceful stop waits for this.
            drop(watcher);
        })
    }

    fn serve(
        self,
        caller: Caller,
        is_bulk: bool,
        stream: Stream,
        watcher: Watcher,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let services = self.services;
            let admit = self.admit;
            let service = service_fn(move |request: Request<Incoming>| {
                let services = services.clone();
                let admit = Arc::clone(&admit);
                async move {
                    let is_member = match caller {
                        Caller::Node(node) => admit(node),
                        Caller::Joining => true,
                    };
                    let answer = if is_member {
                        dispatch::answer(&services, caller, request).await
                    } else {
                        Status::from(Refusal::NotAllowed(
                            "the calling node is not a member of the cluster",
                        ))
                        .into_http()
                    };
                    Ok::<_, Infallible>(answer)
                }
            });
            let pings = if is_bulk { BULK_PINGS } else { QUICK_PINGS };
            pings.keep_short(stream.get_ref().0.get_ref());
            let mut builder = Builder::new(TokioExecutor::new());
            builder
                .timer(TokioTimer::new())
                .initial_stream_window_size(STREAM_WINDOW_BYTES)
                .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
                .max_frame_size(HTTP_FRAME_BYTES)
                .max_concurrent_streams(self.settings.calls_max)
                // Peers give up many calls at once when this node has stood still for a moment. That is no attack, and
                // a connection that ends for it takes with it all that others write.
                .max_pending_accept_reset_streams(self.settings.calls_max as usize)
                .max_local_error_reset_streams(None::<usize>)
                .keep_alive_interval(pings.every)
                .keep_alive_timeout(pings.timeout);
            let connection = builder.serve_connection(TokioIo::new(stream), service);
            if let Err(error) = watcher.watch(connection).await {
                tracing::debug!(%error, ?caller, "connection of a peer ended");
            }
        })
    }
}
