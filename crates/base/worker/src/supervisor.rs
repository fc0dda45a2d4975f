//! Keeps a node's workers: the idle ones for the next tasks, and the busy ones within their memory and CPU time.

use crate::load::Loads;
use crate::pacing::Pacing;
use crate::process::Worker;
use crate::watch::{Watch, Watched};
use lakeport_fair_queue::{FairQueue, Party};
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

/// The time between two measurements of a busy worker. It can touch some tens of MiB meanwhile.
const INTERVAL: Duration = Duration::from_millis(10);

/// An idle worker ends after this time, unless it is the last one.
const IDLE_MAX: Duration = Duration::from_secs(30);

static INSTALLED: OnceLock<Supervisor> = OnceLock::new();

/// The resident memory of workers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// What each worker may use without waiting.
    pub allowance_bytes: u64,
    /// What all workers without a slot may use beyond their allowances.
    pub shared_bytes: u64,
    /// The slots for workers that need more. A worker is stopped until it gets one, or the shared memory has room.
    pub n_large: usize,
    /// A worker that uses more is killed.
    pub limit_bytes: u64,
}

/// There is one in a node's process, and none in the CLI or in Rust tests.
pub struct Supervisor {
    pub limits: Limits,
    slots: FairQueue,
    state: Mutex<State>,
    has_work: Condvar,
}

struct State {
    watched: Vec<Weak<Mutex<Watched>>>,
    /// The worker that has been idle longest comes first.
    idle: VecDeque<(Instant, Worker)>,
    loads: Loads,
    pacing: Pacing,
}

impl State {
    /// Charges the CPU time that a heavy party's worker has used since the last call.
    fn charge(&mut self, watched: &mut Watched, now: Instant) {
        if self.loads.is_heavy(&watched.party, now) {
            self.pacing.charge(watched.take_cpu_time());
        }
    }
}

impl Supervisor {
    /// Starts the supervisor of this process. A further call changes nothing.
    pub fn install(limits: Limits, n_cpus: usize) -> io::Result<()> {
        if INSTALLED.set(Self::new(limits, n_cpus)).is_ok() {
            let thread = std::thread::Builder::new().name("workers".to_owned());
            thread.spawn(|| INSTALLED.wait().run())?;
        }
        Ok(())
    }

