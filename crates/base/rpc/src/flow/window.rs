//! Limits the bytes in flight in one direction, for each peer and for all of them together.

use super::limit::Limit;
use super::peer::{Peer, Transfer, Turn, Waiter};
use super::stopwatch::{Phase, Stopwatch};
use crate::client::Pulse;
use crate::client::limits::QUICK_PINGS;
use lakeport_env::Priority;
use lakeport_types::{DriveId, NodeId};
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout};

/// The first limit of all peers together.
const INITIAL_BYTES: u64 = 4 << 20;
/// This many peers may always have a transfer in flight, so that one lost packet does not leave the link idle.
const ACTIVE_PEERS_MIN: usize = 3;
/// How far background work is deferred behind the clients of other peers.
const BACKGROUND_DEFERRED: Duration = Duration::from_secs(2);
/// The shortest time between two reviews, and the longest while transfers wait.
const REVIEW_EVERY: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(250));
/// The shortest time between two updates of the gauges.
const REPORT_EVERY: Duration = Duration::from_millis(500);
/// A link with this latency is congested: a cell takes a third of it at 1 Gbit/s.
const CONGESTED: Duration = Duration::from_millis(25);
/// An outlier has this many times the median latency of the other peers.
const OUTLIER_FACTOR: u32 = 8;
/// Its least latency if those are congested, when any connection may suffer several retransmission timeouts.
const OUTLIER_MIN_CONGESTED: Duration = Duration::from_secs(3);
const OUTLIER_FACTOR_CONGESTED: u32 = 32;
/// Its least latency for writes. Bypassing it costs redundancy, so a link that is merely full must stay below this.
const OUTLIER_MIN_WRITES: Duration = Duration::from_millis(400);
/// A peer is also an outlier once its reply to a keepalive is late by this many times the median latency of the others.
const KEEPALIVE_FACTOR: u32 = 4;
/// The queue delay is extrapolated to at most this many times the longest wait so far.
const EXTRAPOLATION_MAX: f64 = 4.0;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Read,
    Write,
}

impl Direction {
    fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Write => "write",
        }
    }
}

/// Its queues need no bound of their own: each waiter holds a part of one of the engine's memory budgets.
pub(crate) struct Window {
    direction: Direction,
    state: Mutex<State>,
    /// Changed only under the lock.
    n_waiting: AtomicUsize,
}

struct State {
    direction: Direction,
    limit: Limit,
    peers: BTreeMap<NodeId, Peer>,
    next_id: u64,
    /// The median over the peers at the last review.
    latency: Duration,
    next_review: Instant,
    next_report: Instant,
}

/// A place in the queue, and then in the window. Dropping it frees either.
pub(crate) struct Permit {
    window: Arc<Window>,
    peer: NodeId,
    drive: Option<DriveId>,
    turn: Turn,
    delivered: Option<u64>,
    /// Whether it takes room in the window. See [`Peer::track_write`].
    pub(crate) is_tracked: bool,
    pub(crate) has_waited: bool,
}

impl Permit {
    /// The transfer has arrived. A read may have had fewer bytes than expected.
    pub(crate) fn complete(mut self, bytes_max: u64) {
        self.delivered = Some(bytes_max);
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if !self.is_tracked {
            return;
        }
        let mut state = self.window.state.lock();
        let now = Instant::now();
        if state.peer(self.peer).dequeue(self.turn).is_some() {
            self.window.n_waiting.fetch_sub(1, Ordering::Relaxed);
            return;
        }
        if let (Some(drive), Some(1..)) = (self.drive, self.delivered) {
            state.peer(self.peer).record_response(drive, self.turn.1, now);
        }
        state.finish(self.peer, self.turn.1, self.delivered, now);
        self.window.dispatch(&mut state, now);
        state.report(now);
    }
}

