//! The cluster-wide lock table on the control leader, and the RPCs by which other nodes use it.

use super::Locks;
use super::retries::{Attempt, DELAY_MAX, Due, RetryQueues};
use async_trait::async_trait;
use lakeport_rpc::{Caller, Frame, Lane, Peers, Refusal, Service};
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const SERVICE: &str = "turns";
const TAKE: &str = "take";
const RENEW: &str = "renew";
const END: &str = "end";
/// These two return when a client's response is due.
const SUCCEED: &str = "succeed";
const CONFLICT: &str = "conflict";

/// A lock that its holder does not renew for this long is released.
const LOCK_TIME_MAX: Duration = Duration::from_secs(2);

/// How often a holder renews its lock. Most commits finish before the first renewal.
const RENEW_EVERY: Duration = Duration::from_millis(500);

/// How long a request waits for a lock. This covers a dozen commits, or one holder that has
/// stalled.
const WAIT_MAX: Duration = Duration::from_secs(4);

/// The timeout of the calls that renew or release a lock.
const END_TIMEOUT: Duration = Duration::from_secs(1);

/// The most tables that one lock covers. A larger transaction runs without a cluster-wide lock.
pub(super) const TABLES_MAX: usize = 1_000;

/// The encoded size of a table's digest and of a lock's number.
const NUMBER_BYTES: usize = 8;

pub(super) struct LockTable {
    tables: Locks,
    retries: RetryQueues,
    /// The locks of other nodes. Sending renews one, and dropping releases it.
    granted: Mutex<HashMap<u64, watch::Sender<()>>>,
    next: AtomicU64,
    peers: Option<Arc<Peers>>,
}

/// A cluster-wide lock, which is released on drop.
pub(super) enum ClusterLock {
    /// The lock is in this node's lock table.
    Here { _tables: Vec<OwnedMutexGuard<()>> },
    /// The lock is in the leader's lock table, and is released by an RPC.
    By {
        peers: Arc<Peers>,
        leader: NodeId,
        number: u64,
        renewal: JoinHandle<()>,
        is_released: bool,
    },
}

impl Drop for ClusterLock {
    fn drop(&mut self) {
        let Self::By { peers, leader, number, renewal, is_released: false } = self else {
            return;
        };
        renewal.abort();
        let peers = Arc::clone(peers);
        let leader = *leader;
        let request = Frame::of(number.to_be_bytes().to_vec());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                // If this call is lost, the lock expires on the leader.
                let _ = peers.call(leader, Lane::Calls, SERVICE, END, request, END_TIMEOUT).await;
            });
        }
    }
}

/// Requests a lock from the leader. Returns `None` if it is not granted in time or the call fails.
pub(super) async fn ask(peers: &Arc<Peers>, leader: NodeId, tables: &[u64]) -> Option<ClusterLock> {
    let request: Vec<u8> = tables.iter().flat_map(|table| table.to_be_bytes()).collect();
    let answer = peers.call(leader, Lane::Calls, SERVICE, TAKE, Frame::of(request), WAIT_MAX);
    let answer = answer.await;
    let number = answer.map_err(|error| error.to_string());
    let number = number.and_then(|frame| {
        let number = frame.head.as_ref().try_into();
        number.map_err(|_| "the response has no lock id".to_owned())
    });
    match number {
        Ok(number) => Some(ClusterLock::By {
            peers: Arc::clone(peers),
            leader,
            number: u64::from_be_bytes(number),
            renewal: tokio::spawn(keep_renewing(Arc::clone(peers), leader, number)),
            is_released: false,
        }),
        Err(error) => {
            tracing::debug!(lock_table = %leader, error, "failed to take the table lock; committing without it");
            None
        }
    }
}

/// Waits until the leader lets this node report a conflict, or the call fails.
pub(super) async fn ask_to_report(
    peers: &Peers,
    leader: NodeId,
    table: u64,
    attempt: Option<Attempt>,
) {
    let request = with_attempt(&[table], attempt);
    let _ =
        peers.call(leader, Lane::Calls, SERVICE, CONFLICT, request, DELAY_MAX + END_TIMEOUT).await;
}

