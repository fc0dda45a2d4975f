use super::RaftHandle;
use crate::network::{Peer, PeerTransport, Question, Reply};
use crate::types::TypeConfig;
use lakeport_metadata::Plane;
use lakeport_types::NodeId;
use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{LinearizableReadError, RaftError};
use parking_lot::Mutex;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// How long another leader may take to answer, and this copy to catch up with it. Longer than an answer
/// takes, shorter than an election: who waits asks again, and then the new leader.
pub(super) const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ReadIndexError {
    /// This node does not lead the group.
    NoLeader,
    NoQuorum,
    /// The group has stopped on this node.
    Fatal(String),
}

/// One round, and what it found out for everybody it serves.
pub(crate) type Round<T> = Pin<Box<dyn Future<Output = Result<T, ReadIndexError>> + Send>>;

/// Confirms reads, one round at a time for all readers of a group.
///
/// A reader is served by a round that began after it came: while a round is in flight, readers
/// gather for the next. So a round serves any number of readers, and their number never makes
/// another one wait for longer than two rounds.
pub(crate) struct ReadIndex<T = ()> {
    round: Box<dyn Fn() -> Round<T> + Send + Sync>,
    state: Mutex<State<T>>,
    /// Where the group runs, and so the rounds.
    runtime: Handle,
}

struct State<T> {
    running: bool,
    waiting: Vec<oneshot::Sender<Result<T, ReadIndexError>>>,
}

impl ReadIndex<u64> {
    /// Confirms that this node leads, and finds out the last entry that was committed before. It may not be
    /// applied here yet: a leader whose drive is slow must not hold up the copies of other nodes.
    pub(crate) fn of_log(raft: RaftHandle) -> Arc<Self> {
        Self::new(move || {
            let raft = raft.clone();
            Box::pin(async move {
                let confirmed = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
                let confirmed = confirmed.map_err(|e| read_error(&e))?;
                Ok(confirmed.read_log_id().index())
            })
        })
    }
}

impl ReadIndex {
    /// Confirms that this node leads and has applied everything committed before, by asking openraft: its
    /// read index is at least the first entry of this leadership, which is an entry of this incarnation because
    /// leadership is never restored at a start.
    pub(crate) fn of_leader(raft: RaftHandle) -> Arc<Self> {
        Self::new(move || {
            let raft = raft.clone();
            Box::pin(async move {
                let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                confirmed.map(drop).map_err(|e| read_error(&e))
            })
        })
    }

    /// Confirms this node's copy, whoever leads: another leader is asked how far the log is committed, and
    /// the copy waits until it has come that far.
    pub(crate) fn of_copy(
        plane: Plane,
        raft: RaftHandle,
        transport: Arc<dyn PeerTransport>,
    ) -> Arc<Self> {
        Self::new(move || {
            let raft = raft.clone();
            let transport = transport.clone();
            Box::pin(async move {
                let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                let leader = match confirmed {
                    Ok(_) => return Ok(()),
                    Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => to,
                    Err(error) => return Err(read_error(&error)),
                };
                let (Some(node), Some(member)) = (leader.leader_id, leader.leader_node) else {
                    return Err(ReadIndexError::NoLeader);
                };
                let leader = Peer { plane, node: NodeId(node), address: member.address };
                follow(&raft, &leader, &*transport).await
            })
        })
    }
}

impl<T: Clone + Send + 'static> ReadIndex<T> {
    /// Confirms by the rounds that `round` makes.
    pub(crate) fn new(round: impl Fn() -> Round<T> + Send + Sync + 'static) -> Arc<Self> {
        let state = State { running: false, waiting: Vec::new() };
        Arc::new(Self {
            round: Box::new(round),
            state: Mutex::new(state),
            runtime: Handle::current(),
        })
    }

    /// Waits for a round that begins after this call. Cancel safe.
    pub(crate) async fn confirm(self: &Arc<Self>) -> Result<T, ReadIndexError> {
        let (done, answer) = oneshot::channel();
        let start = {
            let mut state = self.state.lock();
            state.waiting.push(done);
            !std::mem::replace(&mut state.running, true)
        };
        if start {
            // A task of its own: a reader that goes away takes nobody with it.
            let rounds = self.clone();
            self.runtime.spawn(async move { rounds.run().await });
        }
        answer.await.unwrap_or_else(|_| {
            Err(ReadIndexError::Fatal("the read index task has stopped".into()))
        })
    }

    async fn run(&self) {
        loop {
            let readers = {
                let mut state = self.state.lock();
                if state.waiting.is_empty() {
                    state.running = false;
                    return;
                }
                std::mem::take(&mut state.waiting)
            };
            let result = (self.round)().await;
            for reader in readers {
                // A reader may have gone.
                let _ = reader.send(result.clone());
            }
        }
    }
}

