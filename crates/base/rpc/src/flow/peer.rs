//! The transfers of one peer in one direction.

use super::limit::{Limit, TARGET};
use super::stopwatch::Stopwatch;
use super::window::Direction;
use crate::client::Pulse;
use lakeport_types::DriveId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// Two cells. On a fast link the limit doubles with each round trip.
const INITIAL_BYTES: u64 = 2 << 20;
/// While both wait, clients get this many bytes for each byte of background work.
const CLIENT_WEIGHT: u64 = 7;
/// A write is tracked at least this often, and after this many bytes.
const TRACK_EVERY: (Duration, u64) = (Duration::from_millis(250), 8 << 20);
/// A read that receives nothing for this long, and for four times the usual latency, does not use the link.
const STALLED_AFTER: Duration = Duration::from_millis(500);
/// A read without a first byte is overdue after four times the usual latency, within these bounds.
const OVERDUE_AFTER: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(250));
/// How long the reads of a hung drive take no room. Then the link has to prove again that it is not the cause.
const HUNG_FOR: Duration = Duration::from_secs(1);
/// If more drives than this are overdue and none responds, the link or the node is the likely cause.
const OVERDUE_DRIVES_MAX: usize = 3;
/// A review looks at this many of the oldest transfers, which bounds the time that it holds the lock.
const REVIEWED_MAX: usize = 32;

/// A place in a queue: when the transfer is due, and its id.
pub(super) type Turn = (Instant, u64);

pub(super) struct Transfer {
    pub(super) bytes: u64,
    /// When it was queued or, once in flight, when it started.
    pub(super) since: Instant,
    /// What the node and the peer had delivered then.
    pub(super) delivered: (u64, u64),
    /// The progress of a read. `None` for a write, which is on the link from its start.
    pub(super) response: Option<Stopwatch>,
    /// The drive of a read.
    pub(super) drive: Option<DriveId>,
}

impl Transfer {
    /// The drive of a read that has not received its first byte.
    fn awaited_drive(&self) -> Option<DriveId> {
        self.drive.filter(|_| self.response.as_ref().is_some_and(Stopwatch::is_running))
    }

    fn on_link(&self, now: Instant) -> Duration {
        self.response.as_ref().map_or(now - self.since, |response| response.in_transit(now))
    }

    /// The time before the first byte of a response may be the drive's, so it counts half.
    pub(super) fn delay(&self, now: Instant) -> Duration {
        self.on_link(now).max((now - self.since) / 2)
    }
}

pub(super) struct Waiter {
    pub(super) transfer: Transfer,
    /// Receives whether the transfer is tracked.
    pub(super) start: oneshot::Sender<bool>,
}

#[derive(Clone, Copy)]
enum DriveState {
    RespondedAt(Instant),
    HungUntil(Instant),
}

pub(super) struct Peer {
    pub(super) limit: Limit,
    pub(super) in_flight: BTreeMap<u64, Transfer>,
    pub(super) clients: BTreeMap<Turn, Waiter>,
    pub(super) background: BTreeMap<Turn, Waiter>,
    /// The bytes of `clients`.
    pub(super) queued_bytes: u64,
    /// The bytes that clients get before the next background transfer.
    client_credit: u64,
    /// The moving average of the delay of transfers.
    pub(super) latency: Option<Duration>,
    /// Above this latency the peer is an outlier: the bottleneck is not a link that all peers share.
    pub(super) outlier_above: Duration,
    pub(super) is_outlier: bool,
    pub(super) pulse: Option<Arc<Pulse>>,
    drives: BTreeMap<DriveId, DriveState>,
    /// The start of the latest transfer that was fast. The link had room for a response then.
    clear_at: Option<Instant>,
    untracked_bytes: u64,
    next_tracked: Instant,
}

impl Peer {
    pub(super) fn new(direction: Direction) -> Self {
        Self {
            limit: Limit::new(INITIAL_BYTES, direction),
            in_flight: BTreeMap::new(),
            clients: BTreeMap::new(),
            background: BTreeMap::new(),
            queued_bytes: 0,
            client_credit: 0,
            latency: None,
            outlier_above: Duration::MAX,
            is_outlier: false,
            pulse: None,
            drives: BTreeMap::new(),
            clear_at: None,
            untracked_bytes: 0,
            next_tracked: Instant::now(),
        }
    }

    /// The waiter that is next.
    pub(super) fn next_turn(&self) -> Option<Turn> {
        let client = self.clients.keys().next();
        let background = self.background.keys().next();
        let next =
            if self.client_credit > 0 { client.or(background) } else { background.or(client) };
        next.copied()
    }

