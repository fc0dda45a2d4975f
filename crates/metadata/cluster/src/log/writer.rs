use super::group_log::GroupLog;
use super::pace::LogPace;
use super::space_retry::SpaceRetry;
use crate::fatal::FatalHook;
use crate::format::encode_vote;
use crate::guard::{GuardRecord, Ticket, VoteGuard};
use crate::keys::{self, MetaTag};
use crate::one_thread::SimulatedDrives;
use crate::types::{LogId, TypeConfig, Vote};
use lakeport_env::Mutant;
use lakeport_kv::{Durability, Kv, WriteBatch};
use lakeport_metadata::Plane;
use openraft::storage::IOFlushed;
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::sync::{Notify, oneshot, watch};

/// Bytes gathered in one synced batch: half of what the store takes at most, so that one more
/// append always fits.
const ROUND_BYTES: usize = lakeport_kv::MAX_BATCH_BYTES / 2;

/// Requests gathered in one synced batch.
const ROUND_OPS: usize = 1024;

/// The thread that writes the logs of all groups of a node.
///
/// The queue in front of it is not bounded by itself: each group has at most
/// two entries of its own in flight as a leader, and one append
/// request as a follower.
pub(crate) struct LogWriter {
    /// None from [`Self::end`] on: the thread ends when it has emptied the queue.
    queue: Mutex<Option<Sender<Op>>>,
    /// Told of each request where a task stands for the thread.
    wake: Option<Arc<Notify>>,
    /// Closed when the thread has ended.
    ended: watch::Receiver<()>,
    space_retry: Arc<SpaceRetry>,
    pace: Arc<LogPace>,
}

enum Op {
    Append {
        log: Arc<GroupLog>,
        batch: WriteBatch,
        last: Option<LogId>,
        callback: IOFlushed<TypeConfig>,
    },
    SaveVote {
        log: Arc<GroupLog>,
        vote: Vote,
        done: Done,
    },
    Truncate {
        log: Arc<GroupLog>,
        batch: WriteBatch,
        keep: Option<LogId>,
        done: Done,
    },
    Purge {
        batch: WriteBatch,
        done: Done,
    },
    /// Removes all that is stored of a group, but its vote.
    Forget {
        plane: Plane,
        done: Done,
    },
    /// Answers when everything before it is done.
    Barrier {
        done: Done,
    },
}

type Done = oneshot::Sender<io::Result<()>>;

impl LogWriter {
    /// Starts the thread. `record` is what the guard is to say from now on.
    pub(crate) fn start(
        kv: Arc<dyn Kv>,
        guard: VoteGuard,
        record: GuardRecord,
        fatal: Arc<FatalHook>,
    ) -> Arc<Self> {
        let worker = Worker::new(kv, guard, record, fatal);
        let (queue, requests) = channel();
        let (running, ended) = watch::channel(());
        let space_retry = worker.space_retry.clone();
        let pace = worker.pace.clone();
        thread::Builder::new()
            .name("raft-log".into())
            .spawn(move || {
                worker.run(&requests);
                // The store is let go of: who waits for the end may close it.
                drop(running);
            })
            .expect("the system can start a thread");
        Arc::new(Self { queue: Mutex::new(Some(queue)), wake: None, ended, space_retry, pace })
    }

    /// As [`Self::start`], with a task of this runtime in place of the thread: in a simulation nothing may
    /// run beside it.
    pub(crate) fn start_task(
        kv: Arc<dyn Kv>,
        guard: VoteGuard,
        record: GuardRecord,
        fatal: Arc<FatalHook>,
        drives: Arc<dyn SimulatedDrives>,
    ) -> Arc<Self> {
        let worker = Worker::new(kv, guard, record, fatal);
        let (queue, requests) = channel();
        let (running, ended) = watch::channel(());
        let space_retry = worker.space_retry.clone();
        let pace = worker.pace.clone();
        let wake = Arc::new(Notify::new());
        let woken = wake.clone();
        tokio::spawn(async move {
            worker.run_as_task(requests, &woken, &*drives).await;
            drop(running);
        });
        Arc::new(Self {
            queue: Mutex::new(Some(queue)),
            wake: Some(wake),
            ended,
            space_retry,
            pace,
        })
    }

