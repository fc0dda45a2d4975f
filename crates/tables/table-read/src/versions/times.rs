//! Finds the version of a Delta table that belongs to a time, by the rules of the Delta protocol.
//!
//! The log is listed once for each of its revisions, and after that only its new commits are.

use crate::cache::{Cached, Name};
use crate::error::Error;
use crate::limits::SNAPSHOT_DEADLINE;
use crate::log_files::{ListedCommit, LogFolder};
use crate::reader::TableReader;
use crate::snapshot::TableSnapshot;
use lakeport_types::ReadView;
use std::sync::{Arc, OnceLock};

/// Which version a time selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    LastAtOrBefore,
    FirstAtOrAfter,
}

/// The times of the consecutive versions at the end of a log that can all be read.
#[derive(Clone)]
pub(crate) struct CommitTimes {
    first: u64,
    times: Vec<Time>,
    last: ListedCommit,
    /// Writing a key that has no live object leaves the log's revision as it is. That happens when a tool copies or restores
    /// a log, and it can change the times only below this version.
    unsettled_below: u64,
    /// The live commits and checkpoints below that version.
    n_unsettled: usize,
}

/// The times of one commit, in milliseconds since the epoch.
#[derive(Clone)]
struct Time {
    /// When its file was written. Each counts as later than the one before it, whatever the clocks did.
    written: i64,
    /// Its in-commit timestamp, once a search has read it.
    own: OnceLock<i64>,
}

impl CommitTimes {
    pub(crate) fn memory(&self) -> u64 {
        (512 + self.times.capacity() * size_of::<Time>()) as u64
    }

    fn append(&mut self, commits: &[ListedCommit]) {
        self.times.reserve_exact(commits.len());
        for commit in commits {
            let earliest =
                self.times.last().map_or(i64::MIN, |last| last.written.saturating_add(1));
            let written = commit.written_ms().max(earliest);
            self.times.push(Time { written, own: OnceLock::new() });
            self.last = *commit;
        }
    }

    fn of(&self, version: u64) -> Result<&Time, Error> {
        let at = version.checked_sub(self.first).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.times.get(at)).ok_or_else(|| missing(version))
    }
}

fn missing(version: u64) -> Error {
    Error::InvalidLog { what: format!("the time of version {version} is missing") }
}

fn no_version(timestamp: i64, bound: Bound) -> Error {
    let reason = match bound {
        Bound::LastAtOrBefore => "no version exists at or before this timestamp",
        Bound::FirstAtOrAfter => "no version exists at or after this timestamp",
    };
    Error::NoSuchTimestamp { timestamp, reason: reason.to_owned() }
}

