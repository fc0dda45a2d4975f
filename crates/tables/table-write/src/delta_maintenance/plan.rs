//! Which files become one: small ones of the same partition, those with deleted rows, and those whose footer needs repair.
//!
//! A file that an engine has clustered is never merged with another, which would widen its bounds.

use super::merge::Layout;
use crate::FooterCheck;
pub(super) use crate::delta_commit::OldFile;
use crate::delta_commit::Partition;
use lakeport_table_read::TableSnapshot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Files that are remembered for a plan, with half a kilobyte each. What is beyond comes in the next one.
pub(super) const FILES_MAX: usize = 200_000;
/// Files that become one. Each is an entry of the log, and a request that is waited for.
const FILES_OF_ONE_MAX: usize = 10_000;
/// Above this part of the size wanted, in percent, a file is large enough: writing it again would win
/// nothing.
const LARGE_PERCENT: u64 = 75;

/// A smaller file is cheap enough to rewrite in every scheduled run.
const DOMINANT_BYTES_MIN: u64 = 8 << 20;

/// Files of a table that are to become others.
pub struct CompactionPlan {
    pub(super) snapshot: Arc<TableSnapshot>,
    pub(super) layout: Layout,
    pub(super) target_bytes: u64,
    pub(super) groups: Vec<Group>,
    /// The search for files that need repair, if the plan made one.
    pub(super) footers: Option<Arc<FooterCheck>>,
    /// Whether there are more, for another plan.
    pub is_partial: bool,
}

/// Files of a partition that become one.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Group {
    pub(super) partition: Partition,
    pub(super) files: Vec<OldFile>,
}

/// Gathers the files that are worth it.
#[derive(Default)]
pub(super) struct Planner {
    target_bytes: u64,
    partitions: BTreeMap<Partition, Vec<OldFile>>,
    pub(super) n_files: usize,
}

impl CompactionPlan {
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    /// Files that go.
    pub fn n_files(&self) -> usize {
        self.groups.iter().map(|group| group.files.len()).sum()
    }

    /// Those of them whose footer needs repair.
    pub fn n_repairs(&self) -> usize {
        self.groups.iter().flat_map(|group| &group.files).filter(|file| file.needs_repair).count()
    }

    /// Files that they become, at most.
    pub fn n_new_files(&self) -> usize {
        self.groups.len()
    }

    /// Bytes of the files that go.
    pub fn bytes(&self) -> u64 {
        self.groups.iter().map(Group::bytes).sum()
    }

    /// Leaves out files that are larger than all others of their group together. Frequent runs would otherwise rewrite a
    /// large file for each small one that arrives; this way a file is rewritten only when its size doubles.
    pub(super) fn skip_dominant_files(&mut self) {
        self.groups.retain_mut(Group::skip_dominant_files);
    }
}

impl Group {
    /// Returns whether the rest is still worth rewriting.
    fn skip_dominant_files(&mut self) -> bool {
        loop {
            let total = self.bytes();
            let n_files = self.files.len();
            self.files.retain(|file| {
                file.is_due() || file.size < DOMINANT_BYTES_MIN || file.size <= total / 2
            });
            if self.files.len() == n_files {
                return n_files > 1 || self.files.iter().any(OldFile::is_due);
            }
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.files.iter().map(|file| file.size).sum()
    }
}

impl Planner {
    pub(super) fn new(target_bytes: u64) -> Self {
        Self { target_bytes, ..Self::default() }
    }

    pub(super) fn add(&mut self, partition: Partition, file: OldFile) {
        let is_large = file.size >= self.target_bytes / 100 * LARGE_PERCENT;
        if (is_large || file.clustering_provider.is_some()) && !file.is_due() {
            return;
        }
        self.partitions.entry(partition).or_default().push(file);
        self.n_files += 1;
    }

