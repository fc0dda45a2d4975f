use crate::io_metrics::Op;
use crate::open_file::OpenFile;
use crate::sync_rounds::SyncRound;
use crate::transfer::is_passing;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::oneshot;

/// How often a round may be interrupted before that counts as a failure. An interruption reports
/// no lost write, so trying again is safe; any other error is final.
const MAX_PASSING_FAILURES: u32 = 100;

/// The duty to run the `fdatasync` rounds of one open file: exists at most once for each file.
///
/// Dropped without an end (a panicked thread), it leaves its callers without an answer instead of
/// letting them wait for ever.
pub(crate) struct SyncGuard {
    file: Arc<OpenFile>,
    round: Option<SyncRound>,
    started: Instant,
    passing_failures: u32,
    ended: bool,
}

impl SyncGuard {
    /// Adds a caller to the file's next round; gives the duty when nobody has it.
    pub(crate) fn join(
        file: Arc<OpenFile>,
        waiter: oneshot::Sender<io::Result<()>>,
    ) -> Option<Self> {
        let has_duty = file.syncs.join(waiter);
        has_duty.then(|| Self::new(file))
    }

    fn new(file: Arc<OpenFile>) -> Self {
        Self { file, round: None, started: Instant::now(), passing_failures: 0, ended: false }
    }

    pub(crate) fn file(&self) -> &OpenFile {
        &self.file
    }

    /// To be called right before the kernel is asked; whoever joins later waits for the next
    /// round. Fails when a flush of the drive has failed before, and then there is nothing to ask.
    pub(crate) fn begin(&mut self) -> io::Result<()> {
        if self.round.is_none() {
            self.round = Some(self.file.syncs.begin());
            self.started = Instant::now();
        }
        self.file.common.health.check()
    }

    /// Whether the kernel was only interrupted and is to be asked again.
    pub(crate) fn is_to_be_repeated(&mut self, result: &io::Result<()>) -> bool {
        let passing = result.as_ref().is_err_and(is_passing);
        self.passing_failures += u32::from(passing);
        passing && self.passing_failures <= MAX_PASSING_FAILURES
    }

    /// Answers the round's callers; gives the duty for the next round when others wait.
    pub(crate) fn end(mut self, result: io::Result<()>) -> Option<Self> {
        let common = &self.file.common;
        let result = result.and_then(|()| still_has_a_name(&self.file));
        let result = common.health.record("fdatasync", result);
        let took = self.started.elapsed();
        common.metrics.observe(Op::Sync, took, &result);
        let round = self.round.take()?;
        let others_wait = self.file.syncs.end(round, &result);
        self.ended = true;
        others_wait.then(|| Self::new(Arc::clone(&self.file)))
    }

    /// Answers everybody who waits with an error that says nothing about the drive's health.
    pub(crate) fn refuse(mut self, error: io::Error) {
        self.ended = true;
        self.file.syncs.abort(self.round.take(), Some(&Err(error)));
    }
}

impl Drop for SyncGuard {
    fn drop(&mut self) {
        if !self.ended {
            self.file.syncs.abort(self.round.take(), None);
        }
    }
}

/// What was flushed into a file that has no name any more is found by nobody: somebody removed the
/// drive's folder, or the file, under the running server. That is no success.
fn still_has_a_name(file: &OpenFile) -> io::Result<()> {
    match rustix::fs::fstat(file)?.st_nlink {
        0 => Err(io::Error::new(io::ErrorKind::NotFound, "the file was removed while it was open")),
        _ => Ok(()),
    }
}
