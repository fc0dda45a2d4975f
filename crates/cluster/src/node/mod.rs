//! A node of a cluster: its groups, and the client of the layers above.

mod adding;
mod beginning;
mod boot;
mod capacities;
mod client;
mod clock_watch;
mod cluster_node;
mod copies;
mod export;
mod farewell;
mod founding;
mod freshness;
mod groups;
mod identity;
mod import;
mod keeper;
mod leading;
mod lives;
mod members;
mod readiness;
mod routing;
#[cfg(test)]
mod rows;
mod slow_log;
mod slow_nodes;
mod steering;
mod stored;

pub(crate) use boot::open_group;
pub use cluster_node::{ClusterNode, Deps, Founding};
pub use export::{ExportReader, GroupExport};
pub use founding::n_voters;
pub(crate) use identity::IdentityRow;
pub use identity::NodeIdentity;
pub use import::{GroupStart, Import};
pub use readiness::{GroupReadiness, Readiness};
pub use steering::LedGroup;
pub use stored::Stored;