async fn keep_renewing(peers: Arc<Peers>, leader: NodeId, number: [u8; NUMBER_BYTES]) {
    loop {
        sleep(RENEW_EVERY).await;
        let request = Frame::of(number.to_vec());
        let _ = peers.call(leader, Lane::Calls, SERVICE, RENEW, request, END_TIMEOUT).await;
    }
}

impl LockTable {
    pub(super) fn new(peers: Option<Arc<Peers>>) -> Arc<Self> {
        Arc::new(Self {
            tables: Locks::new(),
            retries: RetryQueues::default(),
            granted: Mutex::default(),
            next: AtomicU64::new(0),
            peers,
        })
    }

    async fn lock(&self, tables: &[u64]) -> Vec<OwnedMutexGuard<()>> {
        for table in tables {
            self.retries.arrive(*table, || self.tables.is_locked(*table));
        }
        self.tables.lock(tables).await
    }

    /// Releases the lock of a successful commit, and waits until its response is due.
    /// Unless it `may_wait_long`, that is after [`END_TIMEOUT`] at the latest.
    pub(super) async fn succeed(
        &self,
        mut lock: ClusterLock,
        table: u64,
        attempt: Option<Attempt>,
        may_wait_long: bool,
    ) {
        let limit = if may_wait_long { DELAY_MAX + END_TIMEOUT } else { END_TIMEOUT };
        if let ClusterLock::By { peers, leader, number, renewal, is_released } = &mut lock {
            renewal.abort();
            let request = with_attempt(&[*number, table], attempt);
            let call = peers.call(*leader, Lane::Calls, SERVICE, SUCCEED, request, limit);
            *is_released = call.await.is_ok();
            return;
        }
        let due = self.retries.succeed(table, attempt);
        drop(lock);
        let _ = timeout(limit, self.wait(table, due)).await;
    }

    async fn wait(&self, table: u64, due: Option<Due>) {
        self.retries.wait(table, due, move || self.tables.is_locked(table)).await;
    }

    /// Waits until a conflict is to be reported. `node` is `None` for this one.
    pub(super) async fn conflict(
        &self,
        table: u64,
        node: Option<NodeId>,
        attempt: Option<Attempt>,
    ) {
        self.retries.conflict(table, node, attempt, move || self.tables.is_locked(table)).await;
    }

    /// Takes a lock for a request of this node.
    pub(super) async fn take(&self, tables: &[u64]) -> Option<ClusterLock> {
        let tables = timeout(WAIT_MAX, self.lock(tables)).await.ok()?;
        Some(ClusterLock::Here { _tables: tables })
    }

    /// Grants a lock to another node until that node releases it, is gone, or stops renewing it.
    async fn grant(
        self: &Arc<Self>,
        tables: &[u64],
        gone: impl Future<Output = ()> + Send + 'static,
    ) -> u64 {
        let tables = self.lock(tables).await;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (renew, mut renewed) = watch::channel(());
        self.granted.lock().insert(number, renew);
        let lock_table = Arc::clone(self);
        tokio::spawn(async move {
            let held =
                async { while let Ok(Ok(())) = timeout(LOCK_TIME_MAX, renewed.changed()).await {} };
            tokio::select! {
                () = held => {}
                () = gone => {}
            }
            lock_table.granted.lock().remove(&number);
            drop(tables);
        });
        number
    }

    fn renew(&self, number: u64) {
        if let Some(lock) = self.granted.lock().get(&number) {
            let _ = lock.send(());
        }
    }

    fn end(&self, number: u64) {
        self.granted.lock().remove(&number);
    }
}

pub struct CommitLockService(pub(super) Arc<LockTable>);

impl CommitLockService {
    /// The name under which the service must be registered.
    pub const NAME: &'static str = SERVICE;
}

