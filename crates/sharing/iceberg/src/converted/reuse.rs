//! Takes over the manifests of an earlier conversion, or their entries.

use super::contents::{Entries, FileId, FileSet, Manifest};
use super::manifests::{Job, Manifests, Size};
use crate::merging::{Mergeable, merged_runs};
use lakeport_iceberg_format::Entry;
use lakeport_table_read::Error;
use std::iter::Peekable;

/// Returns the earlier manifests that the new version lists unchanged, and copies the remaining entries of
/// the others to `new`. `removed` has the earlier files that the new version lacks.
pub(super) fn reuse_manifests(
    job: Job<'_>,
    new: &mut Manifests,
    mut removed: FileSet,
) -> Result<Vec<Manifest>, Error> {
    let mut reused = Vec::new();
    for is_vague in [false, true] {
        let mut unchanged = Vec::new();
        for manifest in job.options.earlier.manifests.iter().filter(|m| m.is_vague == is_vague) {
            let mut lost = FileSet::default();
            let mut n_lost = 0;
            for id in &manifest.contents.files {
                if removed.take(*id).is_some() {
                    lost.add(*id, is_vague);
                    n_lost += 1;
                }
            }
            if n_lost == 0 && job.options.shares_manifests && manifest.is_shared() {
                unchanged.push(manifest);
            } else if n_lost < manifest.contents.files.len() {
                copy_without(job, new, manifest, lost)?;
            }
        }
        let mut sizes: Vec<Size> = unchanged.iter().copied().map(Size::of).collect();
        sizes.extend(new.open_size(is_vague));
        for (manifest, is_merged) in unchanged.into_iter().zip(to_merge(&sizes)) {
            if is_merged {
                copy_without(job, new, manifest, FileSet::default())?;
            } else {
                reused.push(manifest.clone());
            }
        }
    }
    Ok(reused)
}

/// Decides for each manifest whether it is merged. Positions count files instead of commits, so a
/// large manifest waits for a proportionate number of new files.
fn to_merge(sizes: &[Size]) -> Vec<bool> {
    let mut n_files = 0;
    let mut manifests = Vec::new();
    for size in sizes {
        manifests.push(Mergeable { commit: n_files, n_bytes: size.n_bytes, kind: 0 });
        n_files += size.n_files;
    }
    let mut is_merged = vec![false; sizes.len()];
    for run in merged_runs(&manifests, n_files.saturating_sub(1)) {
        if run.len() > 1 {
            is_merged[run].fill(true);
        }
    }
    is_merged
}

fn copy_without(
    job: Job<'_>,
    new: &mut Manifests,
    manifest: &Manifest,
    mut lost: FileSet,
) -> Result<(), Error> {
    let mut copy = |entry: &Entry<'_>| {
        let id = FileId::of(entry);
        match lost.take(id) {
            Some(_) => Ok(()),
            None => new.copy(job, entry, id, manifest.is_vague),
        }
    };
    let mut entries = Entries::new(vec![manifest]);
    while entries.visit_next(job.files, &mut copy)?.is_some() {}
    Ok(())
}

/// A file of a reproducible conversion that the earlier conversion has described.
pub(super) struct KeptFile {
    pub(super) key: String,
    pub(super) id: FileId,
    pub(super) is_vague: bool,
}

/// Copies the entries of kept files in the order of their keys, which is also their order in the earlier manifests.
pub(super) struct KeptEntries<'a> {
    job: Job<'a>,
    files: Peekable<std::vec::IntoIter<KeptFile>>,
    /// The earlier entries without and with vague times.
    entries: [Entries<'a>; 2],
}

impl<'a> KeptEntries<'a> {
    pub(super) fn new(job: Job<'a>, mut files: Vec<KeptFile>) -> Self {
        files.sort_unstable_by(|a, b| a.key.cmp(&b.key));
        let earlier = &job.options.earlier.manifests;
        let entries = [false, true].map(|is_vague| {
            Entries::new(earlier.iter().filter(|manifest| manifest.is_vague == is_vague).collect())
        });
        Self { job, files: files.into_iter().peekable(), entries }
    }

    /// Copies the entries whose keys sort before `key`, or else all that are left.
    pub(super) fn copy_before(
        &mut self,
        key: Option<&str>,
        new: &mut Manifests,
    ) -> Result<(), Error> {
        let job = self.job;
        let changed = || Error::invalid_metadata("earlier manifests have changed".to_owned());
        let is_due = |file: &KeptFile| key.is_none_or(|key| file.key.as_str() < key);
        while let Some(file) = self.files.next_if(is_due) {
            let mut copy = |entry: &Entry<'_>| -> Result<bool, Error> {
                let is_found = FileId::of(entry) == file.id;
                if is_found {
                    new.copy(job, entry, file.id, file.is_vague)?;
                }
                Ok(is_found)
            };
            let entries = &mut self.entries[usize::from(file.is_vague)];
            while !entries.visit_next(job.files, &mut copy)?.ok_or_else(changed)? {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_manifests_are_merged_without_the_large_one() {
        let size = |n_files: u64| Size { n_files, n_bytes: 4_000 + 100 * n_files };
        let merged = |n_small: usize| {
            let mut sizes = vec![size(1); n_small + 1];
            sizes[0] = size(320);
            to_merge(&sizes)
        };
        assert_eq!(merged(15), [false; 16]);
        assert_eq!(merged(16), [&[false][..], &[true; 16][..]].concat());
    }
}
