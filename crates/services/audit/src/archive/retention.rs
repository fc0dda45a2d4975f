//! Which objects of the archive count, and which are deleted.

use super::store::Entry;
use crate::journal::{Limits, Stream};
use crate::times::millis;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The longest copy of each segment, and the shorter ones.
pub(crate) fn longest(mut entries: Vec<Entry>) -> (Vec<Entry>, Vec<Entry>) {
    entries.sort_by_key(|entry| (entry.segment(), Reverse(entry.extent.n_records)));
    let mut previous = None;
    entries
        .into_iter()
        .partition(|entry| previous.replace(entry.segment()) != Some(entry.segment()))
}

/// The copies of one node's segments that are beyond the limits, or that its journal has expired. A segment that is
/// `needed`, by the journal or for counting, keeps its copy. `now_ms` is 0 while the cluster time is paused.
pub(super) fn expired(
    entries: &[Entry],
    needed: &BTreeSet<(Stream, u64)>,
    expired_ms: [u64; 3],
    limits: Limits,
    now_ms: u64,
) -> Vec<Entry> {
    let oldest_ms = now_ms.saturating_sub(millis(limits.retention));
    let mut expired = Vec::new();
    for stream in Stream::ALL {
        let mut copies: Vec<&Entry> = entries.iter().filter(|e| e.stream == stream).collect();
        copies.sort_by_key(|entry| entry.id);
        let mut bytes: u64 = copies.iter().map(|entry| entry.bytes).sum();
        // As in the journal: a segment is no older than those before it.
        let mut newest_ms = 0;
        for entry in copies {
            let max_ms = entry.extent.max_ms;
            let is_due = max_ms <= expired_ms[stream as usize]
                || max_ms.max(newest_ms) < oldest_ms
                || bytes > stream.budget(limits.max_bytes);
            if is_due && !needed.contains(&(stream, entry.id)) {
                bytes -= entry.bytes;
                expired.push(*entry);
            }
            if max_ms <= now_ms {
                newest_ms = newest_ms.max(max_ms);
            }
        }
    }
    expired
}

#[cfg(test)]
mod tests {
    use super::super::store::Manifest;
    use super::*;
    use crate::journal::Extent;
    use std::time::Duration;

    fn entry(stream: Stream, id: u64, n_records: u64, max_ms: u64) -> Entry {
        let extent = Extent { n_records, min_ms: id, max_ms };
        Entry { node: 2, stream, id, extent, bytes: 100 }
    }

    fn ids(entries: &[Entry], kept: &[u64], expired_ms: u64, size: u64, now_ms: u64) -> Vec<u64> {
        let kept = kept.iter().map(|id| (Stream::Changes, *id)).collect();
        let limits = Limits { max_bytes: size * 10, retention: Duration::from_secs(1) };
        let found = expired(entries, &kept, [expired_ms, 0, 0], limits, now_ms);
        found.iter().map(|entry| entry.id).collect()
    }

    #[test]
    fn only_the_longest_copy_of_a_segment_counts() {
        let [a, b, c] = [9, 10, 2].map(|n| entry(Stream::Changes, 1, n, 5));
        let other = entry(Stream::Requests, 1, 1, 5);
        assert_eq!(longest(vec![a, other, b, c]), (vec![b, other], vec![a, c]));
    }

    #[test]
    fn copies_go_by_age_by_size_and_with_their_segment() {
        let all = [1, 2, 3].map(|id| entry(Stream::Changes, id, 1, id * 100));
        assert!(ids(&all, &[], 0, 300, 1_100).is_empty());
        assert_eq!(ids(&all, &[], 0, 300, 1_201), [1, 2]);
        assert_eq!(ids(&all, &[], 0, 299, 0), [1]);
        assert_eq!(ids(&all, &[], 200, 300, 0), [1, 2]);
        assert_eq!(ids(&all, &[1, 3], 300, 0, 9_000), [2]);
    }

    #[test]
    fn a_clock_that_was_behind_expires_nothing_early() {
        let all = [(1, 5_000), (2, 7)].map(|(id, ms)| entry(Stream::Changes, id, 1, ms));
        assert!(ids(&all, &[], 0, 300, 5_500).is_empty());
    }

    #[test]
    fn keys_and_manifests_of_format_1() {
        let copy = entry(Stream::Requests, 10, 3, 12);
        assert_eq!(copy.key(), "2/requests-10-3-10-12.jsonl.zst");
        assert_eq!(Entry::parse(&copy.key(), 100), Some(copy));
        assert_eq!(Entry::parse("2/manifest.json", 100), None);
        let golden = include_str!("../../tests/data/archive-v1/manifest.json").trim_end();
        let manifest: Manifest = serde_json::from_str(golden).unwrap();
        assert_eq!(manifest.left_ms, Some(1_795_132_900_000));
        assert_eq!(serde_json::to_string(&manifest).unwrap(), golden);
    }
}
