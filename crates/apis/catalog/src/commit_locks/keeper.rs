//! The cluster-wide lock table on the control leader, and the RPCs by which other nodes use it.

use super::Locks;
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

pub(super) struct Keeper {
    tables: Locks,
    /// The locks of other nodes. Sending renews one, and dropping releases it.
    lent: Mutex<HashMap<u64, watch::Sender<()>>>,
    next: AtomicU64,
    peers: Option<Arc<Peers>>,
}

/// A cluster-wide lock, which is released on drop.
pub(super) enum Lent {
    /// The lock is in this node's lock table.
    Here { _tables: Vec<OwnedMutexGuard<()>> },
    /// The lock is in the leader's lock table, and is released by an RPC.
    By { peers: Arc<Peers>, keeper: NodeId, number: u64, renewal: JoinHandle<()> },
}

impl Drop for Lent {
    fn drop(&mut self) {
        let Self::By { peers, keeper, number, renewal } = self else {
            return;
        };
        renewal.abort();
        let (peers, keeper) = (Arc::clone(peers), *keeper);
        let request = Frame::of(number.to_be_bytes().to_vec());
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                let method = (SERVICE, END);
                // If this call is lost, the lock expires on the leader.
                let _ = peers.call(keeper, Lane::Calls, method, request, END_TIMEOUT).await;
            });
        }
    }
}

/// Requests a lock from the leader. Returns `None` if it is not granted in time or the call fails.
pub(super) async fn ask(peers: &Arc<Peers>, keeper: NodeId, tables: &[u64]) -> Option<Lent> {
    let request: Vec<u8> = tables.iter().flat_map(|table| table.to_be_bytes()).collect();
    let method = (SERVICE, TAKE);
    let answer = peers.call(keeper, Lane::Calls, method, Frame::of(request), WAIT_MAX);
    let answer = answer.await;
    let number = answer.map_err(|error| error.to_string());
    let number = number.and_then(|frame| {
        let number = frame.head.as_ref().try_into();
        number.map_err(|_| "the response has no lock id".to_owned())
    });
    match number {
        Ok(number) => Some(Lent::By {
            peers: Arc::clone(peers),
            keeper,
            number: u64::from_be_bytes(number),
            renewal: tokio::spawn(keep_renewing(Arc::clone(peers), keeper, number)),
        }),
        Err(error) => {
            tracing::debug!(%keeper, error, "failed to take the table lock; committing without it");
            None
        }
    }
}

/// A leader of an older release refuses the call, and releases the lock after [`LOCK_TIME_MAX`].
async fn keep_renewing(peers: Arc<Peers>, keeper: NodeId, number: [u8; NUMBER_BYTES]) {
    loop {
        sleep(RENEW_EVERY).await;
        let (method, request) = ((SERVICE, RENEW), Frame::of(number.to_vec()));
        let _ = peers.call(keeper, Lane::Calls, method, request, END_TIMEOUT).await;
    }
}

impl Keeper {
    pub(super) fn new(peers: Option<Arc<Peers>>) -> Arc<Self> {
        Arc::new(Self {
            tables: Locks::new(),
            lent: Mutex::default(),
            next: AtomicU64::new(0),
            peers,
        })
    }

    /// Takes a lock for a request of this node.
    pub(super) async fn take(&self, tables: &[u64]) -> Option<Lent> {
        let tables = timeout(WAIT_MAX, self.tables.lock(tables)).await.ok()?;
        Some(Lent::Here { _tables: tables })
    }

    /// Grants a lock to another node until that node releases it, is gone, or stops renewing it.
    async fn lend(
        self: &Arc<Self>,
        tables: &[u64],
        gone: impl Future<Output = ()> + Send + 'static,
    ) -> u64 {
        let tables = self.tables.lock(tables).await;
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let (renew, mut renewed) = watch::channel(());
        self.lent.lock().insert(number, renew);
        let keeper = Arc::clone(self);
        tokio::spawn(async move {
            let held =
                async { while let Ok(Ok(())) = timeout(LOCK_TIME_MAX, renewed.changed()).await {} };
            tokio::select! {
                () = held => {}
                () = gone => {}
            }
            keeper.lent.lock().remove(&number);
            drop(tables);
        });
        number
    }

    fn renew(&self, number: u64) {
        if let Some(lock) = self.lent.lock().get(&number) {
            let _ = lock.send(());
        }
    }

    fn end(&self, number: u64) {
        self.lent.lock().remove(&number);
    }
}

/// The RPC service that grants commit locks to other nodes.
pub struct CommitLockService(pub(super) Arc<Keeper>);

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
        let Caller::Node(node) = caller else {
            return Err(Refusal::NotAllowed("only cluster members may take table locks"));
        };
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
                let number = Box::pin(self.0.lend(tables, gone)).await;
                Ok(Frame::of(number.to_be_bytes().to_vec()))
            }
            (RENEW, [number]) => {
                self.0.renew(*number);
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
    async fn a_turn_ends_when_its_node_says_so_is_gone_or_takes_too_long() {
        let keeper = Keeper::new(None);
        let number = keeper.lend(&[1, 2], pending()).await;
        assert!(keeper.lend(&[2], pending()).now_or_never().is_none());
        assert!(keeper.lend(&[3], pending()).now_or_never().is_some());
        let began = tokio::time::Instant::now();
        keeper.end(number);
        keeper.lend(&[2], std::future::ready(())).await;
        keeper.lend(&[2], pending()).await;
        assert_eq!(began.elapsed(), Duration::ZERO);
        let Some(Lent::Here { .. }) = keeper.take(&[2]).await else {
            panic!("a turn is given in the end");
        };
        assert_eq!(began.elapsed(), LOCK_TIME_MAX);
        assert!(keeper.lent.lock().len() <= 1, "ended turns are forgotten");
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_commit_keeps_its_lock_while_it_renews() {
        let keeper = Keeper::new(None);
        let number = keeper.lend(&[1], pending()).await;
        for _ in 0..20 {
            sleep(RENEW_EVERY).await;
            keeper.renew(number);
            assert!(keeper.tables.lock(&[1_u64]).now_or_never().is_none());
        }
        let began = tokio::time::Instant::now();
        assert!(keeper.take(&[1]).await.is_some());
        assert_eq!(began.elapsed(), LOCK_TIME_MAX);
    }

    #[tokio::test]
    async fn only_nodes_take_turns_and_bad_requests_are_refused() {
        let keeper = Arc::new(CommitLockService(Keeper::new(None)));
        let ask = |caller, method: &'static str, head: Vec<u8>| {
            let keeper = Arc::clone(&keeper);
            async move {
                let request = Frame::of(head);
                keeper.call(caller, method, request, WAIT_MAX).await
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
