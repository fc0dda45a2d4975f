//! Divides the manifests of a snapshot into the units of the file index.
//!
//! A unit costs each query as much as a dozen files, and many writers add a manifest of one file with each commit. So small
//! manifests are indexed together, in groups. A hash of its path decides whether a manifest begins a group, so a commit
//! changes only the groups that it adds to or removes from.

use super::file_schema::{Digest, digest};
use super::manifests::is_small;
use super::state::{IcebergSnapshot, IcebergState};
use crate::index::Unit;
use crate::table_ref::TableRef;
use lakeport_iceberg_format::ManifestFile;
use std::collections::BTreeSet;
use std::ops::Range;

/// The mean number of manifests in a group.
const GROUP_MANIFESTS: u8 = 32;

/// Consecutive manifests.
pub(super) struct Group {
    names: Vec<Digest>,
    manifests: Range<usize>,
    n_files: Option<u64>,
}

/// Writers put new manifests first. Those before the first group stay single, so that a commit usually costs only its own.
fn groups(manifests: &[ManifestFile], name_of: impl Fn(&ManifestFile) -> Digest) -> Vec<Group> {
    let mut groups = Vec::<Group>::new();
    let mut has_begun = false;
    let mut is_open = false;
    for (at, manifest) in manifests.iter().enumerate().filter(|(_, one)| !one.is_empty()) {
        let name = name_of(manifest);
        let n_files = manifest.n_live_files;
        let is_small = is_small(manifest);
        let begins = !is_small || name[0].is_multiple_of(GROUP_MANIFESTS);
        if is_open
            && !begins
            && let Some(group) = groups.last_mut()
        {
            group.names.push(name);
            group.manifests.end = at + 1;
            group.n_files = group.n_files.zip(n_files).map(|(known, more)| known + more);
        } else {
            groups.push(Group { names: vec![name], manifests: at..at + 1, n_files });
        }
        has_begun |= begins;
        is_open = has_begun && is_small;
    }
    groups
}

impl IcebergSnapshot {
    /// Its parts for the file index. A key covers all that a scan depends on but the snapshot's time, so a later
    /// snapshot finds the parts that it shares with this one. Deletes apply across manifests, and make it one part.
    pub(crate) fn units(&self, table: &TableRef, state: &IcebergState) -> Vec<Unit> {
        if !self.deletes.is_empty() {
            return vec![Unit {
                key: digest(&(state, self.revision())),
                manifests: 0..self.manifests.len(),
                n_files: None,
            }];
        }
        let columns = format!("{:?}", (&self.stats, &self.layout.partitions));
        let stale: BTreeSet<_> = self.layout.stale_metrics.iter().collect();
        let partitions = (&self.partition_keys, self.fallbacks.identities_digest());
        let is_for_view = self.facts.has_origins;
        let layout =
            digest(&(table, self.revision(), state.uuid, columns, stale, partitions, is_for_view));
        let name_of = |manifest: &ManifestFile| {
            let lacks_ids = self.manifests_without_ids.contains(&manifest.path);
            digest(&(&manifest.path, manifest.spec_id, manifest.added_snapshot_id, lacks_ids))
        };
        let unit = |group: &Group| Unit {
            key: digest(&(layout, group.names.as_flattened())),
            manifests: group.manifests.clone(),
            n_files: group.n_files,
        };
        self.groups.get_or_init(|| groups(&self.manifests, name_of)).iter().map(unit).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    fn manifests(n_files: impl IntoIterator<Item = Option<u64>>) -> Vec<ManifestFile> {
        let manifests = n_files.into_iter().enumerate().map(|(number, n_live_files)| {
            ManifestFile { n_live_files, ..ManifestFile::without_list(format!("m{number}")) }
        });
        manifests.collect()
    }

    fn grouped(manifests: &[ManifestFile]) -> Vec<Group> {
        groups(manifests, |manifest| digest(&manifest.path))
    }

    #[test]
    fn groups_have_each_file_once_and_large_manifests_stay_single() {
        let all = manifests((0..2_000_u64).map(|at| match at % 101 {
            0 => None,
            50 => Some(32),
            rest => Some(rest % 3),
        }));
        let mut found = Vec::new();
        for group in grouped(&all) {
            let members: Vec<_> = all[group.manifests].iter().filter(|m| !m.is_empty()).collect();
            let n_files: Option<u64> = members.iter().map(|m| m.n_live_files).sum();
            assert_eq!((group.n_files, group.names.len()), (n_files, members.len()));
            let is_small = |m: &&ManifestFile| matches!(m.n_live_files, Some(1 | 2));
            assert!(members.len() == 1 || members.iter().all(is_small));
            found.extend(members);
        }
        assert_eq!(found, all.iter().filter(|m| !m.is_empty()).collect::<Vec<_>>());
    }

    #[test]
    fn appends_index_each_manifest_at_most_twice() {
        let all = manifests([Some(1); 500]);
        let mut indexed = HashSet::new();
        let mut n_read = 0;
        for newest in (0..all.len()).rev() {
            for group in grouped(&all[newest..]) {
                n_read += if indexed.insert(group.names) { group.manifests.len() } else { 0 };
            }
        }
        assert!(n_read <= 2 * all.len(), "{n_read}");
        let n_groups = grouped(&all).len();
        assert!(n_groups < all.len() / 2, "{n_groups}");
    }
}
