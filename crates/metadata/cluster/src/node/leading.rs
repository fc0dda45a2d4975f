//! The duties of an index group's leader. It makes the group's voters match the map, and transfers
//! leadership to the preferred voter.

use super::groups::Groups;
use crate::group::RaftGroup;
use crate::types::PeerNode;
use lakeport_metadata::MetadataClient;
use lakeport_metadata::control::{ClusterMap, IndexGroup, basis_revision};
use lakeport_proto::control::{
    NodeState, ReleaseFormerVoters, SetIndexGroupVoters, command::Kind as Command,
    outcome::Kind as Outcome,
};
use lakeport_types::{IndexGroupId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The minimum tenure of a leader that is not the preferred one. It gives restarted nodes time to
/// catch up.
const MIN_TENURE: Duration = Duration::from_secs(30);
/// The interval between transfers to the preferred leader. It is long, because a node that keeps
/// losing leadership has a persistent problem.
const PREFER_EVERY: Duration = Duration::from_secs(600);

/// When this node began to lead each group, and when it last tried to transfer it.
#[derive(Default)]
pub(super) struct Leading {
    since: BTreeMap<IndexGroupId, Instant>,
    handed_over: BTreeMap<IndexGroupId, Instant>,
}

impl Leading {
    pub(super) fn follows(&mut self, group: IndexGroupId) {
        self.since.remove(&group);
    }

    /// Takes one step towards the membership in the map. A step is repeated until it takes effect.
    pub(super) async fn reconcile(
        &mut self,
        groups: &Groups,
        group: &RaftGroup,
        row: &IndexGroup,
        map: &ClusterMap,
    ) {
        let named: BTreeSet<NodeId> = row.voters.iter().copied().collect();
        let voters: BTreeSet<NodeId> = group.voters().into_iter().collect();
        // A node that was lost before it became a voter is skipped, or the change would never
        // complete.
        let may_vote = |node: &NodeId| voters.contains(node) || !is_lost(*node, map);
        let target: BTreeSet<NodeId> = named.iter().copied().filter(may_vote).collect();
        let members = group.members();
        if row.former_voters.is_empty() && map_names_lost_voters(&voters, &named, map) {
            record_voters(groups, row, &voters).await;
        } else if let Some(new) = target.difference(&members).next() {
            let address = map.nodes.get(new).map(|node| node.cluster_address.clone());
            let address = address.unwrap_or_default();
            let added = group.add_learner(*new, PeerNode { address }).await;
            report(row.id, *new, "adding a replica of an index group", added);
        } else if voters != target || !group.votes_are_settled().await {
            change_voters(groups, group, row.id, &voters, &target).await;
        } else if let Some(former) = members.difference(&target).next() {
            let removed = group.remove_learner(*former).await;
            report(row.id, *former, "removing a replica of an index group", removed);
        } else if !row.former_voters.is_empty() {
            release_former(groups, row).await;
        } else {
            self.prefer(groups, group, row, map).await;
        }
    }

    /// Transfers leadership to the preferred voter. Elections pick arbitrary leaders, whereas
    /// the preferred ones are spread evenly over the nodes.
    async fn prefer(
        &mut self,
        groups: &Groups,
        group: &RaftGroup,
        row: &IndexGroup,
        map: &ClusterMap,
    ) {
        let now = Instant::now();
        let since = *self.since.entry(row.id).or_insert(now);
        let Some(preferred) = preferred_leader(row, map).filter(|n| *n != groups.node) else {
            return;
        };
        let is_up = map
            .nodes
            .get(&preferred)
            .is_some_and(|node| node.state == NodeState::NodeUp && node.leaving_since.is_none());
        let tried = self.handed_over.get(&row.id);
        let tried = tried.is_some_and(|at| at.elapsed() < PREFER_EVERY);
        let is_up = is_up && groups.capacities.may_lead(preferred);
        if since.elapsed() < MIN_TENURE || tried || !is_up || !group.is_caught_up(preferred) {
            return;
        }
        if !group.is_quick(preferred).await {
            // The check is repeated after another minimum tenure.
            self.since.remove(&row.id);
            return;
        }
        self.handed_over.insert(row.id, now);
        group.hand_over_to(preferred).await;
    }
}

/// Returns the group's first voter. The groups in which that is a witness go to their other voters
/// in turn.
pub(super) fn preferred_leader(row: &IndexGroup, map: &ClusterMap) -> Option<NodeId> {
    let first = *row.voters.first()?;
    if !map.is_witness(first) {
        return Some(first);
    }
    let others: BTreeSet<NodeId> =
        row.voters.iter().copied().filter(|node| !map.is_witness(*node)).collect();
    let earlier = map.index_groups.range(..row.id);
    let turn = earlier.filter(|(_, group)| group.voters.first() == Some(&first)).count();
    others.iter().nth(turn.checked_rem(others.len())?).copied()
}

/// Whether the map still names lost nodes that are not voters. Either an operator recovered the
/// group without them (see [`crate::recovery`]), or they died before they became voters. The leader
/// must correct the map, because the voter plan never replaces a majority that is down.
fn map_names_lost_voters(
    voters: &BTreeSet<NodeId>,
    named: &BTreeSet<NodeId>,
    map: &ClusterMap,
) -> bool {
    let mut missing = named.difference(voters);
    voters.is_subset(named) && voters != named && missing.all(|node| is_lost(*node, map))
}

/// Whether an operator has declared the node lost. An unknown node also counts as lost.
fn is_lost(node: NodeId, map: &ClusterMap) -> bool {
    map.nodes.get(&node).is_none_or(|node| node.lost)
}

/// Records the group's actual voters in the map.
async fn record_voters(groups: &Groups, row: &IndexGroup, voters: &BTreeSet<NodeId>) {
    let change = Command::SetIndexGroupVoters(SetIndexGroupVoters {
        index_group: row.id.0,
        voters: voters.iter().map(|node| node.0).collect(),
        based_on: basis_revision(row.revision),
    });
    match groups.propose_control(change).await {
        Ok(Outcome::Refused(why)) => {
            tracing::info!(group = %row.id, why = why.detail, "failed to remove lost voters from the cluster map; will retry");
        }
        Ok(_) => {
            tracing::info!(group = %row.id, ?voters, "removed lost voters from the cluster map")
        }
        Err(error) => {
            tracing::warn!(group = %row.id, %error, "failed to remove lost voters from the cluster map; will retry")
        }
    }
}

/// Changes the voters to `target` after the new ones have caught up. A leader that is not in
/// `target` first tries to transfer leadership to a remaining voter, which completes the change.
async fn change_voters(
    groups: &Groups,
    group: &RaftGroup,
    id: IndexGroupId,
    voters: &BTreeSet<NodeId>,
    target: &BTreeSet<NodeId>,
) {
    if let Some(behind) = target.iter().find(|node| !group.is_caught_up(**node)) {
        // An existing voter that is down doesn't delay the change.
        if !voters.contains(behind) {
            tracing::debug!(group = %id, node = %behind, "a new voter is still catching up");
            return;
        }
    }
    if !target.contains(&groups.node) {
        let staying = voters.intersection(target).filter(|node| !group.witnesses.contains(**node));
        let mut staying = staying.filter(|node| group.is_caught_up(**node));
        if let Some(next) = staying.next() {
            group.hand_over_to(*next).await;
            return;
        }
    }
    match group.change_voters(target).await {
        Ok(()) => tracing::info!(group = %id, ?target, "changed the voters of an index group"),
        Err(error) => tracing::warn!(group = %id, %error, "failed to change the voters"),
    }
}

async fn release_former(groups: &Groups, row: &IndexGroup) {
    let release = Command::ReleaseFormerVoters(ReleaseFormerVoters {
        index_group: row.id.0,
        based_on: basis_revision(row.revision),
    });
    if let Err(error) = groups.propose_control(release).await {
        tracing::warn!(group = %row.id, %error, "failed to release former voters; will retry");
    }
}

fn report(group: IndexGroupId, node: NodeId, what: &str, result: Result<(), String>) {
    match result {
        Ok(()) => tracing::info!(%group, %node, "{what}"),
        Err(error) => tracing::warn!(%group, %node, %error, "{what} failed; will retry"),
    }
}
