use super::super::drive_set::DriveSet;
use lakeport_cluster::ClusterNode;
use lakeport_heal::Duties;
use lakeport_metadata::Plane;
use lakeport_types::{DriveId, IndexGroupId};
use std::sync::Arc;

/// Maintenance goes with leadership: who leads an index group collects its garbage, and who leads the control
/// plane does what one node does for all. While nobody leads, nothing could be done anyway.
pub(crate) struct ClusterDuties {
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) drives: Arc<DriveSet>,
}

impl Duties for ClusterDuties {
    fn tends(&self, home: IndexGroupId) -> bool {
        self.node.runs_jobs_of(Plane::Index(home))
    }

    fn tends_drive(&self, drive: DriveId) -> bool {
        self.drives.shards().drive(drive).is_some()
    }

    fn tends_cluster(&self) -> bool {
        self.node.runs_jobs_of(Plane::Control)
    }
}
