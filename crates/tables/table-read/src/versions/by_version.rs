//! The values that are cached for the versions of one Delta log.
//!
//! Most versions are read only while they are the latest or the published one. So a version is *passed* once the next
//! higher one is inserted, and only a few passed versions are kept. One that is still read several versions later, as a pinned one
//! is, no longer counts as passed.

use lakeport_proto::index::LogRevision;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::RangeBounds;
use std::sync::Arc;

/// Versions of one log. Each pinned share may have its own.
const VERSIONS_MAX: usize = 256;
/// Passed versions, which serve streams and queries that began a few commits ago.
const PASSED_MAX: usize = 8;
/// A read within so many insertions after a version's own may be that of a stream, which will not return to it.
const RECENT_INSERTIONS: u64 = 4;
/// Passed versions may add this part of what the others take, and [`PASSED_BYTES`] more.
const PASSED_PART: u64 = 4;
const PASSED_BYTES: u64 = 512 * 1024;

/// Returns the bytes that some values take together.
pub(crate) type Weigh<T> = fn(&[&T]) -> u64;

pub(crate) struct ByVersion<T> {
    /// The revision of the log that all values belong to.
    pub(crate) revision: LogRevision,
    weigh: Weigh<T>,
    entries: Mutex<Entries<T>>,
}

struct Entries<T> {
    by_version: BTreeMap<u64, Entry<T>>,
    n_uses: u64,
    n_insertions: u64,
}

struct Entry<T> {
    value: T,
    /// The value of `n_uses` at its last use.
    used: u64,
    /// The value of `n_insertions` at its insertion.
    inserted: u64,
    is_passed: bool,
}

impl<T: Clone> ByVersion<T> {
    pub(crate) fn new(revision: LogRevision, weigh: Weigh<T>) -> Arc<Self> {
        let entries =
            Mutex::new(Entries { by_version: BTreeMap::new(), n_uses: 0, n_insertions: 0 });
        Arc::new(Self { revision, weigh, entries })
    }

    /// Uses the value of a version. `read` may replace it by one of the same weight.
    pub(crate) fn with<R>(
        &self,
        version: u64,
        read: impl FnOnce(&mut T) -> Option<R>,
    ) -> Option<R> {
        let mut entries = self.entries.lock();
        entries.n_uses += 1;
        let used = entries.n_uses;
        let n_insertions = entries.n_insertions;
        let entry = entries.by_version.get_mut(&version)?;
        entry.used = used;
        entry.is_passed &= n_insertions - entry.inserted <= RECENT_INSERTIONS;
        read(&mut entry.value)
    }

    /// Returns the value of the lowest of these versions. That does not count as a use.
    pub(crate) fn first_in(&self, versions: impl RangeBounds<u64>) -> Option<T> {
        self.entries.lock().by_version.range(versions).next().map(|(_, entry)| entry.value.clone())
    }

    /// Returns the value of the highest of these versions. That does not count as a use.
    pub(crate) fn last_in(&self, versions: impl RangeBounds<u64>) -> Option<T> {
        let entries = self.entries.lock();
        entries.by_version.range(versions).next_back().map(|(_, entry)| entry.value.clone())
    }

    /// Sets the value of a version, and evicts others until all take at most `bytes_max`. Returns what they take then.
    pub(crate) fn insert(&self, version: u64, value: T, bytes_max: u64) -> u64 {
        let mut entries = self.entries.lock();
        entries.n_uses += 1;
        let used = entries.n_uses;
        entries.n_insertions += 1;
        let inserted = entries.n_insertions;
        let all = &mut entries.by_version;
        if let Some((_, before)) = all.range_mut(..version).next_back() {
            before.is_passed = true;
        }
        all.insert(version, Entry { value, used, inserted, is_passed: false });
        loop {
            let values: Vec<&T> = all.values().map(|entry| &entry.value).collect();
            let in_use = all.values().filter(|entry| !entry.is_passed);
            let in_use: Vec<&T> = in_use.map(|entry| &entry.value).collect();
            let bytes = (self.weigh)(&values);
            let needed = (self.weigh)(&in_use);
            let fits = values.len() <= VERSIONS_MAX
                && values.len() - in_use.len() <= PASSED_MAX
                && bytes <= bytes_max.min(needed + needed / PASSED_PART + PASSED_BYTES);
            let others = all.iter().filter(|(other, _)| **other != version);
            let evicted = others.min_by_key(|(_, entry)| (!entry.is_passed, entry.used));
            match evicted.map(|(other, _)| *other).filter(|_| !fits) {
                Some(other) => drop(all.remove(&other)),
                None => return bytes,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each value is its own weight.
    fn weights() -> Arc<ByVersion<u64>> {
        ByVersion::new(LogRevision::default(), |all| all.iter().copied().sum())
    }

    fn versions(all: &ByVersion<u64>) -> Vec<u64> {
        all.entries.lock().by_version.keys().copied().collect()
    }

    #[test]
    fn only_a_version_that_is_read_much_later_outlasts_any_number_of_commits() {
        let all = weights();
        for version in 0..6 {
            all.insert(version, 1, u64::MAX);
        }
        assert_eq!(all.with(0, |value| Some(*value)), Some(1));
        for version in 6..=1_000 {
            all.insert(version, 1, u64::MAX);
            all.with(version - 1, |_| Some(()));
        }
        assert_eq!(versions(&all), [0].into_iter().chain(992..=1_000).collect::<Vec<_>>());
    }

    #[test]
    fn large_passed_versions_are_not_kept() {
        let all = weights();
        let large = 4 * PASSED_BYTES;
        all.insert(0, large, u64::MAX);
        assert_eq!(all.insert(1, large, u64::MAX), large);
        assert_eq!(versions(&all), [1]);
    }

    #[test]
    fn the_least_recently_used_version_gives_way_to_the_limit() {
        let all = weights();
        for version in [9, 8, 7] {
            all.insert(version, 10, 30);
        }
        all.with(9, |_| Some(()));
        assert_eq!(all.insert(6, 10, 30), 30);
        assert_eq!(versions(&all), [6, 7, 9]);
        assert_eq!(all.insert(5, 50, 30), 50);
        assert_eq!(versions(&all), [5]);
    }
}
