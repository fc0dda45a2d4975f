//! Opens the snapshots of a Delta table. Every table here is one of [`TableRef::for_log`].

use super::by_version::ByVersion;
use crate::cache::{Cached, Name};
use crate::error::Error;
use crate::kernel::{Basis, Cancel, CommitFacts, KernelEngine, build_engine, load, load_later};
use crate::limits::{DERIVED_BACKWARD_MAX, DERIVED_FORWARD_MAX, SNAPSHOT_DEADLINE};
use crate::log_files::{ListedCommit, ListedLog, Probe};
use crate::reader::TableReader;
use crate::snapshot::{Log, Source, TableSnapshot};
use crate::table_ref::TableRef;
use futures::future::BoxFuture;
use lakeport_env::Mutant;
use lakeport_proto::index::LogRevision;
use std::sync::Arc;

/// The snapshots of one log may take this part of the cache.
const LOG_PART: u64 = 8;

type Snapshots = ByVersion<Arc<TableSnapshot>>;

fn count_hit(kind: &'static str) {
    metrics::counter!("lakeport_sharing_snapshot_cache_hits_total", "kind" => kind).increment(1);
}

fn weigh(all: &[&Arc<TableSnapshot>]) -> u64 {
    all.iter().map(|snapshot| snapshot.memory()).sum()
}

pub(super) fn unless_invalid<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Err(Error::InvalidLog { .. }) => Ok(None),
        result => result.map(Some),
    }
}

impl TableReader {
    /// Opens the last version that was acknowledged before the call.
    pub(crate) async fn open_latest(&self, table: &TableRef) -> Result<Arc<TableSnapshot>, Error> {
        let last = |table: &TableRef| self.snapshots(table).and_then(|all| all.last_in(..));
        let adopted = || {
            let live = last(&table.live_part()?)?;
            self.adopt(table, &live)
        };
        let Some(known) = last(table).or_else(adopted) else {
            return self.load_latest(table).await;
        };
        if Mutant::StaleTable.is_on() {
            return Ok(known);
        }
        let folder = self.log_of(table);
        let Probe { commit, next } = folder.probe(known.version).await?;
        let Some(commit) = commit.filter(|commit| known.commit() == Some(*commit)) else {
            self.forget_log(table);
            return self.load_latest(table).await;
        };
        if next.is_none() {
            count_hit("snapshot");
            let cached = self.cached(table, commit, true);
            return Ok(cached.unwrap_or_else(|| known.with_head(Some(commit.identity))));
        }
        let listed = folder.between(known.version..=known.version + DERIVED_FORWARD_MAX).await?;
        if let Some(last) = listed.end_of_log().filter(|last| last.version > known.version)
            && let Some(derived) = self.derive(&known, &listed, last).await?
        {
            return Ok(self.keep(derived, last, true));
        }
        self.load_latest(table).await
    }

    /// Opens a version. Later commits are not read, unless its own is missing or its log is invalid.
    pub(crate) async fn open_version(
        &self,
        table: &TableRef,
        version: u64,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let Probe { commit, next } = self.log_of(table).probe(version).await?;
        let opened = if let Some(commit) = commit {
            self.open_commit(table, commit, next.is_none()).await
        } else {
            let latest = self.open_latest(table).await?;
            if version == latest.version {
                return Ok(latest);
            }
            if version > latest.version {
                return Err(Error::NoSuchVersion { version, latest: latest.version });
            }
            // A checkpoint may be left of it.
            self.load(table, Some(version), latest.log()?.revision).await.map(Arc::new)
        };
        let Err(error @ Error::InvalidLog { .. }) = opened else {
            return opened;
        };
        let latest = self.open_latest(table).await?;
        let next = self.log_of(table).next_readable(version).await?;
        Err(match next.unwrap_or(latest.version) {
            earliest if earliest > version => Error::CleanedUp { version, earliest },
            _ => error,
        })
    }

