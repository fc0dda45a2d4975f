//! A summary of the degraded writes, whose shards were not all written or were lost later.
//!
//! Until they are healed, these writes tolerate fewer failures than the cluster map suggests.

use futures::future::try_join_all;
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{MetadataClient, MetadataError, Plane};
use lakeport_proto::index::{ListAtRisk, ListDegraded, Striped, answer, query};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, WriteId};
use std::collections::BTreeSet;

/// The page size for listing degraded writes. If a whole page belongs to one placement group, the
/// rest of that group is skipped, because it may have millions. A second pass then lists one
/// write for each distinct set of missing shards.
const PAGE: u32 = 200;

/// Concurrent queries share network writes and wake-ups.
const GROUPS_AT_ONCE: usize = 16;

/// A cursor that sorts after every write of a placement group.
const LAST_WRITE: [u8; WriteId::ENCODED_LEN] = [0xff; WriteId::ENCODED_LEN];

/// The distinct sets of shards that degraded writes are left with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealBacklog {
    /// Pairs of a placement group and the bit mask of the flushed shards of some write in it.
    pub(super) found: BTreeSet<(PlacementGroupId, u32)>,
    /// Drives that may have lost further shards, which are not recorded yet.
    pub(super) unchecked: BTreeSet<DriveId>,
}

impl HealBacklog {
    /// Collects the backlog of all index groups. Fails if any group cannot be queried, since a
    /// partial backlog would overstate the tolerance.
    pub async fn ask(
        metadata: &dyn MetadataClient,
        map: &ClusterMap,
    ) -> Result<Self, MetadataError> {
        let groups: Vec<IndexGroupId> = map.index_groups.keys().copied().collect();
        let mut backlog = Self::default();
        for groups in groups.chunks(GROUPS_AT_ONCE) {
            let asking: Vec<_> = groups.iter().map(|id| Self::of_group(*id, metadata)).collect();
            for part in try_join_all(asking).await? {
                backlog.found.extend(part.found);
            }
        }
        Ok(backlog)
    }

    async fn of_group(
        group: IndexGroupId,
        metadata: &dyn MetadataClient,
    ) -> Result<Self, MetadataError> {
        let mut backlog = Self::default();
        let has_skipped = backlog.add_degraded_writes(group, metadata).await?;
        if has_skipped {
            backlog.add_shard_classes(group, metadata).await?;
        }
        Ok(backlog)
    }

    /// Whether no write is recorded as degraded. Unchecked drives are not considered.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Treats every shard on these drives as lost.
    #[must_use]
    pub fn with_unchecked(self, unchecked: BTreeSet<DriveId>) -> Self {
        Self { unchecked, ..self }
    }

    /// The number of placement groups that have degraded writes.
    pub fn n_groups(&self) -> usize {
        let groups: BTreeSet<_> = self.found.iter().map(|(group, _)| group).collect();
        groups.len()
    }

    /// The number of placement groups with writes that have too few shards left to be rebuilt.
    pub fn n_lost_groups(&self, map: &ClusterMap) -> usize {
        let lost = self.iter().filter(|(group, shards)| {
            let group = map.placement_groups.get(group);
            group.is_some_and(|group| shards.count_ones() < u32::from(group.geometry.data))
        });
        lost.map(|(group, _)| group).collect::<BTreeSet<_>>().len()
    }

    /// Whether some degraded write of the placement group has exactly these shards.
    pub(super) fn has(&self, group: PlacementGroupId, shards: u32) -> bool {
        self.found.contains(&(group, shards))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PlacementGroupId, u32)> {
        self.found.iter().copied()
    }

    /// Returns whether any writes were skipped; see [`PAGE`].
    async fn add_degraded_writes(
        &mut self,
        group: IndexGroupId,
        metadata: &dyn MetadataClient,
    ) -> Result<bool, MetadataError> {
        let mut ask = ListDegraded { max: PAGE, ..ListDegraded::default() };
        let mut has_skipped = false;
        loop {
            let query = query::Kind::ListDegraded(ask.clone());
            let Some((first, last)) = self.add_page(group, metadata, query).await? else {
                return Ok(has_skipped);
            };
            ask.after_placement_group = last.placement_group;
            ask.after_write_id = last.write_id;
            if first.placement_group == last.placement_group {
                ask.after_write_id = LAST_WRITE.to_vec().into();
                has_skipped = true;
            }
        }
    }

    async fn add_shard_classes(
        &mut self,
        group: IndexGroupId,
        metadata: &dyn MetadataClient,
    ) -> Result<(), MetadataError> {
        let mut after = None;
        loop {
            let query =
                query::Kind::ListAtRisk(ListAtRisk { after, max: PAGE, one_per_class: true });
            let Some((_, last)) = self.add_page(group, metadata, query).await? else {
                return Ok(());
            };
            after = Some(last);
        }
    }

    /// Adds one page, and returns its first and last write if another page follows.
    async fn add_page(
        &mut self,
        group: IndexGroupId,
        metadata: &dyn MetadataClient,
        query: query::Kind,
    ) -> Result<Option<(Striped, Striped)>, MetadataError> {
        let answer::Kind::References(page) = metadata.query_index(group, query).await? else {
            return Err(MetadataError::Corrupt {
                plane: Plane::Index(group),
                what: "a response about the heal backlog".to_owned(),
            });
        };
        let writes = page.items.into_iter().filter_map(|item| item.write);
        let writes: Vec<Striped> = writes.collect();
        for write in &writes {
            let group = PlacementGroupId(write.placement_group);
            self.found.insert((group, write.flushed));
        }
        let ends = writes.first().cloned().zip(writes.last().cloned());
        Ok(ends.filter(|_| page.truncated))
    }
}
