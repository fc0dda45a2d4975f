//! Jobs and their progress, as operators see them.

use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::VecDeque;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::time::Instant;

// A view's `node` is filled in by the node that lists it.
pub use lakeport_admin_api::{Job as JobView, JobKind, JobState};

/// The number of jobs above which the oldest finished ones are forgotten.
const FINISHED_MAX: usize = 32;

/// A cluster-wide job id. `7-3` is the third job of the node process with incarnation 7, so an id
/// never matches a job of another node or one from before a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, derive_more::Display)]
#[display("{incarnation}-{number}")]
pub struct JobId {
    /// The incarnation of the node that runs the job.
    pub incarnation: u64,
    /// Counted from 1 in each incarnation.
    pub number: u64,
}

impl FromStr for JobId {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parts = text.split_once('-');
        let parsed = parts.and_then(|(incarnation, number)| {
            Some(Self { incarnation: incarnation.parse().ok()?, number: number.parse().ok()? })
        });
        parsed.ok_or_else(|| format!("invalid job id '{text}': expected an id such as 7-3"))
    }
}

impl Serialize for JobId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotStopped {
    /// This process never had the job, or has forgotten it.
    #[error("there is no such job")]
    Unknown,
    /// The job is automatic, so it would restart.
    #[error("this job is automatic and cannot be cancelled: it would restart at once")]
    ByItself,
}

pub(crate) fn state_of<T, E>(result: &Result<T, E>) -> JobState {
    match result {
        Ok(_) => JobState::Done,
        Err(_) => JobState::Failed,
    }
}

#[derive(Clone, Default)]
pub(crate) struct Jobs {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    incarnation: u64,
    last: u64,
    jobs: VecDeque<Entry>,
}

struct Entry {
    id: JobId,
    view: JobView,
    trigger: Trigger,
    stop: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// An operator asked for it, and may stop it.
    Manual,
    Routine,
    /// It starts automatically and often, so it is listed only once it has found work.
    Quiet,
}

impl Entry {
    fn is_visible(&self) -> bool {
        self.trigger != Trigger::Quiet || self.view.writes > 0
    }
}

impl Jobs {
    /// Must be called before the first job begins.
    pub(crate) fn set_incarnation(&self, incarnation: u64) {
        self.inner.lock().incarnation = incarnation;
    }

    /// Begins an automatic job.
    pub(crate) fn begin(&self, kind: JobKind, now: TimestampMs) -> Job {
        self.begin_as(Trigger::Routine, kind, now)
    }

    pub(crate) fn begin_as(&self, trigger: Trigger, kind: JobKind, now: TimestampMs) -> Job {
        let mut inner = self.inner.lock();
        inner.last += 1;
        let id = JobId { incarnation: inner.incarnation, number: inner.last };
        let stop = Arc::new(Notify::new());
        let view = JobView {
            id: id.to_string(),
            kind,
            state: JobState::Running,
            started_ms: now.0,
            ..JobView::default()
        };
        inner.jobs.push_back(Entry { id, view, trigger, stop: Arc::clone(&stop) });
        // Evict the oldest finished jobs, even if a job that runs for weeks precedes them.
        let ended = |job: &Entry| job.view.state != JobState::Running;
        while inner.jobs.len() > FINISHED_MAX
            && let Some(oldest) = inner.jobs.iter().position(ended)
        {
            inner.jobs.remove(oldest);
        }
        Job {
            id,
            jobs: self.clone(),
            stop,
            began: Instant::now(),
            has_ended: AtomicBool::new(false),
        }
    }

    /// Returns the visible jobs, oldest first.
    pub(crate) fn views(&self) -> Vec<JobView> {
        let inner = self.inner.lock();
        let visible = inner.jobs.iter().filter(|job| job.is_visible());
        visible.map(|job| job.view.clone()).collect()
    }

    /// Stops a manual job. Stopping a finished job has no effect.
    pub(crate) fn stop(&self, id: JobId) -> Result<(), NotStopped> {
        let inner = self.inner.lock();
        let mut visible = inner.jobs.iter().filter(|job| job.is_visible());
        let job = visible.find(|job| job.id == id);
        let job = job.ok_or(NotStopped::Unknown)?;
        match (&job.view.state, job.trigger) {
            (JobState::Running, Trigger::Manual) => job.stop.notify_one(),
            (JobState::Running, _) => return Err(NotStopped::ByItself),
            _ => {}
        }
        Ok(())
    }
}

/// The handle through which a worker reports a job's progress.
pub(crate) struct Job {
    id: JobId,
    jobs: Jobs,
    stop: Arc<Notify>,
    began: Instant,
    /// Once the job has ended, its id may be reused.
    has_ended: AtomicBool,
}

/// A worker that panics must not leave its job running for ever.
impl Drop for Job {
    fn drop(&mut self) {
        if *self.has_ended.get_mut() {
            return;
        }
        let mut started = TimestampMs(0);
        self.update(|view| {
            "interrupted: see the log of its node".clone_into(&mut view.message);
            started = TimestampMs(view.started_ms);
        });
        self.end(JobState::Failed, started.plus(self.began.elapsed()));
    }
}

