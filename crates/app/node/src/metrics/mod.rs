//! Puts together the response to a scrape.

mod help;
mod usage;

use crate::health::NodeHealth;
use lakeport_env::Clock;
use lakeport_gateway::{Health, Metrics, render_metrics};
use lakeport_heal::Duties;
use lakeport_object::Engine;
use std::sync::Arc;
use usage::Usage;

pub(crate) fn metrics(
    health: &Arc<NodeHealth>,
    engine: &Engine,
    duties: &Arc<dyn Duties>,
    clock: Arc<dyn Clock>,
) -> Metrics {
    let health = Arc::clone(health);
    let usage = Usage::new(engine.clone(), Arc::clone(duties));
    Arc::new(move || {
        let health = Arc::clone(&health);
        let usage = Arc::clone(&usage);
        let jobs = health.jobs.metrics(clock.wall());
        Box::pin(async move {
            // This also sets the gauges of what may be lost, which nobody may have asked for in a long time.
            let report = health.report();
            metrics::gauge!("lakeport_node_ready").set(u8::from(report.ready));
            metrics::gauge!("lakeport_cluster_healthy").set(u8::from(report.cluster_ok));
            let usage = usage.render().await;
            help::with_help(&(render_metrics() + &usage + &jobs))
        })
    })
}
