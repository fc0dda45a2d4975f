//! Orders the retries of clients that compete for a table, by delaying their responses.
//!
//! Of the commits that are based on one snapshot only one can succeed. If all others were refused
//! at once they would conflict again, and the winner, which needs no reload, would always be first.
//! So each successful commit lets one conflict be reported, and then gets its own response once the next
//! commit has arrived. If none arrives, all waiting responses are sent together. No commit is
//! delayed before its outcome is decided, and a table without conflicts has no queue.
//!
//! Iceberg's libraries double their pause with each conflict, and give up at the fifth. So a snapshot
//! that conflicts again gets priority: all other responses wait until it is committed.

use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// The time for a refused client to come back. Iceberg's libraries sleep 100 ms before their first
/// retry, and then reload the table and write a manifest list.
const RETRY_TIME: Duration = Duration::from_millis(250);

/// The same once a snapshot has conflicted again, which shows that this table's clients retry, but
/// slowly. The libraries' last pause is 800 ms.
const SLOW_RETRY_TIME: Duration = Duration::from_secs(2);

/// The longest delay of a response, far below the timeouts of clients.
pub(super) const DELAY_MAX: Duration = Duration::from_secs(5);

/// Delayed responses of one table, and tables with a queue. Further responses are sent at once.
const WAITING_MAX: usize = 256;
const QUEUES_MAX: usize = 1_024;

/// The latest conflicts that are remembered, of all tables. An older one's retry counts as a first attempt.
const REFUSED_MAX: usize = 1_024;

/// The id of a commit's new snapshot, which a client keeps when it retries, and that of its parent.
pub(crate) type Attempt = [u64; 2];

/// A delayed response, which is sent when this is dropped.
type Delayed = oneshot::Sender<()>;
pub(super) type Due = oneshot::Receiver<()>;

struct Queue {
    /// The conflicts of this round. They are grouped by node, because a node has cached the
    /// metadata of its own last commit.
    round: VecDeque<(Option<NodeId>, Delayed)>,
    next_round: Vec<(Option<NodeId>, Delayed)>,
    /// The snapshots that have conflicted again. They go before the rounds.
    repeated: VecDeque<(u64, Delayed)>,
    /// The one of those whose retry is awaited.
    priority: Option<u64>,
    winners: Vec<Delayed>,
    retry_time: Duration,
    idle_at: Instant,
}

impl Queue {
    fn new() -> Self {
        Self {
            round: VecDeque::new(),
            next_round: Vec::new(),
            repeated: VecDeque::new(),
            priority: None,
            winners: Vec::new(),
            retry_time: RETRY_TIME,
            idle_at: Instant::now() + RETRY_TIME,
        }
    }

    fn is_full(&self) -> bool {
        let n_conflicts = self.round.len() + self.next_round.len() + self.repeated.len();
        n_conflicts + self.winners.len() >= WAITING_MAX
    }

    /// Reports the next repeated conflict, and gives it priority. Returns false if there is none.
    fn pass_priority(&mut self) -> bool {
        self.repeated.retain(|(_, response)| !response.is_closed());
        self.priority = self.repeated.pop_front().map(|(snapshot, _)| snapshot);
        self.priority.is_some()
    }

    /// Reports the next conflict of the round. Returns false if no client is waiting.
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

#[derive(Default)]
pub(super) struct RetryQueues {
    /// Of the tables that have had a conflict just now, by their lock keys.
    queues: Mutex<HashMap<u64, Queue>>,
    refused: Mutex<VecDeque<(u64, Attempt)>>,
}

impl RetryQueues {
    /// If the awaited commit is overdue and none is running, passes the priority on or ends the queue.
    /// Returns when to ask again.
    fn expire(&self, table: u64, is_locked: impl Fn() -> bool) -> Duration {
        let mut queues = self.queues.lock();
        let now = Instant::now();
        match queues.get_mut(&table) {
            Some(queue) if queue.idle_at > now => return RETRY_TIME.min(queue.idle_at - now),
            Some(queue) if !is_locked() => {
                queue.idle_at = now + SLOW_RETRY_TIME;
                if !queue.pass_priority() {
                    queues.remove(&table);
                }
            }
            _ => {}
        }
        RETRY_TIME
    }

