//! The coordinator of a pass hands placement groups to all nodes, batch by batch, and sums their
//! reports.
//!
//! A placement group is in one batch at a time, and a node gets its next batch when it has room, so
//! fast nodes do more. When a node fails or hangs, the coordinator runs that batch itself and
//! excludes the node for a while. A pass therefore ends with every group done, or with the
//! coordinator's own error.
//!
//! A witness gets no batches. If an operator starts a pass on one, it runs batches only while every
//! other node is down or excluded.

use crate::batch::{Batch, BatchReport};
use crate::census;
use crate::job::Job;
use crate::pass::{Pass, Scope};
use crate::retry::with_retries;
use crate::workers::{groups_at_once, node_limit, widest};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_metadata::control::ClusterMap;
use lakeport_object::Error;
use lakeport_types::{IndexGroupId, NodeId, PlacementGroupId};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Catches a node that responds to pings but never reports; the transport detects a silent one
/// within seconds. It is longer than a drive may take to verify one shard.
const BATCH_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// A node that failed a batch is left out for this long, or for [`EXCLUSION_FACTOR`] times what the
/// failure took.
const EXCLUSION_MIN: Duration = Duration::from_secs(60);
const EXCLUSION_FACTOR: u32 = 10;
/// How often the nodes and their drives are read from the map again.
const REFRESH_EVERY: Duration = Duration::from_secs(30);
/// Kept short because local batches are not polled during a refresh. After a timeout the old list
/// stays in use.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// A node; `None` is the coordinator.
type WorkerId = Option<NodeId>;

#[derive(Default)]
struct Worker {
    /// The number of concurrent writes; 0 for a node that is down or has no drives.
    limit: u32,
    batches: usize,
    excluded_until: Option<Instant>,
}

impl Worker {
    fn has_room(&self, now: Instant) -> bool {
        self.batches < groups_at_once(self.limit) && self.is_available(now)
    }

    fn is_available(&self, now: Instant) -> bool {
        self.limit > 0 && self.excluded_until.is_none_or(|t| t <= now)
    }
}

#[derive(Default)]
struct Schedule {
    workers: BTreeMap<WorkerId, Worker>,
    /// Batches that another node has failed: only the coordinator takes them, unless it delegates.
    failed: VecDeque<Batch>,
    /// The remainders of placement groups in progress. They take precedence over new groups.
    resumed: VecDeque<Batch>,
    is_on_witness: bool,
}

impl Schedule {
    /// Takes the limits from the map. `me` is `None` on a single node.
    fn refresh(&mut self, map: &ClusterMap, me: Option<NodeId>) {
        self.is_on_witness = me.is_some_and(|me| map.is_witness(me));
        // The coordinator is always available.
        let mut drives: BTreeMap<WorkerId, usize> = BTreeMap::from([(None, 0)]);
        for drive in map.drives.values().filter(|d| !map.is_known_down(d.id)) {
            let is_remote = me.is_some_and(|me| me != drive.node);
            *drives.entry(is_remote.then_some(drive.node)).or_default() += 1;
        }
        drives.retain(|id, _| id.is_none_or(|node| map.is_worker(node)));
        for worker in self.workers.values_mut() {
            worker.limit = 0;
        }
        let width = widest(map);
        for (worker_id, drives) in drives {
            self.workers.entry(worker_id).or_default().limit = node_limit(drives, width);
        }
    }

    /// The next batch and its node, if a node has room.
    fn assign(&mut self, fresh: &mut impl Iterator<Item = Batch>) -> Option<(WorkerId, Batch)> {
        let now = Instant::now();
        let is_retry = !self.failed.is_empty();
        let delegates = self.is_on_witness
            && self.workers.iter().any(|(id, w)| id.is_some() && w.is_available(now));
        let free = self
            .workers
            .iter_mut()
            .filter(|(id, w)| w.has_room(now) && (id.is_some() || !delegates));
        // Pick the least loaded node. The coordinator wins ties.
        let (worker_id, worker) = free.min_by_key(|(worker_id, worker)| {
            let load = worker.batches * 1_000 / groups_at_once(worker.limit);
            (is_retry && worker_id.is_some(), load)
        })?;
        let mut batch = if is_retry && (worker_id.is_none() || delegates) {
            self.failed.pop_front()?
        } else {
            self.resumed.pop_front().or_else(|| fresh.next())?
        };
        worker.batches += 1;
        batch.node_limit = worker.limit;
        Some((*worker_id, batch))
    }
}

enum BatchOutcome {
    /// The report was counted. Holds the remainder of the placement group.
    Reported(Option<Batch>),
    /// Another node failed to report. Holds the time that the attempt took.
    Failed(Batch, Duration),
}

