//! Writes that lack shards, since drives did not take them or lost them: until heal has written these, they can lose less than
//! the map says.

use lakeport_metadata::control::{ClusterMap, PROTECTION};
use lakeport_metadata::{MetadataClient, MetadataError, Plane};
use lakeport_proto::index::{ListAtRisk, ListDegraded, Striped, answer, query};
use lakeport_types::{DriveId, IndexGroupId, PlacementGroupId, WriteId};
use std::collections::BTreeSet;

/// Writes asked for at a time. When all of them lie in one placement group, its others are skipped: there may be millions.
/// From feature level 11 on the index then lists one write for each set of missing shards.
const PAGE: u32 = 200;

/// Behind every write of a placement group.
const LAST_WRITE: [u8; WriteId::ENCODED_LEN] = [0xff; WriteId::ENCODED_LEN];

/// What there is of writes that lack shards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HealBacklog {
    /// Where some write lies, and a bit for each of its shards that was flushed.
    pub(super) found: BTreeSet<(PlacementGroupId, u32)>,
    /// Drives that may have lost shards beyond these.
    pub(super) unchecked: BTreeSet<DriveId>,
}

impl HealBacklog {
    /// Asks all index groups.
    ///
    /// # Errors
    /// When one of them can't be asked: then it is not known.
    pub async fn ask(
        metadata: &dyn MetadataClient,
        map: &ClusterMap,
    ) -> Result<Self, MetadataError> {
        let mut backlog = Self::default();
        for group in map.index_groups.keys() {
            let has_skipped = backlog.add_those_of(*group, metadata).await?;
            if has_skipped && map.cluster.feature_level >= PROTECTION {
                backlog.add_classes_of(*group, metadata).await?;
            }
        }
        Ok(backlog)
    }

    /// Whether all writes have all their shards.
    pub fn is_empty(&self) -> bool {
        self.found.is_empty()
    }

    /// Counts these drives as lost.
    #[must_use]
    pub fn with_unchecked(self, unchecked: BTreeSet<DriveId>) -> Self {
        Self { unchecked, ..self }
    }

    /// The number of placement groups with writes that lack shards.
    pub fn n_groups(&self) -> usize {
        let groups: BTreeSet<_> = self.found.iter().map(|(group, _)| group).collect();
        groups.len()
    }

    /// Whether some write of a placement group has exactly these shards.
    pub(super) fn has(&self, group: PlacementGroupId, shards: u32) -> bool {
        self.found.contains(&(group, shards))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (PlacementGroupId, u32)> {
        self.found.iter().copied()
    }

    /// Returns whether some writes were skipped.
    async fn add_those_of(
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

    async fn add_classes_of(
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

    /// Returns the first and the last write of a page, if another page follows.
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