    pub(super) fn append(
        &self,
        log: Arc<GroupLog>,
        batch: WriteBatch,
        last: Option<LogId>,
        callback: IOFlushed<TypeConfig>,
    ) {
        self.send(Op::Append { log, batch, last, callback });
    }

    pub(super) async fn save_vote(&self, log: Arc<GroupLog>, vote: Vote) -> io::Result<()> {
        self.call(|done| Op::SaveVote { log, vote, done }).await
    }

    pub(super) async fn truncate(
        &self,
        log: Arc<GroupLog>,
        batch: WriteBatch,
        keep: Option<LogId>,
    ) -> io::Result<()> {
        self.call(|done| Op::Truncate { log, batch, keep, done }).await
    }

    pub(super) async fn purge(&self, batch: WriteBatch) -> io::Result<()> {
        self.call(|done| Op::Purge { batch, done }).await
    }

    /// Removes the log and the state of a group that this node is no member of any more. Its vote stays:
    /// should the node become a member again, it must not vote twice in a term.
    ///
    /// # Durability
    /// On `Ok` nothing of it comes back.
    pub(crate) async fn forget(&self, plane: Plane) -> io::Result<()> {
        self.call(|done| Op::Forget { plane, done }).await
    }

    /// Waits until everything asked for so far is done, and the guard says so.
    pub(crate) async fn barrier(&self) -> io::Result<()> {
        self.call(|done| Op::Barrier { done }).await
    }

    /// Ends the thread behind everything asked for so far, and waits until it has let go of the
    /// store. What is asked for later fails. Returns an error if something could not be written.
    pub(crate) async fn end(&self) -> io::Result<()> {
        let done = self.barrier().await;
        self.close();
        // Nothing is ever sent: this returns when the other end is dropped.
        let _ = self.ended.clone().changed().await;
        done
    }

    /// How long writing the log takes on this node, whatever group it is for; none when that is not long.
    pub(crate) fn slow_flush(&self) -> Option<Duration> {
        self.pace.slow_flush()
    }

    pub(crate) fn pace(&self) -> Arc<LogPace> {
        self.pace.clone()
    }

    /// Writes no longer wait while the store has no space, but fail, and the log with them. For the
    /// end of the node, once its groups know that they are stopping: to others that is a failure.
    pub(crate) fn stop_waiting(&self) {
        self.space_retry.give_up();
    }

    /// The worker ends behind what was asked for so far.
    fn close(&self) {
        drop(self.queue.lock().take());
        self.wake_task();
    }

    fn wake_task(&self) {
        if let Some(wake) = &self.wake {
            wake.notify_one();
        }
    }

    async fn call(&self, op: impl FnOnce(Done) -> Op) -> io::Result<()> {
        let (done, result) = oneshot::channel();
        self.send(op(done));
        result.await.unwrap_or_else(|_| Err(gone()))
    }

    fn send(&self, op: Op) {
        let unsent = match &*self.queue.lock() {
            Some(queue) => queue.send(op).err().map(|unsent| unsent.0),
            None => Some(op),
        };
        match unsent {
            Some(op) => op.complete(Err(gone())),
            None => self.wake_task(),
        }
    }
}

impl Drop for LogWriter {
    /// Nobody is left to wait for: the thread ends, and lets go of the store.
    fn drop(&mut self) {
        self.stop_waiting();
        self.close();
    }
}

fn gone() -> io::Error {
    io::Error::other("the Raft log writer has stopped")
}

impl Op {
    fn bytes(&self) -> usize {
        match self {
            Self::Append { batch, .. }
            | Self::Truncate { batch, .. }
            | Self::Purge { batch, .. } => batch.approximate_bytes(),
            Self::SaveVote { .. } | Self::Forget { .. } | Self::Barrier { .. } => 0,
        }
    }

