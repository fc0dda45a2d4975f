//! Divides a run over a bucket along its key ranges, and assigns the partitions to nodes.

use crate::scan::Cursor;
use lakeport_types::NodeId;
use serde::{Deserialize, Serialize};

/// Partitions of one run. Each stores two keys in the status document, which must stay below 512 KiB even if JSON escapes
/// every byte of them.
const PARTITIONS_MAX: usize = 32;

/// Keys that a run has yet to evaluate. All versions of a key are in one partition. The bounds are fixed when the run
/// starts, so ranges may move meanwhile.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Partition {
    pub(crate) cursor: Cursor,
    /// Inclusive; `None` is the end of the bucket.
    pub(crate) last_key: Option<String>,
}

/// Divides the keys with `prefix` that follow `cursor`. `bounds` are the starts of the bucket's ranges, in order.
pub(crate) fn divide(mut cursor: Cursor, prefix: &str, mut bounds: Vec<String>) -> Vec<Partition> {
    bounds.retain(|key| key.starts_with(prefix) && *key > cursor.key);
    let step = (bounds.len() + 1).div_ceil(PARTITIONS_MAX);
    let mut partitions = Vec::new();
    for key in bounds.into_iter().skip(step - 1).step_by(step) {
        let cursor = std::mem::replace(&mut cursor, Cursor::after(&key));
        partitions.push(Partition { cursor, last_key: Some(key) });
    }
    partitions.push(Partition { cursor, last_key: None });
    partitions
}

/// Takes a node from `idle` for a partition: if possible one of the `voters` of its index group, which lists locally.
pub(crate) fn take_node(idle: &mut Vec<NodeId>, voters: &[NodeId]) -> Option<NodeId> {
    let at = idle.iter().position(|node| voters.contains(node)).unwrap_or(0);
    (at < idle.len()).then(|| idle.remove(at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_cover_the_rest_of_the_bucket_without_gaps_or_overlaps() {
        for n_ranges in 1..=512 {
            let bounds = (1..n_ranges).map(|n| format!("{n:03}")).collect();
            let partitions = divide(Cursor::default(), "", bounds);
            assert!(
                (n_ranges.min(PARTITIONS_MAX / 2)..=PARTITIONS_MAX).contains(&partitions.len())
            );
            let mut next = Some(Cursor::default());
            for partition in partitions {
                assert_eq!(Some(partition.cursor), next);
                next = partition.last_key.as_deref().map(Cursor::after);
            }
            assert_eq!(next, None);
        }
    }

    #[test]
    fn ranges_before_the_cursor_or_outside_the_prefix_get_no_partition() {
        let starts = |from: &str, prefix: &str| -> Vec<String> {
            let bounds = ["", "a", "log/1", "log/2", "z"].map(String::from).into();
            let partitions = divide(Cursor::after(from), prefix, bounds);
            partitions.into_iter().map(|partition| partition.cursor.key).collect()
        };
        assert_eq!(starts("", "log/"), ["", "log/1", "log/2"]);
        assert_eq!(starts("log/1", ""), ["log/1", "log/2", "z"]);
        assert_eq!(starts("", "b"), [""]);
    }

    #[test]
    fn each_idle_node_is_taken_once_and_voters_first() {
        let mut idle = vec![NodeId(1), NodeId(2)];
        let voters = [NodeId(9), NodeId(2)];
        let taken = [(); 3].map(|()| take_node(&mut idle, &voters));
        assert_eq!(taken, [Some(NodeId(2)), Some(NodeId(1)), None]);
    }
}
