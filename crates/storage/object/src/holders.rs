//! Which nodes have an object on drives of their own.
//!
//! Asked about every file of a table that is listed, so what is found out is remembered: where an object
//! lies is fixed for its lifetime, and which nodes that means follows from the map at hand.

use crate::bucket::BucketHandle;
use crate::engine::Engine;
use crate::error::Error;
use crate::limits::{LOCATED_AT_ONCE, LOCATION_CACHE_AGE, LOCATION_HINT_BYTES};
use futures::future::BoxFuture;
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Position};
use lakeport_proto::index::Location;
use lakeport_types::{BucketId, Geometry, NodeId, PlacementGroupId};
use quick_cache::sync::Cache;
use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

/// Where the first bytes of an object lie, and in how many cells: as far as there can be data shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct LocationHint {
    group: PlacementGroupId,
    n_cells: u8,
}

impl LocationHint {
    fn of(location: &Location) -> Self {
        let n_cells = location.size.div_ceil(location.cell_bytes.max(1).into());
        Self {
            group: PlacementGroupId(location.placement_group),
            n_cells: u8::try_from(n_cells)
                .map_or(Geometry::MAX_WIDTH, |n| n.min(Geometry::MAX_WIDTH)),
        }
    }
}

/// Locations found a while ago, under a hash of bucket and key. Two keys with the same hash, and a
/// key that is written again, get a wrong one: it is a hint.
pub(crate) struct LocationCache(Cache<u64, (Duration, LocationHint)>);

impl LocationCache {
    pub(crate) fn new(bytes: usize) -> Self {
        Self(Cache::new(bytes / LOCATION_HINT_BYTES))
    }

    fn slot(bucket: BucketId, key: &str) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one((bucket, key))
    }

    fn get(&self, slot: u64, now: Duration) -> Option<LocationHint> {
        let (at, hint) = self.0.get(&slot)?;
        (now.saturating_sub(at) < LOCATION_CACHE_AGE).then_some(hint)
    }
}

impl Engine {
    /// For each key the nodes that have bytes of its newest version on their own drives and are up:
    /// nobody reads it faster. None for what lies in its record or is not there. Good for choosing a
    /// node, nothing else: it may be an hour old, and shards that heal has still to bring back count as
    /// there.
    pub fn holders<'a>(
        &'a self,
        bucket: &'a BucketHandle,
        keys: &'a [String],
    ) -> BoxFuture<'a, Result<Vec<Arc<[NodeId]>>, Error>> {
        Box::pin(async move {
            let now = self.clock().monotonic();
            let slots = keys.iter().map(|key| LocationCache::slot(bucket.id, key));
            let slots: Vec<u64> = slots.collect();
            let known = slots.iter().map(|slot| self.location_cache().get(*slot, now));
            let mut hints: Vec<Option<LocationHint>> = known.collect();
            let unknown = (0..keys.len()).filter(|n| hints[*n].is_none());
            let unknown: Vec<usize> = unknown.collect();
            for some in unknown.chunks(LOCATED_AT_ONCE) {
                let requested = some.iter().map(|n| keys[*n].clone()).collect();
                for (n, location) in some.iter().zip(self.locate(bucket, requested).await?) {
                    let hint = LocationHint::of(&location);
                    self.location_cache().0.insert(slots[*n], (now, hint));
                    hints[*n] = Some(hint);
                }
            }
            let map = self.map(Freshness::Confirmed).await?;
            // Many objects share a location.
            let mut holders: HashMap<LocationHint, Arc<[NodeId]>> = HashMap::new();
            let found = hints.into_iter().flatten().map(|hint| {
                let nodes = holders.entry(hint);
                Arc::clone(nodes.or_insert_with(|| holders_of(&map, hint).into()))
            });
            Ok(found.collect())
        })
    }
}

fn holders_of(map: &ClusterMap, hint: LocationHint) -> Vec<NodeId> {
    let Some(group) = map.placement_groups.get(&hint.group) else {
        return Vec::new();
    };
    // Cells are dealt to the data shards in turn: a small object lies on the first ones alone.
    let n_shards = hint.n_cells.min(group.geometry.data);
    let mut nodes = Vec::new();
    for position in group.positions.iter().take(n_shards.into()) {
        if let Some(node) = node_of(map, position)
            && !nodes.contains(&node)
        {
            nodes.push(node);
        }
    }
    nodes
}

/// The node with a position's shards. While they move, most are still where they were.
fn node_of(map: &ClusterMap, position: &Position) -> Option<NodeId> {
    let drives = position.previous.into_iter().chain([position.drive]);
    let mut up = drives.filter(|drive| !map.is_known_down(*drive));
    up.next().and_then(|id| Some(map.drives.get(&id)?.node))
}
