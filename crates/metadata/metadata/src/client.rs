//! How the layers above reach metadata: commands proposed to a Raft group, linearizable queries,
//! and a confirmed view of the control plane.
//!
//! `cluster` implements [`MetadataClient`] over Raft; [`crate::MemoryMetadata`] implements it over
//! plain rows for tests of the layers above.

use crate::clock::ClockGuard;
use crate::control::ControlView;
use async_trait::async_trait;
use lakeport_proto::{control, index};
use lakeport_types::{ErrorClass, HasClass, IndexGroupId};
use std::fmt;

/// Commands and queries to the control plane and to the index groups.
///
/// A refusal (`Refused`, `Missing`) is a value, not an error: it was decided by the state machine,
/// and nothing was changed.
#[async_trait]
pub trait MetadataClient: Send + Sync + 'static {
    /// Proposes a command to an index group and waits until it is applied.
    ///
    /// # Durability
    /// On `Ok` the command is committed: flushed on a majority of the group's voters.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the outcome unknown: the command may still be applied.
    async fn propose_index(
        &self,
        group: IndexGroupId,
        command: index::command::Kind,
    ) -> Result<index::outcome::Kind, MetadataError>;

    /// Answers from a state that holds everything acknowledged before the call began.
    ///
    /// Cancel safe.
    async fn query_index(
        &self,
        group: IndexGroupId,
        query: index::query::Kind,
    ) -> Result<index::answer::Kind, MetadataError>;

    /// Proposes a command to the control plane and waits until it is applied.
    ///
    /// # Durability
    /// As [`Self::propose_index`].
    ///
    /// # Cancel safety
    /// As [`Self::propose_index`].
    async fn propose_control(
        &self,
        command: control::command::Kind,
    ) -> Result<control::outcome::Kind, MetadataError>;

    /// A consistent view of the control plane, at least as fresh as asked for. Cancel safe.
    async fn control(&self, freshness: Freshness) -> Result<ControlView, MetadataError>;

    /// The guard of the cluster time, which irreversible actions go by.
    fn clock(&self) -> &ClockGuard;
}

/// The maximum age of a confirmation on which a request may be allowed (ARCHITECTURE.md §5). With
/// the request's round trip added, a revocation takes effect everywhere within a second.
pub const CONFIRMED_MAX: std::time::Duration = std::time::Duration::from_millis(800);

/// How fresh a view of the control plane must be (ARCHITECTURE.md §5).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Freshness {
    /// Confirmed less than [`CONFIRMED_MAX`] ago. Enough for a yes.
    Confirmed,
    /// Holds everything acknowledged before the call began. Needed for every no, and for answers
    /// that are control state.
    Linearizable,
}

/// A Raft group, as named in errors, logs and metric labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Plane {
    Control,
    Index(IndexGroupId),
}

impl Plane {
    /// The control plane, or the index group of a number.
    pub fn of_number(index_group: Option<u32>) -> Self {
        index_group.map_or(Self::Control, |group| Self::Index(IndexGroupId(group)))
    }

    /// The number of an index group; the control plane has none.
    pub fn number(self) -> Option<u32> {
        match self {
            Self::Control => None,
            Self::Index(group) => Some(group.0),
        }
    }
}

impl fmt::Display for Plane {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Control => f.write_str("control"),
            Self::Index(group) => write!(f, "index-{group}"),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetadataError {
    /// No leader or no quorum in time, or the queue is full. Nothing was proposed.
    #[error("{plane} is unavailable: {reason}")]
    Unavailable {
        plane: Plane,
        /// `no_leader`, `no_quorum`, `queue_full`, `shutting_down`, …
        reason: &'static str,
    },
    /// The command was proposed; whether it was or will be applied is not known.
    #[error("the outcome of a command to {plane} is unknown: {reason}")]
    OutcomeUnknown {
        plane: Plane,
        /// `timeout`, `leader_lost`, `connection_lost`, …
        reason: &'static str,
    },
    /// The drives that hold the metadata have no space for the command. Nothing was proposed. Commands
    /// that remove something are still taken when others no longer are.
    #[error("the metadata store has no space for a command to {plane}")]
    OutOfSpace { plane: Plane },
    /// The command is larger than one log entry may be. Nothing was proposed.
    #[error(
        "a command of {bytes} bytes exceeds the log entry limit of {plane} ({bytes_max} bytes)"
    )]
    TooLarge {
        plane: Plane,
        /// Encoded size of the command.
        bytes: usize,
        bytes_max: usize,
    },
    /// The store is a standby. Nothing was changed.
    #[error(
        "this store is a read-only standby: send changes to the primary, or run `lakeport admin replication promote`"
    )]
    ReadOnly,
    #[error("metadata group {plane} does not exist")]
    NoSuchGroup { plane: Plane },
    /// This node's copy of the group has stopped for good; the node has to be restarted.
    #[error("{plane} has stopped on this node: {reason}")]
    Fatal {
        plane: Plane,
        /// What stopped it, for the log.
        reason: String,
    },
    /// Stored rows or an answer do not decode.
    #[error("corrupt metadata in {plane}: {what}")]
    Corrupt { plane: Plane, what: String },
}

impl HasClass for MetadataError {
    fn class(&self) -> ErrorClass {
        match self {
            Self::Unavailable { .. } => ErrorClass::Unavailable,
            Self::OutcomeUnknown { .. } => ErrorClass::OutcomeUnknown,
            Self::OutOfSpace { .. } => ErrorClass::OutOfSpace,
            Self::ReadOnly => ErrorClass::Forbidden,
            Self::TooLarge { .. } => ErrorClass::InvalidInput,
            Self::NoSuchGroup { .. } | Self::Fatal { .. } => ErrorClass::Internal,
            Self::Corrupt { .. } => ErrorClass::Corruption,
        }
    }
}
