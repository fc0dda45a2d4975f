//! Fills the drives of this node with the positions that move to them.

use super::refill::replaced;
use super::steps::{MoveError, attempt, positions_of};
use crate::healer::Shared;
use crate::job::{Job, JobKind, JobState};
use crate::pass::{PAGE, WRITES_AT_ONCE};
use futures::StreamExt;
use lakeport_env::{Backoff, Mutant};
use lakeport_jobs::{Job as Task, Round};
use lakeport_metadata::control::{ClusterMap, PlacementGroup};
use lakeport_object::maintenance::{BegunWrites, Depth, Placed, WriteRef};
use lakeport_types::{ErrorClass, HasClass, IndexGroupId, PlacementGroupId};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;

/// How often the map is checked for positions to fill.
const POLL_EVERY: Duration = Duration::from_secs(2);
/// The delay between seeing a move and acting on it. After it every writer that reads the map sees
/// the move, because no map is used more than 800 ms after it was confirmed (ARCHITECTURE.md §5).
const SETTLE: Duration = Duration::from_secs(2);
/// How often the filler checks whether the writes from before a move have finished. Nodes renew
/// their epochs every half minute.
const FENCE_EVERY: Duration = Duration::from_secs(5);
/// The pause between attempts at a group.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(10), Duration::from_secs(300));

#[derive(Default)]
struct Attempts {
    running: JoinSet<(PlacementGroupId, Result<(), MoveError>)>,
    groups: HashMap<PlacementGroupId, Attempt>,
    /// One job spans the time from the first group until none remains.
    job: Option<Arc<Job>>,
}

struct Attempt {
    /// When the next attempt may start; `None` while one is running.
    due: Option<Instant>,
    n_ended: u32,
}

impl Shared {
    pub(crate) async fn fill_positions(self: Arc<Self>, task: Task) {
        let mut attempts = Attempts::default();
        loop {
            task.round_after(POLL_EVERY, async {
                let mut round = Round::Pending;
                while let Some(ended) = attempts.running.try_join_next() {
                    let (group, result) = ended?;
                    attempts.end(group, &result);
                    round = Round::of(result);
                }
                self.begin_attempts(&*self.map().await?, &mut attempts);
                Ok(if attempts.groups.is_empty() { Round::Done } else { round })
            })
            .await;
        }
    }

    fn begin_attempts(self: &Arc<Self>, map: &ClusterMap, attempts: &mut Attempts) {
        let groups = map.placement_groups.values();
        let groups = groups.map(|group| (group, self.to_fill(group, map)));
        let mut groups: Vec<_> = groups.filter(|(_, shards)| *shards != 0).collect();
        let moving: u32 = groups.iter().map(|(_, shards)| shards.count_ones()).sum();
        metrics::gauge!("lakeport_positions_moving").set(f64::from(moving));
        attempts.groups.retain(|id, attempt| {
            attempt.due.is_none() || groups.iter().any(|(group, _)| group.id == *id)
        });
        if groups.is_empty() && attempts.groups.is_empty() {
            if let Some(job) = attempts.job.take() {
                // The errors of earlier attempts no longer apply.
                job.update(|view| view.message.clear());
                job.end(JobState::Done, self.clock.wall());
            }
            return;
        }
        // The groups with the least redundancy go first.
        groups.sort_by_key(|(group, _)| map.margin(group));
        for (group, shards) in groups {
            let Some(placed) = Placed::of(map, group.id) else {
                continue;
            };
            if let Some(job) = attempts.begin(group.id, self) {
                let shared = Arc::clone(self);
                let id = group.id;
                attempts.running.spawn(async move {
                    let filling = Filling { shared: &shared, placed, shards, job: &job };
                    (id, attempt(Box::pin(filling.run())).await)
                });
            }
        }
    }

    /// Returns a bit mask of the positions that are moving to this node's drives. Replacement
    /// drives are left out, because they are [refilled](super::refill).
    fn to_fill(&self, group: &PlacementGroup, map: &ClusterMap) -> u32 {
        let is_ours =
            |drive, previous| !replaced(map, previous, drive) && self.duties.tends_drive(drive);
        let positions = group.positions.iter().zip(0u32..);
        let ours = positions.filter(|(p, _)| p.previous.is_some_and(|d| is_ours(p.drive, d)));
        ours.fold(0, |bits, (_, shard)| bits | 1 << shard)
    }
}

impl Attempts {
    /// Starts an attempt at a group if one is due, and returns the job that it reports to.
    fn begin(&mut self, group: PlacementGroupId, shared: &Shared) -> Option<Arc<Job>> {
        let is_new = !self.groups.contains_key(&group);
        let attempt =
            self.groups.entry(group).or_insert(Attempt { due: Some(Instant::now()), n_ended: 0 });
        if attempt.due.is_none_or(|due| due > Instant::now()) {
            return None;
        }
        attempt.due = None;
        let begin = || Arc::new(shared.jobs.begin(JobKind::Move, shared.clock.wall()));
        let job = self.job.get_or_insert_with(begin);
        if is_new {
            job.update(|view| view.groups_total += 1);
        }
        Some(Arc::clone(job))
    }

