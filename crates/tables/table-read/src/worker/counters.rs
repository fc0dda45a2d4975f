//! Carries the counters of a worker process to the node's metrics.

use metrics::{
    Counter, Gauge, Histogram, Key, KeyName, Label, Metadata, Recorder, SharedString, Unit,
};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Series {
    name: String,
    labels: Vec<(String, String)>,
}

pub(super) type Increments = Vec<(Series, u64)>;

/// What has been counted and not sent yet. It stays empty in a process with another recorder.
static UNSENT: Mutex<BTreeMap<Series, Arc<AtomicU64>>> = Mutex::new(BTreeMap::new());

pub(super) struct Collector;

impl Recorder for Collector {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let labels = key.labels().map(|label| (label.key().to_owned(), label.value().to_owned()));
        let series = Series { name: key.name().to_owned(), labels: labels.collect() };
        let count = Arc::clone(UNSENT.lock().entry(series).or_default());
        Counter::from_arc(count)
    }

    fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::noop()
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}

/// Returns what has been counted since the last call, if anything.
pub(super) fn take() -> Option<Increments> {
    let unsent = UNSENT.lock();
    let counted = unsent.iter().filter_map(|(series, count)| match count.swap(0, Relaxed) {
        0 => None,
        n => Some((series.clone(), n)),
    });
    Some(Vec::from_iter(counted)).filter(|counted| !counted.is_empty())
}

/// Adds a worker's counts to the node's.
pub(super) fn add(increments: Increments) {
    for (Series { name, labels }, n) in increments {
        let labels = labels.into_iter().map(|(name, value)| Label::new(name, value));
        metrics::counter!(name, Vec::from_iter(labels)).increment(n);
    }
}
