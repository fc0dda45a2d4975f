//! Decides from manifest lists whether a snapshot deletes rows. Its `operation` does not tell: some writers commit an
//! upsert as an `append`.

use super::list::ListedManifest;
use std::collections::HashSet;

/// Positions in [`super::ManifestCounts::files`].
const ADDED: usize = 0;
const EXISTING: usize = 1;
const DELETED: usize = 2;

/// Whether a snapshot with these `manifests` is known to remove no data file and to add no delete file. `parent` has the
/// manifests of its parent, unless that has expired.
pub fn deletes_nothing(
    snapshot_id: i64,
    manifests: &[ListedManifest],
    parent: Option<&[ListedManifest]>,
) -> bool {
    let Some(parent) = parent else {
        let mut own = manifests
            .iter()
            .filter(|listed| listed.manifest.added_snapshot_id.is_none_or(|id| id == snapshot_id));
        return own.all(|listed| {
            let deleting = if listed.manifest.has_deletes { ADDED } else { DELETED };
            listed.counts.is_some_and(|counts| counts.files[deleting] == 0)
        });
    };
    let new = only_in(manifests, parent);
    let gone = only_in(parent, manifests);
    // An append may merge manifests. Their files are then existing ones of a new manifest.
    let keeps_data = match count(&gone, false, &[ADDED, EXISTING]) {
        Some(0) => true,
        n_gone => n_gone.is_some() && n_gone <= count(&new, false, &[EXISTING]),
    };
    keeps_data
        && count(&new, true, &[ADDED]) == Some(0)
        && count(&new, true, &[EXISTING]) <= count(&gone, true, &[ADDED, EXISTING])
}

fn only_in<'a>(all: &'a [ListedManifest], others: &[ListedManifest]) -> Vec<&'a ListedManifest> {
    let paths: HashSet<&str> = others.iter().map(|other| other.manifest.path.as_str()).collect();
    all.iter().filter(|listed| !paths.contains(listed.manifest.path.as_str())).collect()
}

/// Counts the data files, or the delete files, that have one of these statuses. `None` if a manifest has no counts.
fn count(manifests: &[&ListedManifest], has_deletes: bool, statuses: &[usize]) -> Option<i64> {
    let mut of_kind = manifests.iter().filter(|listed| listed.manifest.has_deletes == has_deletes);
    of_kind.try_fold(0_i64, |sum, listed| {
        let files = listed.counts?.files;
        Some(statuses.iter().fold(sum, |sum, status| sum.saturating_add(files[*status])))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::{ManifestCounts, ManifestFile};

    /// A manifest that the snapshot `by` wrote. Names that begin with `-` are those of delete manifests.
    fn manifest(name: &str, by: i64, files: [i64; 3]) -> ListedManifest {
        ListedManifest {
            manifest: ManifestFile {
                has_deletes: name.starts_with('-'),
                added_snapshot_id: Some(by),
                ..ManifestFile::without_list(name)
            },
            counts: Some(ManifestCounts { files, rows: files }),
            ..ListedManifest::default()
        }
    }

    #[test]
    fn a_snapshot_that_removes_data_or_adds_deletes_is_no_append() {
        let old = || manifest("old", 1, [2, 0, 1]);
        let old_deletes = || manifest("-old", 1, [1, 0, 0]);
        let added = || manifest("new", 2, [1, 0, 0]);
        let parent = [old(), old_deletes()];
        for (manifests, expected) in [
            (vec![added(), old(), old_deletes()], true),
            (vec![manifest("merged", 2, [1, 2, 0]), manifest("-merged", 2, [0, 1, 0])], true),
            (vec![added(), old(), old_deletes(), manifest("-new", 2, [1, 0, 0])], false),
            (vec![added(), manifest("rewritten", 2, [0, 1, 1]), old_deletes()], false),
        ] {
            assert_eq!(deletes_nothing(2, &manifests, Some(&parent)), expected, "{manifests:?}");
            assert_eq!(deletes_nothing(2, &manifests, None), expected, "{manifests:?}");
        }
        assert!(!deletes_nothing(2, &[added()], Some(&parent)), "a manifest is left out");
    }

    #[test]
    fn without_counts_only_the_parent_tells() {
        let bare = |name| ListedManifest { counts: None, ..manifest(name, 2, [0; 3]) };
        assert!(deletes_nothing(2, &[bare("a"), bare("b")], Some(&[bare("a")])));
        assert!(!deletes_nothing(2, &[bare("b")], Some(&[bare("a")])));
        assert!(!deletes_nothing(2, &[bare("b")], None));
    }
}