    pub fn installed() -> Option<&'static Self> {
        INSTALLED.get()
    }

    fn new(limits: Limits, n_cpus: usize) -> Self {
        let slots = FairQueue::with_reserve("large_workers", limits.n_large, 0);
        let state = State {
            watched: Vec::new(),
            idle: VecDeque::new(),
            loads: Loads::default(),
            pacing: Pacing::new(n_cpus, Instant::now()),
        };
        Self { limits, slots, state: Mutex::new(state), has_work: Condvar::new() }
    }

    /// Records that a recipient has sent its only query. For a while the workers of heavy parties then leave it a CPU.
    pub fn give_way_to(&self, recipient: Party) {
        self.state.lock().pacing.record_query(recipient, Instant::now());
    }

    /// Returns an idle worker or a new one, for a task of the current party. Their number is bounded by that of the
    /// threads that call this.
    pub fn take(&self) -> io::Result<Worker> {
        let is_heavy = self.state.lock().loads.is_heavy(&Party::current(), Instant::now());
        let mut worker = loop {
            let idle = self.state.lock().idle.pop_back();
            let Some((_, mut worker)) = idle else {
                break Worker::start(self.limits.limit_bytes)?;
            };
            if worker.child.try_wait()?.is_none() {
                break worker;
            }
        };
        worker.watch = Some(self.watch(worker.child.id())?);
        worker.is_background = is_heavy;
        Ok(worker)
    }

    /// Takes back a worker whose task has ended. A large one ends, which returns its memory at once.
    pub fn put_back(&self, mut worker: Worker) {
        if let Some(watch) = &worker.watch {
            self.state.lock().charge(&mut watch.0.lock(), Instant::now());
        }
        if worker.watch.take_if(|watch| watch.release_if_small(&self.limits)).is_some() {
            self.state.lock().idle.push_back((Instant::now(), worker));
        }
    }

    /// Holds a child process to the limits, on behalf of the current party.
    pub fn watch(&self, id: u32) -> io::Result<Watch> {
        let watch = Watch::new(id, Party::current())?;
        let mut state = self.state.lock();
        state.charge(&mut watch.0.lock(), Instant::now());
        if state.watched.is_empty() {
            self.has_work.notify_one();
        }
        state.watched.push(watch.downgrade());
        Ok(watch)
    }

    fn run(&self) {
        let mut state = self.state.lock();
        loop {
            let is_expired = |(since, _): &mut (Instant, Worker)| since.elapsed() >= IDLE_MAX;
            while state.idle.len() > 1
                && let Some(expired) = state.idle.pop_front_if(is_expired)
            {
                MutexGuard::unlocked(&mut state, || drop(expired));
            }
            state.watched.retain(|watched| watched.strong_count() > 0);
            metrics::gauge!("lakeport_workers_busy").set(state.watched.len() as f64);
            if state.watched.is_empty() {
                self.has_work.wait_for(&mut state, IDLE_MAX);
                continue;
            }
            MutexGuard::unlocked(&mut state, || {
                let due = Instant::now() + INTERVAL;
                std::thread::park_timeout(INTERVAL);
                self.check_all(due.elapsed());
            });
        }
    }

    fn restrain_heavy(&self, busy: &[Arc<Mutex<Watched>>], delay: Duration) {
        let now = Instant::now();
        let state = &mut *self.state.lock();
        for watched in busy {
            let watched = &mut *watched.lock();
            state.loads.add(&watched.party, INTERVAL, now);
            state.charge(watched, now);
        }
        state.pacing.update(delay, now);
        let is_heavy = |party: &Party| state.loads.is_heavy(party, now);
        let must_pause = state.pacing.must_pause(is_heavy, now);
        for watched in busy {
            let mut watched = watched.lock();
            let is_heavy = is_heavy(&watched.party);
            if is_heavy {
                watched.demote();
            }
            watched.set_paused(is_heavy && must_pause);
            if is_heavy && must_pause {
                metrics::counter!("lakeport_worker_pauses_total").increment(1);
            }
        }
    }

    /// Applies the limits to all busy workers. The calling thread has woken `delay` late.
    fn check_all(&self, delay: Duration) {
        let all: Vec<_> = self.state.lock().watched.iter().filter_map(Weak::upgrade).collect();
        self.restrain_heavy(&all, delay);
        let mut all: Vec<_> =
            all.iter().map(|watched| (watched, watched.lock().measure(&self.limits))).collect();
        let mut shared: u64 = all.iter().map(|(_, excess)| excess).sum();
        // A slot for the largest makes the most room for the others.
        all.sort_by_key(|(_, excess)| Reverse(*excess));
        for (watched, excess) in all {
            if excess == 0 || shared <= self.limits.shared_bytes {
                watched.lock().let_run();
            } else if watched.lock().require_slot(&self.slots) {
                shared -= excess;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Death;
    use std::io::Write;
    use std::process::{Child, Command, Stdio};

    const MIB: usize = 1 << 20;

    /// A process that keeps all of its input in memory.
    struct Hoarder {
        child: Child,
        watch: Watch,
    }

    impl Hoarder {
        fn start(supervisor: &Supervisor) -> Self {
            let mut tail = Command::new("tail");
            let tail = tail.args(["-c", "1G"]).stdin(Stdio::piped()).stdout(Stdio::null());
            let child = tail.spawn().unwrap();
            Self { watch: supervisor.watch(child.id()).unwrap(), child }
        }

        fn grow(&mut self, n_bytes: usize) {
            self.child.stdin.as_mut().unwrap().write_all(&vec![1; n_bytes]).unwrap();
        }

        fn await_state(&self, is_stopped: bool) {
            let path = format!("/proc/{}/stat", self.child.id());
            let has_state =
                || std::fs::read_to_string(&path).unwrap().contains(") T ") == is_stopped;
            let began = Instant::now();
            while !has_state() {
                assert!(began.elapsed() < Duration::from_secs(60));
                std::thread::yield_now();
            }
        }
    }

    #[test]
    fn large_workers_take_turns_and_one_beyond_the_limit_is_killed() {
        let limits = Limits {
            allowance_bytes: 4 << 20,
            shared_bytes: 8 << 20,
            n_large: 1,
            limit_bytes: 32 << 20,
        };
        let supervisor = Supervisor::new(limits, 1);
        let [mut first, mut second, mut small] = [(); 3].map(|()| Hoarder::start(&supervisor));
        first.grow(16 * MIB);
        second.grow(8 * MIB);
        supervisor.check_all(Duration::ZERO);
        // The first has taken the slot, so the shared memory has room for the second.
        second.grow(8 * MIB);
        small.grow(MIB);
        supervisor.check_all(Duration::ZERO);
        second.await_state(true);
        small.grow(MIB);

        first.grow(32 * MIB);
        supervisor.check_all(Duration::ZERO);
        let status = first.child.wait().unwrap();
        assert_eq!(Death::of(status, first.watch.has_exceeded_limit()), Death::Memory);
        drop(first);
        supervisor.check_all(Duration::ZERO);
        second.await_state(false);
        assert!(second.child.wait().unwrap().success());

        small.child.kill().unwrap();
        let status = small.child.wait().unwrap();
        assert_eq!(Death::of(status, small.watch.has_exceeded_limit()), Death::Interrupted(status));
    }

    #[test]
    fn a_paused_worker_stays_stopped_when_it_gets_memory_and_runs_again_when_it_is_released() {
        let limits =
            Limits { allowance_bytes: 1 << 30, shared_bytes: 0, n_large: 1, limit_bytes: 1 << 30 };
        let supervisor = Supervisor::new(limits, 1);
        let mut worker = Hoarder::start(&supervisor);
        worker.watch.0.lock().set_paused(true);
        worker.await_state(true);
        assert!(worker.watch.0.lock().require_slot(&supervisor.slots));
        worker.await_state(true);
        assert!(worker.watch.release_if_small(&limits));
        worker.watch.0.lock().set_paused(true);
        worker.grow(MIB);
        assert!(worker.child.wait().unwrap().success());
    }
}
