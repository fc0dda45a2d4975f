//! Holds one busy worker to its memory limits.

use crate::priority;
use crate::supervisor::Limits;
use futures::FutureExt;
use futures::future::BoxFuture;
use lakeport_fair_queue::{FairQueue, Party, Permit};
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::{Arc, Weak};

/// The supervisor watches a process for as long as this exists.
pub struct Watch(Arc<Mutex<Watched>>);

pub(crate) struct Watched {
    pid: Pid,
    /// Reading it fails once the process is gone, so it never measures a later owner of the id.
    statm: File,
    pub(crate) party: Party,
    is_demoted: bool,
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
        let watched = Watched { pid, statm, party, is_demoted: false, state: State::Running };
        Ok(Self(Arc::new(Mutex::new(watched))))
    }

    pub(crate) fn downgrade(&self) -> Weak<Mutex<Watched>> {
        Arc::downgrade(&self.0)
    }

    /// Whether the supervisor has killed the process.
    pub fn has_exceeded_limit(&self) -> bool {
        matches!(self.0.lock().state, State::Exceeded { .. })
    }

    /// Leaves the process alone from now on, and returns whether it can stay: not if it is stopped, or has more than the shared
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

    /// Lets the process run without a slot.
    pub(crate) fn let_run(&mut self) {
        if matches!(self.state, State::Waiting(_)) {
            self.signal(Signal::CONT);
            self.state = State::Running;
        }
    }

    /// Keeps the process stopped until it has a slot, and returns whether it has one now.
    pub(crate) fn require_slot(&mut self, slots: &FairQueue) -> bool {
        if matches!(self.state, State::Running) {
            let slots = slots.clone();
            let party = self.party.clone();
            self.signal(Signal::STOP);
            self.state = State::Waiting(async move { slots.acquire(&party, 1).await }.boxed());
        }
        if let State::Waiting(request) = &mut self.state
            && let Some(slot) = request.now_or_never()
        {
            self.signal(Signal::CONT);
            self.state = State::Large { _slot: slot };
        }
        matches!(self.state, State::Large { .. })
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

    /// Returns its resident memory without the pages of the binary, which it shares with the node.
    fn resident_bytes(&self) -> Option<u64> {
        let mut text = [0; 160];
        let len = self.statm.read_at(&mut text, 0).ok()?;
        let mut pages = str::from_utf8(&text[..len]).ok()?.split(' ').skip(1);
        let resident: u64 = pages.next()?.parse().ok()?;
        let shared: u64 = pages.next()?.parse().ok()?;
        Some(resident.saturating_sub(shared) * rustix::param::page_size() as u64)
    }
}
