//! Which connection a call takes.

use super::limits::{BULK_PINGS, Pings, QUICK_PINGS, RAFT_PINGS};
use crate::tls::Protocol;

/// What a connection is for. A heartbeat must never wait behind a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Raft, read confirmations and status polls, which share network writes.
    Raft,
    /// Small calls that somebody waits for.
    Calls,
    /// Shards, and all streams.
    Bulk,
}

/// Which of a peer's connections a call takes.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub(super) lane: Lane,
    /// `None` takes them in turn.
    pub(super) key: Option<u64>,
    pub(super) prefers_framed: bool,
}

impl Route {
    /// For a call that changes nothing. It takes a framed connection if one is idle. If none is,
    /// or that fails, it takes [`Lane::Bulk`], so **the peer may see it twice**.
    pub const SHARD_READ: Self = Self { lane: Lane::Bulk, key: None, prefers_framed: true };
}

impl From<Lane> for Route {
    fn from(lane: Lane) -> Self {
        Self { lane, key: None, prefers_framed: false }
    }
}

impl Lane {
    /// Calls with the same key take the same connection. Small ones that begin together then share network writes and
    /// wake-ups.
    pub fn keyed(self, key: u64) -> Route {
        Route { key: Some(key), ..Route::from(self) }
    }

    /// One TCP stream carries 3 to 5 GB/s at best and uses one core; several keep a lost packet from
    /// holding up everything.
    pub(super) fn n_connections(self) -> usize {
        match self {
            Self::Raft | Self::Calls => 1,
            Self::Bulk => 4,
        }
    }

    pub(super) fn protocol(self) -> Protocol {
        match self {
            Self::Raft | Self::Calls => Protocol::Multiplexed,
            Self::Bulk => Protocol::Bulk,
        }
    }

    pub(super) fn pings(self) -> Pings {
        match self {
            Self::Raft => RAFT_PINGS,
            Self::Calls => QUICK_PINGS,
            Self::Bulk => BULK_PINGS,
        }
    }

    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Raft => "raft",
            Self::Calls => "calls",
            Self::Bulk => "bulk",
        }
    }
}
