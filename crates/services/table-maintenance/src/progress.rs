//! The progress of a run, which its worker updates and status requests read.

use crate::runs::Counts;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// The time that a run must have worked before its speed gives an estimate of the end.
const ESTIMATED_AFTER: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Progress(Mutex<State>);

#[derive(Default)]
struct State {
    done: Amount,
    /// The planned work that remains, including the current step.
    left: Option<Amount>,
    /// Whether there may be more work than is planned.
    has_more: bool,
    /// The total and the completed bytes of the current step.
    step: (u64, u64),
    /// When the first plan was set.
    since: Option<Instant>,
    counts: Counts,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

impl Amount {
    pub(crate) fn of(sizes: impl Iterator<Item = u64>) -> Self {
        sizes.fold(Self::default(), |sum, bytes| Self {
            files: sum.files + 1,
            bytes: sum.bytes.saturating_add(bytes),
        })
    }
}

/// A snapshot of a run's progress, as it is sent to other nodes and to clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ProgressReport {
    pub(crate) files_done: u64,
    pub(crate) bytes_done: u64,
    /// The totals are absent until the run has a plan.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) files_total: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bytes_total: Option<u64>,
    /// Whether the totals may still grow.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_more: bool,
    /// The estimated seconds until the end, if there is an estimate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) eta_s: Option<u64>,
}

impl Progress {
    /// Sets the remaining work. Completed work stays counted.
    pub(crate) fn plan(&self, left: Amount, has_more: bool) {
        let mut state = self.0.lock();
        state.left = Some(left);
        state.has_more = has_more;
        state.step = (0, 0);
        state.since.get_or_insert_with(Instant::now);
    }

    /// Begins a step whose files total `bytes`.
    pub(crate) fn begin_step(&self, bytes: u64) {
        self.0.lock().step = (bytes, 0);
    }

    /// Adds an estimate of completed bytes to the current step, up to the step's size.
    pub(crate) fn advance(&self, bytes: u64) {
        let mut state = self.0.lock();
        let (all, done) = &mut state.step;
        *done = done.saturating_add(bytes).min(*all);
    }

    /// Ends the current step and counts `amount` as done.
    pub(crate) fn end_step(&self, amount: Amount) {
        let mut state = self.0.lock();
        state.step = (0, 0);
        state.done.files += amount.files;
        state.done.bytes = state.done.bytes.saturating_add(amount.bytes);
        if let Some(left) = &mut state.left {
            left.files = left.files.saturating_sub(amount.files);
            left.bytes = left.bytes.saturating_sub(amount.bytes);
        }
    }

    /// Adds to the run's results. Only work that is durable may be counted.
    pub(crate) fn count(&self, counts: Counts) {
        self.0.lock().counts.add(counts);
    }

    pub(crate) fn counts(&self) -> Counts {
        self.0.lock().counts
    }

    pub(crate) fn reached(&self) -> ProgressReport {
        let state = self.0.lock();
        let (_, of_step) = state.step;
        let done = state.done;
        let left = state.left;
        let bytes_done = done.bytes.saturating_add(of_step);
        let bytes_total = left.map(|left| done.bytes.saturating_add(left.bytes));
        let worked = state.since.map(|since| since.elapsed());
        let worked = worked.filter(|time| !state.has_more && *time >= ESTIMATED_AFTER);
        let eta_s = worked.zip(bytes_total).and_then(|(time, total)| {
            // Once everything is written there is no estimate, as the commit time is unknown.
            let to_go = total.checked_sub(bytes_done).filter(|to_go| *to_go > 0)?;
            let ms = (time.as_millis() * u128::from(to_go)).checked_div(bytes_done.into())?;
            u64::try_from(ms.div_ceil(1_000)).ok()
        });
        ProgressReport {
            files_done: done.files,
            bytes_done,
            files_total: left.map(|left| done.files + left.files),
            bytes_total,
            has_more: state.has_more,
            eta_s,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn amount(files: u64, bytes: u64) -> Amount {
        Amount { files, bytes }
    }

    #[tokio::test(start_paused = true)]
    async fn steps() {
        let progress = Progress::default();
        assert_eq!(progress.reached(), ProgressReport::default());
        progress.plan(Amount::of([60, 40, 100].into_iter()), false);
        progress.begin_step(100);
        // The total exceeds the step's size when rows are written twice.
        progress.advance(30);
        assert_eq!(progress.reached().bytes_done, 30);
        progress.advance(90);
        assert_eq!(progress.reached().bytes_done, 100);
        assert_eq!(progress.reached().eta_s, None, "it has just begun");
        tokio::time::advance(Duration::from_secs(4)).await;
        progress.end_step(amount(2, 100));
        let reached = progress.reached();
        let expected = ProgressReport {
            files_done: 2,
            bytes_done: 100,
            files_total: Some(3),
            bytes_total: Some(200),
            has_more: false,
            eta_s: Some(4),
        };
        assert_eq!(reached, expected);
        // A second plan, which may be followed by more work.
        progress.plan(amount(7, 50), true);
        let reached = progress.reached();
        assert_eq!((reached.files_total, reached.eta_s), (Some(9), None));
        let text = serde_json::to_vec(&reached).unwrap();
        assert_eq!(serde_json::from_slice::<ProgressReport>(&text).unwrap(), reached);
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_promised_before_anything_is_done() {
        let progress = Progress::default();
        progress.plan(amount(1, 10), false);
        tokio::time::advance(Duration::from_secs(60)).await;
        assert_eq!(progress.reached().eta_s, None);
    }
}
