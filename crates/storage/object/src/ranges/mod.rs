//! Buckets whose keys are divided among several index groups.
//!
//! [`route`] is the only place that chooses the group for a key. The groups check each choice, so a node's copy of a range
//! map may be of any age. The protocol between the groups is in [`lakeport_metadata::ranges`].

mod balance;
mod load;
mod moves;
mod order;
mod route;
mod throttle;

pub use moves::RangeSelector;
pub(crate) use route::Via;
pub use route::query_by_key;

use crate::limits::BUCKET_CACHE;
use lakeport_metadata::ranges::{RangeError, RangeMap};
use lakeport_types::BucketId;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;

pub(crate) struct RangeState {
    /// A bucket without an entry is assumed to be in its home group alone.
    maps: Cache<BucketId, Arc<RangeMap>>,
    load: load::WriteSamples,
    throttles: throttle::Throttles,
    /// Until then, on the monotonic clock, the balancer does not look for a range to split by size.
    measure_after: parking_lot::Mutex<Duration>,
}

impl Default for RangeState {
    fn default() -> Self {
        Self {
            maps: Cache::new(BUCKET_CACHE),
            load: load::WriteSamples::default(),
            throttles: throttle::Throttles::default(),
            measure_after: parking_lot::Mutex::default(),
        }
    }
}

impl RangeState {
    /// The newest map that this node has seen, if the bucket has one.
    pub(crate) fn map(&self, bucket: BucketId) -> Option<Arc<RangeMap>> {
        self.maps.get(&bucket)
    }

    pub(crate) fn learn(&self, map: RangeMap) -> Arc<RangeMap> {
        let known = self.map(map.bucket_id);
        let map = Arc::new(map);
        if map.epoch > known.map_or(0, |known| known.epoch) {
            self.maps.insert(map.bucket_id, Arc::clone(&map));
        }
        map
    }
}

impl From<RangeError> for crate::Error {
    fn from(error: RangeError) -> Self {
        match error {
            RangeError::Metadata(error) => error.into(),
            other => Self::Unavailable { what: other.to_string() },
        }
    }
}
