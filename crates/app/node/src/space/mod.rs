//! The space of the drives: who holds it (`usage`), who gives way when it is short (`eviction`), and how erased bytes leave
//! it (`purge`). See `docs/internals/adr/0037-holders-of-deleted-data.md`.

mod eviction;
mod purge;
mod usage;

use crate::drive_set::DriveSet;
use crate::health::NodeHealth;
use lakeport_cluster::ClusterNode;
use lakeport_jobs::JobSet;
use lakeport_kv::MirroredKv;
use lakeport_metadata::{MetadataClient, Plane};
use lakeport_object::Engine;
use lakeport_rpc::Peers;
use lakeport_share_rewrite::Rewriter;
use std::sync::Arc;

/// Rows of one table that an index group reads for a measurement.
const SAMPLED_ROWS: u32 = 10_000;

#[derive(Clone)]
pub(crate) struct Space {
    pub(crate) engine: Engine,
    pub(crate) rewriter: Arc<Rewriter>,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) health: Arc<NodeHealth>,
    /// `None` on a single node.
    pub(crate) peers: Option<Arc<Peers>>,
    pub(crate) timer_speedup: u32,
}

impl Space {
    pub(crate) fn start(&self, jobs: &mut JobSet) {
        jobs.spawn("recovery-space", self, Self::make_room);
        jobs.spawn("space-watch", self, Self::watch);
        jobs.spawn("erasure-purge", self, Self::purge);
    }

    fn is_leader(&self) -> bool {
        self.node.runs_jobs_of(Plane::Control)
    }
}
