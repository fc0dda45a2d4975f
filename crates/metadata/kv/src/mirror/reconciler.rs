//! Maintains the locations without a live copy. It refills or deletes the contents that may be
//! overwritten, and leaves all others untouched.

use super::fill::FillError;
use super::location::Look;
use super::open::read_copy;
use super::records::CopyRows;
use super::report::CopyState;
use super::shared::Shared;
use super::witness::Witness;
use crate::Error;
use metrics::counter;
use parking_lot::{Condvar, Mutex};
use std::sync::atomic::Ordering;
use std::sync::mpsc::channel;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How long the reconciler waits for the check that the copies' directories still exist.
const PROBE_LIMIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Notifier {
    state: Mutex<NotifierState>,
    condvar: Condvar,
}

#[derive(Default)]
struct NotifierState {
    notified: bool,
    closed: bool,
    /// The number of background threads that hold a reference to the store.
    running: usize,
}

impl Notifier {
    /// Wakes the reconciler immediately, or at its next wait.
    pub(super) fn notify(&self) {
        self.state.lock().notified = true;
        self.condvar.notify_all();
    }

    /// Stops the reconciler, and every fill at its next step. Waits up to `limit` for them.
    pub(super) fn close(&self, limit: Duration) {
        let until = Instant::now() + limit;
        let mut state = self.state.lock();
        state.closed = true;
        self.condvar.notify_all();
        while state.running > 0 {
            if self.condvar.wait_until(&mut state, until).timed_out() {
                return;
            }
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Sleeps for `time` or until the store is closed. Returns whether it is still open.
    pub(super) fn pause(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        self.condvar.wait_while_for(&mut state, |s| !s.closed, time);
        !state.closed
    }

    /// Registers a thread that is about to start.
    pub(super) fn enter(&self) {
        self.state.lock().running += 1;
    }

    /// Unregisters a thread that has released the store.
    pub(super) fn leave(&self) {
        self.state.lock().running -= 1;
        self.condvar.notify_all();
    }

    /// Waits for a notification or the timeout. Returns `false` if the store is closed.
    fn wait(&self, time: Duration) -> bool {
        let mut state = self.state.lock();
        if !state.notified && !state.closed {
            self.condvar.wait_for(&mut state, time);
        }
        state.notified = false;
        !state.closed
    }
}

pub(super) fn run_reconciler(shared: &Weak<Shared>) {
    while let Some(held) = shared.upgrade() {
        if held.notifier.is_closed() {
            return;
        }
        reconcile_all(&held);
        let notifier = held.notifier.clone();
        let time = held.options.look_every;
        drop(held);
        if !notifier.wait(time) {
            return;
        }
    }
}

/// Reconciles every location without a live copy. Each gets its own thread, because a drive may
/// hang.
fn reconcile_all(shared: &Arc<Shared>) {
    probe_all(shared);
    if let Err(error) = shared.drop_unfit() {
        return tracing::error!(%error, "no metadata copy is usable");
    }
    for index in 0..shared.locations.len() {
        let location = &shared.locations[index];
        if location.state.lock().is_live() || location.busy.load(Ordering::Acquire) {
            continue;
        }
        let notifier = shared.notifier.clone();
        let shared = shared.clone();
        notifier.enter();
        let leaver = notifier.clone();
        let task = move || {
            shared.reconcile(index);
            drop(shared);
            notifier.leave();
        };
        let thread = std::thread::Builder::new().name("kv-fill".into());
        if let Err(error) = thread.spawn(task) {
            leaver.leave();
            tracing::warn!(%error, "failed to start a thread to rebuild a metadata copy");
        }
    }
}

/// Checks that the live copies' directories still exist, each on its own thread. A check that hangs
/// is abandoned, since the next write drops that copy.
fn probe_all(shared: &Arc<Shared>) {
    let (done, finished) = channel::<()>();
    for (index, location) in shared.locations.iter().enumerate() {
        if !location.state.lock().is_live() || location.probing.swap(true, Ordering::AcqRel) {
            continue;
        }
        let weak = Arc::downgrade(shared);
        let target = location.location.clone();
        let done = done.clone();
        let probe = move || {
            let is_moved = !target.is_in_place();
            drop(target);
            if let Some(shared) = weak.upgrade() {
                let location = &shared.locations[index];
                location.moved.store(is_moved, Ordering::Release);
                location.probing.store(false, Ordering::Release);
            }
            drop(done);
        };
        let thread = std::thread::Builder::new().name("kv-probe".into());
        if thread.spawn(probe).is_err() {
            location.probing.store(false, Ordering::Release);
        }
    }
    drop(done);
    // Returns when the last sender is dropped.
    let _ = finished.recv_timeout(PROBE_LIMIT);
}

impl Shared {
    pub(super) fn maintain(&self) -> Result<(), Error> {
        for location in self.locations.iter() {
            let is_moved = !location.location.is_in_place();
            location.moved.store(is_moved, Ordering::Release);
        }
        self.drop_unfit()?;
        (0..self.locations.len()).for_each(|index| self.reconcile(index));
        Ok(())
    }

    /// Drops the live copies that failed a read, lost their directory, or are no longer wanted.
    fn drop_unfit(&self) -> Result<(), Error> {
        let is_moved = |location: usize| self.locations[location].moved.load(Ordering::Acquire);
        let mut commit = self.commit.lock();
        commit.check()?;
        for member in commit.live.iter().filter(|m| is_moved(m.location)) {
            member.suspect.store(true, Ordering::Release);
        }
        self.drop_suspects(&mut commit)?;
        self.drop_unwanted(&mut commit)
    }

    /// Inspects a location without a live copy, and fills or deletes it if that is allowed.
    pub(super) fn reconcile(&self, index: usize) {
        let location = &self.locations[index];
        if location.busy.swap(true, Ordering::AcqRel) {
            return;
        }
        if !location.state.lock().is_live() {
            self.reconcile_claimed(index);
        }
        location.busy.store(false, Ordering::Release);
    }

    fn reconcile_claimed(&self, index: usize) {
        let location = &self.locations[index].location;
        let found = match self.classify(index) {
            Action::Leave(state) => return self.set_state(index, state),
            Action::Wait => return,
            Action::Fill(state) => state,
        };
        let entry = &self.locations[index];
        if !entry.is_wanted() {
            return self.discard(index);
        }
        entry.moved.store(false, Ordering::Release);
        let is_retry = entry.lacks_space.swap(false, Ordering::AcqRel);
        if !is_retry {
            tracing::info!(place = %location.name(), "rebuilding a metadata copy");
        }
        if found != CopyState::Blank {
            // A stale copy has returned. It must be marked as stale before it can disappear again.
            self.write_witness_at(index);
        }
        self.set_state(index, CopyState::Filling);
        let result = self.fill(index);
        let label = if result.is_ok() { "ok" } else { "failed" };
        counter!("lakeport_kv_mirror_fills_total", "result" => label).increment(1);
        match result {
            Ok(()) => tracing::info!(place = %location.name(), "metadata copy is in sync"),
            Err(FillError::Closed) => self.set_state(index, found),
            Err(FillError::Failed(error)) => {
                let lacks_space = matches!(error, Error::OutOfSpace { .. });
                entry.lacks_space.store(lacks_space, Ordering::Release);
                if !(is_retry && lacks_space) {
                    tracing::warn!(place = %location.name(), %error, "failed to rebuild a metadata copy");
                }
                let reason = error.to_string();
                self.set_state(index, CopyState::Lost { reason });
            }
        }
    }

    /// Writes the current generation to the witness file of a copy that is not live.
    fn write_witness_at(&self, index: usize) {
        let location = &self.locations[index].location;
        let witness = self.commit.lock().witness();
        if let Err(error) = location.write_witness(&witness.encode()) {
            tracing::warn!(place = %location.name(), %error, "failed to write a witness file");
        }
    }

    /// Decides from a location's contents whether it may be overwritten.
    fn classify(&self, index: usize) -> Action {
        let location = &self.locations[index];
        let look = location.location.look();
        let witness = location.location.read_witness().ok().flatten();
        let witness = witness.and_then(|bytes| Witness::decode(&bytes));
        let (set, members) = {
            let commit = self.commit.lock();
            (commit.set, commit.members.clone())
        };
        if let Some(witness) = witness
            && witness.set != set
        {
            let reason = format!("witness file of set {}", witness.set);
            return Action::Leave(CopyState::Refused { reason });
        }
        let ours = witness.is_some();
        let (record, generation) = match look {
            Look::Absent { reason } => return Action::Leave(CopyState::Absent { reason }),
            Look::Busy { .. } => return Action::Wait,
            Look::Blank => return Action::Fill(CopyState::Blank),
            Look::Foreign { reason } => return Action::Leave(CopyState::Refused { reason }),
            Look::Damaged { reason } if ours => {
                return Action::Fill(CopyState::Damaged { reason });
            }
            Look::Damaged { reason } => return Action::Leave(CopyState::Damaged { reason }),
            Look::Store(kv) => match read_copy(&location.location.name(), &*kv) {
                Ok(Some(CopyRows { record, members, .. })) => (record, members.generation()),
                Err(error) if ours => {
                    let reason = error.to_string();
                    return Action::Fill(CopyState::Damaged { reason });
                }
                Ok(None) | Err(_) => {
                    let reason = "not a metadata copy".into();
                    return Action::Leave(CopyState::Refused { reason });
                }
            },
        };
        if record.set != set {
            let reason = format!("copy of set {}", record.set);
            return Action::Leave(CopyState::Refused { reason });
        }
        if members.diverged_from(generation) {
            let reason = format!("diverged in generation {}", generation.number);
            tracing::error!(place = %location.location.name(), %reason, "leaving a diverged metadata copy unchanged");
            return Action::Leave(CopyState::Refused { reason });
        }
        location.ours.store(true, Ordering::Release);
        let generation = generation.number;
        Action::Fill(CopyState::Stale { generation })
    }
}

enum Action {
    /// The contents must not be changed.
    Leave(CopyState),
    /// The location is busy, and is checked again later.
    Wait,
    /// The contents may be overwritten.
    Fill(CopyState),
}