    fn end(&mut self, group: PlacementGroupId, result: &Result<(), MoveError>) {
        if let Err(error) = result {
            tracing::info!(%group, %error, "shard move incomplete; will retry");
            if let Some(job) = &self.job {
                job.update(|view| view.message = format!("placement group {group}: {error}"));
            }
        }
        // Back off after a release too, because the next map may not show it yet.
        if let Some(attempt) = self.groups.get_mut(&group) {
            attempt.due = Some(Instant::now() + BACKOFF.pause(attempt.n_ended));
            attempt.n_ended += 1;
        }
    }
}

/// One attempt at the positions of one group that move to drives of this node.
struct Filling<'a> {
    shared: &'a Shared,
    placed: Placed,
    /// The positions, as bits.
    shards: u32,
    job: &'a Job,
}

impl Filling<'_> {
    /// Runs the six steps that [`super`] describes.
    async fn run(&self) -> Result<(), MoveError> {
        if Mutant::EmptyMoves.is_on() {
            return self.release().await;
        }
        tokio::time::sleep(SETTLE).await;
        for drive in positions_of(self.shards).filter_map(|shard| self.placed.home(shard)) {
            self.shared.drive_locks.pass(drive).await;
        }
        self.send_epoch().await?;
        let mut begun = self.shared.engine.begun_writes().await?;
        self.bring_all(&begun, Depth::Verify).await?;
        while !self.shared.engine.are_over(&mut begun).await? {
            self.shared.check_placed(&self.placed).await?;
            tokio::time::sleep(FENCE_EVERY).await;
        }
        self.bring_all(&begun, Depth::Stat).await?;
        self.release().await
    }

    async fn send_epoch(&self) -> Result<(), MoveError> {
        let engine = &self.shared.engine;
        let unreached = engine.tell_previous(&self.placed, self.shards).await;
        match unreached.first() {
            Some(silent) => Err(MoveError::Unreachable(*silent)),
            None => Ok(()),
        }
    }

    /// Copies every referenced write to the new drives. A write that fails is skipped, and fails
    /// the attempt at the end.
    async fn bring_all(&self, begun: &BegunWrites, depth: Depth) -> Result<(), MoveError> {
        let limits = self.shared.rebuild_limits(&*self.shared.check_placed(&self.placed).await?);
        let _guard = self.shared.filling.take(limits.moved_groups).await;
        let mut left = Left::default();
        for home in begun.homes() {
            self.bring_home_of(home, depth, &mut left).await?;
        }
        match left.writes {
            0 => Ok(()),
            n => Err(MoveError::Left(n, left.last)),
        }
    }

    async fn bring_home_of(
        &self,
        home: IndexGroupId,
        depth: Depth,
        left: &mut Left,
    ) -> Result<(), MoveError> {
        let mut after = None;
        loop {
            let map = self.shared.check_placed(&self.placed).await?;
            // Wait for a drive that is down: it should return, and copying is cheaper than
            // rebuilding.
            let mut previous = positions_of(self.shards).filter_map(|s| self.placed.previous(s));
            let down = previous.find(|drive| map.is_known_down(*drive));
            if let Some(down) = down.filter(|_| depth == Depth::Verify) {
                return Err(MoveError::Unreachable(down));
            }
            let engine = &self.shared.engine;
            let page = engine.references(home, self.placed.id(), after, PAGE, false);
            let page = page.await?;
            let writes = page.writes.into_iter();
            let brought = writes.map(|write| async move { self.bring(&write, depth).await });
            let mut brought = futures::stream::iter(brought).buffer_unordered(WRITES_AT_ONCE);
            while let Some(result) = brought.next().await {
                if let Err(why) = result {
                    left.writes += 1;
                    left.last = why;
                }
            }
            after = page.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    /// Copies or rebuilds one write's shards. Fails if the previous drives may still be needed for
    /// it.
    async fn bring(&self, write: &WriteRef, depth: Depth) -> Result<(), String> {
        let engine = &self.shared.engine;
        let brought = engine.bring_home(write, &self.placed, self.shards, depth);
        let why = match brought.await {
            Ok(brought) => {
                if depth == Depth::Verify {
                    self.job.update(|view| view.writes += 1);
                }
                self.job.update(|view| view.bytes += brought.bytes);
                metrics::counter!("lakeport_moved_bytes_total").increment(brought.bytes);
                self.shared.keep_pace(brought.bytes).await;
                if brought.left == 0 {
                    return Ok(());
                }
                "the new drive rejected the write".to_owned()
            }
            Err(_) if self.shared.is_gone(write).await => return Ok(()),
            Err(error) => {
                let is_lost = error.class() == ErrorClass::Corruption;
                if is_lost && engine.is_off_previous(write, &self.placed, self.shards).await {
                    tracing::error!(write = %write.id(), %error, "an object or part is unrecoverable; continuing the move without it");
                    self.job.update(|view| view.writes_lost += 1);
                    return Ok(());
                }
                error.to_string()
            }
        };
        Err(format!("{}: {why}", write.id()))
    }

    async fn release(&self) -> Result<(), MoveError> {
        self.shared.release(&self.placed, self.shards).await?;
        let released = u64::from(self.shards.count_ones());
        metrics::counter!("lakeport_positions_moved_total").increment(released);
        self.job.group_done(self.shared.clock.wall());
        Ok(())
    }
}

/// The number of writes that were skipped, and the last error.
#[derive(Default)]
struct Left {
    writes: u64,
    last: String,
}
