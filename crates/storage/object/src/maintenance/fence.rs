use super::placed::Placed;
use crate::engine::Engine;
use crate::error::Error;
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{self, answer, command, outcome, query};
use lakeport_types::IndexGroupId;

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
    /// an older epoch of it. Every such write that was committed is seen by later queries. Needs
    /// feature level 9. It is safe to repeat.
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

    pub(crate) async fn status_of(&self, home: IndexGroupId) -> Result<index::Status, Error> {
        let ask = query::Kind::GroupStatus(index::GroupStatus {});
        match self.metadata().query_index(home, ask).await? {
            answer::Kind::Status(status) => Ok(status),
            other => Err(Error::unexpected("Status", &other)),
        }
    }
}