impl Window {
    pub(crate) fn new(direction: Direction) -> Arc<Self> {
        let state = State {
            direction,
            limit: Limit::new(INITIAL_BYTES, direction),
            peers: BTreeMap::new(),
            next_id: 0,
            latency: Duration::ZERO,
            next_review: Instant::now(),
            next_report: Instant::now(),
        };
        Arc::new(Self { direction, state: Mutex::new(state), n_waiting: AtomicUsize::new(0) })
    }

    /// Waits until a transfer may start, and pauses `watch` meanwhile. A read names its `drive`. Cancel safe.
    pub(crate) async fn acquire(
        self: &Arc<Self>,
        peer: NodeId,
        drive: Option<DriveId>,
        bytes: u64,
        priority: Priority,
        watch: &Stopwatch,
    ) -> Permit {
        watch.attach(self, peer);
        let now = Instant::now();
        let response = (self.direction == Direction::Read).then(|| watch.clone());
        let (deferred, class) = match priority {
            Priority::Client { deferred } => (deferred, "client"),
            Priority::Background => (BACKGROUND_DEFERRED, "background"),
        };
        let permit = |turn, is_tracked, has_waited| Permit {
            window: Arc::clone(self),
            peer,
            drive,
            turn,
            delivered: None,
            is_tracked,
            has_waited,
        };
        let (turn, mut started) = {
            let mut state = self.state.lock();
            state.next_id += 1;
            let turn = (now + deferred, state.next_id);
            let delivered = (state.limit.delivered, 0);
            let transfer = Transfer { bytes, since: now, delivered, response, drive };
            // Nobody is overtaken: a peer that has room in both limits has no waiters.
            if state.limit.has_room() && state.peer(peer).limit.has_room() {
                return permit(turn, state.start(peer, turn.1, transfer, now), false);
            }
            let (start, started) = oneshot::channel();
            let queues = state.peer(peer);
            if priority == Priority::Background {
                queues.background.insert(turn, Waiter { transfer, start });
            } else {
                queues.clients.insert(turn, Waiter { transfer, start });
                queues.queued_bytes += bytes;
            }
            self.n_waiting.fetch_add(1, Ordering::Relaxed);
            self.dispatch(&mut state, now);
            (turn, started)
        };
        let mut permit = permit(turn, true, true);
        watch.enter(Phase::Queued);
        permit.is_tracked = loop {
            match timeout(REVIEW_EVERY.1, &mut started).await {
                Ok(is_tracked) => break is_tracked.unwrap_or(true),
                Err(_) => drop(self.reviewed()),
            }
        };
        watch.resume();
        metrics::histogram!("lakeport_internode_window_wait_seconds", "op" => self.direction.as_str(), "class" => class)
            .record(now.elapsed());
        permit
    }

    /// See [`super::QueueDelay`].
    pub(crate) fn queue_delay(&self) -> Duration {
        if self.n_waiting.load(Ordering::Relaxed) == 0 {
            return Duration::ZERO;
        }
        let state = self.reviewed();
        let peers = state.peers.values().filter(|peer| !peer.is_outlier);
        let queued: u64 = peers.clone().map(|peer| peer.queued_bytes).sum();
        let first = peers.filter_map(|peer| Some(&peer.clients.values().next()?.transfer));
        first.min_by_key(|transfer| transfer.since).map_or(Duration::ZERO, |oldest| {
            let delivered = (state.limit.delivered - oldest.delivered.0).max(state.limit.in_flight);
            let factor = queued as f64 / delivered.max(1) as f64;
            oldest.since.elapsed().mul_f64(factor.clamp(1.0, EXTRAPOLATION_MAX))
        })
    }

    /// The median latency of the peers while the link is in use and congested, and otherwise zero.
    pub(crate) fn congestion(&self) -> Duration {
        let state = self.reviewed();
        let is_congested = state.limit.in_flight > 0 && state.latency >= CONGESTED;
        if is_congested { state.latency } else { Duration::ZERO }
    }

    pub(crate) fn set_pulse(&self, peer: NodeId, pulse: &Arc<Pulse>) {
        self.state.lock().peer(peer).pulse = Some(Arc::clone(pulse));
    }

