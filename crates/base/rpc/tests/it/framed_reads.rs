//! Reads over framed connections.

use crate::support::{LONG, Line, THERE, authority, caller, fetch, node, until_heard};
use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use lakeport_rpc::{
    Caller, Error, FRAME_BYTES_MAX, Frame, Peers, Refusal, Server, ServerSettings, Service,
    Services, Stopwatch,
};
use lakeport_types::NodeId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

/// The connections that a node has for its reads from one peer.
const CONNECTIONS: usize = 4;

/// Echoes frames, unless the method asks for a fault.
#[derive(Default)]
struct Probe {
    n_calls: AtomicUsize,
    /// Each waiting call holds a receiver.
    release: watch::Sender<()>,
    is_removed: AtomicBool,
}

#[async_trait]
impl Service for Probe {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        frame: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        assert_eq!(caller, Caller::Node(NodeId(1)));
        self.n_calls.fetch_add(1, Relaxed);
        match method {
            "refuse" => return Err(Refusal::NotNow("busy".to_owned())),
            "panic" => panic!("as the test asked"),
            "oversize" => return Ok(Frame::of(vec![0; FRAME_BYTES_MAX + 1])),
            "wait" => self.release.subscribe().changed().await.unwrap(),
            _ => {}
        }
        Ok(frame)
    }
}

struct Pair {
    peers: Arc<Peers>,
    probe: Arc<Probe>,
    line: Line,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Pair {
    async fn new() -> Self {
        let authority = authority();
        let services = Services::default();
        let probe = Arc::new(Probe::default());
        services.add("echo", probe.clone());
        let settings = ServerSettings {
            drain: 2 * LONG,
            bulk: Some(tokio::runtime::Handle::current()),
            ..ServerSettings::default()
        };
        let member = Arc::clone(&probe);
        let admit = Arc::new(move |_| !member.is_removed.load(Relaxed));
        let address = "127.0.0.1:0".parse().unwrap();
        let server = Server::bind(address, settings, node(THERE, &authority), services, admit);
        let server = server.await.unwrap();
        let line = Line::to(server.address().unwrap()).await;
        let peers = caller(&authority, line.address);
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.serve(async { stopped.await.unwrap_or_default() }));
        Self { peers, probe, line, server: Some((stop, serving)) }
    }

    async fn connected() -> Self {
        let pair = Self::new().await;
        pair.read_on_each_connection().await;
        pair
    }

    async fn read(&self, method: &'static str, len: usize, allowed: Duration) -> Result<(), Error> {
        let mut body = (0..=250u8).collect::<Vec<_>>().repeat(len.div_ceil(251));
        body.truncate(len);
        let frame = Frame { head: Bytes::from(len.to_string()), body: body.into() };
        let response = self.peers.fetch(fetch(method, frame.clone(), allowed)).await?;
        assert!(Frame::from(response) == frame, "{len} bytes");
        Ok(())
    }

    async fn read_on_each_connection(&self) {
        try_join_all((0..CONNECTIONS).map(|len| self.read("echo", len, LONG))).await.unwrap();
    }

