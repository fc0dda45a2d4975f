//! Remembers which version each pinned or delayed Delta table publishes, so that a request need not search its logs again.
//! A delayed table's entry advances over the commits that have become due.
//!
//! **Invariant:** an entry is used only after a listing has shown that the version's commit is the same object, and that no
//! file of the folder's logs was replaced, deleted or released. An entry holds no snapshot, so both are evicted separately.

use super::snapshots::unless_invalid;
use crate::cache::{Cached, Name};
use crate::error::Error;
use crate::limits::{ADVANCED_MAX, SNAPSHOT_DEADLINE};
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
    pub fn delayed(&self) -> Option<&Delayed> {
        match &self.published.selection {
            Selection::Delayed(delayed) => Some(delayed),
            Selection::Pinned(_) => None,
        }
    }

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

/// The commits after a delayed table's version that were made by a time.
struct Due {
    last: ListedCommit,
    /// The time of the commit after `last`, or `None` if there is none.
    until: Option<i64>,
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
            self.store_head(id, known);
            Ok(())
        })
    }

    fn store_head(&self, id: Uuid, head: KnownHead) -> Arc<KnownHead> {
        let head = Arc::new(head);
        self.cache.insert(Name::Head(id), Cached::Head(Arc::clone(&head)));
        self.measure_cache();
        head
    }

    /// Advances the entry of a delayed table to the last version that was committed by `time`. [`Self::reopen_head`] has to confirm
    /// the result. Returns `None` if that version has to be searched for.
    pub fn advance_head<'a>(
        &'a self,
        id: Uuid,
        known: &'a KnownHead,
        time: i64,
    ) -> BoxFuture<'a, Result<Option<Arc<KnownHead>>, Error>> {
        Box::pin(async move {
            let Some(delayed) = known.delayed() else {
                return Ok(None);
            };
            let Some(base) = self.cached(&known.log, known.commit, false) else {
                return Ok(None);
            };
            // Only the live log is listed, because commits that their writer has taken back are never published.
            let versions = base.version..=base.version + ADVANCED_MAX;
            let mut listed = self.log_of(&known.live).between(versions).await?;
            if !listed.commits.last().is_some_and(|last| listed.connects(known.commit, *last)) {
                return Ok(None);
            }
            let due = self.due_commits(&base, &listed.commits[1..], delayed.since, time).await;
            let Some(Due { last, until }) = unless_invalid(due)?.flatten() else {
                return Ok(None);
            };
            if until.is_none() && listed.end_of_log().is_none() {
                return Ok(None);
            }
            if self.cached(&known.log, last, false).is_none() {
                listed.truncate(last.version);
                let Some(derived) = self.derive(&base, &listed, last).await? else {
                    return Ok(None);
                };
                self.keep(derived, last, false);
            }
            let since = if last == known.commit { delayed.since } else { time };
            let selection =
                Selection::Delayed(Delayed { since, until, commit: last.facts(&known.live) });
            let Published { life, last_life, .. } = known.published;
            let advanced = KnownHead {
                published: Published { selection, life, last_life },
                live: known.live.clone(),
                log: known.log.clone(),
                commit: last,
                has_first_commit: known.has_first_commit,
            };
            Ok(Some(self.store_head(id, advanced)))
        })
    }

    /// Finds those of the `later` commits that were made by `time`. `base` precedes them, and was made by `since`. Returns `None` if
    /// one of them replaces the protocol or the metadata, which can change how commits are dated.
    async fn due_commits(
        &self,
        base: &TableSnapshot,
        later: &[ListedCommit],
        since: i64,
        time: i64,
    ) -> Result<Option<Due>, Error> {
        let times: Option<Vec<i64>> = if base.log()?.basis.own_times().is_some() {
            let facts = self.commit_facts(base, later, SNAPSHOT_DEADLINE).await?;
            facts.iter().map(|facts| facts.own_time).collect()
        } else {
            Some(later.iter().map(ListedCommit::written_ms).collect())
        };
        let Some(times) = times else {
            return Ok(None);
        };
        // Each commit counts as later than the one before it, whatever the clocks did.
        let ordered = times.iter().scan(since, |previous, own| {
            *previous = previous.saturating_add(1).max(*own);
            Some(*previous)
        });
        let due = &later[..ordered.take_while(|made| *made <= time).count()];
        let facts = self.commit_facts(base, due, SNAPSHOT_DEADLINE).await?;
        if facts.iter().any(|facts| facts.has_protocol || facts.has_metadata) {
            return Ok(None);
        }
        let last = due.last().copied().or(base.commit());
        Ok(last.map(|last| Due { last, until: times.get(due.len()).copied() }))
    }
}