impl TableReader {
    /// Finds a version up to `latest` by a time, in milliseconds since the epoch. Fails with [`Error::NoSuchTimestamp`] if there is none.
    pub(crate) async fn version_by_time(
        &self,
        latest: &TableSnapshot,
        timestamp: i64,
        bound: Bound,
    ) -> Result<u64, Error> {
        let last_time = latest.timestamp.ok_or_else(|| missing(latest.version))?;
        if timestamp > last_time && bound == Bound::FirstAtOrAfter {
            return Err(no_version(timestamp, bound));
        }
        if timestamp >= last_time {
            return Ok(latest.version);
        }
        let times = self.commit_times(latest).await?;
        let mut versions = times.first..latest.version + 1;
        let own_times = latest.log()?.basis.own_times();
        let mut uses_own = own_times.is_some();
        // In-commit timestamps apply from the time at which they were enabled, and the times of files before it.
        let enabled = own_times.and_then(|own| own.enabled);
        if let Some(enabled) = enabled.filter(|enabled| enabled.version > times.first) {
            let version = enabled.version.min(latest.version);
            if timestamp == enabled.timestamp {
                return Ok(version);
            }
            uses_own = timestamp > enabled.timestamp;
            versions = if uses_own { version..versions.end } else { versions.start..version };
        }
        let mut low = versions.start;
        let mut high = versions.end;
        while low < high {
            let middle = low + (high - low) / 2;
            let known = times.of(middle)?;
            let time =
                if uses_own { self.own_time(latest, middle, known).await? } else { known.written };
            if time < timestamp || (time == timestamp && bound == Bound::LastAtOrBefore) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        match bound {
            Bound::LastAtOrBefore if low > versions.start => Ok(low - 1),
            Bound::FirstAtOrAfter if low <= latest.version => Ok(low),
            _ => Err(no_version(timestamp, bound)),
        }
    }

    async fn own_time(
        &self,
        latest: &TableSnapshot,
        version: u64,
        time: &Time,
    ) -> Result<i64, Error> {
        if let Some(own) = time.own.get() {
            return Ok(*own);
        }
        let commit = self.log_of(&latest.table).probe(version).await?.commit;
        let facts = self.commit_facts(latest, commit.as_slice(), SNAPSHOT_DEADLINE).await?;
        let own = facts.first().and_then(|facts| facts.own_time).ok_or_else(|| missing(version))?;
        Ok(*time.own.get_or_init(|| own))
    }

    /// Returns the times up to `latest`, or beyond it.
    async fn commit_times(&self, latest: &TableSnapshot) -> Result<Arc<CommitTimes>, Error> {
        let name = Name::Times(latest.table.for_log());
        let mut updated = None;
        if let Some(Cached::Times(known)) = self.cache.get(&name) {
            updated = self.update_times(&known, latest).await?;
            if updated.as_ref().is_some_and(|updated| Arc::ptr_eq(updated, &known)) {
                return Ok(known);
            }
        }
        let times = match updated {
            Some(updated) => updated,
            None => Arc::new(self.list_times(latest).await?),
        };
        // That commit was listed before the others, so its revision shows that the log has not changed meanwhile.
        if latest.commit() == Some(times.last) {
            self.cache.insert(name, Cached::Times(Arc::clone(&times)));
            self.measure_cache();
        }
        Ok(times)
    }

    /// Adds the commits up to `latest`. Returns `None` if the log has changed in another way.
    async fn update_times(
        &self,
        known: &Arc<CommitTimes>,
        latest: &TableSnapshot,
    ) -> Result<Option<Arc<CommitTimes>>, Error> {
        let Some(last) = latest.commit().filter(|last| last.revision == known.last.revision) else {
            return Ok(None);
        };
        let live = LogFolder::new(&self.store, &latest.table);
        if live.count_below(known.unsettled_below, known.n_unsettled).await? != known.n_unsettled {
            return Ok(None);
        }
        if last == known.last {
            return Ok(Some(Arc::clone(known)));
        }
        let versions = last.version.min(known.last.version)..=last.version.max(known.last.version);
        let listed = self.log_of(&latest.table).between(versions).await?;
        if !listed.connects(known.last, last) {
            return Ok(None);
        }
        if last.version < known.last.version {
            return Ok(Some(Arc::clone(known)));
        }
        let mut times = CommitTimes::clone(known);
        times.append(&listed.commits[1..]);
        Ok(Some(Arc::new(times)))
    }

    async fn list_times(&self, latest: &TableSnapshot) -> Result<CommitTimes, Error> {
        let table = &latest.table;
        let version = latest.version;
        // The live files are listed first, so that one which arrives meanwhile is noticed later.
        let live = LogFolder::new(&self.store, table).between(0..=version).await?;
        let in_view = if table.log_view == ReadView::Live {
            None
        } else {
            Some(self.log_of(table).between(0..=version).await?)
        };
        let readable = in_view.as_ref().unwrap_or(&live).readable_to(version);
        let first = *readable.first().ok_or_else(|| missing(version))?;
        let live_from = live.consecutive_to(version).first().map_or(version + 1, |one| one.version);
        let unsettled_below = first.version.max(live_from);
        let mut times = CommitTimes {
            first: first.version,
            times: Vec::new(),
            last: first,
            unsettled_below,
            n_unsettled: live.count_below(unsettled_below),
        };
        times.append(readable);
        Ok(times)
    }
}
