use crate::error::Error;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// The device writes of one shard that are under way, and the first error among them.
#[derive(Clone, Default)]
pub(crate) struct InFlight(Arc<Shared>);

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    idle: Notify,
}

#[derive(Default)]
struct State {
    n: usize,
    error: Option<Error>,
}

/// One write under way. Dropped without a word it counts as failed.
pub(crate) struct Flight(InFlight, bool);

impl InFlight {
    pub(crate) fn start(&self) -> Flight {
        self.0.state.lock().n += 1;
        Flight(self.clone(), false)
    }

    pub(crate) fn check(&self) -> Result<(), Error> {
        match &self.0.state.lock().error {
            None => Ok(()),
            Some(error) => Err(error.clone()),
        }
    }

    /// Waits until nothing is under way. An error if any write failed.
    pub(crate) async fn wait(&self) -> Result<(), Error> {
        loop {
            let notified = self.0.idle.notified();
            tokio::pin!(notified);
            notified.as_mut().enable();
            if self.0.state.lock().n == 0 {
                return self.check();
            }
            notified.await;
        }
    }

    fn end(&self, result: Result<(), Error>) {
        let mut state = self.0.state.lock();
        state.n -= 1;
        if let Err(error) = result {
            state.error.get_or_insert(error);
        }
        let idle = state.n == 0;
        drop(state);
        if idle {
            self.0.idle.notify_waiters();
        }
    }
}

impl Flight {
    pub(crate) fn end(mut self, result: Result<(), Error>) {
        self.1 = true;
        self.0.end(result);
    }
}

impl Drop for Flight {
    fn drop(&mut self) {
        if !self.1 {
            self.0.end(Err(Error::OutcomeUnknown { reason: "a write was aborted".into() }));
        }
    }
}
