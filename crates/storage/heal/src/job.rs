//! Jobs and their progress, as operators see them.

use lakeport_types::TimestampMs;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize, Serializer};
use std::collections::VecDeque;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;
use tokio::time::Instant;

// A view's `node` is filled in by the node that lists it.
pub use lakeport_admin_api::{Job as JobView, JobKind, JobState};

/// Finished jobs remembered.
const FINISHED_MAX: usize = 32;

/// Names a job of the cluster, `7-3`: the third of the process whose incarnation has number 7. So a job is never taken for
/// one of another node, or for one from before a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct JobId {
    /// The incarnation of the node that does it.
    pub incarnation: u64,
    /// Counted from 1 in each incarnation.
    pub number: u64,
}

impl fmt::Display for JobId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.incarnation, self.number)
    }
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

/// Why a job can't be stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum NotStopped {
    /// This process has none of that name, or has forgotten it.
    #[error("there is no such job")]
    Unknown,
    /// Nobody asked for it, so it would begin again.
    #[error("this job is automatic and cannot be cancelled: it would restart at once")]
    ByItself,
}

/// How a job with this result has ended.
pub(crate) fn state_of<T, E>(result: &Result<T, E>) -> JobState {
    match result {
        Ok(_) => JobState::Done,
        Err(_) => JobState::Failed,
    }
}

/// The jobs of this process.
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

/// How a job came to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trigger {
    /// An operator asked for it, and may stop it.
    Manual,
    /// By itself.
    Routine,
    /// By itself, all the time: shown only once it has found something to do.
    Quiet,
}

impl Entry {
    fn is_visible(&self) -> bool {
        self.trigger != Trigger::Quiet || self.view.writes > 0
    }
}

impl Jobs {
    /// Says which incarnation of the node this is, before the first job.
    pub(crate) fn set_incarnation(&self, incarnation: u64) {
        self.inner.lock().incarnation = incarnation;
    }

    /// Begins a job of the routine.
    pub(crate) fn begin(&self, kind: JobKind, now: TimestampMs) -> Job {
        self.begin_as(Trigger::Routine, kind, now)
    }

    /// Begins a job.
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
        // One that runs for weeks does not keep those that ended since.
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

    /// All that there is to see, oldest first.
    pub(crate) fn views(&self) -> Vec<JobView> {
        let inner = self.inner.lock();
        let rendered = inner.jobs.iter().filter(|job| job.is_visible());
        rendered.map(|job| job.view.clone()).collect()
    }

    /// Stops a job that was asked for. One that has ended stays as it is.
    pub(crate) fn stop(&self, id: JobId) -> Result<(), NotStopped> {
        let inner = self.inner.lock();
        let mut rendered = inner.jobs.iter().filter(|job| job.is_visible());
        let job = rendered.find(|job| job.id == id);
        let job = job.ok_or(NotStopped::Unknown)?;
        match (&job.view.state, job.trigger) {
            (JobState::Running, Trigger::Manual) => job.stop.notify_one(),
            (JobState::Running, _) => return Err(NotStopped::ByItself),
            _ => {}
        }
        Ok(())
    }
}

/// A job that its worker moves on.
pub(crate) struct Job {
    id: JobId,
    jobs: Jobs,
    stop: Arc<Notify>,
    began: Instant,
    /// Its id may belong to another job after that.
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

    /// Changes what is shown.
    pub(crate) fn update(&self, change: impl FnOnce(&mut JobView)) {
        let mut inner = self.jobs.inner.lock();
        if let Some(job) = inner.jobs.iter_mut().find(|j| j.id == self.id) {
            change(&mut job.view);
        }
    }

    /// As it is now, if there is anything to see of it.
    pub(crate) fn view(&self) -> Option<JobView> {
        let mut views = self.jobs.views().into_iter();
        views.find(|view| view.id == self.id.to_string())
    }

    /// Waits until an operator stops it.
    pub(crate) async fn stopped(&self) {
        self.stop.notified().await;
    }

    /// One more placement group is done: says how long the rest will take.
    pub(crate) fn group_done(&self, now: TimestampMs) {
        self.update(|view| {
            view.groups_done += 1;
            let elapsed_ms = now.0.saturating_sub(view.started_ms);
            let left = view.groups_total.saturating_sub(view.groups_done);
            view.eta_s = elapsed_ms.checked_mul(left).map(|t| t / view.groups_done / 1_000);
        });
        self.publish();
    }

    /// So much of all groups together is done: says how long the rest will take.
    pub(crate) fn part_done(&self, done: u64, of: u64, now: TimestampMs) {
        self.update(|view| {
            view.groups_done = view.groups_total.saturating_mul(done) / of.max(1);
            let elapsed_ms = now.0.saturating_sub(view.started_ms);
            let left_ms = elapsed_ms.checked_mul(of.saturating_sub(done));
            view.eta_s = left_ms.map(|ms| ms / done.max(1) / 1_000);
        });
        self.publish();
    }

    /// Shows in the metrics of this node how far it is, if there is anything to see.
    fn publish(&self) {
        let inner = self.jobs.inner.lock();
        let mut rendered = inner.jobs.iter().filter(|job| job.is_visible());
        let Some(job) = rendered.find(|job| job.id == self.id) else {
            return;
        };
        let (view, work) = (&job.view, job.view.kind.to_string());
        let (is_over, total) = (view.ended_ms != 0, view.groups_total.max(1));
        let part = if is_over { 1.0 } else { view.groups_done as f64 / total as f64 };
        metrics::gauge!("lakeport_job_progress_ratio", "work" => work.clone()).set(part);
        let to_go = view.eta_s.unwrap_or(0);
        metrics::gauge!("lakeport_job_eta_seconds", "work" => work).set(to_go as f64);
    }

    pub(crate) fn end(&self, state: JobState, now: TimestampMs) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.update(|view| {
            view.state = state;
            view.ended_ms = now.0;
            view.eta_s = None;
        });
        self.publish();
        // While a drive is away each round looks at the same writes. Those rounds would take the places of all other
        // jobs that are remembered.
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

    /// Another node, or the same one after a restart, once answered with a job of its own that had the same number.
    #[test]
    fn a_job_is_known_by_its_life_and_number() {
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
        let (jobs, now) = (Jobs::default(), TimestampMs(1));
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
