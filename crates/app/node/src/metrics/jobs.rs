//! The gauges of the jobs that `lakeport admin job list` shows for this node.

use lakeport_admin_api::{Census, Job, JobState};
use lakeport_jobs::Gauges;

/// The number of possible margins: a write has at most 16 shards, and needs at least one.
const MARGINS: usize = 16;

/// `jobs` are ordered from the oldest, so the latest job of each kind sets its series last.
pub(super) fn gauges(jobs: &[Job]) -> Gauges {
    let mut gauges = Gauges::default();
    for job in jobs {
        let labels = [("work", job.kind.as_str())];
        let done = job.groups_done as f64 / job.groups_total.max(1) as f64;
        let ratio = if job.state == JobState::Running { done } else { 1.0 };
        gauges.set("lakeport_job_progress_ratio", &labels, ratio);
        gauges.set("lakeport_job_eta_seconds", &labels, job.eta_s.unwrap_or(0) as f64);
    }
    let mut finished = jobs.iter().rev().filter(|job| job.state == JobState::Done);
    if let Some(census) = finished.find_map(|job| job.census.as_ref()) {
        add_census(&mut gauges, census);
    }
    gauges
}

fn add_census(gauges: &mut Gauges, census: &Census) {
    for (finding, n) in [
        ("missing", census.missing),
        ("owed", census.backlogged),
        ("damaged", census.damaged),
        ("unknown", census.unknown),
        ("on_previous", census.on_previous),
    ] {
        gauges.set("lakeport_census_shards", &[("finding", finding)], n as f64);
    }
    gauges.set("lakeport_census_writes", &[("margin", "-1")], census.unreadable as f64);
    for margin in 0..MARGINS {
        let n = census.margins.get(margin).copied().unwrap_or(0);
        gauges.set("lakeport_census_writes", &[("margin", &margin.to_string())], n as f64);
    }
}