impl Pass<'_> {
    /// Processes the placement groups, starting them in the given order. The pass is aborted if a
    /// batch fails on this node.
    pub(crate) async fn dispatch(
        &self,
        map: &ClusterMap,
        groups: Vec<PlacementGroupId>,
        homes: &[IndexGroupId],
        job: &Job,
    ) -> Result<(), Error> {
        let me = self.shared.workers.cluster().map(|cluster| cluster.node);
        let scope = self.scope;
        let mut fresh = groups.into_iter().map(|g| Batch::new(scope, g, homes));
        let mut schedule = Schedule::default();
        let mut refreshed = Instant::now();
        schedule.refresh(map, me);
        let mut running = FuturesUnordered::new();
        loop {
            while let Some((worker_id, batch)) = schedule.assign(&mut fresh) {
                running.push(self.run_on(worker_id, batch, job));
            }
            // With nothing running some node has room, so nothing was left to assign.
            let Some((worker_id, outcome)) = running.next().await.transpose()? else {
                return Ok(());
            };
            let worker = schedule.workers.entry(worker_id).or_default();
            worker.batches -= 1;
            match outcome {
                BatchOutcome::Reported(Some(rest)) => schedule.resumed.push_back(rest),
                BatchOutcome::Reported(None) => job.group_done(self.shared.clock.wall()),
                BatchOutcome::Failed(batch, took) => {
                    let exclusion = EXCLUSION_MIN.max(took * EXCLUSION_FACTOR);
                    worker.excluded_until = Some(Instant::now() + exclusion);
                    schedule.failed.push_back(batch);
                }
            }
            if refreshed.elapsed() >= REFRESH_EVERY {
                if let Ok(Ok(map)) = timeout(REFRESH_TIMEOUT, self.shared.map()).await {
                    schedule.refresh(&map, me);
                }
                refreshed = Instant::now();
            }
        }
    }

    async fn run_on(
        &self,
        worker_id: WorkerId,
        batch: Batch,
        job: &Job,
    ) -> Result<(WorkerId, BatchOutcome), Error> {
        let Some((node, cluster)) = worker_id.zip(self.shared.workers.cluster()) else {
            return Ok((worker_id, BatchOutcome::Reported(self.run_here(batch, job).await?)));
        };
        let began = Instant::now();
        let call = cluster.peers.run(node, batch.clone(), BATCH_TIMEOUT);
        let response = timeout(BATCH_TIMEOUT, call).await;
        let outcome = match response.unwrap_or_else(|_| Err("timed out".to_owned())) {
            Ok(report) => BatchOutcome::Reported(accept(report, job).await),
            Err(error) => {
                tracing::info!(%node, %error, "a node did not finish its share of a verify or heal; taking it over");
                BatchOutcome::Failed(batch, began.elapsed())
            }
        };
        Ok((worker_id, outcome))
    }

    /// Runs a batch on this node, counts it, and returns the rest of its placement group.
    pub(crate) async fn run_here(&self, batch: Batch, job: &Job) -> Result<Option<Batch>, Error> {
        let shared = self.shared;
        let run = || Box::pin(shared.run_batch(batch.clone()));
        let report = match self.scope {
            // An operator started this job, and would have to restart it after a failure.
            Scope::Everything | Scope::Verify => with_retries(run).await?,
            Scope::HealBacklog | Scope::Scrub(_) => run().await?,
        };
        Ok(accept(report, job).await)
    }
}

/// Adds a report to its job, waits for the pause that it asks for, and returns the rest of its
/// placement group.
async fn accept(report: BatchReport, job: &Job) -> Option<Batch> {
    job.update(|view| {
        view.writes += report.writes;
        view.shards_healed += report.shards_healed;
        view.shards_left += report.shards_left;
        view.writes_lost += report.writes_lost;
        view.bytes += report.bytes;
        if let Some(part) = &report.census {
            census::merge(view.census.get_or_insert_default(), part);
        }
        if let Some(error) = &report.error {
            view.message.clone_from(error);
        } else if report.shards_left > 0 && view.message.is_empty() {
            view.message = "some shards are on drives that are not responding".to_owned();
        }
    });
    if !report.pause.is_zero() {
        tokio::time::sleep(report.pause).await;
    }
    report.rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_witness_runs_a_batch_only_when_no_other_node_can() {
        let other = Some(NodeId(2));
        let workers = [None, other].map(|id| (id, Worker { limit: 8, ..Worker::default() }));
        let mut schedule =
            Schedule { workers: workers.into(), is_on_witness: true, ..Schedule::default() };
        let mut fresh = (0..9).map(|n| Batch::new(Scope::Verify, PlacementGroupId(n), &[]));
        schedule.failed.extend(fresh.next());
        let assigned = std::iter::from_fn(|| schedule.assign(&mut fresh)).map(|(id, _)| id);
        assert_eq!(assigned.collect::<Vec<_>>(), [other; 2]);
        assert!(schedule.failed.is_empty());
        schedule.workers.get_mut(&other).unwrap().excluded_until =
            Some(Instant::now() + EXCLUSION_MIN);
        assert_eq!(schedule.assign(&mut fresh).map(|(id, _)| id), Some(None));
    }
}
