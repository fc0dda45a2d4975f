//! Which files are written again, and which of them together.
//!
//! Files of one partition that follow each other in age become one, as long as it does not get too large. So rows
//! stay beside those that came with them, and engines go on to skip files by time.

use lakeport_iceberg_format::PartitionKey;
use lakeport_table_write::SurveyedFile;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

/// Files from so many quarters of the wanted size on are large enough.
const LARGE_QUARTERS: u64 = 3;

/// Files up to this part of the wanted size are always worth it.
const TINY_PART: u64 = 16;

/// Below so many bytes a file is small.
pub(super) fn small_bytes(target_bytes: u64) -> u64 {
    target_bytes / 4 * LARGE_QUARTERS
}

/// Groups of files, by their places, without those that are done. Each is to become one file of about this size;
/// those that make the table most smaller come first.
pub(super) fn plan(
    files: &[SurveyedFile],
    done: &HashSet<usize>,
    target_bytes: u64,
) -> Vec<Vec<usize>> {
    let mut partitions: BTreeMap<(i32, &PartitionKey), Vec<usize>> = BTreeMap::new();
    for (at, file) in files.iter().enumerate() {
        if done.contains(&at) {
            continue;
        }
        let partition = (file.spec_id, &file.partition);
        partitions.entry(partition).or_default().push(at);
    }
    let mut groups = Vec::new();
    for mut partition in partitions.into_values() {
        partition.sort_by_key(|at| files[*at].sequence_number);
        let (mut group, mut bytes) = (Vec::new(), 0);
        for at in partition {
            let size = files[at].size;
            if size >= small_bytes(target_bytes) {
                // It is here because it is due, and has no room for others.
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

/// Takes a file out again that is much larger than all others together. With every small file that comes it would
/// be written again as a whole; so it waits until it grows by half, and each row is written a few times only.
fn leave_large(group: &mut Vec<usize>, files: &[SurveyedFile], target_bytes: u64) {
    loop {
        let sizes = group.iter().map(|at| files[*at].size);
        let all: u64 = sizes.clone().sum();
        let Some((place, largest)) = sizes.enumerate().max_by_key(|(_, size)| *size) else {
            return;
        };
        let is_worth_it = largest <= target_bytes / TINY_PART || (all - largest) * 2 >= largest;
        if is_worth_it || files[group[place]].is_due {
            return;
        }
        group.remove(place);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: u64 = 1024 * 1024;

    /// Files with their partition and size in MB, the oldest first; a worn one has a `!`.
    fn check(files: &[(&str, u64)], expected: &[&[usize]]) {
        check_without(&[], files, expected);
    }

    fn check_without(done: &[usize], files: &[(&str, u64)], expected: &[&[usize]]) {
        let file = |(age, (partition, size)): (i64, &(&str, u64))| {
            let worn = partition.strip_suffix('!');
            SurveyedFile {
                uri: format!("s3://lake/t/{age}.parquet").into(),
                size: size * MB,
                n_records: 10,
                sequence_number: age,
                spec_id: 0,
                partition: PartitionKey::from_bytes(worn.unwrap_or(partition).as_bytes()),
                manifest: "m".into(),
                is_due: worn.is_some(),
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
        // The more files go, the sooner it is done.
        let all = [("a", 1), ("a", 1), ("b", 1), ("b", 1), ("b", 1)];
        check(&all, &[&[2, 3, 4], &[0, 1]]);
    }

    /// Those that have to stay take no room from others.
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
    fn worn_files_are_written_again_however_large() {
        check(&[("a!", 5_000), ("a", 1)], &[&[0]]);
        check(&[("a!", 300), ("a", 1)], &[&[0, 1]]);
        check(&[("a!", 1)], &[&[0]]);
    }
}
