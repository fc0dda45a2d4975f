//! Orders the retries of clients that compete for a table, by delaying their responses.
//!
//! Of the commits that are based on one snapshot only one can succeed. If all others were refused
//! at once they would conflict again, and the winner, which needs no reload, would always be first.
//! So each successful commit lets one conflict be reported, and gets its own response once the next
//! commit has arrived. If none arrives, all waiting responses are sent together. No commit is
//! delayed before its outcome is decided, and a table without conflicts has no queue.

use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The time for a refused client to come back. Iceberg's libraries sleep 100 ms before their first
/// retry, and then reload the table and write a manifest list.
const RETRY_TIME: Duration = Duration::from_millis(250);

/// The longest delay of a conflict response, far below the timeouts of clients.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(5);

/// Delayed conflicts of one table, and tables with a queue. Further conflicts are reported at once.
const WAITING_MAX: usize = 256;
const QUEUES_MAX: usize = 1_024;

/// A delayed response, which is sent when this is dropped.
type Delayed = oneshot::Sender<()>;

struct Queue {
    /// The conflicts of this round. They are grouped by node, because a node has cached the
    /// metadata of its own last commit.
    round: VecDeque<(Option<NodeId>, Delayed)>,
    next_round: Vec<(Option<NodeId>, Delayed)>,
    winner: Option<Delayed>,
    /// Whether a commit has arrived, or a client was told to retry, since the last success.
    expects_commit: bool,
    idle_at: Instant,
}

impl Queue {
    /// Reports the next conflict. Returns false if no client is waiting.
    fn release_next(&mut self) -> bool {
        loop {
            if self.round.is_empty() {
                self.next_round.sort_by_key(|(node, _)| *node);
                self.round.extend(self.next_round.drain(..));
            }
            match self.round.pop_front() {
                Some((_, response)) if response.is_closed() => {}
                next => return next.is_some(),
            }
        }
    }
}

/// The queues of the tables that have had a conflict just now, by their lock keys.
#[derive(Default)]
pub(super) struct RetryQueues(Mutex<HashMap<u64, Queue>>);

impl RetryQueues {
    /// Ends a table's queue if nothing has happened for [`RETRY_TIME`] and no commit is running.
    /// Returns when to ask again.
    fn expire(&self, table: u64, is_locked: impl Fn() -> bool) -> Duration {
        let mut queues = self.0.lock();
        match queues.get(&table).map(|queue| queue.idle_at.duration_since(Instant::now())) {
            Some(left) if !left.is_zero() => return left,
            Some(_) if !is_locked() => drop(queues.remove(&table)),
            _ => {}
        }
        RETRY_TIME
    }

    /// Notes that a commit asks for the table's lock.
    pub(super) fn arrive(&self, table: u64, is_locked: impl Fn() -> bool) {
        self.expire(table, is_locked);
        if let Some(queue) = self.0.lock().get_mut(&table) {
            (queue.winner, queue.expects_commit) = (None, true);
        }
    }

    /// Notes a successful commit. The future ends when its response is due.
    pub(super) fn succeed(&self, table: u64) -> impl Future<Output = ()> + use<> {
        let due = self.0.lock().get_mut(&table).map(|queue| {
            let (response, due) = oneshot::channel();
            queue.expects_commit = queue.release_next();
            (queue.winner, queue.idle_at) = (Some(response), Instant::now() + RETRY_TIME);
            due
        });
        async move {
            if let Some(due) = due {
                let _ = timeout(RETRY_TIME, due).await;
            }
        }
    }

    /// Waits until a conflict is to be reported. `node` is `None` for this one. Cancel safe.
    pub(super) async fn conflict(
        &self,
        table: u64,
        node: Option<NodeId>,
        is_locked: impl Fn() -> bool + Copy,
    ) {
        self.expire(table, is_locked);
        let Some(due) = self.enqueue(table, node) else {
            return;
        };
        let expiry = async move {
            loop {
                sleep(self.expire(table, is_locked)).await;
            }
        };
        tokio::select! {
            _ = timeout(DELAY_MAX, due) => {}
            () = expiry => {}
        }
    }

    /// Returns `None` if the conflict is to be reported at once.
    fn enqueue(&self, table: u64, node: Option<NodeId>) -> Option<oneshot::Receiver<()>> {
        let (mut queues, now) = (self.0.lock(), Instant::now());
        if queues.len() >= QUEUES_MAX && !queues.contains_key(&table) {
            queues.retain(|_, queue| queue.idle_at > now);
            return None;
        }
        let queue = queues.entry(table).or_insert_with(|| Queue {
            round: VecDeque::new(),
            next_round: Vec::new(),
            winner: None,
            expects_commit: false,
            idle_at: now,
        });
        if !queue.expects_commit {
            (queue.expects_commit, queue.idle_at) = (true, now + RETRY_TIME);
            return None;
        }
        (queue.round.len() + queue.next_round.len() < WAITING_MAX).then(|| {
            let (response, due) = oneshot::channel();
            queue.next_round.push((node, response));
            due
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;
    use futures::future::join_all;
    use std::cell::Cell;

    /// Clients commit in a loop, and reload only after a conflict.
    #[tokio::test(start_paused = true)]
    async fn competing_clients_take_turns_with_one_conflict_each() {
        for n_clients in [2, 3, 16] {
            let (queues, lock) = (&RetryQueues::default(), &tokio::sync::Mutex::new(()));
            let (version, n_conflicts) = (&Cell::new(0), &Cell::new(0));
            let is_locked = move || lock.try_lock().is_err();
            let client = |number: u64| async move {
                let (mut base, mut n_commits) = (0, 0);
                while version.get() < 20 * n_clients {
                    queues.arrive(1, is_locked);
                    let guard = lock.lock().await;
                    if base == version.get() {
                        sleep(Duration::from_millis(20)).await;
                        (base, n_commits) = (base + 1, n_commits + 1);
                        version.set(base);
                        let due = queues.succeed(1);
                        drop(guard);
                        due.await;
                    } else {
                        drop(guard);
                        n_conflicts.set(n_conflicts.get() + 1);
                        queues.conflict(1, Some(NodeId(number % 4)), is_locked).await;
                        sleep(Duration::from_millis(5)).await;
                        base = version.get();
                    }
                }
                n_commits
            };
            let commits = join_all((0..n_clients).map(client)).await;
            assert!(commits.iter().all(|n| *n >= 10), "{commits:?}");
            assert!(n_conflicts.get() <= 22 * n_clients, "{n_conflicts:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn conflicts_are_reported_together_if_nobody_retries() {
        let (queues, began) = (RetryQueues::default(), Instant::now());
        assert!(queues.succeed(1).now_or_never().is_some());
        assert!(queues.conflict(1, None, || false).now_or_never().is_some());
        join_all((0..50).map(|_| queues.conflict(1, None, || false))).await;
        assert_eq!(began.elapsed(), RETRY_TIME);
        assert!(queues.0.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_commit_delays_conflicts_only_for_a_while() {
        let (queues, began) = (RetryQueues::default(), Instant::now());
        join_all((0..3).map(|_| queues.conflict(1, None, || true))).await;
        assert_eq!(began.elapsed(), DELAY_MAX);
    }
}
