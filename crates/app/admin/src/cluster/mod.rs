//! Cluster administration: expansion, decommissioning, metadata groups and fault tolerance.
//!
//! A handler checks the consequences of a change and then proposes it to the control plane. Workers
//! and group leaders converge on the cluster map afterwards, so an interrupted request leaves no
//! data movement half done.

mod backlog;
mod decommission;
mod decommission_checks;
mod decommission_plan;
mod disks;
mod expansion;
mod group_status;
mod health_summary;
mod index_growth;
mod metadata_groups;
mod overview;
mod pool;
pub mod rebuild;
mod redundancy;
mod stop_checks;
mod zones;

pub use backlog::HealBacklog;
pub(crate) use decommission::{find_drive, find_node};
pub use decommission_plan::DriveSpace;
pub(crate) use decommission_plan::positions_by;
pub use disks::Disks;
pub use group_status::{Behind, GroupBoard, GroupStatus, GroupStatuses, RecoveredVoters};
pub use health_summary::HealthSummary;
pub use redundancy::Redundancy;
pub use stop_checks::{against_stopping, against_stopping_zone};

use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .with(expansion::routes)
        .with(decommission::routes)
        .with(overview::routes)
        .with(rebuild::routes)
        .with(metadata_groups::routes)
}
