//! The manifests on both sides of each step of a range.
//!
//! Consecutive lists share almost all manifests, so each manifest is kept once, with the lists that have it. A manifest that
//! a step keeps matters only for its deletes. So until the range has a delete manifest, the lists consist of the others alone.

use super::differences::{Append, Difference, Search};
use super::files::Files;
use super::manifests::{ManifestList, manifests_of};
use super::steps::{Kind, Step};
use crate::error::Error;
use crate::limits::MANIFESTS_MAX;
use lakeport_iceberg_format::{ManifestFile, Snapshot};
use std::collections::HashMap;
use std::ops::{Index, Range};

/// Manifests of one range. A single step may have two thirds of them.
const LISTED_MAX: usize = 3 * MANIFESTS_MAX;

/// Its manifests are named by their indexes.
#[derive(Default)]
pub(super) struct RangeManifests {
    /// In the order in which they appear. One that returns, as by a rollback, has a further entry.
    listed: Vec<Listed>,
    n_lists: usize,
    /// For each step, the number of the list before it. The next list is the one after it.
    lists_before: Vec<usize>,
    /// The manifests of the last list, by their paths.
    last: HashMap<String, Vec<usize>>,
    has_deletes: bool,
}

struct Listed {
    manifest: ManifestFile,
    /// The numbers of the consecutive lists that have it.
    lists: Range<usize>,
}

/// The manifests of a step: those before it and those after it.
#[derive(Default)]
pub(super) struct Sides {
    /// The data manifests that only this side has.
    pub(super) data: [Vec<ManifestFile>; 2],
    /// The data manifests of both sides. They may be left out if neither side has deletes.
    pub(super) kept: Vec<usize>,
    /// All delete manifests of this side, in ascending order.
    pub(super) deletes: [Vec<usize>; 2],
}

fn list_of(files: &Files, snapshot: Option<&Snapshot>) -> Result<ManifestList, Error> {
    let all = snapshot.map(|snapshot| manifests_of(files, snapshot));
    let all = all.transpose()?.unwrap_or_default();
    if all.iter().any(|manifest| manifest.is_encrypted) {
        let what = "it is encrypted".to_owned();
        return Err(Error::Inaccessible { what });
    }
    Ok(all)
}

fn list_after(files: &Files, step: &Step) -> Result<ManifestList, Error> {
    let all = list_of(files, step.after.as_ref())?;
    let Some(id) = step.added_by() else {
        return Ok(all);
    };
    let own = all.iter().filter(|m| m.has_deletes || m.added_snapshot_id.is_none_or(|by| by == id));
    Ok(own.cloned().collect())
}

/// Whether a step begins with the list that another ends with.
fn is_followed_by(step: &Step, next: &Step) -> bool {
    let id_of = |snapshot: &Option<Snapshot>| snapshot.as_ref().map(|snapshot| snapshot.id);
    step.kind != Kind::Append && id_of(&step.after) == id_of(&next.before)
}

impl RangeManifests {
    pub(super) fn read(files: &Files, steps: &[Step]) -> Result<Self, Error> {
        let too_many =
            |step: &Step| Error::TooManyVersions { start: steps[0].version, end: step.version };
        let mut this = Self::default();
        for run in steps.chunk_by(is_followed_by) {
            let first = list_of(files, run[0].before.as_ref())?;
            let appends: Vec<_> = run.iter().map(Append::of).collect();
            let mut differences = Vec::new();
            let mut n_listed = this.listed.len();
            let mut each = |difference: Difference| {
                n_listed += difference.added.len();
                if n_listed > LISTED_MAX {
                    return Err(too_many(&run[differences.len()]));
                }
                differences.push(difference);
                Ok(())
            };
            let list_after = |step: usize| list_after(files, &run[step]);
            let mut search = Search { appends: &appends, list_after: &list_after, each: &mut each };
            search.run(first.clone())?;
            this.add_run(&first, differences);
            if this.listed.len() > LISTED_MAX {
                return Err(too_many(&run[run.len() - 1]));
            }
        }
        this.last = HashMap::new();
        Ok(this)
    }

    /// Adds consecutive steps, which begin with the list `first`.
    fn add_run(&mut self, first: &[ManifestFile], differences: Vec<Difference>) {
        let mut all = first.iter().chain(differences.iter().flat_map(|one| &one.added));
        self.has_deletes |= all.any(|manifest| manifest.has_deletes && !manifest.is_empty());
        if self.has_deletes {
            self.add_list(first);
        }
        for difference in differences {
            if !self.has_deletes {
                self.add_list(&difference.removed);
            }
            self.lists_before.push(self.n_lists - 1);
            self.add_changed_list(difference);
        }
    }

