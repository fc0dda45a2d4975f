//! One placement group.

use super::super::steps::NotYet;
use super::SETTLE;
use crate::healer::Shared;
use crate::job::Job;
use crate::pass::{PAGE, report};
use futures::StreamExt;
use lakeport_metadata::control::PLACEMENT_FENCES;
use lakeport_object::maintenance::{Placed, WriteRef};
use lakeport_types::IndexGroupId;
use std::sync::Arc;
use tokio::time::Instant;

/// Writes that a node works on at a time, of all these groups: small ones spend their time waiting, for a
/// flush above all. What large ones take of memory is bounded by the engine.
pub(crate) const REFILLED_AT_ONCE: usize = 64;

/// How far an attempt has come.
pub(super) enum Reached {
    Release,
    /// Everything is there. Writers may have used an older map, so there is one more look.
    TooEarly,
}

/// What an attempt could not write again.
#[derive(Default)]
struct Missed {
    /// Shards that another attempt may bring.
    left: u64,
    /// Writes that have lost more than they can make up for.
    lost: u64,
}

/// One attempt at a group.
pub(super) struct Refill {
    pub(super) shared: Arc<Shared>,
    pub(super) placed: Placed,
    /// The positions that may lack shards, as bits.
    pub(super) positions: u32,
    /// Since when this node knows of the new drives.
    pub(super) seen: Instant,
    /// Nodes that work and nodes that receive.
    pub(super) share: (u64, u64),
    pub(super) job: Arc<Job>,
}

impl Refill {
    pub(super) async fn run(&self) -> Result<Reached, NotYet> {
        let began = Instant::now();
        let is_last_pass = began >= self.seen + SETTLE;
        // An index group that is added after this only gets writes that know the new drive.
        let map = self.shared.newest_map().await?;
        let mut missed = Missed::default();
        for home in map.index_groups.keys() {
            if is_last_pass && map.cluster.feature_level >= PLACEMENT_FENCES {
                let engine = &self.shared.engine;
                engine.fence_placement(*home, &self.placed).await?;
            }
            self.refill_from(*home, &mut missed).await?;
        }
        if missed.left > 0 {
            return Err(NotYet::Missing(missed.left));
        }
        if !is_last_pass {
            return Ok(Reached::TooEarly);
        }
        self.shared.release(&self.placed, self.positions).await?;
        // Counted by the last look alone: the one before has met the same.
        self.job.update(|view| view.writes_lost += missed.lost);
        Ok(Reached::Release)
    }

    /// Brings home what is missing of the writes of one home group.
    async fn refill_from(&self, home: IndexGroupId, missed: &mut Missed) -> Result<(), NotYet> {
        let engine = &self.shared.engine;
        let (group, mut after) = (self.placed.id(), None);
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

    /// Writes again what is missing of a write.
    async fn refill(&self, write: WriteRef, missing: u32) -> Missed {
        let shared = &self.shared;
        let _guard = shared.refilling.acquire().await;
        // Paid for in advance, because many begin at the same time.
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
            Err(error) => match report(&write, &error) {
                true => missed.lost = 1,
                false => missed.left = u64::from(missing.count_ones()),
            },
        }
        missed
    }
}
