//! Runs a query that reads many rows on another node.
//!
//! A cold scan can take seconds, and would take as long on every other voter. So the time alone does not tell a slow
//! voter from a failed one. The caller probes the voter while it waits, and turns to the next when a probe fails.

use super::groups::Groups;
use super::routing::PAUSE;
use crate::group::Capacity;
use crate::network::{Question, Reply};
use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::future::join;
use futures::stream::FuturesUnordered;
use lakeport_metadata::index::IndexMachine;
use lakeport_metadata::{MetadataError, Plane};
use lakeport_proto::index::{GetBucket, query};
use lakeport_types::NodeId;
use std::collections::{BTreeSet, VecDeque};
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Most scans end before their first probe. With [`PROBE_TIMEOUT`], a failed voter is bypassed within a second.
const PROBE_EVERY: Duration = Duration::from_millis(300);
const PROBE_TIMEOUT: Duration = Duration::from_millis(700);

/// After this long one more voter gets the scan, because a node whose drive hangs may answer probes from its cache.
const HEDGE_AFTER: Duration = Duration::from_secs(5);

/// The limit of the whole scan. S3 clients wait a minute by default.
const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// A query of one row, which only an up-to-date replica answers. No bucket has the ID 0.
pub(super) fn probe_query() -> Bytes {
    Bytes::from(IndexMachine::encode_query(query::Kind::GetBucket(GetBucket { bucket_id: 0 })))
}

/// The nodes that can run one scan.
#[async_trait]
trait Voters: Sync {
    /// In the order in which to try them.
    async fn list(&self) -> Result<Vec<NodeId>, MetadataError>;
    /// `None` if the call failed.
    async fn scan(&self, node: NodeId) -> Option<Reply>;
    /// Whether the node's replica serves reads.
    async fn probe(&self, node: NodeId) -> bool;
}

struct RemoteVoters<'a> {
    groups: &'a Groups,
    plane: Plane,
    query: &'a Bytes,
}

#[async_trait]
impl Voters for RemoteVoters<'_> {
    async fn list(&self) -> Result<Vec<NodeId>, MetadataError> {
        self.groups.candidates(self.plane, None).await
    }

    async fn scan(&self, node: NodeId) -> Option<Reply> {
        let question = Question::Query(self.query.clone());
        self.groups
            .ask(self.plane, node, question, SCAN_TIMEOUT + PROBE_TIMEOUT)
            .await
            .ok()
            .flatten()
    }

    async fn probe(&self, node: NodeId) -> bool {
        let ask = |question| self.groups.ask(self.plane, node, question, PROBE_TIMEOUT);
        let (read, capacity) =
            join(ask(Question::Query(probe_query())), ask(Question::Capacity)).await;
        matches!(read, Ok(Some(Reply::Done(_))))
            && capacity != Ok(Some(Reply::Capacity(Capacity::Stalled)))
    }
}

impl Groups {
    /// Sends an encoded scan to a node with a replica of an index group.
    pub(super) async fn scan_elsewhere(
        &self,
        plane: Plane,
        query: &Bytes,
    ) -> Result<Bytes, MetadataError> {
        let voters = RemoteVoters { groups: self, plane, query };
        Box::pin(scan(&voters, plane, self.read_timeout)).await
    }
}

async fn scan(
    voters: &dyn Voters,
    plane: Plane,
    idle_limit: Duration,
) -> Result<Bytes, MetadataError> {
    let answer = timeout(SCAN_TIMEOUT, first_answer(voters, plane, idle_limit)).await;
    answer.unwrap_or(Err(MetadataError::Unavailable { plane, reason: "timeout" }))
}

/// Fails when no voter has passed a probe for `idle_limit`. A voter that is bypassed keeps its scan, and may still be the
/// first to answer.
async fn first_answer(
    voters: &dyn Voters,
    plane: Plane,
    idle_limit: Duration,
) -> Result<Bytes, MetadataError> {
    let mut scans = FuturesUnordered::new();
    let mut scanning = BTreeSet::new();
    let mut queue = VecDeque::from(voters.list().await?);
    let mut last_alive = Instant::now();
    let mut may_hedge = true;
    let mut reason = "no_copy";
    while last_alive.elapsed() < idle_limit {
        let Some(node) = queue.pop_front() else {
            sleep(PAUSE).await;
            queue = voters.list().await?.into();
            continue;
        };
        if scanning.insert(node) {
            scans.push(async move { (node, voters.scan(node).await) });
        }
        let mut watching = pin!(watch(voters, node, &mut last_alive, &mut may_hedge));
        while scanning.contains(&node) {
            let (from, reply) = tokio::select! {
                biased;
                Some(ended) = scans.next() => ended,
                () = &mut watching => break,
            };
            scanning.remove(&from);
            match reply {
                Some(Reply::Done(answer)) => return Ok(answer),
                Some(Reply::Failed(MetadataError::Unavailable { reason: why, .. })) => reason = why,
                Some(Reply::Failed(error)) => return Err(error),
                _ => {}
            }
        }
    }
    Err(MetadataError::Unavailable { plane, reason })
}

