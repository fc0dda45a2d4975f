use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::PlacementGroup;
use lakeport_proto::index::{self, WriteState, answer, command, outcome, query};
use lakeport_shard::ShardStat;
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use std::collections::BTreeMap;

/// Writes asked about at once; the group answers no more.
const WRITES_PER_QUESTION: usize = 1_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OrphanStep {
    pub looked_at: usize,
    /// Writes reported to their home groups as orphans.
    pub reported: usize,
    /// Behind which the next step begins; `None` at the end.
    pub next_after: Option<WriteId>,
}

impl Engine {
    /// Looks at up to `max` shards of a placement group on a drive, and reports those whose write
    /// was never committed, nor can be any more, to its home group, which queues them as garbage.
    /// Nothing is deleted here. What could not be found out is kept.
    pub fn orphan_step(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: usize,
    ) -> BoxFuture<'_, Result<OrphanStep, Error>> {
        Box::pin(async move {
            let max = max.clamp(1, WRITES_PER_QUESTION);
            let listed = self.shards().shards_of(drive, group, after, max).await;
            let listed = listed.map_err(|answer| Error::Unavailable {
                what: format!("could not list the shards of drive {drive}: {answer}"),
            })?;
            let mut step = OrphanStep {
                looked_at: listed.len(),
                next_after: listed.last().map(|(s, _)| s.write).filter(|_| listed.len() >= max),
                ..OrphanStep::default()
            };
            let mut by_home: BTreeMap<IndexGroupId, BTreeMap<WriteId, ShardStat>> = BTreeMap::new();
            for (ShardId { write, .. }, stat) in listed {
                by_home.entry(write.group).or_default().insert(write, stat);
            }
            for (home, writes) in by_home {
                step.reported += self.report_orphans(home, &writes).await?;
            }
            Ok(step)
        })
    }

    async fn report_orphans(
        &self,
        home: IndexGroupId,
        writes: &BTreeMap<WriteId, ShardStat>,
    ) -> Result<usize, Error> {
        let states = self.states_of(home, writes.keys().copied()).await?;
        let orphans = writes.iter().zip(states).filter(|(_, state)| *state == WriteState::Orphan);
        let orphans: Vec<_> = orphans.map(|(found, _)| found).collect();
        if orphans.is_empty() {
            return Ok(0);
        }
        let map = self.map(Freshness::Confirmed).await?;
        let mut found = Vec::with_capacity(orphans.len());
        for (write, stat) in orphans {
            // Without a place on the map nobody would know which drives to clean.
            if let Some(group) = map.group_or_retired(stat.place.placement_group) {
                found.push(striped_of(*write, stat, group));
            }
        }
        let reported = found.len();
        let queue = command::Kind::QueueOrphans(index::QueueOrphans { writes: found });
        match self.metadata().propose_index(home, queue).await? {
            outcome::Kind::Done(_) => Ok(reported),
            outcome::Kind::Refused(refused) => Err(Error::of_refusal(&refused, "")),
            other => Err(Error::unexpected("Done", &other)),
        }
    }
}

impl Engine {
    /// What a home group knows of writes, in the order they are named; at most 1,000.
    pub(crate) async fn states_of(
        &self,
        home: IndexGroupId,
        writes: impl ExactSizeIterator<Item = WriteId>,
    ) -> Result<Vec<WriteState>, Error> {
        let n = writes.len();
        let ask = query::Kind::CheckWrites(index::CheckWrites {
            write_ids: writes.map(|w| w.to_bytes().to_vec().into()).collect(),
        });
        let states = match self.metadata().query_index(home, ask).await? {
            answer::Kind::WriteStates(states) => states.states,
            other => return Err(Error::unexpected("WriteStates", &other)),
        };
        if states.len() != n {
            return Err(Error::Internal {
                what: "the index returned the wrong number of write states".to_owned(),
            });
        }
        // One that this version does not know says nothing.
        let known = |state| WriteState::try_from(state).unwrap_or(WriteState::Unspecified);
        Ok(states.into_iter().map(known).collect())
    }
}

/// What is known of a write that was never committed: enough to find its shards.
fn striped_of(write: WriteId, stat: &ShardStat, group: &PlacementGroup) -> index::Striped {
    index::Striped {
        write_id: write.to_bytes().to_vec().into(),
        placement_group: stat.place.placement_group.0,
        group_epoch: stat.place.group_epoch,
        data: group.geometry.data.into(),
        parity: group.geometry.parity.into(),
        ..index::Striped::default()
    }
}
