use super::settings::{BucketSettings, settings_of};
use crate::limits::{BUCKET_CACHE, BUCKET_CACHE_AGE};
use lakeport_proto::index;
use lakeport_types::{BucketId, BucketName, IndexGroupId, ReadView, TimestampMs};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::sync::Arc;
use std::time::Duration;

/// Whether a bucket keeps former versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Versioning {
    /// It never did.
    #[default]
    Unversioned,
    /// It does.
    Enabled,
    /// It did, and keeps what it has.
    Suspended,
}

impl Versioning {
    pub(crate) fn of(row: index::Versioning) -> Self {
        match row {
            index::Versioning::Unversioned => Self::Unversioned,
            index::Versioning::Enabled => Self::Enabled,
            index::Versioning::Suspended => Self::Suspended,
        }
    }

    pub(crate) fn to_row(self) -> index::Versioning {
        match self {
            Self::Unversioned => index::Versioning::Unversioned,
            Self::Enabled => index::Versioning::Enabled,
            Self::Suspended => index::Versioning::Suspended,
        }
    }
}

/// A bucket that was found. Holds nothing open; a call with a handle whose bucket is gone says so.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketHandle {
    pub name: BucketName,
    /// Identifies the bucket for its whole lifetime, and is never reused.
    pub id: BucketId,
    /// Its home index group, which has its settings. [`crate::Engine::group_of`] names the group of a key.
    pub group: IndexGroupId,
    /// Epoch of its division into ranges, as last seen.
    pub range_epoch: u64,
    /// As last seen, at most a second ago: what is shown may rest on it, but what a write does is
    /// decided in the group.
    pub versioning: Versioning,
    pub created: TimestampMs,
    pub owner: String,
    /// As last seen, at most a second ago.
    pub settings: Arc<BucketSettings>,
    /// Which objects are read and listed through this handle.
    pub view: ReadView,
}

impl BucketHandle {
    /// The same bucket in another view, for reads and listings.
    #[must_use]
    pub fn with_view(&self, view: ReadView) -> Self {
        Self { view, ..self.clone() }
    }

    pub(crate) fn of(name: BucketName, group: IndexGroupId, row: &index::BucketRow) -> Self {
        let settings = row.settings.as_ref();
        Self {
            name,
            id: BucketId(row.bucket_id),
            group,
            range_epoch: row.range_epoch,
            versioning: Versioning::of(settings.map_or_else(Default::default, |s| s.versioning())),
            created: TimestampMs(row.created_ms),
            owner: row.owner.clone(),
            settings: Arc::new(settings_of(row.clone())),
            view: ReadView::Live,
        }
    }
}

/// Buckets that were looked up a moment ago: the rows of their groups, which may be a second old, and
/// where names lead, which holds exactly as long as no name of any bucket changes.
pub(crate) struct BucketCache {
    handles: Cache<BucketId, (Duration, BucketHandle)>,
    /// By the revision of all bucket names that it was read at.
    locations: Cache<BucketName, (u64, BucketId, IndexGroupId)>,
    /// How often a handle was forgotten.
    generation: Mutex<u64>,
}

impl Default for BucketCache {
    fn default() -> Self {
        Self {
            handles: Cache::new(BUCKET_CACHE),
            locations: Cache::new(BUCKET_CACHE),
            generation: Mutex::default(),
        }
    }
}

impl BucketCache {
    /// Where a name leads at a revision of the bucket names, if that is known.
    pub(crate) fn location(
        &self,
        name: &BucketName,
        revision: u64,
    ) -> Option<(BucketId, IndexGroupId)> {
        let (at, id, group) = self.locations.get(name)?;
        (at == revision).then_some((id, group))
    }

    pub(crate) fn keep_location(
        &self,
        name: &BucketName,
        revision: u64,
        id: BucketId,
        group: IndexGroupId,
    ) {
        self.locations.insert(name.clone(), (revision, id, group));
    }

    pub(crate) fn get(&self, id: BucketId, now: Duration) -> Option<BucketHandle> {
        let (at, handle) = self.handles.get(&id)?;
        (now.saturating_sub(at) < BUCKET_CACHE_AGE).then_some(handle)
    }

    pub(crate) fn generation(&self) -> u64 {
        *self.generation.lock()
    }

    /// Keeps what was asked at `now`: its age counts from before the question. A response that a change of settings may
    /// have overtaken since `generation` is not kept.
    pub(crate) fn keep(&self, now: Duration, generation: u64, handle: BucketHandle) {
        let current = self.generation.lock();
        if *current == generation {
            self.handles.insert(handle.id, (now, handle));
        }
    }

    pub(crate) fn forget(&self, id: BucketId) {
        let mut generation = self.generation.lock();
        *generation += 1;
        self.handles.remove(&id);
    }
}
