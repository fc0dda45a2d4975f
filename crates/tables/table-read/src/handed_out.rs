//! Results that a thread hands out one by one, at the pace of a client.
//!
//! The kernel's scans block and can't be paused. So when a client stops reading, its scan is *suspended*: it ends, and
//! frees its thread and memory. When the client reads on, the scan runs again from the start and skips what was
//! delivered. That is correct because a scan of a fixed version always yields the same results in the same order; a
//! digest of the skipped results verifies it.

use crate::error::Error;
use crate::kernel::{Cancel, CancelOnDrop, FileBatch, guarded};
use crate::limits::{BATCHES_IN_FLIGHT, SCAN_DEADLINE};
use crate::reader::TableReader;
use crate::scan_limits::{Slot, Slots};
use lakeport_fair_queue::{Party, Permit};
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout};
use uuid::Uuid;

/// While other queries wait for its thread, a scan waits this long for its client at a time,
const CONTENDED_WAIT: Duration = Duration::from_millis(100);
/// and this long in total.
const CONTENDED_WAITS: Duration = Duration::from_secs(2);
/// How often a waiting scan checks these limits.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// Waits are extended by the time that resuming took, up to this.
const REPLAY_CREDIT_MAX: Duration = Duration::from_secs(10);

pub(crate) trait Item: Send + 'static {
    /// Adds what tells it from other results of the same scan.
    fn identify(&self, digest: &mut DefaultHasher);

    /// Bytes of memory, about.
    fn bytes(&self) -> usize;
}

impl Item for FileBatch {
    fn identify(&self, digest: &mut DefaultHasher) {
        self.rows().for_each(|row| row.path().hash(digest));
    }

    fn bytes(&self) -> usize {
        self.memory()
    }
}

#[derive(Clone, Default)]
struct Position {
    count: u64,
    digest: DefaultHasher,
}

impl Position {
    fn advance(&mut self, item: &impl Item) {
        self.count += 1;
        item.identify(&mut self.digest);
    }
}

type Work<T> = dyn Fn(&mut Giver<T>) -> Result<(), Error> + Send + Sync;

/// A scan that can be run any number of times.
struct Scan<T> {
    reader: Arc<TableReader>,
    client: Option<Uuid>,
    work: Arc<Work<T>>,
}

/// The results. Dropping it stops the work.
pub(crate) struct HandedOut<T> {
    scan: Scan<T>,
    taken: Position,
    state: State<T>,
}

enum State<T> {
    Running {
        results: Arc<Mutex<mpsc::Receiver<T>>>,
        next_state: oneshot::Receiver<Result<State<T>, Error>>,
        _cancel: CancelOnDrop,
    },
    Suspended {
        /// Results that were ready, if there is memory to keep them.
        ready: VecDeque<T>,
        _memory: Option<Permit>,
    },
    Over,
}

impl<T: Item> HandedOut<T> {
    /// The next one; `None` behind the last. After an error nothing more comes, and what came before is not all.
    pub(crate) async fn next(&mut self) -> Option<Result<T, Error>> {
        let item = loop {
            let next_state = match &mut self.state {
                State::Running { results, next_state, .. } => {
                    if let Some(item) = poll_fn(|cx| results.lock().poll_recv(cx)).await {
                        break item;
                    }
                    let lost =
                        |_| Err(internal("the thread that read the table ended unexpectedly"));
                    next_state.await.unwrap_or_else(lost)
                }
                State::Suspended { ready, .. } => match ready.pop_front() {
                    Some(item) => break item,
                    None => self.scan.resume(&self.taken).await,
                },
                State::Over => return None,
            };
            match next_state {
                Ok(state) => self.state = state,
                Err(error) => {
                    self.state = State::Over;
                    return Some(Err(error));
                }
            }
        };
        self.taken.advance(&item);
        Some(Ok(item))
    }
}

impl<T: Item> Scan<T> {
    /// Resumed scans share half of the threads, so that new queries never queue behind all of them.
    async fn resume(&self, from: &Position) -> Result<State<T>, Error> {
        let reader = &self.reader;
        let waiting = async {
            let mut slots = Vec::new();
            if let Some(client) = self.client {
                slots.push(reader.scan_limits.of(client).take().await);
            }
            slots.push(reader.resumed.take().await);
            (slots, reader.pool.permit_to_resume().await)
        };
        let admitted = timeout(SCAN_DEADLINE, waiting).await;
        let (slots, thread) = admitted.map_err(|_| Error::Deadline)?;
        self.start(slots, thread, from.clone())
    }

    fn start(&self, slots: Vec<Slot>, thread: Slot, from: Position) -> Result<State<T>, Error> {
        let (sender, results) = mpsc::channel(BATCHES_IN_FLIGHT);
        let results = Arc::new(Mutex::new(results));
        let (ended, next_state) = oneshot::channel();
        let cancel = Cancel::default();
        let mut giver = Giver {
            cancel: cancel.clone(),
            reader: Arc::clone(&self.reader),
            held: slots.iter().chain([&thread]).map(Slot::slots).collect(),
            sender,
            delivered: from,
            skipped: Position::default(),
            started: Instant::now(),
            replay: Duration::ZERO,
            waited: Duration::ZERO,
            error: None,
            is_suspended: false,
        };
        let work = Arc::clone(&self.work);
        let queue = Arc::downgrade(&results);
        self.reader.pool.start_query(thread, move || {
            let outcome = guarded(|| work(&mut giver)).and_then(|()| giver.finish());
            drop(slots);
            let _ = ended.send(if giver.is_suspended {
                Ok(suspended(&giver.reader, &queue))
            } else {
                outcome.map(|()| State::Over)
            });
        })?;
        Ok(State::Running { results, next_state, _cancel: CancelOnDrop(cancel) })
    }
}

