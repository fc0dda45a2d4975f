use super::location::CopyLocation;
use crate::{Durability, Error, Kv, WriteBatch};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// A thread that performs one copy's writes, so that all copies flush concurrently.
pub(super) struct Lane {
    jobs: Sender<Job>,
}

#[derive(Clone)]
pub(super) enum Work {
    Write(WriteBatch, Durability),
    /// Flushes all earlier batches.
    Flush,
    /// Activates the most recently built store.
    Activate(Arc<dyn CopyLocation>),
}

struct Job {
    kv: Arc<dyn Kv>,
    work: Work,
    index: usize,
    reply: Sender<(usize, Result<(), Error>)>,
}

impl Work {
    pub(super) fn run(self, kv: &dyn Kv) -> Result<(), Error> {
        match self {
            Self::Write(batch, durability) => kv.write(batch, durability),
            Self::Flush => kv.flush(),
            Self::Activate(location) => location.activate(),
        }
    }
}

impl Lane {
    /// Starts the thread. It exits when the lane is dropped, or later if its drive hangs.
    pub(super) fn start(location: &str) -> Result<Self, Error> {
        let (jobs, queue) = channel::<Job>();
        let worker = move || {
            for job in queue {
                let result = job.work.run(&*job.kv);
                // The handle is released first, because the receiver may close the store
                // immediately.
                drop(job.kv);
                // The receiver is gone if the copy was dropped meanwhile.
                let _ = job.reply.send((job.index, result));
            }
        };
        let thread = std::thread::Builder::new().name("kv-copy".into());
        thread.spawn(worker).map_err(|error| Error::Open {
            store: location.to_owned(),
            reason: format!("failed to start a thread: {error}"),
        })?;
        Ok(Self { jobs })
    }

    /// Runs `work` on the thread, and waits up to `limit` for its result.
    pub(super) fn run(&self, kv: &Arc<dyn Kv>, work: Work, limit: Duration) -> Result<(), Error> {
        let (reply, replies) = channel();
        self.send(kv.clone(), work, 0, &reply);
        drop(reply);
        match replies.recv_timeout(limit) {
            Ok((_, result)) => result,
            Err(_) => Err(no_answer(limit)),
        }
    }

    /// Queues `work`. Its result is sent to `reply`, tagged with `index`.
    pub(super) fn send(
        &self,
        kv: Arc<dyn Kv>,
        work: Work,
        index: usize,
        reply: &Sender<(usize, Result<(), Error>)>,
    ) {
        let reply = reply.clone();
        let job = Job { kv, work, index, reply };
        // If the thread has panicked, the caller notices the missing reply.
        let _ = self.jobs.send(job);
    }
}

pub(super) fn no_answer(limit: Duration) -> Error {
    Error::WriteUnknown {
        store: "copy".into(),
        reason: format!("no response within {} ms", limit.as_millis()),
    }
}
