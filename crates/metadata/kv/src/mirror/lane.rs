use super::place::CopyPlace;
use crate::{Durability, Error, Kv, WriteBatch};
use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;

/// A thread that does one copy's writes, so that all copies flush at the same time.
pub(super) struct Lane {
    jobs: Sender<Job>,
}

/// What to do on a copy.
#[derive(Clone)]
pub(super) enum Work {
    /// Write a batch.
    Write(WriteBatch, Durability),
    /// Flush all earlier ones.
    Flush,
    /// Put the store built last into use.
    Activate(Arc<dyn CopyPlace>),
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
            Self::Activate(place) => place.activate(),
        }
    }
}

impl Lane {
    /// Starts the thread. It ends with the lane, or, when its drive hangs, with the drive.
    pub(super) fn start(place: &str) -> Result<Self, Error> {
        let (jobs, queue) = channel::<Job>();
        let worker = move || {
            for job in queue {
                let result = job.work.run(&*job.kv);
                // Whoever gets the reply may close the store at once.
                drop(job.kv);
                // Nobody waits any more when the copy was given up meanwhile.
                let _ = job.reply.send((job.index, result));
            }
        };
        let thread = std::thread::Builder::new().name("kv-copy".into());
        thread.spawn(worker).map_err(|error| Error::Open {
            store: place.to_owned(),
            reason: format!("failed to start a thread: {error}"),
        })?;
        Ok(Self { jobs })
    }

    /// Has the thread do one thing, and waits for it up to a limit.
    pub(super) fn run(&self, kv: &Arc<dyn Kv>, work: Work, limit: Duration) -> Result<(), Error> {
        let (reply, replies) = channel();
        self.send(kv.clone(), work, 0, &reply);
        drop(reply);
        match replies.recv_timeout(limit) {
            Ok((_, result)) => result,
            Err(_) => Err(no_answer(limit)),
        }
    }

    /// Gives the thread something to do.
    pub(super) fn send(
        &self,
        kv: Arc<dyn Kv>,
        work: Work,
        index: usize,
        reply: &Sender<(usize, Result<(), Error>)>,
    ) {
        let reply = reply.clone();
        let job = Job { kv, work, index, reply };
        // A thread that panicked has dropped its queue; the missing reply tells.
        let _ = self.jobs.send(job);
    }
}

/// The error of a copy that hangs.
pub(super) fn no_answer(limit: Duration) -> Error {
    Error::WriteUnknown {
        store: "copy".into(),
        reason: format!("no response within {} ms", limit.as_millis()),
    }
}
