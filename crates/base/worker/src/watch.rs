//! Holds one busy worker to its limits.

use crate::priority;
use crate::supervisor::Limits;
use futures::FutureExt;
use futures::future::BoxFuture;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The supervisor watches a process for as long as this exists.
pub struct Watch(pub(crate) Arc<Mutex<Watched>>);

pub(crate) struct Watched {
    pid: Pid,
    /// Reading it fails once the process is gone, so it never measures a later owner of the id.
    statm: File,
    pub(crate) party: Party,
    is_demoted: bool,
    is_paused: bool,
    /// The CPU time of the process when it was last charged.
    cpu_time: Option<Duration>,
    state: State,
}

enum State {
    /// The process runs on its allowance and the shared memory.
    Running,
    /// The process is stopped until it gets a slot.
    Waiting(BoxFuture<'static, Permit>),
    Large {
        _slot: Permit,
    },
    /// The process was killed. The slot stays taken until the watch ends.
    Exceeded {
        _slot: Option<Permit>,
    },
    /// The task has ended, and the process must get no further signal.
    Released,
}

impl Watch {
    pub(crate) fn new(id: u32, party: Party) -> io::Result<Self> {
        let pid = id.try_into().ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::NotFound)?;
        let statm = File::open(format!("/proc/{id}/statm"))?;
        let watched = Watched {
            pid,
            statm,
            party,
            is_demoted: false,
            is_paused: false,
            cpu_time: None,
            state: State::Running,
        };
        Ok(Self(Arc::new(Mutex::new(watched))))
    }

    pub(crate) fn downgrade(&self) -> Weak<Mutex<Watched>> {
        Arc::downgrade(&self.0)
    }

    /// Whether the supervisor has killed the process.
    pub fn has_exceeded_limit(&self) -> bool {
        matches!(self.0.lock().state, State::Exceeded { .. })
    }

    /// Leaves the process alone from now on, and returns whether it can stay: not if it waits for memory, or has more than the shared
    /// memory. Its allocator returns the rest within a second.
    pub(crate) fn release_if_small(&self, limits: &Limits) -> bool {
        let mut watched = self.0.lock();
        let is_small = match watched.state {
            State::Running => true,
            State::Large { .. } => watched
                .resident_bytes()
                .is_some_and(|bytes| bytes <= limits.allowance_bytes + limits.shared_bytes),
            _ => false,
        };
        if is_small {
            watched.set_paused(false);
            watched.state = State::Released;
        }
        is_small
    }
}

impl Watched {
    /// Measures the process, and kills it if it exceeds the limit. Returns the bytes that it takes from the shared memory.
    pub(crate) fn measure(&mut self, limits: &Limits) -> u64 {
        let bytes = self.resident_bytes().unwrap_or(0);
        let excess = bytes.saturating_sub(limits.allowance_bytes);
        self.state = match std::mem::replace(&mut self.state, State::Released) {
            State::Large { _slot: slot } if bytes > limits.limit_bytes => self.kill(Some(slot)),
            State::Running | State::Waiting(_) if bytes > limits.limit_bytes => self.kill(None),
            State::Large { .. } if excess == 0 => State::Running,
            unchanged => unchanged,
        };
        if matches!(self.state, State::Running | State::Waiting(_)) { excess } else { 0 }
    }

    pub(crate) fn demote(&mut self) {
        if !self.is_demoted && !matches!(self.state, State::Released) {
            self.is_demoted = true;
            priority::demote_threads_of(self.pid);
        }
    }

    /// Stops the process, or lets it go on unless it waits for memory.
    pub(crate) fn set_paused(&mut self, is_paused: bool) {
        if self.is_paused != is_paused && !matches!(self.state, State::Released) {
            self.is_paused = is_paused;
            self.stop_or_continue();
        }
    }

    /// Returns the CPU time that the process has used since the last call, and none at the first.
    pub(crate) fn take_cpu_time(&mut self) -> Duration {
        let now = self.read_cpu_time();
        let before = std::mem::replace(&mut self.cpu_time, now);
        now.zip(before).map_or(Duration::ZERO, |(now, before)| now.saturating_sub(before))
    }

    /// Lets the process run without a slot.
    pub(crate) fn let_run(&mut self) {
        if matches!(self.state, State::Waiting(_)) {
            self.state = State::Running;
            self.stop_or_continue();
        }
    }

    /// Keeps the process stopped until it has a slot, and returns whether it has one now.
    pub(crate) fn require_slot(&mut self, slots: &FairQueue) -> bool {
        if matches!(self.state, State::Running) {
            let slots = slots.clone();
            let party = self.party.clone();
            self.state = State::Waiting(async move { slots.acquire(&party, 1).await }.boxed());
            self.stop_or_continue();
        }
        if let State::Waiting(request) = &mut self.state
            && let Some(slot) = request.now_or_never()
        {
            self.state = State::Large { _slot: slot };
            self.stop_or_continue();
        }
        matches!(self.state, State::Large { .. })
    }

    fn stop_or_continue(&self) {
        let must_stop = self.is_paused || matches!(self.state, State::Waiting(_));
        self.signal(if must_stop { Signal::STOP } else { Signal::CONT });
    }

    fn kill(&self, slot: Option<Permit>) -> State {
        self.signal(Signal::KILL);
        State::Exceeded { _slot: slot }
    }

    fn signal(&self, signal: Signal) {
        if self.resident_bytes().is_some() {
            // It fails only if the process has just ended.
            let _ = kill_process(self.pid, signal);
        }
    }

    fn read_cpu_time(&self) -> Option<Duration> {
        let stat = fs::read_to_string(format!("/proc/{}/stat", self.pid)).ok()?;
        // `utime` and `stime` are the 12th and 13th field after the name, which may have spaces.
        let mut fields = stat.rsplit_once(") ")?.1.split(' ').skip(11);
        let user: u64 = fields.next()?.parse().ok()?;
        let system: u64 = fields.next()?.parse().ok()?;
        Some(Duration::from_millis(
            (user + system) * 1_000 / rustix::param::clock_ticks_per_second(),
        ))
    }

    /// Returns the resident memory of the process without the pages of the binary, which it shares with the node.
    fn resident_bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let len = self.statm.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1);
        let resident: u64 = pages.next()?.parse().ok()?;
        let shared: u64 = pages.next()?.parse().ok()?;
        Some(resident.saturating_sub(shared) * rustix::param::page_size() as u64)
    }
}
