//! How the cluster grows and shrinks: nodes and drives that come and go, and what is laid out over them.
//!
//! Everything here is one command to the control plane, after a look at what follows. Workers and the
//! leaders of groups then do what the map says, so nothing is left half done by a request that is cut off.

mod backlog;
mod disks;
mod expansion;
mod index_growth;
mod leave_plan;
mod leaving;
mod obstacles;
mod outlook;
mod overview;
mod pool;
pub mod rebuild;
mod standing;
mod steering;
mod stopping;
mod strength;
mod zones;

pub use backlog::HealBacklog;
pub use disks::Disks;
pub use leave_plan::DriveSpace;
pub(crate) use leave_plan::positions_by;
pub(crate) use leaving::{find_drive, find_node};
pub use outlook::Outlook;
pub use standing::{Behind, GroupBoard, GroupStanding, Standings};
pub use stopping::{against_stopping, against_stopping_zone};
pub use strength::Strength;

use crate::routes::Routes;

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .with(expansion::routes)
        .with(leaving::routes)
        .with(overview::routes)
        .with(rebuild::routes)
        .with(steering::routes)
}