    pub(super) fn dequeue(&mut self, turn: Turn) -> Option<Waiter> {
        if let Some(waiter) = self.clients.remove(&turn) {
            self.queued_bytes -= waiter.transfer.bytes;
            self.client_credit = self.client_credit.saturating_sub(waiter.transfer.bytes);
            return Some(waiter);
        }
        let waiter = self.background.remove(&turn)?;
        self.client_credit = CLIENT_WEIGHT * waiter.transfer.bytes;
        Some(waiter)
    }

    /// Tracking a write costs a ping, so only a few are tracked per window. Each stands for the bytes since the last
    /// one, which this returns.
    pub(super) fn track_write(&mut self, bytes: u64, common: &Limit, now: Instant) -> Option<u64> {
        let (interval, bytes_max) = TRACK_EVERY;
        self.untracked_bytes += bytes;
        if now < self.next_tracked
            && self.untracked_bytes < bytes_max.min(common.bytes / 8).min(self.limit.bytes / 4)
        {
            return None;
        }
        self.next_tracked = now + interval;
        Some(std::mem::take(&mut self.untracked_bytes))
    }

    /// The latency of the link, including what unfinished transfers already show. A hung drive does not raise it.
    pub(super) fn link_latency(&self, now: Instant) -> Option<Duration> {
        let on_link = self.in_flight.values().take(REVIEWED_MAX).map(|t| t.on_link(now));
        on_link.filter(|time| !time.is_zero()).max().max(self.latency)
    }

    /// As [`Self::link_latency`], also of reads that have had no response.
    pub(super) fn worst_latency(&self, now: Instant) -> Duration {
        let delays = self.in_flight.values().take(REVIEWED_MAX).map(|t| t.delay(now));
        delays.max().max(self.latency).unwrap_or_default()
    }

    /// A read has returned data.
    pub(super) fn record_response(&mut self, drive: DriveId, id: u64, now: Instant) {
        self.drives.insert(drive, DriveState::RespondedAt(now));
        let fast = self.in_flight.get(&id).filter(|read| read.delay(now) < TARGET);
        self.clear_at = self.clear_at.max(fast.map(|read| read.since));
    }

    pub(super) fn is_hung(&self, drive: Option<DriveId>, now: Instant) -> bool {
        let state = drive.and_then(|drive| self.drives.get(&drive));
        matches!(state, Some(DriveState::HungUntil(until)) if now < *until)
    }

    fn overdue_after(&self) -> Duration {
        (4 * self.latency.unwrap_or_default()).clamp(OVERDUE_AFTER.0, OVERDUE_AFTER.1)
    }

    /// Finds a drive that has returned nothing since one of its reads started, although a much later read of another
    /// drive was fast. Marks it as hung, and returns the reads that wait for it.
    pub(super) fn detect_hung_drive(&mut self, now: Instant) -> Vec<u64> {
        let after = self.overdue_after();
        let oldest = self.in_flight.values().take(REVIEWED_MAX);
        let mut overtaken = oldest.filter(|read| Some(read.since + after) <= self.clear_at);
        let hung = overtaken.find_map(|read| {
            let drive = read.awaited_drive()?;
            match self.drives.get(&drive) {
                Some(DriveState::RespondedAt(at)) if *at > read.since => None,
                _ => Some(drive),
            }
        });
        let Some(drive) = hung else {
            return Vec::new();
        };
        self.drives.insert(drive, DriveState::HungUntil(now + HUNG_FOR));
        let waiting = self.in_flight.iter().filter(|(_, read)| read.awaited_drive() == hung);
        waiting.map(|(id, _)| *id).collect()
    }

    /// While all reads in flight are overdue, a read of another drive may exceed the limit. It shows whether the link works.
    pub(super) fn probe(&self, now: Instant) -> Option<Turn> {
        let after = self.overdue_after();
        let reads = self.in_flight.values().rev();
        let overdue = reads.map(|read| read.awaited_drive().filter(|_| now - read.since >= after));
        let overdue: BTreeSet<DriveId> = overdue.collect::<Option<_>>()?;
        if !(1..=OVERDUE_DRIVES_MAX).contains(&overdue.len()) {
            return None;
        }
        let mut waiters = self.clients.iter().chain(&self.background);
        let other = waiters.find(|(_, waiter)| {
            let drive = waiter.transfer.drive;
            drive.is_some_and(|drive| !overdue.contains(&drive)) && !self.is_hung(drive, now)
        });
        other.map(|(turn, _)| *turn)
    }

    /// The reads that make no progress for an unknown reason, or whose caller has stopped polling them.
    pub(super) fn stalled(&self, now: Instant) -> impl Iterator<Item = u64> {
        let after = STALLED_AFTER.max(4 * self.latency.unwrap_or_default());
        self.in_flight.iter().take(REVIEWED_MAX).filter_map(move |(id, transfer)| {
            let progressed = transfer.response.as_ref()?.progressed().max(transfer.since);
            (now - progressed > after).then_some(*id)
        })
    }
}
