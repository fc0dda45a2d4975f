//! Which node serves the downloads of a shared file.

use super::STABLE_COPY_IDS;
use super::model::ClusterMap;
use lakeport_types::NodeId;

/// Assigns files to nodes by rendezvous hashing. Every node computes the same result without a lookup, and when a node joins or
/// fails, only its own files move. A change of the hash would make every local copy useless.
#[derive(Clone, Debug)]
pub struct Holders(Vec<NodeId>);

impl ClusterMap {
    /// The workers, without those that are leaving: balancers don't route to them.
    pub fn holders(&self) -> Holders {
        let staying = self.workers().filter(|node| node.leaving_since.is_none());
        let mut nodes: Vec<NodeId> = staying.map(|node| node.id).collect();
        if nodes.is_empty() {
            nodes.extend(self.workers().map(|node| node.id));
        }
        Holders(nodes)
    }

    /// The holders that generate rewritten files as this release does. They are all holders, except during an upgrade.
    pub fn holders_of_copies(&self) -> Holders {
        self.holders_where(|level| level >= STABLE_COPY_IDS)
    }

    /// The holders that still run 0.3.0, whose rewritten files have other bytes.
    pub fn holders_of_previous_copies(&self) -> Holders {
        self.holders_where(|level| level < STABLE_COPY_IDS)
    }

    fn holders_where(&self, has_level: fn(u32) -> bool) -> Holders {
        let mut nodes = self.holders().0;
        nodes.retain(|id| self.nodes.get(id).is_some_and(|node| has_level(node.feature_level)));
        Holders(nodes)
    }
}

impl Holders {
    pub fn nodes(&self) -> &[NodeId] {
        &self.0
    }

    /// The holder of an object, and of all files that are derived from it. `None` if no worker is up.
    pub fn of(&self, bucket: &str, key: &str) -> Option<NodeId> {
        if self.0.len() <= 1 {
            return self.0.first().copied();
        }
        let mut hasher = blake3::Hasher::new();
        let hash = hasher.update(bucket.as_bytes()).update(b"/").update(key.as_bytes()).finalize();
        let seed = u64::from_le_bytes(*hash.as_bytes().first_chunk()?);
        self.0.iter().copied().max_by_key(|node| score(seed, *node))
    }
}

/// The n-th output of the `SplitMix64` generator for node n, so that a key is hashed only once.
fn score(seed: u64, node: NodeId) -> u64 {
    let x = seed.wrapping_add(node.0.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assign(nodes: &[u64]) -> Vec<u64> {
        let holders = Holders(nodes.iter().copied().map(NodeId).collect());
        (0..12_000).map(|n| holders.of("lake", &format!("t/part-{n}.parquet")).unwrap().0).collect()
    }

    #[test]
    fn files_are_spread_evenly() {
        for nodes in [vec![7], vec![1, 2, 4], vec![1, 2, 3, 4], (1..=12).collect()] {
            let assigned = assign(&nodes);
            let fair = assigned.len() / nodes.len();
            for node in &nodes {
                let n = assigned.iter().filter(|holder| *holder == node).count();
                assert!(n.abs_diff(fair) < fair / 8, "node {node} of {nodes:?} has {n}");
            }
        }
        assert_eq!(Holders(Vec::new()).of("lake", "k"), None);
    }

    #[test]
    fn only_the_files_of_a_lost_node_move() {
        for (before, after) in assign(&[1, 2, 3, 4]).into_iter().zip(assign(&[1, 2, 4])) {
            assert!(before == after || before == 3);
        }
    }
}