    /// Notes that a commit asks for the table's lock.
    pub(super) fn arrive(&self, table: u64, is_locked: impl Fn() -> bool) {
        self.expire(table, is_locked);
        if let Some(queue) = self.queues.lock().get_mut(&table)
            && queue.priority.is_none()
        {
            queue.winners.clear();
        }
    }

    /// Notes a successful commit. Returns what its response must [wait](Self::wait) for.
    pub(super) fn succeed(&self, table: u64, attempt: Option<Attempt>) -> Option<Due> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&table)?;
        if queue.priority.is_none() || queue.priority == attempt.map(|[snapshot, _]| snapshot) {
            if !queue.pass_priority() && !queue.release_next() {
                queue.winners.clear();
                queue.idle_at = Instant::now() + RETRY_TIME;
                return None;
            }
            queue.idle_at = Instant::now() + queue.retry_time;
        }
        queue.winners.retain(|response| !response.is_closed());
        (!queue.is_full()).then(|| {
            let (response, due) = oneshot::channel();
            queue.winners.push(response);
            due
        })
    }

    /// Waits until a conflict is to be reported. `node` is `None` for this one. Cancel safe.
    pub(super) async fn conflict(
        &self,
        table: u64,
        node: Option<NodeId>,
        attempt: Option<Attempt>,
        is_locked: impl Fn() -> bool + Copy,
    ) {
        self.expire(table, is_locked);
        let repeated = attempt.and_then(|attempt| self.record_refusal(table, attempt));
        self.wait(table, self.enqueue(table, node, repeated), is_locked).await;
    }

    /// Waits until a response is due. Cancel safe.
    pub(super) async fn wait(
        &self,
        table: u64,
        due: Option<Due>,
        is_locked: impl Fn() -> bool + Copy,
    ) {
        let Some(due) = due else {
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

    /// Returns the snapshot if it was last refused with another parent. A request that is only sent again can never succeed.
    fn record_refusal(&self, table: u64, [snapshot, parent]: Attempt) -> Option<u64> {
        let mut refused = self.refused.lock();
        let last = refused.iter().find(|(of, [id, _])| (*of, *id) == (table, snapshot));
        let is_rebased = last.is_some_and(|(_, [_, earlier])| *earlier != parent);
        refused.truncate(REFUSED_MAX - 1);
        refused.push_front((table, [snapshot, parent]));
        is_rebased.then_some(snapshot)
    }

    /// Returns `None` if the conflict is to be reported at once.
    fn enqueue(&self, table: u64, node: Option<NodeId>, repeated: Option<u64>) -> Option<Due> {
        let mut queues = self.queues.lock();
        let now = Instant::now();
        let is_first = !queues.contains_key(&table);
        if is_first && queues.len() >= QUEUES_MAX {
            queues.retain(|_, queue| queue.idle_at > now);
            return None;
        }
        let queue = queues.entry(table).or_insert_with(Queue::new);
        if repeated.is_some() {
            queue.retry_time = SLOW_RETRY_TIME;
            if queue.priority.is_none() || queue.priority == repeated {
                (queue.priority, queue.idle_at) = (repeated, now + SLOW_RETRY_TIME);
                return None;
            }
        }
        (!is_first && !queue.is_full()).then(|| {
            let (response, due) = oneshot::channel();
            match repeated {
                Some(snapshot) => queue.repeated.push_back((snapshot, response)),
                None => queue.next_round.push((node, response)),
            }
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
            let queues = &RetryQueues::default();
            let lock = &tokio::sync::Mutex::new(());
            let version = &Cell::new(0);
            let n_conflicts = &Cell::new(0);
            let is_locked = move || lock.try_lock().is_err();
            let client = |number: u64| async move {
                let mut base = 0;
                let mut n_commits = 0;
                while version.get() < 20 * n_clients {
                    queues.arrive(1, is_locked);
                    let guard = lock.lock().await;
                    if base == version.get() {
                        sleep(Duration::from_millis(20)).await;
                        (base, n_commits) = (base + 1, n_commits + 1);
                        version.set(base);
                        let due = queues.succeed(1, None);
                        drop(guard);
                        queues.wait(1, due, is_locked).await;
                    } else {
                        drop(guard);
                        n_conflicts.set(n_conflicts.get() + 1);
                        queues.conflict(1, Some(NodeId(number % 4)), None, is_locked).await;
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

    /// Each client appends 20 times with the default pauses of Iceberg's libraries. An attempt takes it between one and two
    /// times `work_ms`. Returns the most conflicts of one append.
    async fn append_with_backoff(n_clients: u64, work_ms: u64, reloads_first: bool) -> u32 {
        let queues = &RetryQueues::default();
        let lock = &tokio::sync::Mutex::new(());
        let version = &Cell::new(0);
        let most = &Cell::new(0);
        let is_locked = move || lock.try_lock().is_err();
        let commit = |snapshot: u64, base: u64| async move {
            let attempt = Some([snapshot, base]);
            if base == version.get() {
                queues.arrive(1, is_locked);
                let guard = lock.lock().await;
                if base == version.get() {
                    sleep(Duration::from_millis(20)).await;
                    version.set(base + 1);
                    let due = queues.succeed(1, attempt);
                    drop(guard);
                    queues.wait(1, due, is_locked).await;
                    return true;
                }
            }
            queues.conflict(1, None, attempt, is_locked).await;
            false
        };
        let client = |number: u64| async move {
            let mut base = 0;
            for snapshot in 20 * number..20 * (number + 1) {
                sleep(Duration::from_millis(work_ms)).await;
                for n_conflicts in 0..=5 {
                    most.set(most.get().max(n_conflicts));
                    if reloads_first || n_conflicts > 0 {
                        base = version.get();
                    }
                    sleep(Duration::from_millis(work_ms + (snapshot + base) * 7_919 % work_ms))
                        .await;
                    if commit(snapshot, base).await {
                        base += 1;
                        break;
                    }
                    sleep(Duration::from_millis(100 << n_conflicts)).await;
                }
            }
        };
        join_all((0..n_clients).map(client)).await;
        most.get()
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_back_off_need_no_more_than_their_four_retries() {
        for (n_clients, work_ms) in [(2, 30), (2, 400), (4, 400), (8, 30), (8, 150), (16, 50)] {
            for reloads_first in [false, true] {
                let most = append_with_backoff(n_clients, work_ms, reloads_first).await;
                assert!(most <= 4, "{n_clients} clients, {work_ms} ms, {reloads_first}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_rebased_snapshot_gets_priority_and_loses_it_by_giving_up() {
        for (parent, delay) in [(1, Duration::ZERO), (2, SLOW_RETRY_TIME)] {
            let queues = RetryQueues::default();
            queues.conflict(1, None, Some([7, 1]), || false).await;
            queues.conflict(1, None, Some([7, parent]), || false).await;
            let began = Instant::now();
            queues.wait(1, queues.succeed(1, Some([8, 3])), || false).await;
            assert_eq!(began.elapsed(), delay);
            assert!(queues.queues.lock().is_empty());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn conflicts_are_reported_together_if_nobody_retries() {
        let queues = RetryQueues::default();
        let began = Instant::now();
        assert!(queues.succeed(1, None).is_none());
        assert!(queues.conflict(1, None, None, || false).now_or_never().is_some());
        join_all((0..50).map(|_| queues.conflict(1, None, None, || false))).await;
        assert_eq!(began.elapsed(), RETRY_TIME);
        assert!(queues.queues.lock().is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_commit_delays_conflicts_only_for_a_while() {
        let queues = RetryQueues::default();
        let began = Instant::now();
        join_all((0..3).map(|_| queues.conflict(1, None, None, || true))).await;
        assert_eq!(began.elapsed(), DELAY_MAX);
    }
}
