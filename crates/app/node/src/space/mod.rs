//! The space of the drives: who holds it (`usage`), how much is left (`room`), how much must give way when it is short
//! (`shortage`) and who does (`eviction`), and how erased bytes leave it (`purge`).
//! See `docs/internals/adr/0037-holders-of-deleted-data.md`.

mod eviction;
mod purge;
mod room;
mod shortage;
mod usage;

use crate::drive_set::DriveSet;
use crate::health::NodeHealth;
use lakeport_cluster::ClusterNode;
use lakeport_jobs::JobSet;
use lakeport_kv::MirroredKv;
use lakeport_metadata::{MetadataClient, Plane};
use lakeport_object::Engine;
use lakeport_rpc::{Peers, Router, Services};
use lakeport_sharing_pipeline::Pipeline;
use std::sync::Arc;

/// Rows of one table that an index group reads for a measurement.
const SAMPLED_ROWS: u32 = 10_000;

#[derive(Clone)]
pub(crate) struct Space {
    pub(crate) engine: Engine,
    pub(crate) sharing: Arc<Pipeline>,
    pub(crate) metadata: Arc<dyn MetadataClient>,
    pub(crate) node: Arc<ClusterNode>,
    pub(crate) kv: Arc<MirroredKv>,
    pub(crate) drives: Arc<DriveSet>,
    pub(crate) health: Arc<NodeHealth>,
    /// `None` on a single node.
    pub(crate) peers: Option<Arc<Peers>>,
    pub(crate) timer_speedup: u32,
}

/// The part of a node that measurements read.
#[derive(Clone)]
struct Local {
    drives: Arc<DriveSet>,
    kv: Arc<MirroredKv>,
}

/// Computes `bytes * numerator / denominator` without overflow, rounded down.
fn scaled(bytes: u64, numerator: u64, denominator: u64) -> u64 {
    u64::try_from(u128::from(bytes) * u128::from(numerator) / u128::from(denominator.max(1)))
        .unwrap_or(u64::MAX)
}

impl Space {
    fn local(&self) -> Local {
        Local { drives: Arc::clone(&self.drives), kv: Arc::clone(&self.kv) }
    }

    pub(crate) fn serve_peers(&self, services: &Services) {
        Router::new(self.local())
            .on(usage::MEASURE, usage::measure_for_peer)
            .on(room::ROOM, room::report_for_peer)
            .register(services);
    }

    pub(crate) fn start(&self, jobs: &mut JobSet) {
        jobs.spawn("recovery-space", self, Self::make_room);
        jobs.spawn("space-watch", self, Self::watch);
        jobs.spawn("erasure-purge", self, Self::purge);
    }

    fn is_leader(&self) -> bool {
        self.node.runs_jobs_of(Plane::Control)
    }
}