    fn complete(self, result: io::Result<()>) {
        match self {
            Self::Append { callback, .. } => callback.io_completed(result),
            Self::SaveVote { done, .. }
            | Self::Truncate { done, .. }
            | Self::Purge { done, .. }
            | Self::Forget { done, .. }
            | Self::Barrier { done } => {
                // Who asked may have gone; the work is done all the same.
                let _ = done.send(result);
            }
        }
    }
}

fn everything_but_the_vote(plane: Plane) -> WriteBatch {
    let prefix = keys::prefix(plane);
    let end = keys::after(&prefix).expect("a plane is no 255");
    let mut batch = WriteBatch::new();
    batch.delete_range(keys::LOG, prefix, &end);
    batch.delete_range(keys::ROWS, prefix, &end);
    for tag in [MetaTag::Purged, MetaTag::Committed] {
        batch.delete(keys::META, keys::meta(plane, tag));
    }
    batch
}

struct Worker {
    kv: Arc<dyn Kv>,
    space_retry: Arc<SpaceRetry>,
    pace: Arc<LogPace>,
    guard: VoteGuard,
    record: GuardRecord,
    /// The guard's record of the batch before: to be waited for with the next one.
    behind: Option<Ticket>,
    last_sent: Option<Ticket>,
    flushed_since_record: bool,
    fatal: Arc<FatalHook>,
    failed: Option<String>,
    /// All groups together: they share the flush.
    flush_seconds: metrics::Histogram,
}

impl Worker {
    fn new(kv: Arc<dyn Kv>, guard: VoteGuard, record: GuardRecord, fatal: Arc<FatalHook>) -> Self {
        Self {
            kv,
            space_retry: Arc::default(),
            pace: Arc::default(),
            guard,
            record,
            behind: None,
            last_sent: None,
            flushed_since_record: false,
            fatal,
            failed: None,
            flush_seconds: metrics::histogram!(
                "lakeport_raft_fsync_duration_seconds",
                "group" => "all"
            ),
        }
    }

    fn run(mut self, requests: &Receiver<Op>) {
        while let Ok(first) = requests.recv() {
            let started = Instant::now();
            self.pace.begin_round();
            self.round(first, requests);
            self.pace.record(started.elapsed());
        }
        self.finish();
    }

    async fn run_as_task(
        mut self,
        requests: Receiver<Op>,
        wake: &Notify,
        drives: &dyn SimulatedDrives,
    ) {
        loop {
            match requests.try_recv() {
                Ok(first) => {
                    let takes = drives.write_time();
                    tokio::time::sleep(takes).await;
                    self.round(first, &requests);
                    self.pace.record(takes);
                }
                Err(TryRecvError::Empty) => wake.notified().await,
                Err(TryRecvError::Disconnected) => break,
            }
        }
        self.finish();
    }

    /// Does a request, and those that came meanwhile.
    fn round(&mut self, first: Op, requests: &Receiver<Op>) {
        let mut bytes = first.bytes();
        let mut round = vec![first];
        while bytes < ROUND_BYTES && round.len() < ROUND_OPS {
            let Ok(op) = requests.try_recv() else { break };
            bytes += op.bytes();
            round.push(op);
        }
        self.process(round);
    }

    /// Trailing guards catch up, so that after a clean stop they are as good as the others.
    fn finish(self) {
        self.guard.set_trailing(&[]);
        if let Some(ticket) = self.last_sent.map(Ticket::renewed) {
            self.guard.wait(ticket);
        }
    }

    /// Does requests in their order; what shortens a log stands between two batches.
    fn process(&mut self, ops: Vec<Op>) {
        let mut round = Vec::new();
        for op in ops {
            let (plane, batch, keep) = match &op {
                Op::Truncate { log, batch, keep, .. } => (log.plane(), batch.clone(), *keep),
                Op::Forget { plane, .. } => (*plane, everything_but_the_vote(*plane), None),
                _ => {
                    round.push(op);
                    continue;
                }
            };
            self.write(std::mem::take(&mut round));
            let result = self.shorten(plane, &batch, keep);
            op.complete(result);
        }
        self.write(round);
    }

