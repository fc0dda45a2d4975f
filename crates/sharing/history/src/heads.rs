//! Remembers which version each pinned or delayed Delta table publishes, so that a request need not search its logs again.
//!
//! **Invariant:** an entry is used only after a listing has shown that the version's commit is the same object, and that no
//! file of the folder's logs was replaced, deleted or released. An entry holds no snapshot: those are in the reader's cache.

use lakeport_proto::control::PublishedVersion;
use lakeport_table_read::{
    Error, ListedCommit, LogLife, ObjectFacts, TableReader, TableRef, TableSnapshot,
};
use quick_cache::sync::Cache;
use std::sync::Arc;
use uuid::Uuid;

/// Shared tables whose published versions a node remembers, with less than a kilobyte each.
const TABLES_REMEMBERED: usize = 16_384;

/// Why a version is the published one.
pub(crate) enum Selection {
    Pinned(PublishedVersion),
    Delayed(Delayed),
}

/// A version that was the last one committed by a time.
pub(crate) struct Delayed {
    /// That time, in milliseconds since the epoch.
    pub(crate) since: i64,
    /// The time of the next commit, or `None` if there was none.
    pub(crate) until: Option<i64>,
    /// The version that recipients had been shown then.
    pub(crate) visible: Option<u64>,
    pub(crate) commit: ObjectFacts,
}

/// The published version of a shared table, as a search has found it.
pub(crate) struct Published {
    pub(crate) selection: Selection,
    /// The log that has the version.
    pub(crate) life: LogLife,
    /// The last log of the folder.
    pub(crate) last_life: LogLife,
}

pub(crate) struct KnownHead {
    pub(crate) published: Published,
    /// The table as it is shared, and with the view in which the version was found.
    live: TableRef,
    log: TableRef,
    commit: ListedCommit,
    /// Whether the first commit of the last log was live. Another log can then begin only after a delete, which every listing shows.
    has_first_commit: bool,
}

pub(crate) struct KnownHeads {
    reader: Arc<TableReader>,
    /// By the id of the shared table.
    heads: Cache<Uuid, Arc<KnownHead>>,
}

impl KnownHeads {
    pub(crate) fn new(reader: &Arc<TableReader>) -> Self {
        Self { reader: Arc::clone(reader), heads: Cache::new(TABLES_REMEMBERED) }
    }

    /// Returns the last result for a shared table, which [`Self::reopen`] has to confirm.
    pub(crate) fn get(&self, id: Uuid, live: &TableRef) -> Option<Arc<KnownHead>> {
        self.heads.get(&id).filter(|known| known.live == *live)
    }

    /// Returns the version's snapshot, unless the folder has changed in another way than by later commits.
    pub(crate) async fn reopen(
        &self,
        known: &KnownHead,
    ) -> Result<Option<Arc<TableSnapshot>>, Error> {
        if !known.has_first_commit
            && self.reader.log_before(&known.live, None).await? != known.published.last_life
        {
            return Ok(None);
        }
        self.reader.reopen(&known.log, known.commit).await
    }

    pub(crate) async fn remember(
        &self,
        id: Uuid,
        live: &TableRef,
        found: &TableSnapshot,
        published: Published,
    ) -> Result<(), Error> {
        let Some(commit) = found.commit() else {
            return Ok(());
        };
        let first = self.reader.find_commit(live, 0).await?;
        let has_first_commit =
            first.is_some_and(|first| first.modified == published.last_life.from);
        let log = found.table.with_views(found.table.log_view, found.table.log_view);
        let known = KnownHead { published, live: live.clone(), log, commit, has_first_commit };
        self.heads.insert(id, Arc::new(known));
        Ok(())
    }
}
