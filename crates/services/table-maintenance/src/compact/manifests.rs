//! Chooses the manifests to merge.

use lakeport_iceberg_format::{ListedManifest, TableMetadata};
use std::collections::{BTreeMap, HashSet};

/// The table property with the number of small manifests that are worth merging, and Iceberg's
/// default for it.
const MIN_COUNT: (&str, usize) = ("commit.manifest.min-count-to-merge", 100);

/// Half the size at which a new manifest is closed.
const SMALL_BYTES: i64 = 4 << 20;

/// The limit for one commit, whose new manifests are in memory together.
const COMMIT_BYTES_MAX: i64 = 64 << 20;

#[derive(Default)]
pub(super) struct Merge {
    pub(super) paths: HashSet<String>,
    /// Whether others are left for the next commit.
    pub(super) has_more: bool,
}

pub(super) fn min_count(table: &TableMetadata) -> usize {
    let value = table.properties().get(MIN_COUNT.0);
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(MIN_COUNT.1)
}

/// Chooses the small manifests, if there are at least `min_count` that can be merged with another.
pub(super) fn to_merge<'a>(
    list: impl Iterator<Item = &'a ListedManifest>,
    min_count: usize,
) -> Merge {
    let mut kinds: BTreeMap<_, Vec<&ListedManifest>> = BTreeMap::new();
    for listed in list.filter(|listed| listed.len < SMALL_BYTES) {
        let kind = (listed.manifest.has_deletes, listed.manifest.spec_id);
        kinds.entry(kind).or_default().push(listed);
    }
    let small: Vec<_> = kinds.into_values().filter(|all| all.len() > 1).flatten().collect();
    let mut merge = Merge::default();
    let mut bytes = 0;
    if small.len() < min_count {
        return merge;
    }
    for listed in small {
        bytes += listed.len.max(0);
        merge.has_more = bytes > COMMIT_BYTES_MAX;
        if merge.has_more {
            break;
        }
        merge.paths.insert(listed.manifest.path.clone());
    }
    merge
}

#[cfg(test)]
mod tests {
    use super::*;
    use lakeport_iceberg_format::ManifestFile;

    /// Manifests are given as spec id and size in MiB.
    fn chosen(manifests: &[(i32, i64)], min_count: usize) -> (usize, bool) {
        let list = manifests.iter().enumerate().map(|(at, (spec_id, size))| ListedManifest {
            manifest: ManifestFile {
                spec_id: Some(*spec_id),
                ..ManifestFile::without_list(at.to_string())
            },
            len: size << 20,
            ..ListedManifest::default()
        });
        let merge = to_merge(list.collect::<Vec<_>>().iter(), min_count);
        (merge.paths.len(), merge.has_more)
    }

    #[test]
    fn only_small_manifests_with_a_partner_count() {
        let list = [(0, 1), (0, 1), (0, 4), (1, 1)];
        assert_eq!(chosen(&list, 3), (0, false));
        assert_eq!(chosen(&list, 2), (2, false));
        assert_eq!(chosen(&list[1..], 0), (0, false));
        assert_eq!(chosen(&[(0, 1); 100], 100), (64, true));
    }
}
