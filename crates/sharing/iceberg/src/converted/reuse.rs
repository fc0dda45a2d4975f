//! Takes over the manifests of an earlier conversion, or their entries.

use super::contents::{FileId, FileKind, FileSet, Manifest};
use super::manifests::{Job, Manifests, Size};
use crate::merging::{Mergeable, merged_runs};
use lakeport_table_read::Error;
use std::collections::BTreeMap;

/// Returns the earlier manifests that the new version lists unchanged, and copies the remaining entries of
/// the others to `new`. `removed` has the earlier files that the new version lacks.
pub(super) fn reuse_manifests(
    job: Job<'_>,
    new: &mut Manifests,
    mut removed: FileSet,
) -> Result<Vec<Manifest>, Error> {
    let mut by_kind = BTreeMap::<FileKind, Vec<&Manifest>>::new();
    for manifest in &job.options.earlier.manifests {
        if let Some(kind) = manifest.kind() {
            by_kind.entry(kind).or_default().push(manifest);
        }
    }
    let mut reused = Vec::new();
    for (kind, manifests) in &by_kind {
        let mut unchanged = Vec::new();
        for manifest in manifests.iter().copied() {
            let mut lost = FileSet::default();
            let mut n_lost = 0;
            for id in &manifest.contents.files {
                if removed.take(*id) {
                    lost.add(*id);
                    n_lost += 1;
                }
            }
            if n_lost == 0 && job.options.shares_manifests && manifest.is_shared() {
                unchanged.push(manifest);
            } else if n_lost < manifest.contents.files.len() {
                copy_without(job, new, manifest, kind, lost)?;
            }
        }
        let mut sizes: Vec<Size> = unchanged.iter().copied().map(Size::of).collect();
        sizes.extend(new.open_size(kind));
        for (manifest, is_merged) in unchanged.into_iter().zip(to_merge(&sizes)) {
            if is_merged {
                copy_without(job, new, manifest, kind, FileSet::default())?;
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
    kind: &FileKind,
    mut lost: FileSet,
) -> Result<(), Error> {
    manifest.for_each_entry(job.files, |entry| {
        let id = FileId::of(entry);
        if lost.take(id) { Ok(()) } else { new.copy(job, entry, id, kind) }
    })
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