/// Returns when the next voter should get the scan.
async fn watch(voters: &dyn Voters, node: NodeId, last_alive: &mut Instant, may_hedge: &mut bool) {
    let started = Instant::now();
    loop {
        sleep(PROBE_EVERY).await;
        if !voters.probe(node).await {
            return;
        }
        *last_alive = Instant::now();
        if started.elapsed() >= HEDGE_AFTER && std::mem::take(may_hedge) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Voter::{Dead, HangsAt, Overloaded, Takes};
    use parking_lot::Mutex;

    /// Times are in seconds.
    #[derive(Clone, Copy)]
    enum Voter {
        Takes(u64),
        /// It completes the scan, but answers no probe in time.
        Overloaded(u64),
        HangsAt(u64),
        Dead,
    }

    struct Group {
        voters: [Voter; 3],
        started: Instant,
        scanned: Mutex<Vec<u64>>,
    }

    impl Group {
        fn voter(&self, node: NodeId) -> Voter {
            self.voters[usize::try_from(node.0).unwrap()]
        }
    }

    #[async_trait]
    impl Voters for Group {
        async fn list(&self) -> Result<Vec<NodeId>, MetadataError> {
            Ok((0..3).map(NodeId).collect())
        }

        async fn scan(&self, node: NodeId) -> Option<Reply> {
            let seconds = match self.voter(node) {
                Takes(seconds) | Overloaded(seconds) => seconds,
                HangsAt(_) => 3_600,
                Dead => return None,
            };
            self.scanned.lock().push(node.0);
            sleep(Duration::from_secs(seconds)).await;
            Some(Reply::Done(Bytes::new()))
        }

        async fn probe(&self, node: NodeId) -> bool {
            match self.voter(node) {
                Takes(_) => true,
                HangsAt(at) if self.started.elapsed().as_secs() < at => true,
                _ => {
                    sleep(PROBE_TIMEOUT).await;
                    false
                }
            }
        }
    }

    /// Whether the scan succeeded, after how many whole seconds of simulated time, and which voters ran it.
    async fn run(voters: [Voter; 3]) -> (bool, u64, Vec<u64>) {
        let group = Group { voters, started: Instant::now(), scanned: Mutex::default() };
        let answer = scan(&group, Plane::Control, Duration::from_secs(5)).await;
        (answer.is_ok(), group.started.elapsed().as_secs(), group.scanned.into_inner())
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_scan_runs_once_and_a_very_slow_one_twice() {
        assert_eq!(run([Takes(4); 3]).await, (true, 4, vec![0]));
        assert_eq!(run([Takes(25); 3]).await, (true, 25, vec![0, 1]));
        assert_eq!(run([Takes(25), Dead, HangsAt(0)]).await, (true, 25, vec![0, 2]));
    }

    #[tokio::test(start_paused = true)]
    async fn failed_voters_are_bypassed() {
        assert_eq!(run([Dead, Takes(0), Takes(0)]).await, (true, 0, vec![1]));
        assert_eq!(run([HangsAt(0), Takes(0), Takes(0)]).await, (true, 1, vec![0, 1]));
        assert_eq!(run([HangsAt(3), Takes(4), Takes(0)]).await, (true, 7, vec![0, 1]));
        assert_eq!(run([Takes(3_600), Takes(0), Takes(0)]).await, (true, 5, vec![0, 1]));
    }

    #[tokio::test(start_paused = true)]
    async fn a_bypassed_voter_keeps_its_scan() {
        assert_eq!(run([Overloaded(4), Dead, Dead]).await, (true, 4, vec![0]));
    }

    #[tokio::test(start_paused = true)]
    async fn every_scan_ends() {
        assert_eq!(run([Dead; 3]).await, (false, 5, vec![]));
        assert_eq!(run([HangsAt(0); 3]).await, (false, 5, vec![0, 1, 2]));
        assert_eq!(run([Takes(3_600); 3]).await, (false, 30, vec![0, 1]));
    }
}
