//! The figures of a speed test, and what they say about its limit. They include no credential.

use super::SpeedtestArgs;
use super::load::{Operation, Outcome, Work};
use super::nodes::{Nodes, Sample};
use crate::admin::human_bytes;
use serde::Serialize;
use std::collections::BTreeMap;

/// A client that uses this much of its CPUs or of its link is the limit.
const CLIENT_SHARE_MAX: f64 = 0.85;
/// A drive or node stands out if it takes this multiple of the median.
const OUTLIER: f64 = 2.0;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Phase {
    operation: Operation,
    requests: usize,
    failed_requests: usize,
    first_error: Option<String>,
    seconds: f64,
    bytes_per_second: f64,
    p50_ms: Option<f64>,
    p99_ms: Option<f64>,
    /// Of all nodes, including their other work.
    cpu_seconds_per_gb: Option<f64>,
    /// Of the busiest client.
    client_cpu_share: f64,
    /// `cpu` or `network`, if a client was the limit.
    client_limit: Option<&'static str>,
    /// The mean time of a request to each node.
    node_ms: BTreeMap<u64, f64>,
}

/// The mean time of a drive's operations, or of a node's requests.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Timed {
    node: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    mean_ms: f64,
    times_median: f64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Report {
    version: Option<String>,
    geometry: Option<String>,
    clients: u8,
    concurrency: u16,
    object_bytes: u64,
    phases: Vec<Phase>,
    /// Both have the slowest first.
    drives: Vec<Timed>,
    nodes: Vec<Timed>,
}

fn percentile(sorted: &[f64], percent: usize) -> Option<f64> {
    sorted.get((sorted.len() * percent).div_ceil(100).checked_sub(1)?).copied()
}

fn means(values: impl Iterator<Item = (u64, f64)>) -> BTreeMap<u64, f64> {
    let mut all: BTreeMap<u64, Vec<f64>> = BTreeMap::new();
    values.for_each(|(node, value)| all.entry(node).or_default().push(value));
    all.into_iter()
        .map(|(node, values)| (node, values.iter().sum::<f64>() / values.len() as f64))
        .collect()
}

fn ranked(times: impl Iterator<Item = (u64, Option<String>, f64)>) -> Vec<Timed> {
    let mut all: Vec<_> = times.filter(|(.., ms)| ms.is_finite() && *ms > 0.0).collect();
    all.sort_by(|a, b| b.2.total_cmp(&a.2));
    let median = all.get(all.len() / 2).map_or(1.0, |(.., ms)| *ms);
    all.into_iter()
        .map(|(node, path, mean_ms)| Timed { node, path, mean_ms, times_median: mean_ms / median })
        .collect()
}

impl Phase {
    pub(super) fn new(work: &Work, outcomes: &[Outcome], cpu_seconds: Option<f64>) -> Self {
        let requests = || {
            outcomes
                .iter()
                .flat_map(|outcome| &outcome.requests)
                .map(|(node, seconds)| (*node, seconds * 1e3))
        };
        let most = |of: fn(&Outcome) -> f64| outcomes.iter().map(of).fold(0.0, f64::max);
        let mut times: Vec<f64> = requests().map(|(_, ms)| ms).collect();
        times.sort_by(f64::total_cmp);
        let bytes = times.len() as f64 * work.size as f64;
        let seconds = most(|of| of.seconds);
        let client_cpu_share = most(|of| of.cpu_share);
        // More than its link can carry has gone over loopback.
        let fills_link =
            outcomes.iter().any(|of| (CLIENT_SHARE_MAX..=1.0).contains(&of.link_share));
        let client_limit = fills_link
            .then_some("network")
            .or((client_cpu_share >= CLIENT_SHARE_MAX).then_some("cpu"));
        Self {
            operation: work.operation,
            requests: times.len(),
            failed_requests: outcomes.iter().map(|outcome| outcome.n_failed).sum(),
            first_error: outcomes.iter().find_map(|outcome| outcome.first_error.clone()),
            seconds,
            bytes_per_second: bytes / seconds,
            p50_ms: percentile(&times, 50),
            p99_ms: percentile(&times, 99),
            cpu_seconds_per_gb: cpu_seconds.filter(|_| bytes > 0.0).map(|used| used / bytes * 1e9),
            client_cpu_share,
            client_limit: client_limit.filter(|_| bytes > 0.0),
            node_ms: means(requests()),
        }
    }

