//! Concurrent calls on a multiplexed connection.

use crate::support::{LONG, THERE, authority, caller, fetch, node};
use async_trait::async_trait;
use futures::future::join_all;
use lakeport_rpc::{
    Caller, Error, Frame, Lane, Peers, Refusal, Server, ServerSettings, Service, Services,
};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

#[derive(Default)]
struct Echo {
    /// Each waiting call holds a receiver.
    release: watch::Sender<()>,
    is_removed: AtomicBool,
}

#[async_trait]
impl Service for Echo {
    async fn call(
        &self,
        _: Caller,
        method: &str,
        frame: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        match method {
            "refuse" => return Err(Refusal::NotNow("busy".to_owned())),
            "panic" => panic!("on purpose"),
            "wait" => self.release.subscribe().changed().await.unwrap(),
            _ => {}
        }
        Ok(frame)
    }
}

struct Pair {
    peers: Arc<Peers>,
    echo: Arc<Echo>,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl Pair {
    async fn start() -> Self {
        let authority = authority();
        let services = Services::default();
        let echo = Arc::new(Echo::default());
        services.add("echo", echo.clone());
        let settings = ServerSettings { drain: 2 * LONG, ..ServerSettings::default() };
        let member = Arc::clone(&echo);
        let admit = Arc::new(move |_| !member.is_removed.load(Ordering::Relaxed));
        let here = "127.0.0.1:0".parse().unwrap();
        let tls = node(THERE, &authority);
        let server = Server::bind(here, settings, tls, services, admit).await.unwrap();
        let peers = caller(&authority, server.address().unwrap());
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.serve(async { stopped.await.unwrap_or_default() }));
        Self { peers, echo, server: Some((stop, serving)) }
    }

    async fn call(&self, method: &str, len: usize) -> Result<(), Error> {
        let frame =
            Frame { head: len.to_string().into(), body: (0..=250u8).cycle().take(len).collect() };
        let call = self.peers.call(THERE, Lane::Raft, "echo", method, frame.clone(), 2 * LONG);
        assert!(call.await? == frame, "{len} bytes");
        Ok(())
    }

    async fn until_waiting(&self, n_calls: usize) {
        let waiting = async {
            while self.echo.release.receiver_count() != n_calls {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LONG, waiting).await.unwrap();
    }
}

#[tokio::test]
async fn concurrent_calls_get_their_own_responses() {
    let pair = Pair::start().await;
    let lengths = (0..30).map(|n| n * 20_011).chain(16_350..16_400);
    for outcome in join_all(lengths.map(|len| pair.call("echo", len))).await {
        outcome.unwrap();
    }
}

#[tokio::test]
async fn calls_beyond_the_limit_wait_and_cancelled_ones_end_on_the_server() {
    let pair = Pair::start().await;
    for _ in 0..2 {
        let calls = futures::future::try_join_all((0..4_200).map(|_| pair.call("wait", 1)));
        tokio::select! {
            outcome = calls => panic!("{outcome:?}"),
            () = pair.until_waiting(4_096) => {}
        }
        pair.call("echo", 1).await.unwrap();
        pair.until_waiting(0).await;
    }
}

#[tokio::test]
async fn a_failure_costs_one_call_and_a_slow_handler_is_not_a_silent_peer() {
    let pair = Pair::start().await;
    let others = async {
        pair.until_waiting(1).await;
        // Longer than a peer may be silent.
        sleep(Duration::from_secs(2)).await;
        for (method, is_undone, reason) in [("refuse", true, "busy"), ("panic", false, "panicked")]
        {
            let error = pair.call(method, 1).await.unwrap_err();
            assert!(
                error.is_undone() == is_undone && error.to_string().contains(reason),
                "{error}"
            );
        }
        pair.call("echo", 11 << 20).await.unwrap_err();
        pair.echo.is_removed.store(true, Ordering::Relaxed);
        assert!(matches!(pair.call("echo", 1).await, Err(Error::Refused { .. })));
        pair.echo.release.send_replace(());
    };
    tokio::join!(pair.call("wait", 1), others).0.unwrap();
}

#[tokio::test]
async fn a_stop_finishes_open_calls() {
    let mut pair = Pair::start().await;
    let (stop, mut serving) = pair.server.take().unwrap();
    let stopping = async {
        pair.until_waiting(1).await;
        drop(stop);
        assert!(timeout(Duration::from_millis(100), &mut serving).await.is_err());
        pair.echo.release.send_replace(());
        timeout(LONG, serving).await.unwrap().unwrap();
    };
    tokio::join!(pair.call("wait", 1 << 20), stopping).0.unwrap();
    assert!(pair.call("echo", 1).await.unwrap_err().is_undone());
}

#[tokio::test]
async fn an_idle_raft_connection_shows_that_a_peer_with_a_slow_drive_is_alive() {
    let pair = Pair::start().await;
    pair.call("echo", 1).await.unwrap();
    // Each of the connections for reads is opened, so that no handshake shows that the peer is alive.
    for _ in 0..4 {
        pair.peers.fetch(fetch("echo", Frame::default(), LONG)).await.unwrap();
    }
    let read = pair.peers.fetch(fetch("wait", Frame::default(), LONG));
    let later = async {
        pair.until_waiting(1).await;
        // Longer than a peer may be silent.
        sleep(Duration::from_secs(2)).await;
        pair.echo.release.send_replace(());
    };
    tokio::join!(read, later).0.unwrap();
}