/// Takes the results that the client has not taken, and keeps them if they fit in the memory for that.
fn suspended<T: Item>(reader: &TableReader, queue: &Weak<Mutex<mpsc::Receiver<T>>>) -> State<T> {
    metrics::counter!("lakeport_sharing_scans_suspended_total").increment(1);
    let mut ready = VecDeque::new();
    if let Some(queue) = queue.upgrade() {
        let mut queue = queue.lock();
        ready.extend(std::iter::from_fn(|| queue.try_recv().ok()));
    }
    let bytes = ready.iter().map(Item::bytes).sum();
    let memory = reader.suspended_memory.try_acquire(&Party::current(), bytes);
    if memory.is_none() {
        ready.clear();
    }
    State::Suspended { ready, _memory: memory }
}

/// The thread's side of one run of a scan.
pub(crate) struct Giver<T> {
    /// Set when nobody waits any more.
    pub(crate) cancel: Cancel,
    reader: Arc<TableReader>,
    /// The limits that this run counts against.
    held: Vec<Arc<Slots>>,
    sender: mpsc::Sender<T>,
    /// What earlier runs delivered, and how much of it this one has passed.
    delivered: Position,
    skipped: Position,
    started: Instant,
    /// How long passing it took.
    replay: Duration,
    /// How long this run has waited for the client.
    waited: Duration,
    error: Option<Error>,
    is_suspended: bool,
}

impl<T: Item> Giver<T> {
    /// Hands a result to the client. After `false` the work must end.
    pub(crate) fn give(&mut self, item: T) -> bool {
        let given = if self.started.elapsed() > SCAN_DEADLINE {
            Err(Error::Deadline)
        } else if self.skipped.count < self.delivered.count {
            self.skip(&item)
        } else {
            self.reader.handle.clone().block_on(self.send(item))
        };
        self.error = given.err();
        self.error.is_none()
    }

    fn skip(&mut self, item: &T) -> Result<(), Error> {
        self.skipped.advance(item);
        self.replay = self.started.elapsed().min(REPLAY_CREDIT_MAX);
        let is_last = self.skipped.count == self.delivered.count;
        if is_last && self.skipped.digest.finish() != self.delivered.digest.finish() {
            Err(changed())
        } else {
            Ok(())
        }
    }

    async fn send(&mut self, item: T) -> Result<(), Error> {
        let began = Instant::now();
        let look_again = LOOK_EVERY.min(self.reader.stall);
        loop {
            if let Ok(permit) = timeout(look_again, self.sender.reserve()).await {
                permit.map_err(|_| Error::Cancelled)?.send(item);
                self.waited += began.elapsed();
                return Ok(());
            }
            if self.should_suspend(began.elapsed()) {
                self.is_suspended = true;
                return Err(Error::Cancelled);
            }
        }
    }

    /// The more it cost to get here, the longer the client is waited for: that bounds the repeated work.
    fn should_suspend(&self, waiting: Duration) -> bool {
        let is_contended = self.held.iter().any(|slots| slots.waiters() > 0);
        let is_slow = waiting >= CONTENDED_WAIT + self.replay
            || self.waited + waiting >= CONTENDED_WAITS + 4 * self.replay;
        waiting >= self.reader.stall + self.replay || (is_contended && is_slow)
    }

    /// Whether everything was given.
    pub(crate) fn finish(&self) -> Result<(), Error> {
        match &self.error {
            Some(error) => Err(error.clone()),
            None if self.skipped.count < self.delivered.count => Err(changed()),
            None => Ok(()),
        }
    }
}

fn changed() -> Error {
    internal("the table's files changed while the response was paused; repeat the query")
}

fn internal(what: &str) -> Error {
    Error::Internal { what: what.to_owned() }
}

impl TableReader {
    /// Starts `work` on a thread of the pool, within the share of `client`. It may be run again, and must give the same
    /// results each time.
    pub(crate) async fn hand_out<T: Item>(
        self: &Arc<Self>,
        client: Option<Uuid>,
        work: impl Fn(&mut Giver<T>) -> Result<(), Error> + Send + Sync + 'static,
    ) -> Result<HandedOut<T>, Error> {
        let mut slots = Vec::new();
        if let Some(client) = client {
            slots.push(self.scan_limits.take(client).await?);
        }
        let thread = self.pool.permit().await?;
        let scan = Scan { reader: Arc::clone(self), client, work: Arc::new(work) };
        let state = scan.start(slots, thread, Position::default())?;
        Ok(HandedOut { scan, taken: Position::default(), state })
    }
}
