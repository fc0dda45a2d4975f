//! Decides which generated manifests are merged into one.
//!
//! The decision depends only on the list, so all nodes agree without shared state. Adding or removing a manifest changes
//! only the runs beside it, and each entry is written again only a few times.

use lakeport_iceberg_format::ManifestCopier;
use std::ops::Range;

/// Each level's blocks are this many times as wide as those of the level below.
const FAN_IN: u64 = 16;
/// The most manifests that one block merges, which bounds the reads of a merge.
const BLOCK_MANIFESTS_MAX: usize = 256;
const MERGED_BYTES: u64 = ManifestCopier::MERGED_BYTES.unsigned_abs();

/// A manifest of a list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mergeable {
    /// Its position on any scale that ascends with a table's commits, such as the sequence number. There may be gaps.
    pub(crate) commit: u64,
    pub(crate) n_bytes: u64,
    /// Only manifests of the same kind are merged.
    pub(crate) kind: u64,
}

/// Splits a list into runs, each of which becomes one manifest.
///
/// Neighbours are merged if their commits are in one aligned block of 1, 16, 256 or more numbers that ends at or before
/// `last_commit`. A block that is too large is split into those of the level below.
pub(crate) fn merged_runs(manifests: &[Mergeable], last_commit: u64) -> Vec<Range<usize>> {
    let widest = FAN_IN.pow(last_commit.saturating_add(1).ilog(FAN_IN));
    let mut runs = Vec::new();
    split_blocks(manifests, last_commit, widest, &mut runs);
    runs
}

/// Splits a list into the longest runs that fit into one manifest each.
pub(crate) fn longest_runs(manifests: &[Mergeable]) -> Vec<Range<usize>> {
    let mut runs = Vec::new();
    fill_runs(manifests, &mut runs);
    runs
}

fn split_blocks(manifests: &[Mergeable], last: u64, width: u64, runs: &mut Vec<Range<usize>>) {
    for block in manifests.chunk_by(|a, b| a.commit / width == b.commit / width) {
        let is_complete = (block[0].commit | (width - 1)) <= last;
        let n_bytes = block.iter().map(|one| one.n_bytes).fold(0, u64::saturating_add);
        let fits = n_bytes <= MERGED_BYTES && block.len() <= BLOCK_MANIFESTS_MAX;
        if width == 1 || (is_complete && fits) {
            fill_runs(block, runs);
        } else {
            split_blocks(block, last, width / FAN_IN, runs);
        }
    }
}

/// Appends the longest runs of `manifests`, which follow those that `runs` covers.
fn fill_runs(manifests: &[Mergeable], runs: &mut Vec<Range<usize>>) {
    let mut kind = None;
    let mut n_bytes = 0_u64;
    for (at, one) in (runs.last().map_or(0, |run| run.end)..).zip(manifests) {
        n_bytes = n_bytes.saturating_add(one.n_bytes);
        match runs.last_mut().filter(|_| kind == Some(one.kind) && n_bytes <= MERGED_BYTES) {
            Some(run) => run.end += 1,
            None => {
                runs.push(at..at + 1);
                kind = Some(one.kind);
                n_bytes = one.n_bytes;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    /// Returns one manifest for each commit, newest first.
    fn appended(last: u64, n_bytes: u64) -> Vec<Mergeable> {
        (1..=last).rev().map(|commit| Mergeable { commit, n_bytes, kind: 0 }).collect()
    }

    /// Returns the commits of each run.
    fn merged(manifests: &[Mergeable], last: u64) -> Vec<Vec<u64>> {
        let commits = |run: Range<usize>| manifests[run].iter().map(|one| one.commit).collect();
        merged_runs(manifests, last).into_iter().map(commits).collect()
    }

    fn lengths(runs: &[Range<usize>]) -> Vec<usize> {
        runs.iter().map(ExactSizeIterator::len).collect()
    }

    #[test]
    fn appends_keep_the_list_short_and_rewrite_little() {
        let mut written = HashSet::new();
        for last in 0..=1_000 {
            let runs = merged(&appended(last, 5_000), last);
            assert!(runs.len() <= 33, "{last}");
            assert!(runs.concat().into_iter().eq((1..=last).rev()), "{last}");
            written.extend(runs);
        }
        let n_reads: usize = written.iter().map(Vec::len).sum();
        assert!(n_reads <= 3 * 1_000, "{n_reads}");
    }

    #[test]
    fn a_removal_changes_one_run() {
        let mut manifests = appended(600, 5_000);
        let before = merged(&manifests, 601);
        manifests.retain(|one| one.commit != 520);
        let mut after = merged(&manifests, 601);
        after.retain(|run| !before.contains(run));
        assert_eq!(after, [Vec::from_iter((512..528).rev().filter(|commit| *commit != 520))]);
    }

    #[test]
    fn runs_are_bounded_in_bytes_and_manifests() {
        assert_eq!(lengths(&merged_runs(&appended(15, 1 << 20), 15)), [1; 15]);
        let longest =
            |last, n_bytes| lengths(&merged_runs(&appended(last, n_bytes), last)).into_iter().max();
        assert_eq!(longest(255, 100_000), Some(16));
        assert_eq!(longest(4_095, 1), Some(BLOCK_MANIFESTS_MAX));
        let extreme = [Mergeable { commit: u64::MAX, n_bytes: u64::MAX, kind: 0 }; 2];
        assert_eq!(lengths(&merged_runs(&extreme, u64::MAX)), [1, 1]);
    }

    #[test]
    fn a_run_has_one_kind() {
        let of = |kind| Mergeable { commit: 0, n_bytes: 3 << 20, kind };
        let manifests = [of(0), of(0), of(0), of(1), of(1), of(0)];
        assert_eq!(lengths(&longest_runs(&manifests)), [2, 1, 2, 1]);
        assert_eq!(merged_runs(&manifests, 0), longest_runs(&manifests));
    }
}