    fn cells(&self) -> Vec<String> {
        let figures = [
            Some(self.bytes_per_second / 1e6),
            Some(self.requests as f64 / self.seconds),
            self.p50_ms,
            self.p99_ms,
            self.cpu_seconds_per_gb,
        ];
        let figures =
            figures.map(|figure| figure.map_or_else(|| "-".to_owned(), |n| format!("{n:.1}")));
        let limit =
            self.client_limit.map(|what| format!("the client's {what}")).unwrap_or_default();
        [self.operation.to_string()]
            .into_iter()
            .chain(figures)
            .chain([self.failed_requests.to_string(), limit])
            .collect()
    }
}

impl Report {
    pub(super) fn new(
        args: &SpeedtestArgs,
        nodes: &Nodes,
        phases: Vec<Phase>,
        used: &Sample,
    ) -> Self {
        let comparable = phases.iter().filter(|phase| {
            nodes.all.iter().all(|node| node.is_direct && phase.node_ms.contains_key(&node.id))
        });
        let node_ms = means(comparable.flat_map(|phase| phase.node_ms.clone()));
        Self {
            version: nodes.info.version.clone(),
            geometry: nodes.info.geometry.clone().flatten(),
            clients: args.clients,
            concurrency: args.concurrency,
            object_bytes: args.size,
            drives: ranked(used.drives.iter().map(|((node, path), [seconds, n])| {
                (*node, Some(path.clone()), seconds / n * 1e3)
            })),
            nodes: ranked(node_ms.into_iter().map(|(node, ms)| (node, None, ms))),
            phases,
        }
    }

    pub(super) fn first_error(&self) -> Option<&str> {
        self.phases.iter().find_map(|phase| phase.first_error.as_deref())
    }

    pub(super) fn text(&self) -> String {
        let headings =
            ["PHASE", "MB/S", "OBJECTS/S", "P50 MS", "P99 MS", "CPU S/GB", "FAILED", "LIMIT"];
        let size = human_bytes(self.object_bytes);
        let at_once = u32::from(self.clients) * u32::from(self.concurrency);
        let mut lines = vec![
            format!(
                "Objects of {size}, {at_once} at a time, stored as {}\n",
                self.geometry.as_deref().unwrap_or("-")
            ),
            crate::output::table(&headings, self.phases.iter().map(Phase::cells)) + "\n",
        ];
        for (what, unit, all) in
            [("drive", "operation", &self.drives), ("node", "request", &self.nodes)]
        {
            if let [Timed { node, path, mean_ms, times_median }, _, ..] = &all[..] {
                let path = path.as_ref().map(|path| format!("{path} of ")).unwrap_or_default();
                let verdict =
                    if *times_median >= OUTLIER { "Check it." } else { "It does not stand out." };
                lines.push(format!("Slowest {what}: {path}node {node}, {mean_ms:.1} ms per {unit}, {times_median:.1} times the median. {verdict}"));
            }
        }
        if self.phases.iter().any(|phase| phase.client_limit.is_some()) {
            lines.push(
                "A client was the limit, so the store may be faster. Add machines with --clients."
                    .to_owned(),
            );
        }
        lines.join("\n").trim_end().to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_add_up_and_one_that_is_saturated_is_named() {
        let work = Work {
            operation: Operation::Get,
            tasks: Vec::new(),
            size: 500_000_000,
            concurrency: 1,
            duration: std::time::Duration::ZERO,
        };
        for (cpu_share, link_share, limit) in [
            (0.5, 0.5, None),
            (0.9, 0.5, Some("cpu")),
            (0.1, 0.94, Some("network")),
            (0.1, 3.0, None),
        ] {
            let one =
                Outcome { requests: vec![(1, 0.5), (2, 1.5)], seconds: 2.0, ..Outcome::default() };
            let other = Outcome {
                requests: vec![(1, 1.0), (2, 3.0)],
                seconds: 4.0,
                cpu_share,
                link_share,
                ..Outcome::default()
            };
            let phase = Phase::new(&work, &[one, other], Some(6.0));
            assert_eq!(phase.cells()[1..6], ["500.0", "1.0", "1000.0", "3000.0", "3.0"]);
            assert_eq!(
                (phase.client_limit, phase.node_ms),
                (limit, BTreeMap::from([(1, 750.0), (2, 2_250.0)]))
            );
        }
    }
}
