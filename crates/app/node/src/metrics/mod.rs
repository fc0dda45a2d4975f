//! Puts together the response to a scrape.
//!
//! **Invariant:** no series outlives its subject, and a former leader reports nothing that it measured as the leader.
//!
//! | Source | For | How its series end |
//! | --- | --- | --- |
//! | [`Scrape::gauges`] | what is cheap to read, such as drives | they are derived anew at each scrape |
//! | [`lakeport_jobs::Job::report`] | what takes calls or scans to measure | with the job's next report, or with its duty |
//! | the process's recorder | counters, histograms and the process's own gauges | [`Subjects`] drops those of what is gone |

mod drives;
mod help;
mod jobs;
mod subjects;
mod usage;

use crate::drive_set::DriveSet;
use crate::health::NodeHealth;
use crate::meta::needed_copies;
use crate::setup::{Setup, Store};
use lakeport_cluster::ClusterNode;
use lakeport_env::Clock;
use lakeport_gateway::{Health, Metrics, render_metrics};
use lakeport_heal::{Duties, Healer};
use lakeport_jobs::{Gauges, Runner};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, ControlView};
use lakeport_object::Engine;
use lakeport_proto::control::NodeState;
use lakeport_table_maintenance::Maintenance;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use subjects::Subjects;
use usage::Usage;

/// How long a scrape waits for control state. Without a quorum it uses the last known cluster map.
const VIEW_WITHIN: Duration = Duration::from_millis(250);

/// Derives a component's gauges from control state.
type Derive = Box<dyn Fn(&ControlView) -> Gauges + Send + Sync>;

struct Scrape {
    node: Arc<ClusterNode>,
    drives: Arc<DriveSet>,
    health: Arc<NodeHealth>,
    healer: Healer,
    runner: Runner,
    usage: Arc<Usage>,
    maintenance: Derive,
    clock: Arc<dyn Clock>,
    n_meta_dirs: usize,
    /// The metadata copies needed under a revision of the map. Computing them visits every placement group.
    needed_copies: Mutex<Option<(u64, usize)>>,
}

pub(crate) fn metrics(
    setup: &Setup<'_>,
    store: &Store,
    health: &Arc<NodeHealth>,
    engine: &Engine,
    duties: &Arc<dyn Duties>,
    healer: &Healer,
    maintenance: &Maintenance,
) -> Metrics {
    let scrape = Arc::new(Scrape {
        node: Arc::clone(&store.node),
        drives: Arc::clone(&store.drives),
        health: Arc::clone(health),
        healer: healer.clone(),
        runner: setup.runner.clone(),
        usage: Usage::new(engine.clone(), Arc::clone(duties)),
        maintenance: maintenance.gauges(),
        clock: Arc::clone(setup.clock),
        n_meta_dirs: setup.args.meta_dir.len(),
        needed_copies: Mutex::default(),
    });
    Arc::new(move || Box::pin(Arc::clone(&scrape).render()))
}

impl Scrape {
    async fn render(self: Arc<Self>) -> String {
        let mut gauges = Arc::clone(&self.usage).gauges().await;
        let metadata = self.node.client();
        let view = tokio::time::timeout(VIEW_WITHIN, metadata.control(Freshness::Confirmed)).await;
        let view = view.ok().and_then(Result::ok);
        let map = self.health.current_map();
        gauges.extend(self.runner.gauges());
        gauges.extend(self.gauges(view.as_ref(), map.as_deref()));
        let jobs = self.health.jobs.metrics(self.clock.wall());
        let text = format!("{}{gauges}{jobs}", render_metrics());
        let subjects = Subjects::of(&self.node, &self.drives, view.as_ref(), map.as_deref());
        help::with_help(&subjects.filter(&text))
    }

    fn gauges(&self, view: Option<&ControlView>, map: Option<&ClusterMap>) -> Gauges {
        let mut gauges = jobs::gauges(&self.healer.jobs());
        // This also sets the recorder's gauges of capacity and fault tolerance.
        let report = self.health.report();
        gauges.set("lakeport_node_ready", &[], report.ready);
        gauges.set("lakeport_cluster_healthy", &[], report.cluster_ok);
        gauges.extend(self.health.table_states().gauges());
        if let Some(view) = view {
            gauges.extend((self.maintenance)(view));
        }
        let Some(map) = map else {
            return gauges;
        };
        gauges.extend(drives::gauges(self.node.node(), map, &self.drives));
        let nodes = map.nodes.values().filter(|n| n.state != NodeState::NodeRemoved && !n.lost);
        gauges.set("lakeport_cluster_nodes", &[], nodes.count() as f64);
        let drives = map.drives.values().filter(|drive| !drive.is_gone());
        gauges.set("lakeport_cluster_drives", &[], drives.count() as f64);
        gauges.set("lakeport_kv_mirror_needed_copies", &[], self.needed_copies(map) as f64);
        if let Some(backlog) = self.health.heal_backlog() {
            gauges.set("lakeport_heal_lost_groups", &[], backlog.n_lost_groups(map) as f64);
        }
        gauges
    }

    fn needed_copies(&self, map: &ClusterMap) -> usize {
        if self.n_meta_dirs > 0 {
            return self.n_meta_dirs;
        }
        let mut cached = self.needed_copies.lock();
        cached.take_if(|(revision, _)| *revision != map.revision);
        cached.get_or_insert_with(|| (map.revision, needed_copies(map, self.node.node()))).1
    }
}
