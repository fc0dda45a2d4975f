//! The state that all parts of a run share.

use super::contents::Contents;
use super::ledger::Ledger;
use super::link::LinkState;
use super::site::{Process, SiteId};
use crate::run::{Options, Report};
use crate::trace::Trace;
use lakeport_env::Clock;
use lakeport_http::{ClientBuilder, Destination};
use lakeport_metadata::MemoryMetadata;
use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;

const BEGINS_AT_MS: u64 = 1_800_000_000_000;

pub(super) struct World {
    pub(super) options: Options,
    pub(super) processes: Mutex<BTreeMap<SiteId, Arc<Process>>>,
    pub(super) links: Mutex<BTreeMap<SiteId, LinkState>>,
    pub(super) ledger: Mutex<Ledger>,
    /// While it is set, clients write and some proposals fail.
    pub(super) is_faulty: AtomicBool,
    pub(super) failed: Notify,
    /// It builds requests, and never connects.
    pub(super) http: reqwest::Client,
    began: Instant,
    random: Mutex<StdRng>,
    last_number: AtomicU64,
    trace: Trace,
    counts: Mutex<BTreeMap<&'static str, u64>>,
    violation: Mutex<Option<String>>,
}

impl World {
    pub(super) fn new(options: Options) -> anyhow::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            options,
            processes: Mutex::default(),
            links: Mutex::default(),
            ledger: Mutex::default(),
            is_faulty: AtomicBool::new(false),
            failed: Notify::new(),
            http: ClientBuilder::new(Destination::Standby).build()?,
            began: Instant::now(),
            random: Mutex::new(StdRng::seed_from_u64(options.seed)),
            last_number: AtomicU64::new(0),
            trace: Trace::new(options.print),
            counts: Mutex::default(),
            violation: Mutex::default(),
        }))
    }

    pub(super) fn process(&self, site: SiteId) -> Arc<Process> {
        self.processes.lock()[&site].clone()
    }

    pub(super) fn below(&self, end: u64) -> u64 {
        self.random.lock().random_range(0..end)
    }

    pub(super) fn one_in(&self, n: u64) -> bool {
        self.below(n) == 0
    }

    pub(super) fn pick<T>(&self, items: impl IntoIterator<Item = T>) -> Option<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        let at = self.random.lock().random_range(0..items.len().max(1));
        (!items.is_empty()).then(|| items.swap_remove(at))
    }

    pub(super) async fn sleep_up_to(&self, ms: u64) {
        tokio::time::sleep(Duration::from_millis(self.below(ms + 1))).await;
    }

    /// A number that this run has not used yet.
    pub(super) fn unique(&self) -> u64 {
        self.last_number.fetch_add(1, Relaxed) + 1
    }

    pub(super) fn note(&self, what: fmt::Arguments<'_>) {
        self.trace.note(self.began.elapsed(), what);
    }

    pub(super) fn count(&self, what: &'static str) {
        *self.counts.lock().entry(what).or_default() += 1;
    }

    /// Ends the run. Only the first violation is reported.
    pub(super) fn violated(&self, what: String) {
        self.note(format_args!("VIOLATION {what}"));
        self.violation.lock().get_or_insert(what);
        self.failed.notify_one();
    }

    /// Checks the invariants after a change of a site.
    pub(super) fn observe(&self, site: SiteId, rows: &MemoryMetadata) {
        let checked = Contents::read(rows).and_then(|now| {
            let mut ledger = self.ledger.lock();
            for change in now.changes_since(ledger.contents(site)) {
                self.note(format_args!("{site} {change}"));
            }
            ledger.observe(site, now)
        });
        if let Err(error) = checked {
            self.violated(format!("{error:#}"));
        }
    }

    pub(super) fn report(&self) -> Report {
        let (digest, n_lines) = self.trace.digest();
        Report {
            digest,
            n_lines,
            counts: self.counts.lock().clone().into_iter().collect(),
            elapsed: self.began.elapsed(),
            violation: self.violation.lock().clone(),
        }
    }
}

impl Clock for World {
    fn wall(&self) -> TimestampMs {
        TimestampMs(BEGINS_AT_MS + u64::try_from(self.monotonic().as_millis()).unwrap_or(0))
    }

    fn monotonic(&self) -> Duration {
        self.began.elapsed()
    }
}
