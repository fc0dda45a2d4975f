//! Shard reads: a call on a framed connection, within the peer's window.

use super::connection::Connection;
use super::lane::Lane;
use super::link::{Closable, NoConnection};
use super::peers::{Call, LINK_STALL_MAX, Peers, late, name_of, unless_silent, unreachable};
use super::previous_release;
use super::streams::FramedConnection;
use crate::error::Error;
use crate::flow::{Direction, Stopwatch};
use crate::frame::{AlignedFrame, Frame};
use crate::service::CALL;
use futures::future::BoxFuture;
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The longest that a response may take while it makes progress: the largest frame at 0.3 Mbit/s.
const TRANSFER_MAX: Duration = Duration::from_secs(300);
/// Below [`LINK_STALL_MAX`], a response may stall for this many times the latency of its link.
const STALL_LATENCIES: u32 = 8;

/// A read from another node.
#[derive(Debug)]
pub struct Fetch {
    pub node: NodeId,
    pub service: &'static str,
    pub method: &'static str,
    pub request: Frame,
    /// With it, the read first waits for room in the peer's window.
    pub expected: Option<Expected>,
    /// The longest wait for a connection, and then for the next bytes of the response.
    pub allowed: Duration,
}

/// The drive that a read is for, and the size of its response.
#[derive(Clone, Copy, Debug)]
pub struct Expected {
    pub drive: DriveId,
    pub bytes: u64,
}

enum Source {
    Framed(Arc<FramedConnection>),
    PreviousRelease(Connection),
}

impl Source {
    fn is_closed(&self) -> bool {
        match self {
            Self::Framed(connection) => connection.is_closed(),
            Self::PreviousRelease(connection) => connection.is_closed(),
        }
    }

    async fn read(
        self,
        node: NodeId,
        call: &Call<'_>,
        request: Frame,
        watch: &Stopwatch,
    ) -> Result<AlignedFrame, Error> {
        let peer = name_of(node);
        match self {
            Self::Framed(connection) => {
                call.in_time(&peer, connection.read(call.framed(request), watch)).await
            }
            Self::PreviousRelease(connection) => {
                let response = previous_release::read(connection, &peer, call, request, watch);
                call.in_time(&peer, response).await
            }
        }
    }
}

impl Peers {
    /// Reads from a node, which sees the request once at most. The body of the response arrives in a buffer for drives.
    /// It uses the current [`Priority`] and [`Stopwatch`]. Dropping the future cancels the read.
    pub fn fetch(&self, fetch: Fetch) -> BoxFuture<'_, Result<AlignedFrame, Error>> {
        Box::pin(async move {
            let Fetch { node, service, method, request, expected, allowed } = fetch;
            let watch = Stopwatch::current();
            // Connecting comes first, so that a call to a dead peer fails without queueing.
            let mut source = self.source(node, allowed).await;
            let permit = match expected.filter(|_| source.is_ok()) {
                Some(Expected { drive, bytes }) => Some(
                    self.reads.acquire(node, Some(drive), bytes, Priority::current(), &watch).await,
                ),
                None => {
                    watch.attach(&self.reads, node);
                    None
                }
            };
            let has_waited = permit.as_ref().is_some_and(|permit| permit.has_waited);
            if has_waited && source.as_ref().is_ok_and(Source::is_closed) {
                source = self.source(node, allowed).await;
            }
            let is_framed = matches!(source, Ok(Source::Framed(_)));
            let call = Call::new(CALL, service, method, TRANSFER_MAX);
            let pulse = self.pulse(node);
            let answer = match source {
                Ok(source) => tokio::select! {
                    biased;
                    answer = unless_silent(&pulse, node, source.read(node, &call, request, &watch)) => answer,
                    () = self.until_stalled(node, &watch, allowed) => Err(late(name_of(node))),
                },
                Err(failure) => Err(unreachable(name_of(node), failure)),
            };
            count(is_framed, answer.is_ok());
            self.conclude(node, Lane::Bulk, &call, answer.as_ref().err());
            if let (Some(permit), Ok(frame)) = (permit, &answer) {
                permit.complete(frame.body.len() as u64);
            }
            watch.resume();
            answer
        })
    }

    /// Waits for a connection to read from.
    async fn source(&self, node: NodeId, allowed: Duration) -> Result<Source, NoConnection> {
        let deadline = Instant::now() + allowed;
        let links = self.shard_links(node);
        match links.connect(self, Direction::Read, None, deadline).await {
            Err(failure) if failure.is_unknown_protocol => {
                previous_release::connect(self, node, deadline).await.map(Source::PreviousRelease)
            }
            connected => connected.map(Source::Framed),
        }
    }

    async fn until_stalled(&self, node: NodeId, watch: &Stopwatch, allowed: Duration) {
        let started = Instant::now();
        let mut deadline = started + allowed;
        while Instant::now() < deadline {
            tokio::time::sleep_until(deadline).await;
            let latency = self.reads.latency(node).max(self.read_congestion());
            let limit = allowed.max(LINK_STALL_MAX.min(STALL_LATENCIES * latency));
            deadline = watch.progressed().max(started) + limit;
        }
    }
}

fn count(is_framed: bool, is_ok: bool) {
    let result = if !is_framed {
        "no_connection"
    } else if is_ok {
        "ok"
    } else {
        "failed"
    };
    metrics::counter!("lakeport_internode_framed_reads_total", "result" => result).increment(1);
}