async fn follow(
    raft: &RaftHandle,
    leader: &Peer,
    transport: &dyn PeerTransport,
) -> Result<(), ReadIndexError> {
    let requested = transport.ask(leader, Question::ReadIndex, ROUND_TIMEOUT);
    let Ok(Reply::ReadIndex(index)) = requested.await else {
        return Err(ReadIndexError::NoLeader);
    };
    until_applied(raft, index).await
}

pub(super) async fn until_applied(raft: &RaftHandle, index: u64) -> Result<(), ReadIndexError> {
    let mut progress = raft.data_metrics();
    let applied = progress.wait_until(|m| m.last_applied.is_some_and(|id| id.index >= index));
    match tokio::time::timeout(ROUND_TIMEOUT, applied).await {
        Ok(Ok(_)) => Ok(()),
        Ok(Err(_)) => Err(ReadIndexError::Fatal("the Raft group has stopped".into())),
        Err(_) => Err(ReadIndexError::NoQuorum),
    }
}

fn read_error(error: &RaftError<TypeConfig, LinearizableReadError<TypeConfig>>) -> ReadIndexError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(_)) => ReadIndexError::NoLeader,
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => ReadIndexError::NoQuorum,
        RaftError::Fatal(fatal) => ReadIndexError::Fatal(fatal.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::Semaphore;

    /// Rounds that end when the test lets them.
    fn gated() -> (Arc<ReadIndex>, Arc<Semaphore>, Arc<AtomicUsize>) {
        let gate = Arc::new(Semaphore::new(0));
        let begun = Arc::new(AtomicUsize::new(0));
        let g = gate.clone();
        let b = begun.clone();
        let reads = ReadIndex::new(move || {
            let gate = g.clone();
            b.fetch_add(1, Ordering::SeqCst);
            Box::pin(async move {
                gate.acquire().await.unwrap().forget();
                Ok(())
            })
        });
        (reads, gate, begun)
    }

    async fn until(begun: &AtomicUsize, n: usize) {
        while begun.load(Ordering::SeqCst) < n {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn many_readers_share_the_next_round_and_never_the_one_in_flight() {
        let (reads, gate, begun) = gated();
        let first = tokio::spawn({
            let reads = reads.clone();
            async move { reads.confirm().await }
        });
        until(&begun, 1).await;
        let later: Vec<_> = (0..100)
            .map(|_| {
                let reads = reads.clone();
                tokio::spawn(async move { reads.confirm().await })
            })
            .collect();
        while reads.state.lock().waiting.len() < 100 {
            tokio::task::yield_now().await;
        }
        gate.add_permits(1);
        first.await.unwrap().unwrap();
        until(&begun, 2).await;
        // The first round is over and served nobody who came after it had begun.
        assert!(later.iter().all(|reader| !reader.is_finished()));
        gate.add_permits(1);
        for reader in later {
            reader.await.unwrap().unwrap();
        }
        assert_eq!(begun.load(Ordering::SeqCst), 2);
    }

    #[tokio::test]
    async fn a_reader_that_goes_away_takes_nobody_with_it() {
        let (reads, gate, begun) = gated();
        let first = tokio::spawn({
            let reads = reads.clone();
            async move { reads.confirm().await }
        });
        until(&begun, 1).await;
        let second = tokio::spawn({
            let reads = reads.clone();
            async move { reads.confirm().await }
        });
        while reads.state.lock().waiting.is_empty() {
            tokio::task::yield_now().await;
        }
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());
        gate.add_permits(2);
        second.await.unwrap().unwrap();
    }
}