    fn add_list(&mut self, manifests: &[ManifestFile]) {
        let last: Vec<_> = self.last.values().flatten().map(|at| self[*at].clone()).collect();
        self.add_changed_list(Difference::between(&last, manifests));
    }

    /// Adds the list that has this difference from the last one.
    fn add_changed_list(&mut self, difference: Difference) {
        let list = self.n_lists;
        for manifest in difference.removed {
            let mut entries = self.last.remove(&manifest.path).unwrap_or_default();
            if let Some(at) = entries.pop() {
                self.listed[at].lists.end = list;
            }
            if !entries.is_empty() {
                self.last.insert(manifest.path, entries);
            }
        }
        for manifest in difference.added {
            self.last.entry(manifest.path.clone()).or_default().push(self.listed.len());
            self.listed.push(Listed { manifest, lists: list..usize::MAX });
        }
        self.n_lists += 1;
    }

    /// Whether each side of a step has a manifest.
    fn is_on_sides(&self, manifest: usize, step: usize) -> [bool; 2] {
        let before = self.lists_before[step];
        [before, before + 1].map(|list| self.listed[manifest].lists.contains(&list))
    }

    pub(super) fn is_kept(&self, manifest: usize, step: usize) -> bool {
        self.is_on_sides(manifest, step) == [true, true]
    }

    /// Returns the sides of each step.
    pub(super) fn sides(&self) -> impl Iterator<Item = Sides> + '_ {
        let mut live = Vec::<usize>::new();
        let mut n_seen = 0;
        self.lists_before.iter().enumerate().map(move |(step, before)| {
            let end = self.listed.partition_point(|listed| listed.lists.start <= before + 1);
            live.extend(n_seen..end);
            n_seen = end;
            live.retain(|at| self.listed[*at].lists.end > *before);
            let mut sides = Sides::default();
            for &at in &live {
                let [is_before, is_after] = self.is_on_sides(at, step);
                if self[at].has_deletes {
                    sides.deletes[0].extend(is_before.then_some(at));
                    sides.deletes[1].extend(is_after.then_some(at));
                } else if is_before && is_after {
                    sides.kept.push(at);
                } else {
                    sides.data[usize::from(is_after)].push(self[at].clone());
                }
            }
            sides
        })
    }
}

impl Index<usize> for RangeManifests {
    type Output = ManifestFile;

    fn index(&self, at: usize) -> &ManifestFile {
        &self.listed[at].manifest
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::{btree_set, vec};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    fn manifest(number: &u8) -> ManifestFile {
        ManifestFile { has_deletes: *number >= 4, ..ManifestFile::without_list(number.to_string()) }
    }

    fn numbers<'a>(manifests: impl IntoIterator<Item = &'a ManifestFile>) -> BTreeSet<u8> {
        manifests.into_iter().map(|manifest| manifest.path.parse().unwrap()).collect()
    }

    proptest! {
        /// A list that no step leads to is that of a compaction.
        #[test]
        fn the_sides_of_a_step_are_its_two_lists(
            lists in prop_oneof![Just(4_u8), Just(7_u8)].prop_flat_map(|end| {
                vec((btree_set(0..end, 0..usize::from(end)), any::<bool>()), 1..10)
            }),
        ) {
            let mut all = RangeManifests::default();
            let mut steps = Vec::new();
            for run in lists.chunk_by(|_, (_, is_step)| *is_step) {
                let whole: Vec<Vec<_>> =
                    run.iter().map(|(list, _)| list.iter().map(manifest).collect()).collect();
                let differences = whole.windows(2).map(|w| Difference::between(&w[0], &w[1]));
                all.add_run(&whole[0], differences.collect());
                steps.extend(run.windows(2).map(|pair| [&pair[0].0, &pair[1].0]));
            }
            prop_assert_eq!(all.sides().count(), steps.len());
            let data: BTreeSet<u8> = (0..4).collect();
            let listed = |indexes: &[usize]| numbers(indexes.iter().map(|at| &all[*at]));
            for (sides, both) in all.sides().zip(steps) {
                if !sides.kept.is_empty() || both.iter().any(|list| !list.is_subset(&data)) {
                    prop_assert_eq!(listed(&sides.kept), &(both[0] & both[1]) & &data);
                }
                for (side, own) in both.into_iter().enumerate() {
                    prop_assert_eq!(numbers(&sides.data[side]), &(own - both[1 - side]) & &data);
                    prop_assert_eq!(listed(&sides.deletes[side]), own - &data);
                }
            }
        }
    }
}
