//! A cluster node: its Raft groups, and the metadata client for the layers above.

mod adding;
mod beginning;
mod boot;
mod bootstrap;
mod capacities;
mod client;
mod clock_watch;
mod cluster_node;
mod copies;
mod export;
mod floor;
mod freshness;
mod given_up;
mod groups;
mod identity;
mod import;
mod incarnations;
mod leading;
mod members;
mod readiness;
mod reconciler;
mod remote_scan;
mod rollback;
mod routing;
#[cfg(test)]
mod rows;
mod shutdown_notice;
mod slow_log;
mod slow_nodes;
mod steering;
mod stored;

pub use boot::check_vote_guard;
pub(crate) use boot::open_group;
pub use bootstrap::n_voters;
pub use cluster_node::{Bootstrap, ClusterNode, Deps};
pub use export::{ExportReader, GroupExport};
pub(crate) use identity::IdentityRow;
pub use identity::NodeIdentity;
pub use import::{GroupStart, Import};
pub use readiness::{GroupReadiness, Readiness};
pub use rollback::{DriveStamp, StartRecord};
pub use steering::LedGroup;
pub use stored::Stored;