impl Job {
    pub(crate) fn id(&self) -> JobId {
        self.id
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut JobView)) {
        let mut inner = self.jobs.inner.lock();
        if let Some(job) = inner.jobs.iter_mut().find(|j| j.id == self.id) {
            change(&mut job.view);
        }
    }

    /// Returns the job's current view, or `None` if it is not listed.
    pub(crate) fn view(&self) -> Option<JobView> {
        let mut views = self.jobs.views().into_iter();
        views.find(|view| view.id == self.id.to_string())
    }

    /// Waits until an operator stops it.
    pub(crate) async fn stopped(&self) {
        self.stop.notified().await;
    }

    /// Counts a finished placement group, and updates the estimate of the remaining time.
    pub(crate) fn group_done(&self, now: TimestampMs) {
        self.update(|view| {
            view.groups_done += 1;
            let elapsed_ms = now.0.saturating_sub(view.started_ms);
            let left = view.groups_total.saturating_sub(view.groups_done);
            view.eta_s = elapsed_ms.checked_mul(left).map(|t| t / view.groups_done / 1_000);
        });
    }

    /// Sets the progress over all groups to `done / of`, and updates the estimate of the remaining
    /// time.
    pub(crate) fn part_done(&self, done: u64, of: u64, now: TimestampMs) {
        self.update(|view| {
            view.groups_done = view.groups_total.saturating_mul(done) / of.max(1);
            let elapsed_ms = now.0.saturating_sub(view.started_ms);
            let left_ms = elapsed_ms.checked_mul(of.saturating_sub(done));
            view.eta_s = left_ms.map(|ms| ms / done.max(1) / 1_000);
        });
    }

    /// Ends the job. One that has left shards unhealed or objects lost has failed, although it ran to its end.
    pub(crate) fn end(&self, state: JobState, now: TimestampMs) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.update(|view| {
            let has_left_work = view.shards_left > 0 || view.writes_lost > 0;
            let is_short = state == JobState::Done && has_left_work;
            if is_short && view.message.is_empty() {
                "some objects could not be rebuilt: see the log of the job's node"
                    .clone_into(&mut view.message);
            }
            view.state = if is_short { JobState::Failed } else { state };
            view.ended_ms = now.0;
            view.eta_s = None;
        });
        // While a drive is down, every round visits the same writes and heals none. Such rounds are
        // dropped, or they would evict all other finished jobs.
        let is_idle = |job: &Entry| {
            let is_quiet = job.trigger == Trigger::Quiet;
            job.id == self.id && is_quiet && job.view.shards_healed == 0
        };
        let mut inner = self.jobs.inner.lock();
        let Some(at) = inner.jobs.iter().position(is_idle) else {
            return;
        };
        let idle = inner.jobs.remove(at);
        let was_seen = idle.is_none_or(|job| job.is_visible());
        if !was_seen && inner.last == self.id.number {
            inner.last -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_and_memory_are_bounded() {
        let jobs = Jobs::default();
        let _long = jobs.begin(JobKind::Verify, TimestampMs(0));
        let job = jobs.begin(JobKind::Heal, TimestampMs(1_000));
        job.update(|view| view.groups_total = 4);
        job.group_done(TimestampMs(3_000));
        let view = &jobs.views()[1];
        assert_eq!((view.groups_done, view.eta_s), (1, Some(6)));
        job.end(JobState::Done, TimestampMs(4_000));
        assert_eq!(jobs.views()[1].state, JobState::Done);
        for n in 0..100 {
            jobs.begin(JobKind::HealBacklog, TimestampMs(n)).end(JobState::Done, TimestampMs(n));
        }
        assert!(jobs.views().len() <= FINISHED_MAX + 1);
    }

    /// A number alone would also match a job of another node, or one from before a restart.
    #[test]
    fn a_job_id_is_its_incarnation_and_number() {
        let jobs = Jobs::default();
        jobs.set_incarnation(7);
        let id = jobs.begin(JobKind::Heal, TimestampMs(1)).id();
        assert_eq!(id.to_string(), "7-1");
        assert_eq!("7-1".parse(), Ok(id));
        for bad in ["", "1", "7-", "-1", "7-1-2", "a-b"] {
            assert!(bad.parse::<JobId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_job_whose_worker_is_gone_has_failed() {
        let jobs = Jobs::default();
        drop(jobs.begin(JobKind::Scrub, TimestampMs(7)));
        jobs.begin(JobKind::Scrub, TimestampMs(7)).end(JobState::Done, TimestampMs(8));
        let views = jobs.views();
        assert_eq!([&views[0].state, &views[1].state], [&JobState::Failed, &JobState::Done]);
        assert!(views[0].ended_ms >= 7 && views[0].message.contains("interrupted"));
    }

    #[test]
    fn routine_without_work_is_not_shown() {
        let jobs = Jobs::default();
        let now = TimestampMs(1);
        let begin = || jobs.begin_as(Trigger::Quiet, JobKind::HealBacklog, now);
        let idle = begin();
        assert!(jobs.views().is_empty());
        idle.end(JobState::Done, now);
        let vain = begin();
        assert_eq!(vain.id(), idle.id(), "nobody has seen the first");
        vain.update(|view| view.writes = 1);
        assert_eq!(jobs.views().len(), 1);
        vain.end(JobState::Done, now);
        assert!(jobs.views().is_empty());
        let busy = begin();
        assert_ne!(busy.id(), vain.id());
        busy.update(|view| (view.writes, view.shards_healed) = (1, 1));
        busy.end(JobState::Done, now);
        assert_eq!(jobs.views().len(), 1);
        assert_eq!(jobs.stop(busy.id()), Ok(()), "it has ended");
        let unknown = JobId { incarnation: 0, number: 9 };
        assert_eq!(jobs.stop(unknown), Err(NotStopped::Unknown));
        let routine = jobs.begin(JobKind::Move, now);
        assert_eq!(jobs.stop(routine.id()), Err(NotStopped::ByItself));
    }
}
