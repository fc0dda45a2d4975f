//! The cache that holds what was read of tables, except their file indexes.

use crate::iceberg::{Digest, IcebergState};
use crate::index::{self, ByMemory};
use crate::kernel::ParsedCommit;
use crate::limits::CACHED_TABLES;
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use crate::table_ref::TableRef;
use crate::versions::heads::KnownHead;
use crate::versions::{ByVersion, CommitTimes};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::sync::Arc;
use uuid::Uuid;

pub(crate) type TableCache = Cache<Name, Cached, ByMemory>;

/// The key of an entry. Each kind has the value of the same name in [`Cached`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Name {
    /// The versions of a Delta table, by [`TableRef::for_log`].
    Snapshots(TableRef),
    /// The commit times of a Delta table, by the same key.
    Times(TableRef),
    /// One object of a Delta log, in whichever view it is read.
    Commit(Digest),
    /// The published version of a pinned or delayed Delta table, by the id of the shared table.
    Head(Uuid),
    /// A version of an Iceberg table.
    Iceberg(Arc<IcebergState>),
}

#[derive(Clone)]
pub(crate) enum Cached {
    /// The weight of an entry must not change, so it is inserted again with each new version.
    Snapshots {
        all: Arc<ByVersion<Arc<TableSnapshot>>>,
        bytes: u64,
    },
    Times(Arc<CommitTimes>),
    Commit(Arc<ParsedCommit>),
    Head(Arc<KnownHead>),
    Iceberg(Arc<TableSnapshot>),
}

impl Weighter<Name, Cached> for ByMemory {
    fn weight(&self, _: &Name, cached: &Cached) -> u64 {
        match cached {
            Cached::Snapshots { bytes, .. } => *bytes,
            Cached::Times(times) => times.memory(),
            Cached::Commit(commit) => commit.memory(),
            Cached::Head(head) => head.memory(),
            Cached::Iceberg(snapshot) => snapshot.memory(),
        }
    }
}

pub(crate) fn table_cache(bytes: u64) -> Arc<TableCache> {
    Arc::new(index::cache(CACHED_TABLES, bytes))
}

impl TableReader {
    pub(crate) fn measure_cache(&self) {
        metrics::gauge!("lakeport_sharing_snapshot_cache_bytes", "kind" => "all")
            .set(self.cache.weight() as f64);
    }
}
