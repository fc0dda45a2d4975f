use crate::bulk_io::Request;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::os::fd::OwnedFd;
use std::sync::Arc;

/// Requests on their way to the ring's thread, and the bell that wakes it.
///
/// It has no limit of its own: transfers hold permits, and of syncs there is at most one for each
/// open file.
pub(super) struct Queue {
    state: Mutex<State>,
    /// An eventfd that the ring reads.
    bell: Arc<OwnedFd>,
}

struct State {
    requests: VecDeque<Request>,
    open: bool,
    /// The thread looks here again before it sleeps, so nobody needs to ring.
    awake: bool,
}

impl Queue {
    pub(super) fn new(bell: Arc<OwnedFd>) -> Self {
        Self {
            state: Mutex::new(State { requests: VecDeque::new(), open: true, awake: true }),
            bell,
        }
    }

    /// Hands in a request; gives it back when the queue is closed.
    pub(super) fn push(&self, request: Request) -> Result<(), Request> {
        let mut state = self.state.lock();
        if !state.open {
            return Err(request);
        }
        state.requests.push_back(request);
        let sleeps = !std::mem::replace(&mut state.awake, true);
        drop(state);
        if sleeps {
            self.ring();
        }
        Ok(())
    }

    /// Moves all requests; tells whether more may come.
    pub(super) fn take(&self, into: &mut VecDeque<Request>) -> bool {
        let mut state = self.state.lock();
        into.append(&mut state.requests);
        state.open
    }

    /// Allows the thread to sleep when nothing has changed since it looked: then the next change
    /// rings.
    pub(super) fn may_sleep(&self, was_open: bool) -> bool {
        let mut state = self.state.lock();
        let unchanged = state.requests.is_empty() && state.open == was_open;
        state.awake = !unchanged;
        unchanged
    }

    /// The thread is awake and will look again before it sleeps.
    pub(super) fn wake_up(&self) {
        self.state.lock().awake = true;
    }

    /// Takes no more requests; those handed in are still run.
    pub(super) fn close(&self) {
        let mut state = self.state.lock();
        state.open = false;
        let sleeps = !std::mem::replace(&mut state.awake, true);
        drop(state);
        if sleeps {
            self.ring();
        }
    }

    /// Takes no more requests and gives back those that nobody will run.
    pub(super) fn break_down(&self) -> VecDeque<Request> {
        let mut state = self.state.lock();
        state.open = false;
        std::mem::take(&mut state.requests)
    }

    fn ring(&self) {
        let one = 1u64.to_ne_bytes();
        if let Err(error) = rustix::io::retry_on_intr(|| rustix::io::write(&self.bell, &one)) {
            // The counter would have to be full, 2^64 rings ahead of the thread.
            tracing::error!(%error, "can't wake a drive's thread");
        }
    }
}
