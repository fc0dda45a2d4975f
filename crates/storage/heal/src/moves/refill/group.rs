//! Rebuilds the missing shards of one placement group.

use super::super::steps::MoveError;
use super::SETTLE;
use crate::healer::Shared;
use crate::job::Job;
use crate::pass::{PAGE, report};
use futures::StreamExt;
use lakeport_object::maintenance::{Placed, WriteRef};
use lakeport_types::IndexGroupId;
use std::sync::Arc;
use tokio::time::Instant;

/// The number of writes of one group that are refilled concurrently. It is high because small
/// writes mostly wait, above all for a flush. The engine bounds the memory of large ones.
const REFILLED_AT_ONCE: usize = 64;

pub(super) enum Reached {
    Release,
    /// All shards are present, but writers may have used an older map, so another pass is needed.
    TooEarly,
}

/// What an attempt could not rebuild.
#[derive(Default)]
struct Missed {
    /// Shards that a later attempt may rebuild.
    left: u64,
    /// Writes that have too few shards left to be rebuilt.
    lost: u64,
}

pub(super) struct Refill {
    pub(super) shared: Arc<Shared>,
    pub(super) placed: Placed,
    /// The positions that may lack shards, as bits.
    pub(super) positions: u32,
    /// When this node first saw the replacement drives.
    pub(super) seen: Instant,
    /// The numbers of rebuilding and of receiving nodes, which scale the rate limit.
    pub(super) share: (u64, u64),
    /// The number of writes that this node refills concurrently, over all groups.
    pub(super) node_limit: u32,
    pub(super) job: Arc<Job>,
}

impl Refill {
    pub(super) async fn run(&self) -> Result<Reached, MoveError> {
        let began = Instant::now();
        let is_last_pass = began >= self.seen + SETTLE;
        // An index group that is added later gets only writes that know the new drive.
        let map = self.shared.newest_map().await?;
        let mut missed = Missed::default();
        for home in map.index_groups.keys() {
            if is_last_pass {
                let engine = &self.shared.engine;
                engine.fence_placement(*home, &self.placed).await?;
            }
            self.refill_from(*home, &mut missed).await?;
        }
        if missed.left > 0 {
            return Err(MoveError::Missing(missed.left));
        }
        if !is_last_pass {
            return Ok(Reached::TooEarly);
        }
        self.shared.release(&self.placed, self.positions).await?;
        // Only the last pass counts lost writes, because earlier passes found the same ones.
        self.job.update(|view| view.writes_lost += missed.lost);
        Ok(Reached::Release)
    }

    /// Rebuilds the missing shards of one home group's writes.
    async fn refill_from(&self, home: IndexGroupId, missed: &mut Missed) -> Result<(), MoveError> {
        let engine = &self.shared.engine;
        let group = self.placed.id();
        let mut after = None;
        loop {
            self.shared.check_placed(&self.placed).await?;
            let page = engine.references(home, group, after, PAGE, false).await?;
            let missing = engine.missing_at_home(&page.writes, &self.placed, self.positions);
            let missing = missing.await?;
            let lacking = page.writes.into_iter().zip(missing).filter(|(_, m)| *m != 0);
            let refilling = lacking.map(|(write, missing)| self.refill(write, missing));
            let mut refilling = futures::stream::iter(refilling).buffer_unordered(REFILLED_AT_ONCE);
            while let Some(write) = refilling.next().await {
                missed.left += write.left;
                missed.lost += write.lost;
            }
            after = page.next_after;
            if after.is_none() {
                return Ok(());
            }
        }
    }

    async fn refill(&self, write: WriteRef, missing: u32) -> Missed {
        let shared = &self.shared;
        let _guard = shared.refilling.take(self.node_limit).await;
        // Throttle before the work, because many writes start at the same time.
        let (workers, receivers) = self.share;
        let bytes = write.bytes_of(missing).saturating_mul(workers);
        shared.keep_pace(bytes / receivers.max(1)).await;
        let rebuilding = shared.engine.rebuild_missing(&write, &self.placed, missing);
        let mut missed = Missed::default();
        match rebuilding.await {
            Ok(rebuilt) => {
                missed.left = u64::from(rebuilt.left.count_ones());
                self.job.update(|view| {
                    view.writes += 1;
                    view.shards_healed += u64::from(rebuilt.written.count_ones());
                    view.bytes += rebuilt.bytes;
                });
            }
            Err(_) if shared.is_gone(&write).await => {}
            Err(error) => {
                if report(&write, &error) {
                    missed.lost = 1;
                } else {
                    missed.left = u64::from(missing.count_ones());
                }
            }
        }
        missed
    }
}
