//! The manifests that consecutive steps add and remove, from as few manifest lists as possible.
//!
//! A list names every manifest of its snapshot, so reading one for each step would cost as much as the table is large. But
//! each manifest names the snapshot that added it. So for a series of appends, the lists at its ends show what each has
//! added. That counts only if it agrees with the summaries of all those snapshots. Otherwise, as when a writer has merged
//! manifests, the series is halved.

use super::manifests::ManifestList;
use super::steps::{Kind, Step};
use crate::error::Error;
use lakeport_iceberg_format::{ManifestFile, Snapshot};
use std::collections::HashMap;
use std::ops::Range;

/// Appends of one series. Each halving holds one more list in memory.
const SERIES_MAX: usize = 128;

/// The manifests with live files that only one of two lists has. One that a list names twice counts twice.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Difference {
    pub(super) removed: Vec<ManifestFile>,
    pub(super) added: Vec<ManifestFile>,
}

/// A step of one snapshot that only adds data files, according to its summary.
#[derive(Clone, Copy, Debug)]
pub(super) struct Append {
    snapshot_id: i64,
    n_files: u64,
}

impl Append {
    pub(super) fn of(step: &Step) -> Option<Self> {
        let before = step.before.as_ref()?;
        let after = step.after.as_ref()?;
        let count = |snapshot: &Snapshot, name: &str| snapshot.summary(name)?.parse::<u64>().ok();
        let growth = |name: &str| count(after, name)?.checked_sub(count(before, name)?);
        let n_files = growth("total-data-files")?;
        let is_append = step.kind == Kind::Forward
            && after.parent_id == Some(before.id)
            && after.operation() == Some("append")
            && growth("total-delete-files") == Some(0)
            && count(after, "added-data-files").is_none_or(|n_added| n_added == n_files);
        is_append.then_some(Self { snapshot_id: after.id, n_files })
    }
}

impl Difference {
    pub(super) fn between(before: &[ManifestFile], after: &[ManifestFile]) -> Self {
        // Writers put new manifests first, so most need no hash.
        let from_end = before.iter().rev().zip(after.iter().rev());
        let n_common = from_end.take_while(|(one, other)| one == other).count();
        let before = &before[..before.len() - n_common];
        let after = &after[..after.len() - n_common];
        let mut unmatched = HashMap::<&str, usize>::new();
        for manifest in before.iter().filter(|manifest| !manifest.is_empty()) {
            *unmatched.entry(&manifest.path).or_default() += 1;
        }
        let mut take = |manifest: &ManifestFile| {
            let count = unmatched.get_mut(manifest.path.as_str());
            count.filter(|n| **n > 0).map(|n| *n -= 1).is_some()
        };
        let added = after.iter().filter(|one| !one.is_empty() && !take(one)).cloned().collect();
        let removed = before.iter().filter(|one| !one.is_empty() && take(one)).cloned().collect();
        Self { removed, added }
    }

    /// Divides the difference of a series among its appends. `None` unless it consists of exactly their files.
    fn divide(self, series: &[Option<Append>]) -> Option<Vec<Self>> {
        if !self.removed.is_empty() || self.added.iter().any(|manifest| manifest.has_deletes) {
            return None;
        }
        let series: Vec<Append> = series.iter().copied().collect::<Option<_>>()?;
        let ids = series.iter().map(|append| append.snapshot_id);
        let positions: HashMap<i64, usize> = ids.zip(0..).collect();
        let mut parts = vec![Self::default(); series.len()];
        let mut n_missing: Vec<u64> = series.iter().map(|append| append.n_files).collect();
        for manifest in self.added {
            let at = *positions.get(&manifest.added_snapshot_id?)?;
            n_missing[at] = n_missing[at].checked_sub(manifest.n_live_files?)?;
            parts[at].added.push(manifest);
        }
        n_missing.iter().all(|n| *n == 0).then_some(parts)
    }
}

/// Finds the differences of steps that each begin where the one before ends.
pub(super) struct Search<'a> {
    /// For each step.
    pub(super) appends: &'a [Option<Append>],
    /// Reads the list that a step leads to.
    pub(super) list_after: &'a dyn Fn(usize) -> Result<ManifestList, Error>,
    /// Takes the differences, in the order of their steps.
    pub(super) each: &'a mut dyn FnMut(Difference) -> Result<(), Error>,
}

