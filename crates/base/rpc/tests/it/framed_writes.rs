//! Streams over framed connections.

use crate::support::{LONG, Line, THERE, authority, caller, node};
use async_trait::async_trait;
use futures::future::join_all;
use futures::{StreamExt, stream};
use lakeport_rpc::{
    Caller, Destination, Error, FRAME_BYTES_MAX, Frame, Frames, Outflow, Peers, Refusal, Server,
    ServerSettings, Service, Services,
};
use lakeport_types::DriveId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

const MIB: usize = 1 << 20;

fn frame(len: usize) -> Frame {
    let mut body = (0..=250u8).collect::<Vec<_>>().repeat(len.div_ceil(251));
    body.truncate(len);
    Frame { head: len.to_string().into(), body: body.into() }
}

/// Checks each frame, and responds with their lengths.
#[derive(Default)]
struct Sink {
    /// Each waiting stream holds a receiver.
    release: watch::Sender<()>,
    is_removed: AtomicBool,
}

#[async_trait]
impl Service for Sink {
    async fn call(&self, _: Caller, _: &str, frame: Frame, _: Duration) -> Result<Frame, Refusal> {
        Ok(frame)
    }

    async fn take(
        &self,
        _: Caller,
        method: &str,
        mut frames: Frames,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        match method {
            "refuse" => return Err(Refusal::NotNow("busy".to_owned())),
            "panic" => panic!("as the test asked"),
            "wait" => self.release.subscribe().changed().await.unwrap(),
            _ => {}
        }
        let mut lengths = Vec::new();
        while let Some(found) = frames.next().await.map_err(Refusal::NotNow)? {
            assert!(found == frame(found.body.len()));
            lengths.push(found.body.len());
        }
        Ok(Frame::of(format!("{lengths:?}")))
    }
}

async fn until(condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            sleep(Duration::from_millis(5)).await;
        }
    };
    timeout(LONG, holds).await.unwrap();
}

struct Pair {
    peers: Arc<Peers>,
    sink: Arc<Sink>,
    line: Line,
    server: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
    /// Frames that the transport has taken from the writers.
    n_taken: Arc<AtomicUsize>,
}

impl Pair {
    async fn new() -> Self {
        let authority = authority();
        let services = Services::default();
        let sink = Arc::new(Sink::default());
        services.add("sink", sink.clone());
        let settings = ServerSettings { drain: 2 * LONG, ..ServerSettings::default() };
        let member = Arc::clone(&sink);
        let address = "127.0.0.1:0".parse().unwrap();
        let admit = Arc::new(move |_| !member.is_removed.load(Relaxed));
        let server = Server::bind(address, settings, node(THERE, &authority), services, admit);
        let server = server.await.unwrap();
        let line = Line::to(server.address().unwrap()).await;
        let peers = caller(&authority, line.address);
        let (stop, stopped) = oneshot::channel();
        let serving = tokio::spawn(server.serve(async { stopped.await.unwrap_or_default() }));
        Self { peers, sink, line, server: Some((stop, serving)), n_taken: Arc::default() }
    }

    async fn connected() -> Self {
        let pair = Self::new().await;
        pair.write("take", 1, &[]).await.unwrap().unwrap();
        pair
    }

    /// All streams use the same connection.
    fn write(
        &self,
        method: &'static str,
        drive: u128,
        lengths: &[usize],
    ) -> JoinHandle<Result<(), Error>> {
        let drive = DriveId(Uuid::from_u128(drive));
        let to = Destination { node: THERE, drive, service: "sink", method };
        let peers = Arc::clone(&self.peers);
        let n_taken = Arc::clone(&self.n_taken);
        let expected = format!("{lengths:?}");
        let lengths = lengths.to_vec();
        let frames = stream::iter(lengths).map(move |len| {
            n_taken.fetch_add(1, Relaxed);
            frame(len)
        });
        tokio::spawn(async move {
            let outflow = Outflow::connect(peers, to, 0, LONG).await?;
            let sent = outflow.send(frames, 2 * LONG);
            // As a shard's writer does, it pings while it waits.
            let response = outflow.within(LONG, Box::pin(sent)).await.expect("the stream ends")?;
            assert_eq!(response.head, expected);
            Ok(())
        })
    }

    async fn until_waiting(&self, n_streams: usize) {
        until(|| self.sink.release.receiver_count() == n_streams).await;
    }

