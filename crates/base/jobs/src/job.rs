//! The handle through which a job runs its rounds.

use crate::gauges::{Gauges, Report};
use crate::status::History;
use futures::FutureExt;
use parking_lot::Mutex;
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep, sleep_until, timeout};

/// How often a job that waits for work records that it has none.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// A pause is rounded to the first of these steps that divides it.
const STEPS_MS: [u128; 5] = [1_000, 500, 250, 200, 100];

/// The result of a round that ran to its end.
///
/// A round that is simply repeated returns `Ok(())` or an error. The other variants are for a round that only polls for
/// work with a longer schedule, so that the polls between two failed attempts don't count as successes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Round {
    /// The work is done, or this node has none. `()` converts to this.
    Done,
    /// The work is not due yet, or is still in progress. This is a success, unless its previous attempt failed.
    Pending,
    /// The work has failed, and its next attempt is some rounds away.
    Failed(Failure),
}

impl Round {
    /// The result of an attempt at such work.
    pub fn of(attempt: Result<(), impl Into<Failure>>) -> Self {
        attempt.map_or_else(|error| Self::Failed(error.into()), Self::from)
    }
}

impl From<()> for Round {
    fn from((): ()) -> Self {
        Self::Done
    }
}

/// Why a round failed, for the log. `?` converts any error to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure(pub String);

impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(format!("{error:#}"))
    }
}

pub(crate) struct Entry {
    pub(crate) name: String,
    pub(crate) origin: Instant,
    pub(crate) history: Mutex<History>,
    pub(crate) report: Mutex<Option<Report>>,
}

impl Entry {
    /// The job's gauges. A report that is found invalid is dropped, so that it does not return with the duty.
    pub(crate) fn gauges(&self) -> Option<Arc<Gauges>> {
        let report = self.report.lock().clone()?;
        if (report.is_valid)() {
            return Some(report.gauges);
        }
        self.report.lock().take_if(|latest| Arc::ptr_eq(&latest.gauges, &report.gauges));
        None
    }
}

pub struct Job(pub(crate) Arc<Entry>);

impl Job {
    /// Runs one round and records its result. The runner logs failures.
    pub async fn round<T: Into<Round>>(&self, work: impl Future<Output = Result<T, Failure>>) {
        self.start_round();
        self.record(work.await.map(Into::into));
    }

    /// Sleeps between two rounds, for about `pause` from this call. The end moves by at most half of that, and half a
    /// second, to an instant that the node's other jobs share: waking a thread costs more than a round without work.
    pub fn pause(&self, pause: Duration) -> Sleep {
        let mut steps = STEPS_MS.into_iter().map(|ms| ms * 1_000_000);
        let step = steps.find(|step| !pause.is_zero() && pause.as_nanos().is_multiple_of(*step));
        let end = step.and_then(|step| {
            let elapsed = (self.0.origin.elapsed().as_nanos() + step / 2) / step * step;
            (self.0.origin + Duration::from_nanos_u128(elapsed)).checked_add(pause)
        });
        end.map_or_else(|| sleep(pause), sleep_until)
    }

    /// Pauses, and then runs one round.
    pub async fn round_after<T: Into<Round>>(
        &self,
        pause: Duration,
        work: impl Future<Output = Result<T, Failure>>,
    ) {
        self.pause(pause).await;
        self.start_round();
        self.record(work.await.map(Into::into));
    }

    /// Waits for work. A job that has none does not become stale.
    pub async fn idle<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            match timeout(IDLE_INTERVAL, &mut work).await {
                Ok(work) => return work,
                Err(_) => self.record(Ok(Round::Done)),
            }
        }
    }

    /// Declares that the time of a round grows with the data, so that a long one does not count as stalled.
    pub fn allow_long_rounds(&self) {
        self.0.history.lock().has_long_rounds = true;
    }

    /// Replaces the job's gauges. Scrapes get them until the job reports again, crashes or ends.
    pub fn report(&self, gauges: Gauges) {
        self.report_while(gauges, || true);
    }

    /// As [`Job::report`], for what this node measures as a leader. Each scrape calls `is_valid`, which must not block.
    pub fn report_while(
        &self,
        gauges: Gauges,
        is_valid: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        let report = Report { gauges: Arc::new(gauges), is_valid: Arc::new(is_valid) };
        *self.0.report.lock() = Some(report);
    }

    fn start_round(&self) {
        let mut history = self.0.history.lock();
        history.round_started = Some(Instant::now());
        if history.injected_panics > 0 {
            history.injected_panics -= 1;
            drop(history);
            panic!("injected panic");
        }
    }

    fn record(&self, outcome: Result<Round, Failure>) {
        self.0.history.lock().record(&self.0.name, outcome);
    }
}

/// Runs one item of a round, such as a table, so that its panic does not keep the other items from
/// their turn. The error has the panic's message.
pub fn catch_panic<T>(work: impl Future<Output = T>) -> impl Future<Output = Result<T, String>> {
    AssertUnwindSafe(work).catch_unwind().map(|result| {
        result.map_err(|panic| {
            let formatted = panic.downcast_ref::<String>().map(String::as_str);
            let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied());
            format!("panicked: {}", message.unwrap_or("no message"))
        })
    })
}