    /// Stops comparing other peers with one that is down.
    pub(crate) fn forget_latency(&self, peer: NodeId) {
        self.state.lock().peer(peer).latency = None;
    }

    /// The latency of the link to one peer.
    pub(crate) fn latency(&self, peer: NodeId) -> Duration {
        self.state.lock().peer(peer).link_latency(Instant::now()).unwrap_or_default()
    }

    /// Whether a peer is far slower than the others, given that a transfer has been `in_transit` for this long.
    pub(super) fn is_outlier(&self, peer: NodeId, in_transit: Duration) -> bool {
        let mut state = self.reviewed();
        let peer = state.peer(peer);
        peer.is_outlier || in_transit > peer.outlier_above
    }

    fn reviewed(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        let now = Instant::now();
        if now >= state.next_review {
            state.next_review = now + REVIEW_EVERY.0;
            state.release_stalled(now);
            state.compare_peers(now);
            self.dispatch(&mut state, now);
            let probes = state.peers.iter().filter_map(|(node, p)| Some((p.probe(now)?, *node)));
            let probes: Vec<_> = probes.collect();
            for (turn, peer) in probes {
                self.start_waiter(&mut state, peer, turn, now);
            }
        }
        state
    }

    /// Starts waiting transfers while there is room.
    fn dispatch(&self, state: &mut State, now: Instant) {
        while self.n_waiting.load(Ordering::Relaxed) > 0
            && let Some((turn, peer)) = state.next_turn()
        {
            self.start_waiter(state, peer, turn, now);
        }
    }

    fn start_waiter(&self, state: &mut State, peer: NodeId, turn: Turn, now: Instant) {
        if let Some(waiter) = state.peer(peer).dequeue(turn) {
            self.n_waiting.fetch_sub(1, Ordering::Relaxed);
            // If the waiter has just gone, its permit frees the room.
            let _ = waiter.start.send(state.start(peer, turn.1, waiter.transfer, now));
        }
    }
}

impl State {
    fn peer(&mut self, peer: NodeId) -> &mut Peer {
        self.peers.entry(peer).or_insert_with(|| Peer::new(self.direction))
    }

    /// The first waiter for which there is room. No peer counts for more than half of the common limit, and an outlier
    /// does not count at all, so that neither blocks the others.
    fn next_turn(&self) -> Option<(Turn, NodeId)> {
        let active = self.peers.values().filter(|p| !p.is_outlier && p.limit.in_flight > 0);
        let half = self.limit.bytes.div_ceil(2);
        let counted: u64 = active.clone().map(|peer| peer.limit.in_flight.min(half)).sum();
        let are_few = active.count() < ACTIVE_PEERS_MIN;
        let has_room = |limit: &Limit| {
            limit.has_room()
                && limit.in_flight < self.limit.bytes
                && (counted < self.limit.bytes || are_few && limit.in_flight == 0)
        };
        let open = self.peers.iter().filter(|(_, peer)| has_room(&peer.limit));
        open.filter_map(|(node, peer)| Some((peer.next_turn()?, *node))).min()
    }

    /// Returns whether the transfer is tracked.
    fn start(&mut self, peer: NodeId, id: u64, transfer: Transfer, now: Instant) -> bool {
        let peer = self.peers.entry(peer).or_insert_with(|| Peer::new(self.direction));
        if peer.is_hung(transfer.drive, now) {
            // It takes no room, but its permit reports if the drive responds.
            return true;
        }
        let tracked = match transfer.response {
            Some(_) => Some(transfer.bytes),
            None => peer.track_write(transfer.bytes, &self.limit, now),
        };
        let Some(bytes) = tracked else {
            return false;
        };
        self.limit.take(bytes, now);
        peer.limit.take(bytes, now);
        let delivered = (self.limit.delivered, peer.limit.delivered);
        peer.in_flight.insert(id, Transfer { bytes, since: now, delivered, ..transfer });
        true
    }

