use super::placed::Placed;
use crate::engine::Engine;
use crate::error::Error;
use crate::get::Target;
use crate::stripes::{Stripes, all_bits};
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_proto::index::{self, answer, query};
use lakeport_types::{Geometry, IndexGroupId, PlacementGroupId, WriteId};
use std::collections::BTreeSet;
use std::sync::Arc;

/// Writes that lack shards, asked for at a time.
const BACKLOG_PAGE: u32 = 500;

/// Behind every write of a placement group.
const LAST_WRITE: [u8; WriteId::ENCODED_LEN] = [0xff; WriteId::ENCODED_LEN];

/// A write that its home group refers to.
#[derive(Clone, Debug)]
pub struct WriteRef {
    pub(crate) stripes: Arc<Stripes>,
    n_holders: u64,
}

impl WriteRef {
    pub(super) fn of(reference: index::Reference) -> Result<Self, Error> {
        let write = reference.write.unwrap_or_default();
        Ok(Self { stripes: Arc::new(Stripes::parse(&write)?), n_holders: reference.n_holders })
    }

    pub fn id(&self) -> WriteId {
        self.stripes.write
    }

    pub fn placement_group(&self) -> PlacementGroupId {
        self.stripes.group
    }

    pub fn geometry(&self) -> Geometry {
        self.stripes.layout.geometry
    }

    /// Bytes of the object or part.
    pub fn size(&self) -> u64 {
        self.stripes.layout.size
    }

    /// Bytes of all its shards.
    pub fn stored_bytes(&self) -> u64 {
        self.bytes_of(all_bits(self.geometry()))
    }

    /// Bytes of some of its shards, which are given as bits.
    pub fn bytes_of(&self, shards: u32) -> u64 {
        let all = 0..self.geometry().width();
        let some = all.filter(|shard| shards & (1 << shard) != 0);
        some.map(|shard| self.stripes.layout.shard_len(shard)).sum()
    }

    /// Versions and parts that hold it.
    pub fn n_holders(&self) -> u64 {
        self.n_holders
    }

    /// The write, and where the positions of one epoch have its shards.
    pub(super) fn placed(&self, placed: &Placed) -> Target {
        Target { stripes: Arc::clone(&self.stripes), group: Arc::clone(&placed.group) }
    }

    /// Bit i: shard i was not flushed at the commit or was found damaged, and has not been healed since.
    pub fn backlog(&self) -> u32 {
        all_bits(self.geometry()) & !self.stripes.flushed
    }
}

/// Writes in the order of their ids.
#[derive(Clone, Debug, Default)]
pub struct ReferencesPage {
    pub writes: Vec<WriteRef>,
    /// Behind which the next page begins; `None` when there is no more.
    pub next_after: Option<WriteId>,
}

impl Engine {
    /// Lists writes of one home group that lie in one placement group, behind `after`; with
    /// `only_degraded` only those that miss shards. Linearizable.
    pub fn references(
        &self,
        home: IndexGroupId,
        group: PlacementGroupId,
        after: Option<WriteId>,
        max: u32,
        only_degraded: bool,
    ) -> BoxFuture<'_, Result<ReferencesPage, Error>> {
        Box::pin(async move {
            let ask = query::Kind::ScanReferences(index::ScanReferences {
                placement_group: group.0,
                after_write_id: after.map(|w| w.to_bytes().to_vec().into()).unwrap_or_default(),
                max,
                only_degraded,
            });
            match self.metadata().query_index(home, ask).await? {
                answer::Kind::References(page) => {
                    let writes: Result<Vec<_>, _> =
                        page.items.into_iter().map(WriteRef::of).collect();
                    let writes = writes?;
                    let last = writes.last().map(WriteRef::id);
                    Ok(ReferencesPage { next_after: last.filter(|_| page.truncated), writes })
                }
                other => Err(Error::unexpected("References", &other)),
            }
        })
    }

    /// Placement groups in which writes of a home group lack shards. Linearizable; one question for each 500 writes or
    /// group that lack some, and one when none do.
    pub fn owing_groups(
        &self,
        home: IndexGroupId,
    ) -> BoxFuture<'_, Result<BTreeSet<PlacementGroupId>, Error>> {
        Box::pin(async move {
            let mut owing = BTreeSet::new();
            let mut ask =
                index::ListDegraded { max: BACKLOG_PAGE, ..index::ListDegraded::default() };
            loop {
                let requested = query::Kind::ListDegraded(ask.clone());
                let page = match self.metadata().query_index(home, requested).await? {
                    answer::Kind::References(page) => page,
                    other => return Err(Error::unexpected("References", &other)),
                };
                let writes = page.items.iter().filter_map(|item| item.write.as_ref());
                owing.extend(writes.map(|write| PlacementGroupId(write.placement_group)));
                let Some(last) = owing.last().filter(|_| page.truncated) else {
                    return Ok(owing);
                };
                // Behind all of its writes.
                ask.after_placement_group = last.0;
                ask.after_write_id = LAST_WRITE.to_vec().into();
            }
        })
    }

    /// One write, if its home group refers to it.
    pub fn reference(
        &self,
        write: WriteId,
        group: PlacementGroupId,
    ) -> BoxFuture<'_, Result<Option<WriteRef>, Error>> {
        Box::pin(async move {
            let page = self.references(write.group, group, before(write), 1, false).await?;
            Ok(page.writes.into_iter().find(|w| w.id() == write))
        })
    }

    pub(super) async fn target_of(
        &self,
        write: &WriteRef,
        freshness: Freshness,
    ) -> Result<Target, Error> {
        let group = self.placement(write.placement_group(), freshness).await?;
        if group.geometry != write.geometry() {
            return Err(Error::Corrupt {
                what: format!("write {} and its placement group differ in geometry", write.id()),
            });
        }
        Ok(Target { stripes: Arc::clone(&write.stripes), group })
    }
}

/// The greatest id below this one; `None` when there is none.
pub(super) fn before(write: WriteId) -> Option<WriteId> {
    let mut bytes = write.to_bytes();
    for byte in bytes.iter_mut().rev() {
        let (less, borrowed) = byte.overflowing_sub(1);
        *byte = less;
        if !borrowed {
            return WriteId::from_bytes(&bytes);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_before() {
        let id =
            |epoch, counter| WriteId { group: IndexGroupId(1), epoch, incarnation: 0, counter };
        assert_eq!(before(id(5, 8)), Some(id(5, 7)));
        let wrapped = before(id(5, 0)).unwrap();
        assert!(wrapped < id(5, 0) && wrapped > id(4, u64::MAX));
        let first = WriteId::from_bytes(&[0; 28]).unwrap();
        assert_eq!(before(first), None);
    }
}
