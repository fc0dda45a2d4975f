//! Chooses the files to rewrite, and packs them into groups.
//!
//! Files of one partition are merged in sequence number order, up to the target size. Rows that
//! were written at about the same time stay together, so engines can still prune files by time.

use lakeport_iceberg_format::PartitionKey;
use lakeport_table_write::SurveyedFile;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

/// A file of at least this many quarters of the target size is large enough.
const LARGE_QUARTERS: u64 = 3;

/// A file no larger than the target size divided by this is always worth merging.
const TINY_PART: u64 = 16;

/// Returns the size below which a file counts as small.
pub(super) fn small_bytes(target_bytes: u64) -> u64 {
    target_bytes / 4 * LARGE_QUARTERS
}

/// Returns groups of indexes into `files`, leaving out those in `done`. Each group is to become one
/// file of about `target_bytes`. The groups with the most files come first.
pub(super) fn plan(
    files: &[SurveyedFile],
    done: &HashSet<usize>,
    target_bytes: u64,
) -> Vec<Vec<usize>> {
    let mut partitions: BTreeMap<(i32, &PartitionKey, bool), Vec<usize>> = BTreeMap::new();
    for (at, file) in files.iter().enumerate() {
        if done.contains(&at) {
            continue;
        }
        // A misplaced file would give its fault to the rows that it is merged with.
        let partition = (file.spec_id, &file.partition, file.is_misplaced);
        partitions.entry(partition).or_default().push(at);
    }
    let mut groups = Vec::new();
    for mut partition in partitions.into_values() {
        partition.sort_by_key(|at| files[*at].sequence_number);
        let mut group = Vec::new();
        let mut bytes = 0;
        for at in partition {
            let size = files[at].size;
            if size >= small_bytes(target_bytes) {
                // A large file was surveyed only because it is due, and forms its own group.
                groups.push(vec![at]);
                continue;
            }
            if bytes + size > target_bytes {
                groups.push(std::mem::take(&mut group));
                bytes = 0;
            }
            group.push(at);
            bytes += size;
        }
        groups.push(group);
    }
    for group in &mut groups {
        leave_large(group, files, target_bytes);
    }
    groups.retain(|group| group.len() > 1 || group.iter().any(|at| files[*at].is_due));
    groups.sort_by_key(|group| Reverse(group.len()));
    groups
}

/// Removes from a group any file that is much larger than the others together, because it would be
/// rewritten for every small file that arrives. It waits until it can grow by half, which bounds
/// write amplification.
fn leave_large(group: &mut Vec<usize>, files: &[SurveyedFile], target_bytes: u64) {
    loop {
        let sizes = group.iter().map(|at| files[*at].size);
        let all: u64 = sizes.clone().sum();
        let Some((index, largest)) = sizes.enumerate().max_by_key(|(_, size)| *size) else {
            return;
        };
        let is_worth_it = largest <= target_bytes / TINY_PART || (all - largest) * 2 >= largest;
        if is_worth_it || files[group[index]].is_due {
            return;
        }
        group.remove(index);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1024 * 1024;

    /// Files are given as partition and size in MB, oldest first. A `!` marks one that is due.
    fn check(files: &[(&str, u64)], expected: &[&[usize]]) {
        check_without(&[], files, expected);
    }

    fn check_without(done: &[usize], files: &[(&str, u64)], expected: &[&[usize]]) {
        let file = |(age, (partition, size)): (i64, &(&str, u64))| {
            let due = partition.strip_suffix('!');
            SurveyedFile {
                uri: format!("s3://lake/t/{age}.parquet").into(),
                size: size * MB,
                n_records: 10,
                sequence_number: age,
                spec_id: 0,
                partition: PartitionKey::from_bytes(due.unwrap_or(partition).as_bytes()),
                manifest: "m".into(),
                is_due: due.is_some(),
                needs_repair: false,
                is_misplaced: false,
                first_row_id: None,
                sort_order_id: None,
            }
        };
        let surveyed: Vec<_> = (0..).zip(files).map(file).collect();
        let done = done.iter().copied().collect();
        assert_eq!(plan(&surveyed, &done, 512 * MB), expected, "{files:?}");
    }

    #[test]
    fn small_files_of_a_partition_go_together() {
        check(&[], &[]);
        check(&[("a", 1)], &[]);
        check(&[("a", 1), ("b", 1), ("a", 2)], &[&[0, 2]]);
        check(&[("a", 200); 5], &[&[0, 1], &[2, 3]]);
        // The group with more files comes first.
        let all = [("a", 1), ("a", 1), ("b", 1), ("b", 1), ("b", 1)];
        check(&all, &[&[2, 3, 4], &[0, 1]]);
    }

    /// Files that are done take no room in a group.
    #[test]
    fn files_that_are_done() {
        let files = [("a", 1), ("a", 300), ("a", 200), ("a", 1)];
        check(&files, &[&[0, 1, 2, 3]]);
        check_without(&[1, 2], &files, &[&[0, 3]]);
        check_without(&[0, 1, 2], &files, &[]);
    }

    #[test]
    fn large_files_wait_until_it_is_worth_it() {
        check(&[("a", 300), ("a", 1), ("a", 1)], &[&[1, 2]]);
        check(&[("a", 300), ("a", 1)], &[]);
        check(&[("a", 200), ("a", 60), ("a", 60)], &[&[0, 1, 2]]);
        check(&[("a", 30), ("a", 1)], &[&[0, 1]]);
    }

    #[test]
    fn due_files_are_rewritten_however_large() {
        check(&[("a!", 5_000), ("a", 1)], &[&[0]]);
        check(&[("a!", 300), ("a", 1)], &[&[0, 1]]);
        check(&[("a!", 1)], &[&[0]]);
    }
}