    fn write(&mut self, mut round: Vec<Op>) {
        if round.is_empty() {
            return;
        }
        let started = Instant::now();
        let result = self.try_write(&mut round);
        let error = result.as_ref().err().map(ToString::to_string);
        if error.is_none() {
            self.flush_seconds.record(started.elapsed().as_secs_f64());
            self.note_flushed(&round);
        }
        for op in round {
            op.complete(match &error {
                None => Ok(()),
                Some(reason) => Err(io::Error::other(reason.clone())),
            });
        }
        if error.is_none() && self.flushed_since_record {
            self.send_record();
        }
    }

    /// Writes a round as one batch, and beside it the guard: the votes of this round, and what was
    /// flushed up to the round before.
    fn try_write(&mut self, round: &mut [Op]) -> io::Result<()> {
        self.check_failed()?;
        let mut batch = WriteBatch::new();
        let mut durability = Durability::Buffered;
        let mut voted = false;
        for op in round.iter_mut() {
            match op {
                Op::Append { batch: rows, .. } => {
                    durability = Durability::Synced;
                    batch.append(std::mem::take(rows));
                }
                Op::SaveVote { log, vote, .. } => {
                    durability = Durability::Synced;
                    let key = keys::meta(log.plane(), MetaTag::Vote);
                    batch.put(keys::META, key, encode_vote(log.plane(), vote));
                    self.record.groups.entry(log.plane()).or_default().vote = Some(*vote);
                    voted = true;
                }
                // Purged rows may come back after a crash, together with the mark before them.
                Op::Purge { batch: rows, .. } => batch.append(std::mem::take(rows)),
                Op::Barrier { .. } | Op::Truncate { .. } | Op::Forget { .. } => {}
            }
        }
        if voted {
            self.send_record();
        }
        if Mutant::UnflushedLog.is_on() {
            durability = Durability::Buffered;
        }
        if !batch.is_empty() {
            let result = self.write_with_retry(&batch, durability);
            result.map_err(|e| self.fail("writing the Raft log", &e))?;
        }
        if let Some(ticket) = self.behind.take() {
            self.guard.wait(ticket);
        }
        Ok(())
    }

    fn note_flushed(&mut self, round: &[Op]) {
        for op in round {
            if let Op::Append { log, last: Some(last), .. } = op {
                log.flushed(last);
                self.record.groups.entry(log.plane()).or_default().flushed = Some(*last);
                self.flushed_since_record = true;
            }
        }
    }

    fn send_record(&mut self) {
        self.record.sequence += 1;
        self.flushed_since_record = false;
        self.behind = Some(self.guard.submit(&self.record));
        self.last_sent = self.behind;
    }

    /// Lowers the guard first: a crash in between leaves a log that is longer than the guard says,
    /// never one that is shorter.
    fn shorten(&mut self, plane: Plane, batch: &WriteBatch, keep: Option<LogId>) -> io::Result<()> {
        self.check_failed()?;
        if batch.is_empty() {
            return Ok(());
        }
        let guarded = self.record.groups.entry(plane).or_default();
        if guarded.flushed > keep {
            guarded.flushed = keep;
        }
        self.send_record();
        if let Some(ticket) = self.behind.take() {
            self.guard.wait(ticket);
        }
        let result = self.write_with_retry(batch, Durability::Synced);
        result.map_err(|e| self.fail("truncating the Raft log", &e))
    }

    fn write_with_retry(
        &self,
        batch: &WriteBatch,
        durability: Durability,
    ) -> Result<(), lakeport_kv::Error> {
        let write = || self.kv.write(batch.clone(), durability);
        self.space_retry.run(write)
    }

    fn check_failed(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(reason.clone())),
        }
    }

    /// A failed write is final: what the store says later proves nothing.
    fn fail(&mut self, doing: &str, error: &lakeport_kv::Error) -> io::Error {
        let reason = format!("{doing}: {error}");
        self.failed = Some(reason.clone());
        // A lack of space is waited out, except by a node that is ending anyway.
        if !matches!(error, lakeport_kv::Error::OutOfSpace { .. }) {
            self.fatal.report(None, reason.clone());
        }
        io::Error::other(reason)
    }
}