impl Search<'_> {
    /// `before` is the list that the first step begins with.
    pub(super) fn run(&mut self, mut before: ManifestList) -> Result<(), Error> {
        let mut start = 0;
        while start < self.appends.len() {
            let series = self.appends[start..].iter().take(SERIES_MAX);
            let end = start + series.take_while(|append| append.is_some()).count().max(1);
            let after = (self.list_after)(end - 1)?;
            self.between(start..end, &before, &after)?;
            before = after;
            start = end;
        }
        Ok(())
    }

    fn between(
        &mut self,
        steps: Range<usize>,
        before: &[ManifestFile],
        after: &[ManifestFile],
    ) -> Result<(), Error> {
        let whole = Difference::between(before, after);
        if steps.len() == 1 {
            return (self.each)(whole);
        }
        if let Some(parts) = whole.divide(&self.appends[steps.clone()]) {
            return parts.into_iter().try_for_each(&mut *self.each);
        }
        let middle = steps.start.midpoint(steps.end);
        let list = (self.list_after)(middle - 1)?;
        self.between(steps.start..middle, before, &list)?;
        self.between(middle..steps.end, &list, after)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::cell::Cell;

    #[derive(Clone, Copy, Debug)]
    enum Commit {
        Append,
        /// An append that merges its manifest with so many of the newest.
        Merge(usize),
        /// Has the summary of an append, but also adds a delete manifest.
        HiddenDelete,
        /// Removes the oldest manifest.
        Delete,
    }

    /// Returns the list before the commits and after each, and what their summaries say.
    fn history(commits: &[Commit]) -> (Vec<ManifestList>, Vec<Option<Append>>) {
        let mut list = Vec::<ManifestFile>::new();
        let mut lists = vec![ManifestList::default()];
        let mut appends = Vec::new();
        for (snapshot_id, commit) in (1..).zip(commits) {
            let manifest = |name: &str, n_files: u64| ManifestFile {
                added_snapshot_id: Some(snapshot_id),
                n_live_files: Some(n_files),
                ..ManifestFile::without_list(format!("{name}{snapshot_id}"))
            };
            match *commit {
                Commit::Append => list.insert(0, manifest("data", 1)),
                Commit::Merge(n_merged) => {
                    let newest = list.iter().take(n_merged).take_while(|one| !one.has_deletes);
                    let n_merged = newest.count();
                    let n_files: u64 = list.drain(..n_merged).filter_map(|m| m.n_live_files).sum();
                    list.insert(0, manifest("merged", n_files + 1));
                }
                Commit::HiddenDelete => {
                    list.insert(0, manifest("data", 1));
                    list.push(ManifestFile { has_deletes: true, ..manifest("deletes", 1) });
                }
                Commit::Delete => drop(list.pop()),
            }
            let is_append = !matches!(commit, Commit::Delete);
            appends.push(is_append.then_some(Append { snapshot_id, n_files: 1 }));
            lists.push(list.as_slice().into());
        }
        (lists, appends)
    }

    /// Checks the differences against those of all consecutive lists, and returns how many lists were read.
    fn n_lists_read(commits: &[Commit]) -> usize {
        let (lists, appends) = history(commits);
        let n_read = Cell::new(0);
        let list_after = |step: usize| {
            n_read.update(|n| n + 1);
            Ok(lists[step + 1].clone())
        };
        let mut found = Vec::new();
        let mut each = |difference| {
            found.push(difference);
            Ok(())
        };
        let mut search = Search { appends: &appends, list_after: &list_after, each: &mut each };
        search.run(lists[0].clone()).unwrap();
        let only_in = |own: &[ManifestFile], other: &[ManifestFile]| -> Vec<ManifestFile> {
            own.iter().filter(|manifest| !other.contains(manifest)).cloned().collect()
        };
        let expected = lists.windows(2).map(|pair| Difference {
            removed: only_in(&pair[0], &pair[1]),
            added: only_in(&pair[1], &pair[0]),
        });
        assert_eq!(found, expected.collect::<Vec<_>>());
        n_read.get()
    }

    #[test]
    fn a_series_of_appends_needs_only_its_last_list() {
        let mut commits = [Commit::Append; 100];
        assert_eq!(n_lists_read(&commits), 1);
        commits[70] = Commit::Merge(30);
        assert!(n_lists_read(&commits) <= 8);
    }

    #[test]
    fn a_manifest_counts_as_often_as_it_is_listed() {
        let list = |paths: &str| Vec::from_iter(paths.chars().map(ManifestFile::without_list));
        let expected = Difference { removed: list("b"), added: list("a") };
        assert_eq!(Difference::between(&list("bbac"), &list("aabc")), expected);
    }

    proptest! {
        #[test]
        fn every_step_gets_the_difference_of_its_own_lists(
            commits in vec(prop_oneof![
                6 => Just(Commit::Append),
                1 => (1..5_usize).prop_map(Commit::Merge),
                1 => Just(Commit::HiddenDelete),
                1 => Just(Commit::Delete),
            ], 1..40),
        ) {
            prop_assert!(n_lists_read(&commits) <= commits.len());
        }
    }
}
