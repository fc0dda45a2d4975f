use crate::blocking::blocking;
use lakeport_kv::Error;
use parking_lot::{Condvar, Mutex};
use std::time::Duration;

/// The pause between attempts: shorter than it takes to free space, but longer than an attempt.
const RETRY: Duration = Duration::from_millis(200);

/// Waits for space. A store that has none has changed nothing and goes on later, so what a group has
/// to write waits as well: a log that gave up would end the node, and nothing could be deleted.
#[derive(Default)]
pub(crate) struct SpaceRetry {
    given_up: Mutex<bool>,
    changed: Condvar,
}

impl SpaceRetry {
    /// Does a write, and does it again for as long as the store has no space for it. Blocks. Fails
    /// with [`Error::OutOfSpace`] only after [`Self::give_up`].
    pub(crate) fn run(&self, mut write: impl FnMut() -> Result<(), Error>) -> Result<(), Error> {
        let mut waited = false;
        loop {
            let error = match write() {
                Err(error @ Error::OutOfSpace { .. }) => error,
                done => {
                    if waited {
                        tracing::info!("the metadata store has space again");
                    }
                    return done;
                }
            };
            if !waited {
                metrics::counter!("lakeport_raft_space_waits_total").increment(1);
                tracing::warn!(%error, "no space for metadata; changes wait until space is freed");
                waited = true;
            }
            if !blocking(|| self.pause()) {
                return Err(error);
            }
        }
    }

    /// Ends every wait, and lets none begin: the node is stopping.
    pub(crate) fn give_up(&self) {
        *self.given_up.lock() = true;
        self.changed.notify_all();
    }

    /// Waits for the next try; `false` when there is to be none.
    fn pause(&self) -> bool {
        let mut given_up = self.given_up.lock();
        if !*given_up {
            self.changed.wait_for(&mut given_up, RETRY);
        }
        !*given_up
    }
}
