//! A batch is a few seconds of a pass, within one placement group. Any node can run it.
//!
//! The node keeps no state. Its report has the counts and the start of the next batch, so a batch
//! without a report is run again, and no write is counted twice or skipped.

use crate::census;
use crate::healer::Shared;
use crate::pass::{PAGE, Scope, WRITES_AT_ONCE, report};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use lakeport_admin_api::Census;
use lakeport_object::Error;
use lakeport_object::maintenance::{Depth, ShardCheck, ShardFinding, WriteRef};
use lakeport_types::{IndexGroupId, PlacementGroupId, WriteId};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use tokio::time::Instant;

/// A batch starts no write after this time. It bounds the age of a job's progress, and the work
/// lost with a node.
const BATCH_TIME: Duration = Duration::from_secs(5);

/// The remaining work of a placement group in a pass. Nodes exchange it as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Batch {
    pub(crate) scope: Scope,
    group: PlacementGroupId,
    /// The index groups still to list. The last is the current one.
    homes: Vec<IndexGroupId>,
    /// The last write of the current index group that is done; empty at its start.
    after: Vec<u8>,
    /// The number of writes that the node processes concurrently, over all its batches of this
    /// scope.
    pub(crate) node_limit: u32,
}

impl Batch {
    /// Creates a batch that covers a whole placement group.
    pub(crate) fn new(scope: Scope, group: PlacementGroupId, homes: &[IndexGroupId]) -> Self {
        Self {
            scope,
            group,
            homes: homes.iter().rev().copied().collect(),
            after: Vec::new(),
            node_limit: 1,
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct BatchReport {
    pub(crate) writes: u64,
    pub(crate) shards_healed: u64,
    pub(crate) shards_left: u64,
    pub(crate) writes_lost: u64,
    pub(crate) bytes: u64,
    /// Why the last write that could not be healed failed.
    pub(crate) error: Option<String>,
    pub(crate) census: Option<Census>,
    /// `None` when the placement group is done.
    pub(crate) rest: Option<Batch>,
    /// How long the node must rest to keep `heal.speed`. The coordinator waits, so that no call
    /// lasts that long.
    pub(crate) pause: Duration,
}

impl Shared {
    /// Runs a batch on this node. A write that can't be healed is counted and skipped.
    pub(crate) async fn run_batch(&self, mut batch: Batch) -> Result<BatchReport, Error> {
        let now = Instant::now();
        let run = Run {
            shared: self,
            scope: batch.scope,
            node_limit: batch.node_limit,
            ends: now + BATCH_TIME,
            paced_until: Mutex::new(now),
            report: Mutex::default(),
        };
        let only_degraded = batch.scope == Scope::HealBacklog;
        while let Some(home) = batch.homes.last().copied() {
            let engine = &self.engine;
            let after = WriteId::from_bytes(&batch.after);
            let page = engine.references(home, batch.group, after, PAGE, only_degraded);
            let page = match page.await {
                Ok(page) => page,
                // What was healed is reported. The next batch meets the error again.
                Err(_) if run.report.lock().writes > 0 => break,
                Err(error) => return Err(error),
            };
            match run.page(page.writes).await?.or(page.next_after) {
                Some(last) => batch.after = last.to_bytes().to_vec(),
                None => {
                    batch.homes.pop();
                    batch.after.clear();
                }
            }
            if Instant::now() >= run.ends {
                break;
            }
        }
        let paced_until = run.paced_until.into_inner();
        Ok(BatchReport {
            rest: (!batch.homes.is_empty()).then_some(batch),
            pause: paced_until.saturating_duration_since(Instant::now()),
            ..run.report.into_inner()
        })
    }

    /// Whether a write was deleted after it was listed, in which case its missing shards don't
    /// matter.
    pub(crate) async fn is_gone(&self, write: &WriteRef) -> bool {
        let now = self.engine.reference(write.id(), write.placement_group());
        matches!(now.await, Ok(None))
    }
}

/// Bit masks of a write's shards that need healing, and of those whose state is unknown.
#[derive(Clone, Copy, Debug, Default)]
struct Need {
    heal: u32,
    unknown: u32,
}

struct Run<'a> {
    shared: &'a Shared,
    scope: Scope,
    node_limit: u32,
    ends: Instant,
    /// When the bytes of this batch are within `heal.speed`.
    paced_until: Mutex<Instant>,
    report: Mutex<BatchReport>,
}

impl Run<'_> {
    /// Processes writes in order. If time runs out before the end, returns the last one that is
    /// done.
    async fn page(&self, writes: Vec<WriteRef>) -> Result<Option<WriteId>, Error> {
        let mut running = FuturesUnordered::new();
        let mut stopped_after = None;
        for write in writes {
            let id = write.id();
            running.push(self.write(write));
            if running.len() >= WRITES_AT_ONCE {
                running.next().await.transpose()?;
                if Instant::now() >= self.ends {
                    stopped_after = Some(id);
                    break;
                }
            }
        }
        while running.next().await.transpose()?.is_some() {}
        Ok(stopped_after)
    }

    async fn write(&self, write: WriteRef) -> Result<(), Error> {
        let shared = self.shared;
        if let Scope::Scrub(speed) = self.scope {
            // In advance, so that writes overlap only when the drives are slower than the schedule.
            shared.scrub_pace.keep(write.stored_bytes(), speed).await;
        }
        let _permit = shared.workers.admit(self.scope, self.node_limit).await;
        match self.scope {
            Scope::Verify => self.verify(&write).await?,
            Scope::HealBacklog | Scope::Everything | Scope::Scrub(_) => self.heal(&write).await,
        }
        Ok(())
    }

    /// Counts bytes against `heal.speed` and waits for them, at most until the end of the batch.
    async fn keep_pace(&self, bytes: u64) {
        let Some(until) = self.shared.reserve_pace(bytes).await else {
            return;
        };
        {
            let mut paced_until = self.paced_until.lock();
            *paced_until = until.max(*paced_until);
        }
        tokio::time::sleep_until(until.min(self.ends)).await;
    }

    /// Reads every shard of a write and counts what is found.
    async fn verify(&self, write: &WriteRef) -> Result<(), Error> {
        let engine = &self.shared.engine;
        let checks = engine.census(write, Depth::Verify).await?;
        let found: Vec<ShardFinding> = checks.iter().map(|check| check.finding).collect();
        let is_backlogged = |check: &ShardCheck| {
            check.finding == ShardFinding::Missing && write.backlog() & (1 << check.shard) != 0
        };
        let backlogged = checks.iter().filter(|check| is_backlogged(check)).count();
        if !found.iter().all(|finding| finding.is_well()) {
            let now = engine.reference(write.id(), write.placement_group());
            if now.await?.is_none() {
                // The write was deleted after it was listed.
                return Ok(());
            }
        }
        for check in checks.iter().filter(|check| !check.finding.is_well()) {
            let shard = check.shard;
            let drive = check.drive;
            let found = check.finding;
            tracing::warn!(write = %write.id(), shard, %drive, ?found, "a shard is missing from its assigned drive");
        }
        self.count(|report| {
            report.writes += 1;
            report.bytes += write.stored_bytes();
            let counts = report.census.get_or_insert_default();
            census::count(counts, &found, usize::from(write.geometry().data));
            counts.backlogged += backlogged as u64;
        });
        self.keep_pace(write.stored_bytes()).await;
        Ok(())
    }

    /// Heals one write and counts the result. In the backlog scope the missing shards are known,
    /// and in the others every shard is read first.
    async fn heal(&self, write: &WriteRef) {
        self.count(|report| report.writes += 1);
        let need = if self.scope == Scope::HealBacklog {
            Ok(Need { heal: write.backlog(), unknown: 0 })
        } else {
            self.need_of(write).await
        };
        let engine = &self.shared.engine;
        let (unknown, result) = match need {
            Ok(Need { heal: 0, unknown }) => return self.count_left(unknown),
            Ok(Need { heal, unknown }) => (unknown, engine.rebuild_write(write, heal).await),
            Err(error) => (0, Err(error)),
        };
        match result {
            Ok(rebuilt) => {
                self.count(|report| {
                    report.shards_healed += u64::from(rebuilt.healed.count_ones());
                    report.bytes += rebuilt.bytes;
                });
                self.count_left(unknown | rebuilt.left);
                self.keep_pace(rebuilt.bytes).await;
            }
            Err(_) if self.shared.is_gone(write).await => {}
            Err(error) => {
                let is_lost = report(write, &error);
                self.count(|report| {
                    report.error = Some(error.to_string());
                    report.writes_lost += u64::from(is_lost);
                    report.shards_left += u64::from(!is_lost);
                });
            }
        }
    }

    /// Reads every shard of a write to find those that must be rebuilt.
    async fn need_of(&self, write: &WriteRef) -> Result<Need, Error> {
        let is_scrub = matches!(self.scope, Scope::Scrub(_));
        let mut need = Need::default();
        for check in self.shared.engine.census(write, Depth::Verify).await? {
            if check.finding == ShardFinding::Damaged {
                let by = if is_scrub { "scrub" } else { "heal" };
                metrics::counter!("lakeport_bitrot_detected_total", "by" => by).increment(1);
            }
            let bit = 1 << check.shard;
            if check.finding.needs_heal() {
                need.heal |= bit;
            } else if check.finding == ShardFinding::Unknown {
                need.unknown |= bit;
            }
        }
        let read = write.stored_bytes();
        if is_scrub {
            metrics::counter!("lakeport_scrub_bytes_total").increment(read);
        }
        self.keep_pace(read).await;
        Ok(need)
    }

    /// Counts shards that remain unhealed. A shard whose state is unknown is one of them.
    fn count_left(&self, shards: u32) {
        self.count(|report| report.shards_left += u64::from(shards.count_ones()));
    }

    fn count(&self, change: impl FnOnce(&mut BatchReport)) {
        change(&mut self.report.lock());
    }
}