    /// Returns the snapshot that had this [commit](TableSnapshot::commit), at the cost of one short listing. Returns `None` if it
    /// is no longer cached, if its commit is another object now, or if a file of its log was replaced or deleted.
    pub fn reopen<'a>(
        &'a self,
        table: &'a TableRef,
        commit: ListedCommit,
    ) -> BoxFuture<'a, Result<Option<Arc<TableSnapshot>>, Error>> {
        Box::pin(async move {
            let probe = self.log_of(table).probe(commit.version).await?;
            if probe.commit != Some(commit) {
                return Ok(None);
            }
            let Some(found) = self.cached(&table.for_log(), commit, probe.next.is_none()) else {
                return Ok(None);
            };
            count_hit("snapshot");
            self.check_keys(&found).await?;
            Ok(Some(found.with_files_of(table)))
        })
    }

    async fn open_commit(
        &self,
        table: &TableRef,
        commit: ListedCommit,
        is_last: bool,
    ) -> Result<Arc<TableSnapshot>, Error> {
        if let Some(known) = self.cached(table, commit, is_last) {
            count_hit("snapshot");
            return Ok(known);
        }
        let adopted = || {
            let live = self.nearest(&table.live_part()?, commit)?;
            self.adopt(table, &live)
        };
        if let Some(base) = self.nearest(table, commit).or_else(adopted) {
            if base.commit() == Some(commit) {
                return Ok(base.with_head(is_last.then_some(commit.identity)));
            }
            let versions = base.version.min(commit.version)..=base.version.max(commit.version);
            let listed = self.log_of(table).between(versions).await?;
            if let Some(derived) = self.derive(&base, &listed, commit).await? {
                return Ok(self.keep(derived, commit, is_last));
            }
        }
        let loaded = self.load(table, Some(commit.version), commit.revision).await?;
        Ok(self.keep(loaded, commit, is_last))
    }

    fn nearest(&self, table: &TableRef, commit: ListedCommit) -> Option<Arc<TableSnapshot>> {
        let all = self.snapshots(table)?;
        if all.revision != commit.revision {
            self.forget_log(table);
            return None;
        }
        let version = commit.version;
        let before = all.last_in(version.saturating_sub(DERIVED_FORWARD_MAX)..=version);
        let after = all.first_in(version + 1..=version + DERIVED_BACKWARD_MAX);
        let after = after.filter(|after| after.checkpoint() <= Some(version));
        before.into_iter().chain(after).min_by_key(|base| base.version.abs_diff(version))
    }

    /// Caches a version of [`TableRef::live_part`] for `table` too. Like any other, it is used only after a listing.
    fn adopt(&self, table: &TableRef, live: &TableSnapshot) -> Option<Arc<TableSnapshot>> {
        let commit = live.commit()?;
        let mut own = live.at_version(live.version, live.timestamp?).ok()?;
        own.table = table.clone();
        own.totals = Arc::clone(&live.totals);
        if let Source::Log(log) = &mut own.source {
            log.engine = self.engine_of(table);
        }
        Some(self.keep(own, commit, false))
    }

    fn engine_of(&self, table: &TableRef) -> KernelEngine {
        let store = self.store.with_view(table.log_view);
        build_engine(&store, self.files_in(table.clone()), &self.executor)
    }

    /// Derives a version from another one. `listed` has the log from the earlier to the later. Returns `None` if the version has to
    /// be loaded from its checkpoint, which also reports the faults of the log.
    pub(super) async fn derive(
        &self,
        base: &TableSnapshot,
        listed: &ListedLog,
        wanted: ListedCommit,
    ) -> Result<Option<TableSnapshot>, Error> {
        let log = base.log()?;
        let version = wanted.version;
        let is_later = version > base.version;
        let own_checkpoint = base.checkpoint();
        let is_closer =
            |checkpoint: u64| Some(checkpoint) > own_checkpoint && checkpoint <= version;
        if !log.commit.is_some_and(|commit| listed.connects(commit, wanted))
            || listed.checkpoints.iter().copied().any(is_closer)
        {
            return Ok(None);
        }
        // A checkpoint of an earlier version may have been written since `base` was loaded.
        if is_later && self.log_of(&base.table).hinted_checkpoint().await?.is_some_and(is_closer) {
            return Ok(None);
        }
        // A checksum file has the table's totals, which only the kernel reads.
        let derived = if listed.checksums.contains(&version) {
            None
        } else {
            unless_invalid(self.derive_from_facts(base, listed, wanted).await)?.flatten()
        };
        let derived = match derived {
            None if is_later => {
                let from = log.clone();
                let work = move |cancel: &Cancel| {
                    load_later(&*from.engine, from.kernel()?, version, cancel)
                };
                let Some(loaded) = unless_invalid(self.pool.run(SNAPSHOT_DEADLINE, work).await)?
                else {
                    return Ok(None);
                };
                let engine = Arc::clone(&log.engine);
                let mut later =
                    TableSnapshot::new(base.table.clone(), loaded, engine, log.revision)?;
                if later.checkpoint() == own_checkpoint {
                    later.key_check = base.key_check.for_version(version);
                }
                Some(later)
            }
            derived => derived,
        };
        Ok(derived.inspect(|_| count_hit("older_snapshot")))
    }

    /// Returns `None` unless both versions have the same protocol and metadata, and the time of the wanted one is known.
    async fn derive_from_facts(
        &self,
        base: &TableSnapshot,
        listed: &ListedLog,
        wanted: ListedCommit,
    ) -> Result<Option<TableSnapshot>, Error> {
        let is_later = wanted.version > base.version;
        let commits = &listed.commits[usize::from(is_later)..];
        let facts = self.commit_facts(base, commits, SNAPSHOT_DEADLINE).await?;
        let (own, between) =
            if is_later { (facts.last(), &facts[..]) } else { (facts.first(), &facts[1..]) };
        let replaces_state = |facts: &CommitFacts| facts.has_protocol || facts.has_metadata;
        let timestamp = if base.log()?.basis.own_times().is_some() {
            own.and_then(|facts| facts.own_time)
        } else {
            Some(wanted.written_ms())
        };
        match timestamp {
            Some(timestamp) if base.timestamp.is_some() && !between.iter().any(replaces_state) => {
                base.at_version(wanted.version, timestamp).map(Some)
            }
            _ => Ok(None),
        }
    }

    async fn load_latest(&self, table: &TableRef) -> Result<Arc<TableSnapshot>, Error> {
        let folder = self.log_of(table);
        // The revision is read before the log, so that a change during the load invalidates its result.
        let Some(revision) = folder.revision().await? else {
            return Err(Error::NotATable { table: table.to_string() });
        };
        let loaded = self.load(table, None, revision).await?;
        let version = loaded.version;
        let Probe { commit, next } = folder.probe(version).await?;
        // The kernel ends at a gap; what lies behind it would never be seen.
        if let Some(next) = next.filter(|next| *next > version + 1) {
            let what = format!("version {} is missing, and there is a version {next}", version + 1);
            return Err(Error::InvalidLog { what });
        }
        Ok(match commit {
            Some(commit) => self.keep(loaded, commit, true),
            None => Arc::new(loaded),
        })
    }

    /// Loads a version, or the latest, from its checkpoint. `revision` must have been read before.
    async fn load(
        &self,
        table: &TableRef,
        version: Option<u64>,
        revision: LogRevision,
    ) -> Result<TableSnapshot, Error> {
        metrics::counter!("lakeport_sharing_snapshot_cache_misses_total", "kind" => "snapshot")
            .increment(1);
        let engine = self.engine_of(table);
        let for_load = Arc::clone(&engine);
        let work = move |cancel: &Cancel| load(&*for_load, version, cancel);
        let loaded = self.pool.run(SNAPSHOT_DEADLINE, work).await?;
        TableSnapshot::new(table.clone(), loaded, engine, revision)
    }

    /// Returns a past version with the checkpoint from which any other node would scan it now. That may have been written
    /// since the version was cached, and it decides the order of the files.
    pub(crate) async fn with_last_checkpoint(
        &self,
        snapshot: &Arc<TableSnapshot>,
    ) -> Result<Arc<TableSnapshot>, Error> {
        let unchanged = || Ok(Arc::clone(snapshot));
        let Source::Log(log) = &snapshot.source else {
            return unchanged();
        };
        let version = snapshot.version;
        let own = snapshot.checkpoint();
        if snapshot.is_view || log.head.is_some() || own == Some(version) {
            return unchanged();
        }
        let folder = self.log_of(&snapshot.table);
        let later = own.map_or(0, |own| own + 1)..=version;
        if folder.hinted_checkpoint().await? <= own
            || folder.between(later).await?.checkpoints.is_empty()
        {
            return unchanged();
        }
        let engine = Arc::clone(&log.engine);
        let work = move |cancel: &Cancel| load(&*engine, Some(version), cancel);
        let loaded = self.pool.run(SNAPSHOT_DEADLINE, work).await?;
        let source = Source::Log(Log { basis: Basis::of(&loaded.kernel), ..log.clone() });
        self.store_snapshot(&snapshot.with_source(snapshot.table.for_log(), source.clone()));
        Ok(snapshot.with_source(snapshot.table.clone(), source))
    }

    fn snapshots(&self, table: &TableRef) -> Option<Arc<Snapshots>> {
        match self.cache.get(&Name::Snapshots(table.clone()))? {
            Cached::Snapshots { all, .. } => Some(all),
            _ => None,
        }
    }

    /// Returns the cached snapshot of a commit that has just been listed.
    pub(super) fn cached(
        &self,
        table: &TableRef,
        commit: ListedCommit,
        is_last: bool,
    ) -> Option<Arc<TableSnapshot>> {
        self.snapshots(table)?.with(commit.version, |known| {
            if known.commit() != Some(commit) {
                return None;
            }
            *known = known.with_head(is_last.then_some(commit.identity));
            Some(Arc::clone(known))
        })
    }

    /// Caches a new snapshot, unless its log has changed since it was read. Concurrent callers all get the first one.
    pub(super) fn keep(
        &self,
        mut snapshot: TableSnapshot,
        commit: ListedCommit,
        is_last: bool,
    ) -> Arc<TableSnapshot> {
        if let Some(known) = self.cached(&snapshot.table, commit, is_last) {
            return known;
        }
        if let Source::Log(log) = &mut snapshot.source {
            log.head = is_last.then_some(commit.identity);
            log.commit = (commit.revision == log.revision).then_some(commit);
        }
        let snapshot = Arc::new(snapshot);
        self.store_snapshot(&snapshot);
        snapshot
    }

    fn store_snapshot(&self, snapshot: &Arc<TableSnapshot>) {
        let Some(commit) = snapshot.commit() else {
            return;
        };
        let all = self.snapshots(&snapshot.table).filter(|all| all.revision == commit.revision);
        let all = all.unwrap_or_else(|| Snapshots::new(commit.revision, weigh));
        let bytes_max = self.cache.capacity() / LOG_PART;
        let bytes = all.insert(commit.version, Arc::clone(snapshot), bytes_max);
        self.cache
            .insert(Name::Snapshots(snapshot.table.clone()), Cached::Snapshots { all, bytes });
        self.measure_cache();
    }

    /// Frees the snapshots, commit times and file indexes of a log.
    pub(crate) fn forget_log(&self, table: &TableRef) {
        let table = table.for_log();
        self.indexes.forget_log(&table);
        self.cache.remove(&Name::Times(table.clone()));
        self.cache.remove(&Name::Snapshots(table));
        self.measure_cache();
    }
}