    /// Needs all of the drive's credit.
    async fn assert_no_credit_is_lost(&self) {
        self.write("take", 1, &[9 * MIB]).await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn the_first_streams_wait_for_their_connection_and_share_it() {
    let pair = Pair::new().await;
    for outcome in join_all((1..=5).map(|drive| pair.write("take", drive, &[0, MIB, 7]))).await {
        outcome.unwrap().unwrap();
    }
    assert_eq!(pair.line.n_connections(), 1);
}

#[tokio::test]
async fn a_stream_without_a_connection_was_not_sent() {
    let pair = Pair::new().await;
    pair.line.cut();
    let error = pair.write("take", 1, &[MIB]).await.unwrap().unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error}");
    assert_eq!(pair.n_taken.load(Relaxed), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_streams_arrive_whole_and_in_order() {
    let pair = Pair::connected().await;
    let streams: [&[usize]; 5] =
        [&[], &[0, 1, 65_535, 65_536, 65_537], &[MIB; 20], &[5, 9 * MIB, 5, 5], &[3_000; 4_000]];
    for outcome in join_all(streams.map(|lengths| pair.write("take", 1, lengths))).await {
        outcome.unwrap().unwrap();
    }
    pair.assert_no_credit_is_lost().await;
}

#[tokio::test]
async fn a_hung_drive_takes_bounded_memory_and_blocks_no_other_from_the_first_moment() {
    let pair = Pair::new().await;
    let hung: Vec<_> = (0..8).map(|_| pair.write("wait", 1, &[MIB; 100])).collect();
    until(|| pair.sink.release.receiver_count() > 0).await;
    pair.write("take", 2, &[MIB; 70]).await.unwrap().unwrap();
    // The drive's credit, and one batch for each stream.
    assert!(pair.n_taken.load(Relaxed) - 70 <= 8 + 3 * hung.len());
    hung.iter().for_each(JoinHandle::abort);
    pair.until_waiting(0).await;
    pair.assert_no_credit_is_lost().await;
}

#[tokio::test]
async fn a_failure_costs_only_its_stream() {
    let pair = Pair::connected().await;
    let other = pair.write("wait", 2, &[MIB]);
    pair.until_waiting(1).await;
    let refused = pair.write("refuse", 1, &[MIB; 20]).await.unwrap().unwrap_err();
    assert!(refused.is_undone() && refused.to_string().contains("busy"), "{refused}");
    for (method, len) in [("panic", MIB), ("take", FRAME_BYTES_MAX)] {
        let lost = pair.write(method, 1, &[1, 2, 3, len]).await.unwrap().unwrap_err();
        assert!(!lost.is_undone(), "{lost}");
    }
    pair.sink.release.send_replace(());
    other.await.unwrap().unwrap();
    pair.assert_no_credit_is_lost().await;
}

#[tokio::test]
async fn a_removed_node_is_refused_on_an_open_connection() {
    let pair = Pair::connected().await;
    pair.sink.is_removed.store(true, Relaxed);
    let error = pair.write("take", 1, &[1]).await.unwrap().unwrap_err();
    assert!(error.is_undone() && error.to_string().contains("not a member"), "{error}");
}

#[tokio::test]
async fn a_dead_link_gives_an_unknown_outcome_and_is_replaced() {
    let pair = Pair::connected().await;
    pair.line.cut();
    let error = pair.write("take", 1, &[MIB; 20]).await.unwrap().unwrap_err();
    assert!(!error.is_undone(), "{error}");
    pair.line.repair();
    let reconnected = async {
        while pair.write("take", 1, &[1]).await.unwrap().is_err() {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(LONG, reconnected).await.unwrap();
    pair.assert_no_credit_is_lost().await;
}

#[tokio::test]
async fn a_stop_lets_open_streams_finish() {
    let mut pair = Pair::connected().await;
    let open = pair.write("wait", 2, &[MIB; 20]);
    pair.until_waiting(1).await;
    let (stop, serving) = pair.server.take().unwrap();
    stop.send(()).unwrap();
    while pair.write("take", 1, &[1]).await.unwrap().is_ok() {}
    assert!(!serving.is_finished());
    pair.sink.release.send_replace(());
    open.await.unwrap().unwrap();
    timeout(LONG, serving).await.unwrap().unwrap();
}
