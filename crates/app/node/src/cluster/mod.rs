//! Several nodes as one store: who they are, how they find each other, and how a cluster is bootstrapped.

mod duties;
mod forming;
mod host;
mod job_board;
mod join;
mod keyring;
mod leaders;
mod links;
mod neighbours;
mod node_list;
mod node_service;
mod rejoin;
mod rollback;
mod rotation;

pub(crate) use duties::ClusterDuties;
pub(crate) use forming::{Formed, Forming};
pub(crate) use host::Admission;
pub(crate) use job_board::ClusterJobs;
pub(crate) use join::{JoinStatus, Package, PackageDrive};
pub(crate) use keyring::{Keyring, Member};
pub(crate) use leaders::Leaders;
pub(crate) use links::{Links, Secrets};
pub(crate) use node_list::{NodeList, Others, find_me_in_time};
pub(crate) use node_service::{
    BatchClient, NodeService, add_on, attach_on, background_jobs_on, not_ready, replace_on,
};
pub(crate) use node_service::{build_of, reached_by, reached_from_here, rebuild_notices_on};
pub(crate) use rejoin::groups_that_need;
pub(crate) use rollback::RollbackCheck;
pub(crate) use rotation::Rotation;

/// Name of the sealed secret that holds the key of the cluster's authority, and what it is sealed for.
pub(crate) const AUTHORITY: &str = "cluster-authority";

pub(crate) fn authority_name(cluster: lakeport_types::ClusterId) -> String {
    format!("lakeport cluster {cluster}")
}