    async fn until_waiting(&self, n_calls: usize) {
        let waiting = async {
            while self.probe.release.receiver_count() != n_calls {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LONG, waiting).await.unwrap();
    }
}

#[tokio::test]
async fn the_first_reads_wait_for_their_connections_and_share_them() {
    let pair = Pair::new().await;
    let lengths = [0, 1, 4_096, 16_383, 65_537, 1 << 20, (4 << 20) + 7].repeat(5);
    try_join_all(lengths.iter().map(|len| pair.read("echo", *len, LONG))).await.unwrap();
    assert_eq!(pair.probe.n_calls.load(Relaxed), lengths.len());
    assert_eq!(pair.line.n_connections(), CONNECTIONS);
}

#[tokio::test]
async fn the_deadline_ends_the_wait_for_a_connection() {
    let pair = Pair::new().await;
    pair.line.cut();
    let error = pair.read("echo", 1, Duration::from_millis(20)).await.unwrap_err();
    assert!(error.is_undone() && error.to_string().contains("timed out connecting"), "{error}");
}

#[tokio::test]
async fn an_error_frame_says_whether_the_peer_acted_and_nothing_is_repeated() {
    let pair = Pair::connected().await;
    for (method, is_undone, reason) in
        [("refuse", true, "busy"), ("panic", false, "panicked"), ("oversize", false, "size limit")]
    {
        let before = pair.probe.n_calls.load(Relaxed);
        let error = pair.read(method, 1, LONG).await.unwrap_err();
        assert!(error.is_undone() == is_undone && error.to_string().contains(reason), "{error}");
        assert_eq!(pair.probe.n_calls.load(Relaxed), before + 1);
    }
    let unsent = pair.read("echo", FRAME_BYTES_MAX, LONG).await.unwrap_err();
    assert!(unsent.is_undone() && unsent.to_string().contains("size limit"), "{unsent}");
    pair.read_on_each_connection().await;
    assert_eq!(pair.line.n_connections(), CONNECTIONS);
}

#[tokio::test]
async fn a_removed_node_is_refused_on_open_and_on_new_connections() {
    for pair in [Pair::connected().await, Pair::new().await] {
        let before = pair.probe.n_calls.load(Relaxed);
        pair.probe.is_removed.store(true, Relaxed);
        let error = pair.read("echo", 1, LONG).await.unwrap_err();
        assert!(error.is_undone() && error.to_string().contains("not a member"), "{error}");
        assert_eq!(pair.probe.n_calls.load(Relaxed), before);
    }
}

#[tokio::test]
async fn a_cancelled_or_late_read_ends_on_the_server_and_keeps_the_connection() {
    let pair = Pair::connected().await;
    tokio::select! {
        outcome = pair.read("wait", 100, 2 * LONG) => panic!("{outcome:?}"),
        () = pair.until_waiting(1) => {}
    }
    pair.until_waiting(0).await;

    let error = pair.read("wait", 100, Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error, Error::Lost { .. }), "{error}");
    pair.until_waiting(0).await;
    pair.read_on_each_connection().await;
    assert_eq!(pair.line.n_connections(), CONNECTIONS);
}

#[tokio::test]
async fn reads_of_a_hung_drive_block_no_other() {
    let pair = Pair::new().await;
    let hung = try_join_all((0..500).map(|_| pair.read("wait", 1, LONG)));
    let others = async {
        pair.until_waiting(500).await;
        pair.read_on_each_connection().await;
        pair.probe.release.send_replace(());
    };
    tokio::join!(hung, others).0.unwrap();
}

/// Hedging takes the time on a stopwatch for the drive's.
#[tokio::test]
async fn the_stopwatch_runs_again_after_a_read() {
    let pair = Pair::connected().await;
    let stopwatch = Stopwatch::start();
    stopwatch.scope(pair.read("echo", 1 << 20, LONG)).await.unwrap();
    let before = stopwatch.elapsed();
    sleep(Duration::from_millis(10)).await;
    assert!(stopwatch.elapsed() >= before + Duration::from_millis(10));
}

#[tokio::test]
async fn a_silent_peer_fails_reads_before_their_deadline_and_its_connections_are_replaced() {
    let pair = Pair::connected().await;
    pair.line.cut();
    let sent = timeout(LONG, pair.read("echo", 1, 2 * LONG)).await.unwrap().unwrap_err();
    assert!(matches!(sent, Error::Lost { .. }), "{sent}");
    let later = join_all((0..CONNECTIONS).map(|_| pair.read("echo", 1, 2 * LONG)));
    for outcome in timeout(LONG, later).await.unwrap() {
        assert!(matches!(outcome, Err(Error::Unreachable { .. })), "{outcome:?}");
    }
    pair.line.repair();
    until_heard(&pair.peers).await;
    // An attempt that began during the outage may still fail.
    let all_work = async {
        while try_join_all((0..CONNECTIONS).map(|_| pair.read("echo", 1, LONG))).await.is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, all_work).await.unwrap();
}

#[tokio::test]
async fn a_stop_finishes_open_reads_and_closes_idle_connections() {
    let mut pair = Pair::connected().await;
    let (stop, mut serving) = pair.server.take().unwrap();
    let stopping = async {
        pair.until_waiting(1).await;
        drop(stop);
        assert!(timeout(Duration::from_millis(100), &mut serving).await.is_err());
        pair.probe.release.send_replace(());
        timeout(LONG, serving).await.unwrap().unwrap();
    };
    tokio::join!(pair.read("wait", 1 << 20, LONG), stopping).0.unwrap();
}
