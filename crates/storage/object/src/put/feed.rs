use crate::limits::FEED_DEPTH;
use crate::memory::Share;
use crate::task::Task;
use lakeport_checksum::Hash;
use lakeport_env::AlignedBuf;
use lakeport_shard::{
    Error as ShardError, Purpose, ShardPlacement, ShardStore, Stopwatch, Trailer,
};
use lakeport_types::{DriveId, ShardId};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;

/// A cell that may be written.
pub(super) struct Cell {
    pub(super) data: AlignedBuf,
    /// Held until the drive has taken it.
    pub(super) memory: Option<Share>,
}

pub(super) enum Work {
    Cell(Cell, Vec<Hash>),
    Finish(Trailer),
}

/// One shard on its way to its drive, in a task of its own, so that drives work in parallel and a
/// slow one does not hold up the others until its queue is full. A feed whose sender is dropped
/// without [`Work::Finish`] aborts its shard, and so does one that is dropped itself, whatever the
/// drive is doing.
pub(super) struct Feed {
    pub(super) drive: DriveId,
    queue: mpsc::Sender<Work>,
    task: Task<Result<(), ShardError>>,
    busy: Arc<Busy>,
}

impl Feed {
    pub(super) fn start(
        store: Arc<dyn ShardStore>,
        drive: DriveId,
        shard: ShardId,
        place: ShardPlacement,
    ) -> Self {
        let (queue, work) = mpsc::channel(FEED_DEPTH);
        let busy = Arc::new(Busy {
            watch: Stopwatch::start(),
            is_waiting: AtomicBool::new(false),
            last: Mutex::default(),
        });
        let task =
            Task::spawn(busy.watch.scope(run(store, drive, shard, place, work, Arc::clone(&busy))));
        Self { drive, queue, task, busy }
    }

    /// Where work is put. Closed when the shard has failed.
    pub(super) fn queue(&self) -> mpsc::Sender<Work> {
        self.queue.clone()
    }

    /// How long the drive has been at the present piece of work; zero when it has none.
    pub(super) fn busy_for(&self) -> Duration {
        self.busy.elapsed()
    }

    /// The longer of that and of the time that its last piece took.
    pub(super) fn pace(&self) -> Duration {
        self.busy_for().max(*self.busy.last.lock())
    }

    /// Times the present piece of work, without its wait for a saturated link.
    pub(super) fn stopwatch(&self) -> Stopwatch {
        self.busy.watch.clone()
    }

    /// Takes no more work and gives the outcome of the shard.
    pub(super) async fn outcome(self) -> Result<(), ShardError> {
        let Self { drive, queue, task, .. } = self;
        drop(queue);
        task.await.unwrap_or_else(|_| Err(gone(drive)))
    }
}

async fn run(
    store: Arc<dyn ShardStore>,
    drive: DriveId,
    shard: ShardId,
    place: ShardPlacement,
    mut work: mpsc::Receiver<Work>,
    busy: Arc<Busy>,
) -> Result<(), ShardError> {
    let begin = store.begin(drive, shard, place, Purpose::Client);
    let mut writer = busy.during(begin).await?;
    while let Some(next) = work.recv().await {
        match next {
            Work::Cell(cell, blocks) => {
                busy.during(writer.append(cell.data, blocks)).await?;
                drop(cell.memory);
            }
            Work::Finish(trailer) => {
                busy.watch.restart();
                return writer.finish(trailer).await;
            }
        }
    }
    writer.abort().await;
    Err(gone(drive))
}

fn gone(drive: DriveId) -> ShardError {
    ShardError::Failed { drive, reason: "the upload was aborted".to_owned() }
}

/// How long a feed has been waiting for its drive.
struct Busy {
    watch: Stopwatch,
    is_waiting: AtomicBool,
    last: Mutex<Duration>,
}

impl Busy {
    async fn during<T>(&self, work: impl Future<Output = T>) -> T {
        self.watch.restart();
        self.is_waiting.store(true, Ordering::Release);
        let done = work.await;
        *self.last.lock() = self.watch.elapsed();
        self.is_waiting.store(false, Ordering::Release);
        done
    }

    fn elapsed(&self) -> Duration {
        if self.is_waiting.load(Ordering::Acquire) { self.watch.elapsed() } else { Duration::ZERO }
    }
}
