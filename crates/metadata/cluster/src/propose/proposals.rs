use crate::types::COMMAND_BYTES_MAX;
use bytes::Bytes;
use lakeport_metadata::{MetadataError, Plane};
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

/// Commands that wait or are under way in one group. At 4 KiB each they are 16 MiB.
const QUEUE_COMMANDS: usize = 4096;

/// Bytes of commands that wait or are under way in one group: what eight groups may hold in memory
/// at worst is a quarter of a gigabyte.
const QUEUE_BYTES: usize = 32 * 1024 * 1024;

const _: () = assert!(COMMAND_BYTES_MAX <= QUEUE_BYTES);

pub(crate) struct Proposals {
    plane: Plane,
    queue: mpsc::Sender<Proposal>,
    bytes: Arc<Semaphore>,
    allowed: Duration,
}

pub(crate) type ProposalQueue = mpsc::Receiver<Proposal>;

pub(crate) struct Proposal {
    pub(super) command: Bytes,
    stage: Arc<Stage>,
    reply: oneshot::Sender<Result<Vec<u8>, MetadataError>>,
    _bytes: OwnedSemaphorePermit,
}

/// Who has the command: the queue, or Raft. Decides what a proposer that ran out of time is told.
struct Stage(AtomicU8);

const QUEUED: u8 = 0;
const HANDED_OVER: u8 = 1;
const CANCELLED: u8 = 2;

impl Stage {
    fn move_to(&self, to: u8) -> bool {
        let order = Ordering::AcqRel;
        self.0.compare_exchange(QUEUED, to, order, Ordering::Acquire).is_ok()
    }
}

impl Proposal {
    /// Takes the command out of its proposer's hands; `false` when it has been given up.
    pub(super) fn hand_over(&self) -> bool {
        !self.reply.is_closed() && self.stage.move_to(HANDED_OVER)
    }

    pub(super) fn complete(self, result: Result<Vec<u8>, MetadataError>) {
        // A proposer that no longer waits has been told that the outcome is unknown.
        let _ = self.reply.send(result);
    }
}

impl Proposals {
    /// A queue whose proposers wait for `allowed` at most.
    pub(crate) fn new(plane: Plane, allowed: Duration) -> (Self, ProposalQueue) {
        let (queue, proposals) = mpsc::channel(QUEUE_COMMANDS);
        let front = Self { plane, queue, bytes: Arc::new(Semaphore::new(QUEUE_BYTES)), allowed };
        (front, proposals)
    }

    /// Proposes a command and waits for its outcome. Fails with [`MetadataError::Unavailable`] if
    /// it certainly was not and will not be applied, and with [`MetadataError::OutcomeUnknown`] if
    /// it may be.
    ///
    /// # Cancel safety
    /// Dropping the future leaves the outcome unknown.
    pub(crate) async fn propose(&self, command: Bytes) -> Result<Vec<u8>, MetadataError> {
        let bytes = command.len();
        if bytes > COMMAND_BYTES_MAX {
            return Err(MetadataError::TooLarge {
                plane: self.plane,
                bytes,
                bytes_max: COMMAND_BYTES_MAX,
            });
        }
        let deadline = Instant::now() + self.allowed;
        let (stage, answer) = match timeout_at(deadline, self.enqueue(command)).await {
            Ok(queued) => queued?,
            Err(_) => return Err(self.unavailable("queue_full")),
        };
        match timeout_at(deadline, answer).await {
            Ok(Ok(result)) => result,
            Ok(Err(_)) if stage.move_to(CANCELLED) => Err(self.unavailable("shutting_down")),
            Ok(Err(_)) => Err(self.unknown("stopped")),
            Err(_) if stage.move_to(CANCELLED) => Err(self.unavailable("waited_in_queue")),
            Err(_) => Err(self.unknown("timeout")),
        }
    }

    async fn enqueue(
        &self,
        command: Bytes,
    ) -> Result<(Arc<Stage>, oneshot::Receiver<Result<Vec<u8>, MetadataError>>), MetadataError>
    {
        let stopped = || self.unavailable("shutting_down");
        let n = u32::try_from(command.len()).expect("checked by the caller");
        let permit = self.bytes.clone().acquire_many_owned(n).await;
        let permit = permit.map_err(|_| stopped())?;
        let slot = self.queue.reserve().await.map_err(|_| stopped())?;
        let stage = Arc::new(Stage(AtomicU8::new(QUEUED)));
        let (reply, answer) = oneshot::channel();
        slot.send(Proposal { command, stage: stage.clone(), reply, _bytes: permit });
        Ok((stage, answer))
    }

    fn unavailable(&self, reason: &'static str) -> MetadataError {
        MetadataError::Unavailable { plane: self.plane, reason }
    }

    fn unknown(&self, reason: &'static str) -> MetadataError {
        MetadataError::OutcomeUnknown { plane: self.plane, reason }
    }
}
