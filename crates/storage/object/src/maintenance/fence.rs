use super::placed::Placed;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{self, answer, command, outcome, query};
use lakeport_types::{IndexGroupId, PlacementGroupId};
use std::collections::BTreeSet;

/// The placement groups in one command or query. Each costs a row or a seek, and commits of clients
/// wait behind a command.
const GROUPS_AT_ONCE: usize = 128;

/// What an index group has in some placement groups.
#[derive(Clone, Debug, Default)]
pub struct Occupied {
    /// Those with a referenced write whose home it is.
    pub groups: BTreeSet<PlacementGroupId>,
    /// Whether its rows also name writes of other homes, which may be in any placement group.
    pub has_foreign_bodies: bool,
}

fn ids_of(groups: &[PlacementGroupId]) -> index::PlacementGroups {
    index::PlacementGroups { ids: groups.iter().map(|group| group.0).collect() }
}

/// The writes that had an id at one moment: each of them may be committed until its home group has
/// fenced it.
#[derive(Clone, Debug)]
pub struct BegunWrites {
    /// Of every index group, the first write epoch that had not been given out, and whether the fence
    /// has got there.
    homes: Vec<(IndexGroupId, u64, bool)>,
}

impl BegunWrites {
    /// Every index group there was.
    pub fn homes(&self) -> impl Iterator<Item = IndexGroupId> + use<> {
        let homes: Vec<_> = self.homes.iter().map(|(home, ..)| *home).collect();
        homes.into_iter()
    }
}

impl Engine {
    /// The writes that have an id now.
    pub fn begun_writes(&self) -> BoxFuture<'_, Result<BegunWrites, Error>> {
        Box::pin(async move {
            let map = self.map(Freshness::Linearizable).await?;
            let mut homes = Vec::with_capacity(map.index_groups.len());
            for home in map.index_groups.keys() {
                homes.push((*home, self.status_of(*home).await?.next_epoch, false));
            }
            Ok(BegunWrites { homes })
        })
    }

    /// Whether all of these writes are over: committed, or never to be. What they refer to is seen by
    /// every question that is asked from then on. Takes minutes to come true, and as long as the longest
    /// upload among them.
    pub fn are_over<'a>(
        &'a self,
        writes: &'a mut BegunWrites,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            for (home, epoch, is_over) in &mut writes.homes {
                if !*is_over {
                    *is_over = self.status_of(*home).await?.fence >= *epoch;
                }
            }
            Ok(writes.homes.iter().all(|(.., is_over)| *is_over))
        })
    }

    /// Makes an index group refuse new writes in a placement group that were last checked against
    /// an older epoch of it. Every such write that was committed is seen by later queries. It is
    /// safe to repeat.
    pub fn fence_placement<'a>(
        &'a self,
        home: IndexGroupId,
        placed: &'a Placed,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let fence = command::Kind::FencePlacement(index::FencePlacement {
                placement_group: placed.id().0,
                group_epoch: placed.epoch(),
            });
            match self.metadata().propose_index(home, fence).await? {
                outcome::Kind::Done(_) => Ok(()),
                other => Err(Error::unexpected("Done", &other)),
            }
        })
    }

    /// Makes an index group refuse all new writes in these placement groups. It is safe to repeat.
    pub fn fence_groups<'a>(
        &'a self,
        home: IndexGroupId,
        groups: &'a [PlacementGroupId],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            for groups in groups.chunks(GROUPS_AT_ONCE) {
                let fence = command::Kind::FenceGroups(ids_of(groups));
                match self.metadata().propose_index(home, fence).await? {
                    outcome::Kind::Done(_) => {}
                    other => return Err(Error::unexpected("Done", &other)),
                }
            }
            Ok(())
        })
    }

    /// Undoes [`Self::fence_groups`] for the placement groups from `from` on that are open on the map.
    /// Returns how many it found; repeat it until there are none.
    pub fn reopen_groups(
        &self,
        home: IndexGroupId,
        from: PlacementGroupId,
    ) -> BoxFuture<'_, Result<usize, Error>> {
        Box::pin(async move {
            let mut from = from.0;
            let mut n_found = 0;
            loop {
                let ask = query::Kind::ListClosedFences(from);
                let closed = match self.metadata().query_index(home, ask).await? {
                    answer::Kind::ClosedFences(page) => page.fences,
                    other => return Err(Error::unexpected("ClosedFences", &other)),
                };
                let Some(last) = closed.last() else {
                    return Ok(n_found);
                };
                from = last.placement_group + 1;
                // The map is read after the fences. A group that is closed later still gets a new
                // fence, whose revision the command does not match.
                let map = self.map(Freshness::Linearizable).await?;
                let mut open = Vec::new();
                for fence in closed {
                    let group = map.placement_groups.get(&PlacementGroupId(fence.placement_group));
                    if let Some(group) = group.filter(|group| group.open) {
                        open.push(index::PlacementFence { group_epoch: group.epoch, ..fence });
                    }
                }
                n_found += open.len();
                for fences in open.chunks(GROUPS_AT_ONCE) {
                    let fences = index::PlacementFences { fences: fences.to_vec() };
                    let reopen = command::Kind::ReopenGroups(fences);
                    match self.metadata().propose_index(home, reopen).await? {
                        outcome::Kind::Done(_) => {}
                        other => return Err(Error::unexpected("Done", &other)),
                    }
                }
            }
        })
    }

    /// Finds out which of `groups` hold writes of an index group. It is linearizable.
    pub fn occupied<'a>(
        &'a self,
        home: IndexGroupId,
        groups: &'a [PlacementGroupId],
    ) -> BoxFuture<'a, Result<Occupied, Error>> {
        Box::pin(async move {
            let mut all = Occupied::default();
            for groups in groups.chunks(GROUPS_AT_ONCE) {
                let ask = query::Kind::FindOccupied(ids_of(groups));
                let found = match self.metadata().query_index(home, ask).await? {
                    answer::Kind::Occupied(found) => found,
                    other => return Err(Error::unexpected("Occupied", &other)),
                };
                all.groups.extend(found.ids.into_iter().map(PlacementGroupId));
                all.has_foreign_bodies |= found.has_foreign_bodies;
            }
            Ok(all)
        })
    }

    pub(crate) async fn status_of(&self, home: IndexGroupId) -> Result<index::Status, Error> {
        let ask = query::Kind::GroupStatus(index::GroupStatus {});
        match self.metadata().query_index(home, ask).await? {
            answer::Kind::Status(status) => Ok(status),
            other => Err(Error::unexpected("Status", &other)),
        }
    }
}
