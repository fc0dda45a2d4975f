use crate::control::model::ClusterMap;
use parking_lot::Mutex;
use std::sync::Arc;

/// What views of one cluster have decoded and may share: the map of the last revision asked for.
/// Cheap to clone; clones share.
#[derive(Clone, Default)]
pub struct ControlCache {
    map: Arc<Mutex<Option<Arc<ClusterMap>>>>,
}

impl ControlCache {
    /// The map, if the one kept is of this revision.
    pub(super) fn map(&self, revision: u64) -> Option<Arc<ClusterMap>> {
        let kept = self.map.lock();
        kept.as_ref().filter(|m| m.revision == revision).cloned()
    }

    /// Keeps a map, unless a newer one is kept.
    pub(super) fn keep(&self, map: &Arc<ClusterMap>) {
        let mut kept = self.map.lock();
        if kept.as_ref().is_none_or(|k| k.revision < map.revision) {
            *kept = Some(map.clone());
        }
    }
}