#[async_trait]
impl Service for CommitLockService {
    async fn call(
        &self,
        caller: Caller,
        method: &str,
        request: Frame,
        _: Duration,
    ) -> Result<Frame, Refusal> {
        let node = caller.member()?;
        let numbers = numbers(&request)?;
        match (method, &numbers[..]) {
            (TAKE, tables) if (1..=TABLES_MAX).contains(&tables.len()) => {
                let peers = self.0.peers.clone();
                let gone = async move {
                    match peers {
                        Some(peers) => peers.until_gone(node).await,
                        None => std::future::pending().await,
                    }
                };
                let number = Box::pin(self.0.grant(tables, gone)).await;
                Ok(Frame::of(number.to_be_bytes().to_vec()))
            }
            (RENEW, [number]) => {
                self.0.renew(*number);
                Ok(Frame::default())
            }
            (SUCCEED, [number, table, attempt @ ..]) => {
                let due = self.0.retries.succeed(*table, attempt.first_chunk().copied());
                self.0.end(*number);
                self.0.wait(*table, due).await;
                Ok(Frame::default())
            }
            (CONFLICT, [table, attempt @ ..]) => {
                self.0.conflict(*table, Some(node), attempt.first_chunk().copied()).await;
                Ok(Frame::default())
            }
            (END, [number]) => {
                self.0.end(*number);
                Ok(Frame::default())
            }
            _ => Err(Refusal::NotUnderstood(format!("{method} with {} arguments", numbers.len()))),
        }
    }
}

fn with_attempt(numbers: &[u64], attempt: Option<Attempt>) -> Frame {
    let numbers = numbers.iter().copied().chain(attempt.into_iter().flatten());
    Frame::of(numbers.flat_map(u64::to_be_bytes).collect::<Vec<u8>>())
}

fn numbers(request: &Frame) -> Result<Vec<u64>, Refusal> {
    let (numbers, rest) = request.head.as_chunks::<NUMBER_BYTES>();
    if !rest.is_empty() {
        return Err(Refusal::NotUnderstood("malformed lock request".into()));
    }
    Ok(numbers.iter().map(|n| u64::from_be_bytes(*n)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use std::future::pending;

    #[tokio::test(start_paused = true)]
    async fn a_lock_ends_on_release_node_loss_or_expiry() {
        let lock_table = LockTable::new(None);
        let number = lock_table.grant(&[1, 2], pending()).await;
        assert!(lock_table.grant(&[2], pending()).now_or_never().is_none());
        assert!(lock_table.grant(&[3], pending()).now_or_never().is_some());
        let began = tokio::time::Instant::now();
        lock_table.end(number);
        lock_table.grant(&[2], std::future::ready(())).await;
        lock_table.grant(&[2], pending()).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let Some(ClusterLock::Here { .. }) = lock_table.take(&[2]).await else {
            panic!("a turn is given in the end");
        };
        assert_eq!(began.elapsed(), LOCK_TIME_MAX);
        assert!(lock_table.granted.lock().len() <= 1, "ended turns are forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_commit_keeps_its_lock_while_it_renews() {
        let lock_table = LockTable::new(None);
        let number = lock_table.grant(&[1], pending()).await;
        for _ in 0..20 {
            sleep(RENEW_EVERY).await;
            lock_table.renew(number);
            assert!(lock_table.tables.lock(&[1_u64]).now_or_never().is_none());
        }
        let began = tokio::time::Instant::now();
        assert!(lock_table.take(&[1]).await.is_some());
        assert_eq!(began.elapsed(), LOCK_TIME_MAX);
    }

    #[tokio::test]
    async fn only_members_take_locks_and_bad_requests_are_refused() {
        let lock_table = Arc::new(CommitLockService(LockTable::new(None)));
        let ask = |caller, method: &'static str, head: Vec<u8>| {
            let lock_table = Arc::clone(&lock_table);
            async move {
                let request = Frame::of(head);
                lock_table.call(caller, method, request, WAIT_MAX).await
            }
        };
        let node = Caller::Node(NodeId(2));
        let number = ask(node, TAKE, vec![0; 16]).await.unwrap();
        assert!(ask(node, END, number.head.to_vec()).await.is_ok());
        assert!(ask(Caller::Joining, TAKE, vec![0; 8]).await.is_err());
        for (method, n_bytes) in
            [(TAKE, 0), (TAKE, 7), (TAKE, 8_008), (END, 0), (END, 16), ("x", 8)]
        {
            assert!(ask(node, method, vec![0; n_bytes]).await.is_err(), "{method} {n_bytes}");
        }
    }
}
