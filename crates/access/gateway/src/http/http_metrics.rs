//! Metrics: one recorder for the process, explicit buckets for every histogram.
//!
//! A histogram without buckets would become a summary, which can't be added up over nodes, so each
//! name ending in `_seconds` gets buckets by its kind, below.

use crate::http::process_metrics;
use lakeport_jobs::JobSet;
use metrics_exporter_prometheus::{BuildError, Matcher, PrometheusBuilder, PrometheusHandle};
use std::sync::OnceLock;
use std::time::Duration;

static HANDLE: OnceLock<PrometheusHandle> = OnceLock::new();

/// How often samples are folded into their histograms. Until then each takes memory.
const FOLD_EVERY: Duration = Duration::from_secs(1);

/// Requests: a millisecond to a minute.
const LATENCY_S: &[f64] =
    &[0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0];
/// Whole answers of the sharing API, which may name a million files: to an hour.
const QUERY: &str = "lakeport_sharing_request_duration_seconds";
const QUERY_S: &[f64] =
    &[0.01, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0, 120.0, 300.0, 900.0, 3600.0];
/// Device and log operations: from 0.1 ms.
const IO_S: &[f64] =
    &[0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0, 30.0];
/// Sizes: 1 KiB to 8 GiB.
const SIZE_BYTES: &[f64] = &[
    1024.0,
    16384.0,
    262_144.0,
    1_048_576.0,
    4_194_304.0,
    16_777_216.0,
    67_108_864.0,
    268_435_456.0,
    1_073_741_824.0,
    8_589_934_592.0,
];
/// Names that are device or log operations, by prefix.
const IO_PREFIXES: [&str; 5] = [
    "lakeport_drive_",
    "lakeport_raft_",
    "lakeport_erasure_",
    "lakeport_kv_",
    "lakeport_internode_",
];

/// Installs the process's recorder. Call it once, before anything records.
pub fn install_metrics() -> Result<(), BuildError> {
    let handle = builder()?.install_recorder()?;
    let _ = HANDLE.set(handle);
    Ok(())
}

/// Starts the job that folds samples into their histograms, whether or not anybody scrapes.
pub fn fold_metrics(jobs: &mut JobSet) {
    jobs.every("metrics-histograms", FOLD_EVERY, &(), |()| async {
        HANDLE.get().inspect(|handle| handle.run_upkeep());
        Ok(())
    });
}

fn builder() -> Result<PrometheusBuilder, BuildError> {
    let mut builder = PrometheusBuilder::new()
        .set_buckets_for_metric(Matcher::Suffix("_seconds".into()), LATENCY_S)?
        .set_buckets_for_metric(Matcher::Suffix("_bytes".into()), SIZE_BYTES)?
        .set_buckets_for_metric(Matcher::Full(QUERY.into()), QUERY_S)?;
    for prefix in IO_PREFIXES {
        builder = builder.set_buckets_for_metric(Matcher::Prefix(prefix.into()), IO_S)?;
    }
    Ok(builder)
}

/// The text form; empty before [`install_metrics`].
pub fn render_metrics() -> String {
    let Some(handle) = HANDLE.get() else {
        return String::new();
    };
    let mut text = handle.render();
    process_metrics::render(&mut text);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last bucket of a histogram.
    fn last_bucket(name: &'static str) -> String {
        let recorder = builder().unwrap().build_recorder();
        metrics::with_local_recorder(&recorder, || metrics::histogram!(name).record(1.0));
        let text = recorder.handle().render();
        let mut bounds = text.lines().filter_map(|line| {
            let (_, rest) = line.split_once("le=\"")?;
            Some(rest.split_once('"')?.0.to_owned())
        });
        bounds.rfind(|bound| bound != "+Inf").unwrap()
    }

    #[test]
    fn buckets_by_kind() {
        assert_eq!(last_bucket(QUERY), "3600");
        assert_eq!(last_bucket("lakeport_s3_request_duration_seconds"), "60");
        let first_line = "lakeport_sharing_time_to_first_line_seconds";
        assert_eq!(last_bucket(first_line), "60");
        assert_eq!(last_bucket("lakeport_drive_io_duration_seconds"), "30");
    }

    /// The buckets of whole queries once belonged to a name that nothing recorded.
    #[test]
    fn the_sharing_api_records_under_this_name() {
        let recorded = include_str!("../../../../sharing/delta/src/observe.rs");
        assert!(recorded.contains(&format!("histogram!(\"{QUERY}\"")));
    }
}
