//! Adds index groups for nodes that joined after the bootstrap, so that the metadata of more
//! buckets can be written in parallel.

use super::redundancy::is_up;
use lakeport_metadata::control::limits::INDEX_GROUPS_MAX;
use lakeport_metadata::control::{ClusterMap, Node};
use lakeport_placement::{first_voters, n_voters};
use lakeport_proto::control::{IndexGroupRow, NodeState};
use lakeport_types::NodeId;
use std::collections::BTreeMap;

/// Returns the index groups to add so that there is one for each node.
///
/// Existing buckets stay in their groups, and new buckets go to the groups that have the fewest.
/// The nodes that vote in the fewest groups become the voters, and rebalancing evens out the rest.
pub(super) fn missing_index_groups(map: &ClusterMap) -> Vec<IndexGroupRow> {
    let stays = |node: &&Node| node.state != NodeState::NodeRemoved && node.leaving_since.is_none();
    let staying = map.nodes.values().filter(stays);
    let up = staying.clone().filter(|node| is_up(node.id, map));
    let mut votes: BTreeMap<NodeId, usize> = up.map(|node| (node.id, 0)).collect();
    let n_voters = n_voters(staying.clone().count());
    if votes.len() < n_voters {
        return Vec::new();
    }
    let known = map.index_groups.values().chain(map.unbegun_groups.values());
    for voter in known.clone().flat_map(|group| &group.voters) {
        if let Some(n) = votes.get_mut(voter) {
            *n += 1;
        }
    }
    let last = known.clone().map(|group| group.id.0).max().unwrap_or(0);
    let existing = known.clone().filter(|group| !group.voters.is_empty());
    let lacking = staying.count().saturating_sub(existing.count());
    let left = INDEX_GROUPS_MAX.saturating_sub(known.count());
    let new = (last + 1..).take(lacking.min(left));
    new.map(|index_group| IndexGroupRow {
        index_group,
        voters: take_voters(map, &mut votes, n_voters),
        ..IndexGroupRow::default()
    })
    .collect()
}

fn take_voters(map: &ClusterMap, votes: &mut BTreeMap<NodeId, usize>, n_voters: usize) -> Vec<u64> {
    let mut nodes: Vec<(usize, NodeId)> = votes.iter().map(|(node, n)| (*n, *node)).collect();
    nodes.sort_unstable();
    let nodes = nodes.iter().map(|(_, node)| (*node, map.zone_of(*node)));
    let chosen = first_voters(&nodes.collect::<Vec<_>>(), n_voters);
    for node in &chosen {
        *votes.entry(*node).or_default() += 1;
    }
    chosen.iter().map(|node| node.0).collect()
}
