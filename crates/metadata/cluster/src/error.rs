use crate::format::FormatError;
use lakeport_metadata::{MetadataError, Plane};
use lakeport_types::{ClusterId, ErrorClass, HasClass, NodeId};
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the metadata store is not initialised: bootstrap a cluster or join one")]
    NotBootstrapped,
    #[error("the metadata store already belongs to node {node} of cluster {cluster}")]
    AlreadyBootstrapped { cluster: ClusterId, node: NodeId },
    #[error("bootstrap refused: {reason}")]
    BootstrapRefused { reason: String },
    /// The cluster does not let this node begin an incarnation: it was removed, or is too old.
    #[error("the cluster rejected this node: {reason}")]
    NotWanted { reason: String },
    /// The store's level can't be raised, because nodes of an older version are running.
    #[error(
        "the store is at feature level {level}, and these nodes still run an older version: {nodes}\n  fix: stop \
         all nodes, and start them all on this version; or go back to 0.3.0 on this node, and finish a rolling upgrade to \
         that release first"
    )]
    NeedsFullStop { level: u32, nodes: String },
    #[error("metadata store: {0}")]
    Kv(#[from] lakeport_kv::Error),
    /// A row of the Raft log or its marks is damaged.
    #[error("{plane}: {source}. Restore an intact copy of the metadata, or remove this node")]
    Damaged { plane: Plane, source: FormatError },
    #[error("the node's identity record is corrupt: {0}")]
    IdentityDamaged(FormatError),
    /// Entries are missing inside the log: this node must not vote.
    #[error(
        "{plane}: entry {missing} is missing from the log, but entry {beyond} exists. \
         This node can't start until an intact copy of its metadata is restored"
    )]
    Hole {
        plane: Plane,
        /// The first index missing.
        missing: u64,
        /// An index behind it that is there.
        beyond: u64,
    },
    /// The log has lost entries that this node acknowledged: it must not vote.
    #[error(
        "E-META-001: {plane}: the log ends at {found}, but this node had flushed it up to \
         {recorded}: acknowledged entries are lost here, so this node can't start. Restore the \
         newest copy of the metadata: another metadata drive of this node may hold it. \
         Otherwise remove the node from its cluster and add it again. A single node can be \
         started once with --accept-log-loss, which loses the latest writes"
    )]
    Amnesiac {
        plane: Plane,
        /// The end of the log, for people.
        found: String,
        /// What the guard remembers, for people.
        recorded: String,
    },
    /// A vote guard of another node: a drive in the wrong machine, or a copied directory.
    #[error("{} is the Raft vote file of another node: node {node} of cluster {cluster}", path.display())]
    GuardForeign { path: PathBuf, cluster: ClusterId, node: NodeId },
    /// Guard directories were given, and none can be used.
    #[error("no Raft vote file is usable: {reason}")]
    GuardUnusable { reason: String },
    #[error("{n} Raft groups on one node exceed the limit of {max}")]
    TooManyGroups { n: usize, max: usize },
    /// openraft refused to start or has stopped.
    #[error("{plane}: raft: {reason}")]
    Raft { plane: Plane, reason: String },
    /// The groups did not become ready in time.
    #[error("not ready after {waited_ms} ms: {source}")]
    StartTimeout {
        waited_ms: u64,
        /// The last answer.
        source: MetadataError,
    },
}

impl HasClass for Error {
    fn class(&self) -> ErrorClass {
        match self {
            Self::NotBootstrapped => ErrorClass::NotFound,
            Self::AlreadyBootstrapped { .. } => ErrorClass::AlreadyExists,
            Self::BootstrapRefused { .. } | Self::TooManyGroups { .. } => ErrorClass::InvalidInput,
            Self::NotWanted { .. } | Self::NeedsFullStop { .. } => ErrorClass::PreconditionFailed,
            Self::Kv(e) => e.class(),
            Self::Damaged { .. }
            | Self::IdentityDamaged(_)
            | Self::Hole { .. }
            | Self::Amnesiac { .. } => ErrorClass::Corruption,
            Self::GuardForeign { .. } => ErrorClass::PreconditionFailed,
            Self::GuardUnusable { .. } | Self::StartTimeout { .. } => ErrorClass::Unavailable,
            Self::Raft { .. } => ErrorClass::Internal,
        }
    }
}