    /// Frees the room of a transfer. Nothing is learnt without `delivered`: it failed or was cancelled.
    fn finish(&mut self, peer: NodeId, id: u64, delivered: Option<u64>, now: Instant) {
        let peer = self.peers.entry(peer).or_insert_with(|| Peer::new(self.direction));
        let Some(transfer) = peer.in_flight.remove(&id) else {
            return;
        };
        if let Some(bytes) = delivered {
            let bytes = bytes.min(transfer.bytes);
            let delay = transfer.delay(now);
            self.limit.delivered += bytes;
            peer.limit.delivered += bytes;
            peer.limit.adapt(bytes, transfer.delivered.1, delay);
            self.limit.adapt(bytes, transfer.delivered.0, delay);
            peer.latency = Some(peer.latency.map_or(delay, |before| (3 * before + delay) / 4));
        }
        self.limit.release(transfer.bytes, now);
        peer.limit.release(transfer.bytes, now);
    }

    /// A stalled read goes on outside the window. Unless its drive is the known cause, it counts as a slow transfer.
    fn release_stalled(&mut self, now: Instant) {
        let mut stalled = Vec::new();
        for (node, peer) in &mut self.peers {
            let hung = peer.detect_hung_drive(now);
            let others = peer.stalled(now).filter(|id| !hung.contains(id));
            stalled.extend(others.map(|id| (*node, id, Some(0))));
            stalled.extend(hung.into_iter().map(|id| (*node, id, None)));
        }
        for (peer, id, delivered) in stalled {
            metrics::counter!("lakeport_internode_stalled_reads_total").increment(1);
            self.finish(peer, id, delivered, now);
        }
    }

    fn compare_peers(&mut self, now: Instant) {
        let known = self.peers.iter().filter_map(|(node, p)| Some((p.link_latency(now)?, *node)));
        let mut sorted: Vec<(Duration, NodeId)> = known.collect();
        sorted.sort_unstable();
        let middle = sorted.len().saturating_sub(1) / 2;
        self.latency = sorted.get(middle).map_or(Duration::ZERO, |(latency, _)| *latency);
        for (node, peer) in &mut self.peers {
            let others = sorted.iter().filter(|(_, other)| other != node).nth(middle);
            peer.outlier_above = others.map_or(Duration::MAX, |(median, _)| {
                let least = match self.direction {
                    _ if *median >= CONGESTED => {
                        OUTLIER_MIN_CONGESTED.max(OUTLIER_FACTOR_CONGESTED * *median)
                    }
                    Direction::Write => OUTLIER_MIN_WRITES,
                    Direction::Read => CONGESTED,
                };
                least.max(OUTLIER_FACTOR * *median)
            });
            // Congestion delays single connections for seconds, but a frozen peer is silent on all of them.
            let silence = peer.pulse.as_ref().and_then(|pulse| pulse.owing_for());
            let is_frozen = others.zip(silence).is_some_and(|((median, _), silence)| {
                silence > QUICK_PINGS.every + KEEPALIVE_FACTOR * CONGESTED.max(*median)
            });
            peer.is_outlier = is_frozen || peer.worst_latency(now) > peer.outlier_above;
        }
    }

    fn report(&mut self, now: Instant) {
        if now < self.next_report {
            return;
        }
        self.next_report = now + REPORT_EVERY;
        let op = self.direction.as_str();
        metrics::gauge!("lakeport_internode_window_bytes", "op" => op, "peer" => "all")
            .set(self.limit.bytes as f64);
        for (node, peer) in &self.peers {
            metrics::gauge!("lakeport_internode_window_bytes", "op" => op, "peer" => node.to_string())
                .set(peer.limit.bytes as f64);
            metrics::gauge!("lakeport_internode_transfer_delay_seconds", "op" => op, "peer" => node.to_string())
                .set(peer.latency.unwrap_or_default().as_secs_f64());
        }
    }
}