    /// The files that become one, partition after partition.
    pub(super) fn groups(self) -> Vec<Group> {
        let target_bytes = self.target_bytes;
        let groups = self.partitions.into_iter().flat_map(|(partition, files)| {
            let groups = pack(files, target_bytes).into_iter();
            groups.map(move |files| Group { partition: partition.clone(), files })
        });
        groups.collect()
    }
}

/// Puts files together up to a size, the oldest first: rows that came together mostly are asked for
/// together, and bounds stay narrow. Nothing is won by a file that would stay alone as it is.
fn pack(mut files: Vec<OldFile>, target_bytes: u64) -> Vec<Vec<OldFile>> {
    files.sort_by(|a, b| (a.modified_ms, &a.path).cmp(&(b.modified_ms, &b.path)));
    let clustered = files.extract_if(.., |file| file.clustering_provider.is_some());
    let mut groups: Vec<Vec<OldFile>> = clustered.map(|file| vec![file]).collect();
    groups.push(Vec::new());
    let mut bytes = 0;
    for file in files {
        let is_full = bytes + file.size > target_bytes;
        match groups.last_mut() {
            Some(open) if open.is_empty() || !is_full && open.len() < FILES_OF_ONE_MAX => {
                bytes += file.size;
                open.push(file);
            }
            _ => {
                bytes = file.size;
                groups.push(vec![file]);
            }
        }
    }
    groups.retain(|files| files.len() > 1 || files.iter().any(OldFile::is_due));
    groups
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::delta_commit::OldVector;

    #[test]
    fn a_file_is_not_rewritten_for_much_smaller_ones() {
        let kept = |mib: &[u64]| {
            let file = |mib: &u64| OldFile { size: mib << 20, ..OldFile::default() };
            let mut group =
                Group { partition: Partition::new(), files: mib.iter().map(file).collect() };
            let is_kept = group.skip_dominant_files();
            is_kept.then(|| group.files.iter().map(|file| file.size >> 20).collect::<Vec<_>>())
        };
        assert_eq!(kept(&[100, 1]), None);
        assert_eq!(kept(&[100, 20, 1, 2]), Some(vec![1, 2]));
        assert_eq!(kept(&[100, 60, 50]), Some(vec![100, 60, 50]));
    }

    /// Files as `NAME:SIZE`, with a `-` behind when rows of it are deleted; the first is the oldest.
    fn check(files: &str, expected: &str) {
        let files = files.split_whitespace().enumerate().map(|(at, file)| {
            let (path, size) = file.split_once(':').unwrap();
            let vector = size.ends_with('-').then(|| OldVector {
                storage_type: "i".to_owned(),
                path_or_inline_dv: String::new(),
                offset: None,
                size_in_bytes: 0,
                cardinality: 1,
            });
            OldFile {
                path: path.to_owned(),
                size: size.trim_end_matches('-').parse().unwrap(),
                modified_ms: at.try_into().unwrap(),
                vector,
                ..OldFile::default()
            }
        });
        // The order of the log says nothing.
        let mut files: Vec<OldFile> = files.collect();
        files.reverse();
        let groups = pack(files, 100);
        let names = |files: &Vec<OldFile>| -> String {
            files.iter().map(|file| file.path.as_str()).collect()
        };
        let found: Vec<String> = groups.iter().map(names).collect();
        assert_eq!(found.join(" "), expected);
    }

    #[test]
    fn small_files_are_put_together() {
        check("", "");
        check("a:10", "");
        check("a:10 b:20 c:30", "abc");
        check("a:60 b:40 c:1", "ab");
        check("a:60 b:40 c:1 d:1", "ab cd");
        // Neither fits to another one.
        check("a:60 b:60 c:60", "");
        check("a:50 b:40 c:30 d:30", "ab cd");
    }

    #[test]
    fn deleted_rows_go_in_any_case() {
        check("a:10-", "a");
        check("a:900-", "a");
        check("a:900- b:10 c:20", "a bc");
        check("a:60 b:60- c:60", "b");
    }
}
