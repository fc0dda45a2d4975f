//! Starts, restarts and stops jobs.

use crate::gauges::Gauges;
use crate::job::{Entry, Failure, Job, Round, catch_panic};
use crate::status::{History, Status};
use futures::FutureExt;
use futures::future::BoxFuture;
use lakeport_env::{Backoff, Priority};
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

const RESTARTS: Backoff = Backoff::doubling(Duration::from_millis(500), Duration::from_mins(1));
/// After a run of this length the pause starts over. Most jobs have had several rounds by then.
const STABLE_AFTER: Duration = Duration::from_mins(10);

/// Knows all jobs of a node. Cheap to clone.
#[derive(Clone)]
pub struct Runner(Arc<Registry>);

struct Registry {
    jobs: Mutex<Vec<Weak<Entry>>>,
    exit: Box<dyn Fn() + Send + Sync>,
    injected_panics: Vec<String>,
    origin: OnceLock<Instant>,
}

impl Runner {
    /// `exit` must end the process; it is called when an essential job has panicked. Each name in `injected_panics`
    /// makes one round of that job panic, for tests.
    pub fn new(exit: impl Fn() + Send + Sync + 'static, injected_panics: Vec<String>) -> Self {
        Self(Arc::new(Registry {
            jobs: Mutex::default(),
            exit: Box::new(exit),
            injected_panics,
            origin: OnceLock::new(),
        }))
    }

    /// The instant from which the node's periodic timers count, so that they expire together.
    pub fn origin(&self) -> Instant {
        *self.0.origin.get_or_init(Instant::now)
    }

    pub fn job_set(&self) -> JobSet {
        JobSet { runner: self.clone(), tasks: Vec::new() }
    }

    /// The jobs that have neither finished nor been stopped, by name.
    pub fn statuses(&self) -> Vec<Status> {
        let jobs = self.0.jobs.lock().clone();
        let jobs = jobs.iter().filter_map(Weak::upgrade);
        let statuses = jobs.map(|job| job.history.lock().status(&job.name));
        let mut statuses: Vec<Status> = statuses.rev().collect();
        statuses.sort_by(|a, b| a.name.cmp(&b.name));
        // A job may still be ending when its successor starts. Only the newer one is reported.
        statuses.dedup_by(|a, b| a.name == b.name);
        statuses
    }

    /// What the running jobs have reported.
    pub fn gauges(&self) -> Gauges {
        let jobs = self.0.jobs.lock().clone();
        let mut all = Gauges::default();
        for gauges in jobs.iter().filter_map(|job| job.upgrade()?.gauges()) {
            all.extend(Arc::unwrap_or_clone(gauges));
        }
        all
    }

    fn register(&self, name: &str) -> Arc<Entry> {
        let injected_panics = self.0.injected_panics.iter().filter(|n| *n == name);
        let entry = Arc::new(Entry {
            name: name.to_owned(),
            origin: self.origin(),
            history: Mutex::new(History::new(injected_panics.count())),
            report: Mutex::default(),
        });
        let mut jobs = self.0.jobs.lock();
        jobs.retain(|job| job.strong_count() > 0);
        jobs.push(Arc::downgrade(&entry));
        entry
    }
}

/// For tools and tests, which have no process to exit: the panic of an essential job goes on to the runtime.
impl Default for Runner {
    fn default() -> Self {
        Self::new(|| panic!("an essential job panicked"), Vec::new())
    }
}

impl fmt::Debug for Runner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Runner").finish_non_exhaustive()
    }
}

/// Jobs that stop together, at the latest when this is dropped. Each runs on the runtime on which it was started.
#[must_use = "dropping it stops its jobs"]
pub struct JobSet {
    runner: Runner,
    tasks: Vec<JoinHandle<()>>,
}

type Start = Box<dyn FnMut(Job) -> BoxFuture<'static, ()> + Send>;

impl JobSet {
    /// Runs a round on a clone of `state` after each pause, for ever.
    pub fn every<S, F, T>(&mut self, name: &str, pause: Duration, state: &S, round: fn(S) -> F)
    where
        S: Clone + Send + 'static,
        F: Future<Output = Result<T, Failure>> + Send + 'static,
        T: Into<Round> + 'static,
    {
        self.spawn(name, state, move |state, job| async move {
            loop {
                job.pause(pause).await;
                let work = round(state.clone());
                job.round(work).await;
            }
        });
    }

    /// Runs a job that has its own loop, for state between rounds or for pauses that vary. It must not return.
    pub fn spawn<S, F>(&mut self, name: &str, state: &S, run: impl Fn(S, Job) -> F + Send + 'static)
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        let start = move |job| run(state.clone(), job).boxed();
        self.supervise(name, false, Box::new(start));
    }

    /// Runs a job that is finished when it returns.
    pub fn spawn_finite<S, F>(&mut self, name: &str, state: &S, run: fn(S, Job) -> F)
    where
        S: Clone + Send + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        let start = move |job| run(state.clone(), job).boxed();
        self.supervise(name, true, Box::new(start));
    }

    /// Runs a job that can't be restarted safely, and that the node can't do without. It returns only when told to.
    pub fn spawn_essential<F>(&mut self, name: &str, run: impl FnOnce(Job) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let runner = self.runner.clone();
        let entry = self.runner.register(name);
        let running = run(Job(Arc::clone(&entry))).boxed();
        self.tasks.push(tokio::spawn(exit_on_panic(runner, entry, running)));
    }

    fn supervise(&mut self, name: &str, may_finish: bool, start: Start) {
        let entry = self.runner.register(name);
        let running = Priority::Background.scope(restart_on_end(entry, may_finish, start));
        self.tasks.push(tokio::spawn(running));
    }

    /// Cancels the jobs at their next `.await`, without waiting for that.
    pub fn abort(&self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }

    /// Cancels the jobs, and waits until they have released what they hold.
    pub async fn shutdown(self) {
        self.abort();
        self.join().await;
    }

    /// Waits until the jobs have finished. If this is cancelled, they go on.
    pub async fn join(mut self) {
        for task in std::mem::take(&mut self.tasks) {
            // Panics are caught and reported inside the task.
            let _ = task.await;
        }
    }
}

impl Drop for JobSet {
    fn drop(&mut self) {
        self.abort();
    }
}

async fn restart_on_end(entry: Arc<Entry>, may_finish: bool, mut start: Start) {
    let mut n_crashes = 0u32;
    loop {
        let started = Instant::now();
        let cause = match catch_panic(async { start(Job(Arc::clone(&entry))).await }).await {
            Ok(()) if may_finish => return,
            Ok(()) => "ended unexpectedly".to_owned(),
            Err(panic) => panic,
        };
        if started.elapsed() >= STABLE_AFTER {
            n_crashes = 0;
        }
        entry.history.lock().record_crash();
        *entry.report.lock() = None;
        let job = entry.name.as_str();
        let pause = RESTARTS.pause(n_crashes);
        tracing::error!(job, cause, ?pause, "a background job crashed; restarting it");
        sleep(pause).await;
        n_crashes += 1;
        entry.history.lock().restarts += 1;
    }
}

async fn exit_on_panic(runner: Runner, entry: Arc<Entry>, running: BoxFuture<'static, ()>) {
    if let Err(cause) = catch_panic(running).await {
        tracing::error!(
            job = entry.name.as_str(),
            cause,
            "a background job crashed and can't be restarted safely; exiting so that the process can be restarted"
        );
        (runner.0.exit)();
    }
}
