use async_trait::async_trait;
use lakeport_env::{Clock, SystemClock};
use lakeport_rpc::{
    Authority, Caller, Error, Fetch, Frame, Lane, Peers, Refusal, Server, ServerSettings, Service,
    Services, Tls,
};
use lakeport_types::{ClusterId, NodeId};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use uuid::Uuid;

/// The node that is called.
pub(crate) const THERE: NodeId = NodeId(2);
/// Nothing takes so long but what waits for ever.
pub(crate) const LONG: Duration = Duration::from_secs(30);

/// Gives back what it is sent.
struct Echo;

#[async_trait]
impl Service for Echo {
    async fn call(&self, _: Caller, _: &str, frame: Frame, _: Duration) -> Result<Frame, Refusal> {
        Ok(frame)
    }
}

pub(crate) fn authority() -> Authority {
    // Tests of one process share it.
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    Authority::new("test").unwrap()
}

pub(crate) fn node(node: NodeId, authority: &Authority) -> Arc<Tls> {
    let tls = Tls::new();
    let cluster = ClusterId(Uuid::from_u128(1));
    let now = SystemClock::new().wall();
    tls.be_node(cluster, node, &[authority], now).unwrap();
    tls
}

/// The process of a node: all that it has open is closed when it ends.
pub(crate) struct Process(Option<Runtime>);

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts the process of [`THERE`].
pub(crate) async fn process(authority: &Authority, address: SocketAddr) -> (Process, SocketAddr) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let tls = node(THERE, authority);
    let bound = runtime.spawn(async move {
        let services = Services::default();
        services.add("echo", Arc::new(Echo));
        let admit = Arc::new(|_| true);
        let server = Server::bind(address, ServerSettings::default(), tls, services, admit);
        let server = server.await.unwrap();
        let address = server.address().unwrap();
        tokio::spawn(server.serve(std::future::pending()));
        address
    });
    let address = bound.await.unwrap();
    (Process(Some(runtime)), address)
}

/// Another node, which reaches [`THERE`] at this address.
pub(crate) fn caller(authority: &Authority, address: SocketAddr) -> Arc<Peers> {
    let peers = Peers::new(node(NodeId(1), authority));
    peers.set_address(THERE, &address.to_string());
    peers
}

/// A call that may take for ever.
pub(crate) async fn echo(peers: &Peers) -> Result<Frame, Error> {
    let call = peers.call(
        THERE,
        Lane::Calls,
        "echo",
        "any",
        Frame::of("word"),
        Duration::from_secs(3_600),
    );
    let answer = tokio::time::timeout(LONG, call).await;
    answer.expect("the caller is told in time")
}

/// A read from the service `echo` that does not wait for the window.
pub(crate) fn fetch(method: &'static str, request: Frame, allowed: Duration) -> Fetch {
    Fetch { node: THERE, service: "echo", method, request, expected: None, allowed }
}

/// Until the node answers again.
pub(crate) async fn until_heard(peers: &Peers) {
    let heard = async {
        while echo(peers).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LONG, heard).await.unwrap();
}

/// A line to an address, which can go dead without a word.
pub(crate) struct Line {
    pub(crate) address: SocketAddr,
    is_dead: watch::Sender<bool>,
    n_connections: Arc<AtomicUsize>,
}

impl Line {
    pub(crate) async fn to(there: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (is_dead, state) = watch::channel(false);
        let n_connections = Arc::new(AtomicUsize::new(0));
        let n_accepted = Arc::clone(&n_connections);
        tokio::spawn(async move {
            while let Ok((here, _)) = listener.accept().await {
                n_accepted.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(carry(here, there, state.clone()));
            }
        });
        Self { address, is_dead, n_connections }
    }

    /// The connections that were opened so far.
    pub(crate) fn n_connections(&self) -> usize {
        self.n_connections.load(Ordering::Relaxed)
    }

    /// What is open stays open, and carries nothing any more.
    pub(crate) fn cut(&self) {
        self.is_dead.send_replace(true);
    }

    /// New connections are carried again.
    pub(crate) fn repair(&self) {
        self.is_dead.send_replace(false);
    }
}

async fn carry(mut here: TcpStream, there: SocketAddr, mut is_dead: watch::Receiver<bool>) {
    let mut there = TcpStream::connect(there).await.unwrap();
    tokio::select! {
        biased;
        _ = is_dead.wait_for(|dead| *dead) => {}
        _ = copy_bidirectional(&mut here, &mut there) => return,
    }
    // Nobody is told that it is over.
    std::future::pending::<()>().await;
}
