//! The one way into the heal backlog for shards that were lost after their commit, and the backlog's order by risk.

use super::references::{ReferencesPage, WriteRef};
use crate::engine::Engine;
use crate::error::Error;
use crate::heal_notes::{Finding, HealNote};
use futures::future::BoxFuture;
use lakeport_proto::index::{self, answer, command, outcome, query};
use lakeport_shard::{Answer, DriveState};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, WriteId};
use std::collections::BTreeMap;

/// Writes in one command or page.
const BATCH: u32 = 500;

/// Which part of the heal backlog [`Engine::writes_at_risk`] lists. A class is the writes of one placement group that lack
/// the same shards.
#[derive(Clone, Copy, Debug)]
pub enum AtRisk<'a> {
    /// One write of each class, behind the class of this write.
    Classes(Option<&'a WriteRef>),
    /// The class of this write, behind an ID.
    ClassOf(&'a WriteRef, Option<WriteId>),
}

impl Engine {
    /// Puts shards, given as bits for each write, into the heal backlog. It is safe to repeat.
    pub fn record_damage<'a>(
        &'a self,
        writes: &'a [(WriteId, u32)],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let mut by_home: BTreeMap<IndexGroupId, Vec<index::DamagedWrite>> = BTreeMap::new();
            for (write, shards) in writes {
                let damaged = index::DamagedWrite {
                    write_id: write.to_bytes().to_vec().into(),
                    shards: *shards,
                };
                by_home.entry(write.group).or_default().push(damaged);
            }
            // One unavailable group must not keep the damage from the others.
            let homes = by_home.into_iter();
            let marking = homes.map(|(home, writes)| self.mark_damaged(home, writes));
            let marked = futures::future::join_all(marking).await;
            marked.into_iter().collect()
        })
    }

    async fn mark_damaged(
        &self,
        home: IndexGroupId,
        writes: Vec<index::DamagedWrite>,
    ) -> Result<(), Error> {
        for batch in writes.chunks(BATCH as usize) {
            let writes = batch.to_vec();
            let mark = command::Kind::MarkDamaged(index::MarkDamaged { writes });
            match self.metadata().propose_index(home, mark).await? {
                outcome::Kind::Done(_) => {}
                other => return Err(Error::unexpected("Done", &other)),
            }
            let n_shards: u32 = batch.iter().map(|write| write.shards.count_ones()).sum();
            metrics::counter!("lakeport_heal_shards_recorded_total").increment(n_shards.into());
        }
        Ok(())
    }

    /// As [`Engine::record_damage`]; what can't be recorded now is left to the heal queue.
    pub fn report_damage<'a>(
        &'a self,
        found: &'a [(PlacementGroupId, WriteId, u32)],
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let writes: Vec<_> = found.iter().map(|(_, id, bits)| (*id, *bits)).collect();
            if self.record_damage(&writes).await.is_ok() {
                return;
            }
            for (group, write, shards) in found.iter().copied() {
                for shard in (0..32u8).filter(|shard| shards & (1 << shard) != 0) {
                    self.notes().push(HealNote { write, group, shard, finding: Finding::Missing });
                }
            }
        })
    }

    /// Whether a read failed although its drive is in service, as with a bad sector.
    pub(crate) fn is_unreadable(&self, drive: DriveId, answer: &Answer) -> bool {
        let is_in_service = |state: DriveState| matches!(state, DriveState::Ok | DriveState::Full);
        let status = || self.shards().status(drive);
        matches!(answer, Answer::Failed { .. }) && status().is_some_and(|s| is_in_service(s.state))
    }

    /// A page of the heal backlog of a home group, the least redundant writes first. It omits writes that have not
    /// changed since before the index began to rank them.
    pub fn writes_at_risk<'a>(
        &'a self,
        home: IndexGroupId,
        part: AtRisk<'a>,
    ) -> BoxFuture<'a, Result<ReferencesPage, Error>> {
        Box::pin(async move {
            let after = match part {
                AtRisk::Classes(after) => after.map(|write| write.stripes.to_record()),
                AtRisk::ClassOf(class, after) => Some(index::Striped {
                    write_id: after.map_or(Vec::new(), |id| id.to_bytes().to_vec()).into(),
                    ..class.stripes.to_record()
                }),
            };
            let ask = query::Kind::ListAtRisk(index::ListAtRisk {
                after,
                max: BATCH,
                one_per_class: matches!(part, AtRisk::Classes(_)),
            });
            let page = match self.metadata().query_index(home, ask).await? {
                answer::Kind::References(page) => page,
                other => return Err(Error::unexpected("References", &other)),
            };
            let writes: Result<Vec<_>, _> = page.items.into_iter().map(WriteRef::of).collect();
            let mut writes = writes?;
            let n_listed = writes.len();
            if let AtRisk::ClassOf(class, _) = part {
                let class_of = |write: &WriteRef| (write.placement_group(), write.backlog());
                writes.retain(|write| class_of(write) == class_of(class));
            }
            let has_more = page.truncated && writes.len() == n_listed;
            Ok(ReferencesPage {
                next_after: writes.last().map(WriteRef::id).filter(|_| has_more),
                writes,
            })
        })
    }
}
