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
    /// Snapshots, other streams, and calls whose handlers must not run on Raft's threads.
    Bulk,
}

impl Lane {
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
