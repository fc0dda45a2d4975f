//! Remembers which version each pinned or delayed Delta table publishes, so that a request need not search its logs again.
//!
//! **Invariant:** an entry is used only after a listing has shown that the version's commit is the same object, and that no
//! file of the folder's logs was replaced, deleted or released. An entry holds no snapshot, so both are evicted separately.

use crate::cache::{Cached, Name};
use crate::error::Error;
use crate::log_files::ListedCommit;
use crate::reader::TableReader;
use crate::retained::LogLife;
use crate::snapshot::TableSnapshot;
use crate::store::ObjectFacts;
use crate::table_ref::TableRef;
use futures::future::BoxFuture;
use lakeport_proto::control::PublishedVersion;
use std::sync::Arc;
use uuid::Uuid;

/// Why a version is the published one.
pub enum Selection {
    Pinned(PublishedVersion),
    Delayed(Delayed),
}

/// A version that was the last one committed by a time.
pub struct Delayed {
    /// That time, in milliseconds since the epoch.
    pub since: i64,
    /// The time of the next commit, or `None` if there was none.
    pub until: Option<i64>,
    /// The version that recipients had been shown then.
    pub visible: Option<u64>,
    pub commit: ObjectFacts,
}

/// The published version of a shared table, as a search has found it.
pub struct Published {
    pub selection: Selection,
    /// The log that has the version.
    pub life: LogLife,
    /// The last log of the folder.
    pub last_life: LogLife,
}

/// A cached result of that search.
pub struct KnownHead {
    pub published: Published,
    /// The table as it is shared, and with the view in which the version was found.
    live: TableRef,
    log: TableRef,
    commit: ListedCommit,
    /// Whether the first commit of the last log was live. Another log can then begin only after a delete, which every listing shows.
    has_first_commit: bool,
}

impl KnownHead {
    /// Bytes of memory, about.
    pub(crate) fn memory(&self) -> u64 {
        let text = match &self.published.selection {
            Selection::Pinned(pin) => pin.table_id.len(),
            Selection::Delayed(delayed) => delayed.commit.key.len(),
        };
        let locations = self.live.all_locations().chain(self.log.all_locations());
        let locations =
            locations.map(|(bucket, prefix)| size_of::<TableRef>() + bucket.len() + prefix.len());
        (size_of::<(Name, Cached, Self)>() + text + locations.sum::<usize>()) as u64
    }
}

impl TableReader {
    /// Returns the last result for the shared table with this id, which [`Self::reopen_head`] has to confirm.
    pub fn known_head(&self, id: Uuid, live: &TableRef) -> Option<Arc<KnownHead>> {
        match self.cache.get(&Name::Head(id))? {
            Cached::Head(known) if known.live == *live => Some(known),
            _ => None,
        }
    }

    /// Returns the version's snapshot, unless the folder has changed in another way than by later commits.
    pub fn reopen_head<'a>(
        &'a self,
        known: &'a KnownHead,
    ) -> BoxFuture<'a, Result<Option<Arc<TableSnapshot>>, Error>> {
        Box::pin(async move {
            if !known.has_first_commit
                && self.log_before(&known.live, None).await? != known.published.last_life
            {
                return Ok(None);
            }
            self.reopen(&known.log, known.commit).await
        })
    }

    /// Caches the version that the shared table with this id publishes.
    pub fn remember_head<'a>(
        &'a self,
        id: Uuid,
        live: &'a TableRef,
        found: &'a TableSnapshot,
        published: Published,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let Some(commit) = found.commit() else {
                return Ok(());
            };
            let first = self.find_commit(live, 0).await?;
            let has_first_commit =
                first.is_some_and(|first| first.modified == published.last_life.from);
            let log = found.table.for_log();
            let known = KnownHead { published, live: live.clone(), log, commit, has_first_commit };
            self.cache.insert(Name::Head(id), Cached::Head(Arc::new(known)));
            self.measure_cache();
            Ok(())
        })
    }
}
