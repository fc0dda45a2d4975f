//! The manifests on both sides of each step of a range, from one read of each manifest list.
//!
//! Consecutive lists share almost all manifests, so each manifest is kept once, with the lists that have it.

use super::files::Files;
use super::state::manifests_of;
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
    /// The data manifests of both sides.
    pub(super) kept: Vec<usize>,
    /// All delete manifests of this side, in ascending order.
    pub(super) deletes: [Vec<usize>; 2],
}

fn live_manifests(files: &Files, snapshot: Option<&Snapshot>) -> Result<Vec<ManifestFile>, Error> {
    let all = snapshot.map(|snapshot| manifests_of(files, snapshot));
    let mut all = all.transpose()?.unwrap_or_default();
    if all.iter().any(|manifest| manifest.is_encrypted) {
        let what = "it is encrypted".to_owned();
        return Err(Error::Inaccessible { what });
    }
    all.retain(|manifest| !manifest.is_empty());
    Ok(all)
}

impl RangeManifests {
    pub(super) fn read(files: &Files, steps: &[Step]) -> Result<Self, Error> {
        let id_of = |snapshot: &Option<Snapshot>| snapshot.as_ref().map(|snapshot| snapshot.id);
        let mut this = Self::default();
        let mut by_path = HashMap::new();
        let mut previous = None::<&Step>;
        for step in steps {
            let follows = previous.is_some_and(|previous| {
                previous.kind != Kind::Append && id_of(&previous.after) == id_of(&step.before)
            });
            if !follows {
                this.add_list(&mut by_path, live_manifests(files, step.before.as_ref())?);
            }
            this.lists_before.push(this.n_lists - 1);
            let mut after = live_manifests(files, step.after.as_ref())?;
            if let Some(id) = step.added_by() {
                after.retain(|one| {
                    one.has_deletes || one.added_snapshot_id.is_none_or(|by| by == id)
                });
            }
            this.add_list(&mut by_path, after);
            if this.listed.len() > LISTED_MAX {
                return Err(Error::TooManyVersions { start: steps[0].version, end: step.version });
            }
            previous = Some(step);
        }
        Ok(this)
    }

    /// `by_path` has the last entry of each path.
    fn add_list(&mut self, by_path: &mut HashMap<String, usize>, manifests: Vec<ManifestFile>) {
        let list = self.n_lists;
        for manifest in manifests {
            let known = by_path.get(&manifest.path).copied();
            match known.filter(|at| self.listed[*at].lists.end == list) {
                Some(at) => self.listed[at].lists.end += 1,
                None => {
                    by_path.insert(manifest.path.clone(), self.listed.len());
                    self.listed.push(Listed { manifest, lists: list..list + 1 });
                }
            }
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
            lists in vec((btree_set(0..7_u8, 0..7), any::<bool>()), 1..10),
        ) {
            let mut all = RangeManifests::default();
            let mut by_path = HashMap::new();
            for (at, (list, is_step)) in lists.iter().enumerate() {
                all.add_list(&mut by_path, list.iter().map(manifest).collect());
                all.lists_before.extend(at.checked_sub(1).filter(|_| *is_step));
            }
            let data: BTreeSet<u8> = (0..4).collect();
            let listed = |indexes: &[usize]| numbers(indexes.iter().map(|at| &all[*at]));
            for (sides, before) in all.sides().zip(&all.lists_before) {
                let both = [&lists[*before].0, &lists[before + 1].0];
                prop_assert_eq!(listed(&sides.kept), &(both[0] & both[1]) & &data);
                for (side, own) in both.into_iter().enumerate() {
                    prop_assert_eq!(numbers(&sides.data[side]), &(own - both[1 - side]) & &data);
                    prop_assert_eq!(listed(&sides.deletes[side]), own - &data);
                }
            }
        }
    }
}
