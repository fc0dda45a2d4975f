use crate::engine::Engine;
use crate::error::Error;
use futures::StreamExt;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Drive, PlacementGroup};
use lakeport_proto::index::WriteState;
use lakeport_shard::ShardStat;
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, ShardId, WriteId};
use std::collections::BTreeMap;

/// Shards of one step. With the rest of its last write a home group still answers for all at once.
const SHARDS_PER_STEP: usize = 512;

/// Drives that are asked at once whether they have what is left over elsewhere.
const REQUESTED_AT_ONCE: usize = 16;

/// Shards that lie on a drive where their placement group has no place for them any more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leftovers {
    /// Those that nobody needs there.
    pub spent: Vec<ShardId>,
    /// Those that may still be needed, for now.
    pub kept: usize,
    /// Behind which the next step begins; `None` at the end.
    pub next_after: Option<WriteId>,
}

impl Engine {
    /// Looks at the next shards of a placement group on a drive for those whose position is elsewhere:
    /// what was there when a position moved away, and what came later by an old map. Such a shard is
    /// spent when its home group says that nothing will ever refer to it, or when its write is referred
    /// to and the drive that it belongs to has it. Garbage stays until it is collected: a read that began
    /// before the move may be at it.
    ///
    /// The answer holds as long as the map names the drive for none of these positions.
    pub fn leftovers(
        &self,
        drive: DriveId,
        group: PlacementGroupId,
        after: Option<WriteId>,
    ) -> BoxFuture<'_, Result<Leftovers, Error>> {
        Box::pin(async move {
            let store = self.shards();
            let listed = store.shards_of(drive, group, after, SHARDS_PER_STEP).await;
            let listed = listed.map_err(|answer| Error::Unavailable {
                what: format!("could not list the shards of drive {drive}: {answer}"),
            })?;
            let last = listed.last().map(|(shard, _)| shard.write);
            if last.is_none() {
                return Ok(Leftovers::default());
            }
            let map = self.map(Freshness::Linearizable).await?;
            let Some(row) = map.group_or_retired(group) else {
                return Ok(Leftovers::default());
            };
            let mut found = Leftovers {
                next_after: last.filter(|_| listed.len() >= SHARDS_PER_STEP),
                ..Leftovers::default()
            };
            let mut by_home: BTreeMap<IndexGroupId, Vec<(ShardId, ShardStat)>> = BTreeMap::new();
            for (shard, stat) in listed {
                if !belongs(row, shard.index, drive) {
                    let of_home = by_home.entry(shard.write.group).or_default();
                    of_home.push((shard, stat));
                }
            }
            for (home, shards) in by_home {
                self.classify_leftovers(&map, row, home, shards, &mut found).await?;
            }
            Ok(found)
        })
    }

    /// Deletes what [`Engine::leftovers`] found to be spent. After an error they may be deleted, or
    /// may still get deleted.
    ///
    /// # Durability
    /// When `Ok`, none of them comes back.
    pub fn remove_leftovers<'a>(
        &'a self,
        drive: DriveId,
        spent: &'a [ShardId],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let deleted = self.shards().delete(drive, spent).await;
            deleted.map_err(|error| Error::OutcomeUnknown { what: error.to_string() })
        })
    }

    async fn classify_leftovers(
        &self,
        map: &ClusterMap,
        row: &PlacementGroup,
        home: IndexGroupId,
        shards: Vec<(ShardId, ShardStat)>,
        found: &mut Leftovers,
    ) -> Result<(), Error> {
        let writes = shards.iter().map(|(shard, _)| shard.write);
        let states = self.states_of(home, writes).await?;
        let classified = shards.into_iter().zip(states);
        let classified = classified.map(|((shard, stat), state)| async move {
            let is_spent = match state {
                WriteState::Orphan => true,
                WriteState::Referenced => self.is_at_home(map, row, shard, stat).await,
                WriteState::Garbage | WriteState::InFlight | WriteState::Unspecified => false,
            };
            (shard, is_spent)
        });
        let mut classified = futures::stream::iter(classified).buffered(REQUESTED_AT_ONCE);
        while let Some((shard, is_spent)) = classified.next().await {
            if is_spent { found.spent.push(shard) } else { found.kept += 1 }
        }
        Ok(())
    }

    /// Whether the drive that a shard belongs to has it, and can be counted on.
    async fn is_at_home(
        &self,
        map: &ClusterMap,
        row: &PlacementGroup,
        shard: ShardId,
        here: ShardStat,
    ) -> bool {
        let Some(home) = row.positions.get(usize::from(shard.index)).map(|p| p.drive) else {
            return false;
        };
        if map.drives.get(&home).is_none_or(Drive::is_given_up) {
            return false;
        }
        let there = self.shards().stat(home, shard).await;
        there.is_ok_and(|there| there.shard_len == here.shard_len)
    }
}

/// Whether a shard has its place on this drive, or had it and is on its way.
fn belongs(row: &PlacementGroup, shard: u8, drive: DriveId) -> bool {
    let position = row.positions.get(usize::from(shard));
    position.is_none_or(|p| p.drive == drive || p.previous == Some(drive))
}
