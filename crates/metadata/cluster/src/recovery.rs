//! Going on when most voters of a group are gone for good.
//!
//! A group without a majority decides nothing, not even who is to vote instead. So an operator has to: every
//! node that is left says what it has of each group ([`NodeCopies`]), the best copy of each is chosen
//! ([`plan`]), and its node makes itself the only voter ([`execute_recovery`]). Once it runs it gives the others
//! their copies and votes again. What only the lost nodes had is lost: the last changes, at most those that the
//! survivors had not heard of yet.
//!
//! All of it is done while no node runs. A lost node must never run again: together with others that are lost
//! it would still be a majority.

use crate::error::Error;
use crate::fatal::FatalHook;
use crate::format::encode_vote;
use crate::keys::{self, MetaTag};
use crate::log::GroupLog;
use crate::node::{IdentityRow, Stored, open_group};
use crate::state::GroupState;
use crate::types::{Entry, LeaderId, LogId, Membership, Payload, PeerNode, Vote};
use lakeport_kv::{Durability, Kv, WriteBatch};
use lakeport_metadata::Plane;
use lakeport_types::{IndexGroupId, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use uuid::Uuid;

/// What a node that is stopped has of the metadata.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct NodeCopies {
    pub cluster: Uuid,
    pub node: u64,
    pub copies: Vec<GroupCopy>,
    /// Every index group, as far as the node has heard.
    pub index_groups: Vec<u32>,
}

/// How far a copy of a group is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct GroupCopy {
    /// The index group; none is the control plane.
    pub index_group: Option<u32>,
    /// Term of the last entry: of two copies the one with the higher term is newer, and then the longer one.
    pub term: u64,
    /// Number of the last entry.
    pub index: u64,
    /// Who votes, by the last entry that says so.
    pub voters: BTreeSet<u64>,
    /// The highest placement group that control state knows, or in which an index group has shards; 0 if that is unknown.
    #[serde(default)]
    pub last_placement_group: u32,
}

/// How groups without a majority go on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryPlan {
    /// Groups that go on with one copy.
    pub steps: Vec<RecoveryStep>,
    /// Index groups of which nobody has a copy: the objects of their buckets are lost.
    pub lost_index_groups: Vec<u32>,
    /// Whether control state would go back to before an expansion whose layout the index uses.
    pub forgets_layout: bool,
}

/// How one group goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RecoveryStep {
    /// The index group; none is the control plane.
    pub index_group: Option<u32>,
    /// The node whose copy it is.
    pub node: u64,
    /// Voters that are gone.
    pub lost_voters: BTreeSet<u64>,
    /// Nodes that are left.
    pub survivors: BTreeSet<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("the nodes belong to different clusters: {0} and {1}")]
    OtherCluster(Uuid, Uuid),
    #[error("node {0} is listed twice")]
    Twice(u64),
    #[error("no node has a replica of the control plane")]
    NoControl,
}

/// When a recovery was applied that this node has not yet reported to the control plane, in milliseconds since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecoveryMark(pub Option<u64>);

impl RecoveryMark {
    /// Blocks.
    pub fn read(kv: &dyn Kv) -> Result<Self, Error> {
        let row = kv.rows(keys::META).get(keys::RECOVERED)?;
        Ok(Self(row.and_then(|row| Some(u64::from_be_bytes(*row.first_chunk()?)))))
    }

    /// Writes and syncs the mark. Blocks.
    pub fn write(self, kv: &dyn Kv) -> Result<(), Error> {
        let row = self.0.map(|ms| ms.to_be_bytes().to_vec()).unwrap_or_default();
        let mut batch = WriteBatch::new();
        batch.put(keys::META, keys::RECOVERED, row);
        Ok(kv.write(batch, Durability::Synced)?)
    }
}

impl NodeCopies {
    /// Reads it; `None` when the store belongs to nobody. Blocks.
    pub fn read(kv: &Arc<dyn Kv>) -> Result<Option<Self>, Error> {
        let Some(row) = IdentityRow::load(&**kv)? else {
            return Ok(None);
        };
        let fatal = FatalHook::new(Arc::new(|_| {}));
        let mut copies = Vec::new();
        let stored = Stored::read(&**kv)?;
        let map = stored.as_ref().map(Stored::map).transpose()?.flatten();
        for plane in &row.groups {
            let (log, state) = open_group(*plane, kv, &fatal)?;
            let Some(last) = log.ends().1.max(state.applied().0) else {
                continue;
            };
            copies.push(GroupCopy {
                index_group: match plane {
                    Plane::Control => None,
                    Plane::Index(group) => Some(group.0),
                },
                last_placement_group: match plane {
                    Plane::Control => map
                        .iter()
                        .flat_map(|map| map.groups_and_retired())
                        .map(|(id, _)| id.0)
                        .max()
                        .unwrap_or(0),
                    Plane::Index(_) => {
                        lakeport_metadata::index::last_placement_group(&*state.view()?)?
                    }
                },
                term: last.leader_id.term,
                index: last.index,
                voters: membership(*plane, &log, &state)?.voter_ids().collect(),
            });
        }
        Ok(Some(Self {
            cluster: row.identity.cluster.0,
            node: row.identity.node.0,
            copies,
            index_groups: match stored {
                Some(stored) => stored.index_groups()?.iter().map(|group| group.0).collect(),
                None => Vec::new(),
            },
        }))
    }
}

/// Who is in a group by the last entry that says so, applied or not.
pub(crate) fn membership(
    plane: Plane,
    log: &GroupLog,
    state: &GroupState,
) -> Result<Membership, Error> {
    let (applied, stored) = state.applied();
    let from = applied.map_or(0, |id| id.index + 1);
    let entries = log.read(from, u64::MAX, usize::MAX);
    let entries = entries.map_err(|error| Error::Raft { plane, reason: error.to_string() })?;
    let mut newest = entries.into_iter().rev();
    let newest = newest.find_map(|entry| match entry.payload {
        Payload::Membership(membership) => Some(membership),
        _ => None,
    });
    Ok(newest.unwrap_or_else(|| stored.membership().clone()))
}

/// Chooses the copy with which each group goes on that has lost its majority. `left` are all nodes that
/// are left, whether they vote or not.
pub fn plan(left: &[NodeCopies]) -> Result<RecoveryPlan, PlanError> {
    let survivors: BTreeSet<u64> = left.iter().map(|node| node.node).collect();
    for (n, node) in left.iter().enumerate() {
        if node.cluster != left[0].cluster {
            return Err(PlanError::OtherCluster(left[0].cluster, node.cluster));
        }
        if left[..n].iter().any(|other| other.node == node.node) {
            return Err(PlanError::Twice(node.node));
        }
    }
    let mut best: BTreeMap<Option<u32>, (&GroupCopy, u64)> = BTreeMap::new();
    for node in left {
        for copy in &node.copies {
            let known = best.entry(copy.index_group).or_insert((copy, node.node));
            if (copy.term, copy.index) > (known.0.term, known.0.index) {
                *known = (copy, node.node);
            }
        }
    }
    if !best.contains_key(&None) {
        return Err(PlanError::NoControl);
    }
    let all: BTreeSet<u32> = left.iter().flat_map(|n| n.index_groups.clone()).collect();
    let lost = all.into_iter().filter(|id| !best.contains_key(&Some(*id)));
    let known = best[&None].0.last_placement_group;
    let forgets_layout =
        known > 0 && best.values().any(|(copy, _)| copy.last_placement_group > known);
    let mut plan =
        RecoveryPlan { steps: Vec::new(), lost_index_groups: lost.collect(), forgets_layout };
    for (index_group, (copy, node)) in best {
        let lost_voters: BTreeSet<u64> = copy.voters.difference(&survivors).copied().collect();
        if 2 * lost_voters.len() >= copy.voters.len() {
            plan.steps.push(RecoveryStep {
                index_group,
                node,
                lost_voters,
                survivors: survivors.clone(),
            });
        }
    }
    plan.forgets_layout &= plan.steps.iter().any(|step| step.index_group.is_none());
    Ok(plan)
}

/// Does the steps of a plan that are this node's: it becomes the only voter of those groups, with the other
/// survivors beside it. Says how many there were. What was done before is not done again. Blocks.
///
/// # Durability
/// On `Ok` the next start goes on from there.
pub fn execute_recovery(plan: &RecoveryPlan, kv: &Arc<dyn Kv>) -> Result<usize, Error> {
    let row = IdentityRow::load(&**kv)?.ok_or(Error::NotBootstrapped)?;
    let me = row.identity.node;
    let mut done = 0;
    for step in plan.steps.iter().filter(|step| step.node == me.0) {
        let group = step.index_group;
        let plane = group.map_or(Plane::Control, |group| Plane::Index(IndexGroupId(group)));
        done += usize::from(go_on_alone(plane, me, &step.survivors, kv)?);
    }
    Ok(done)
}

pub(crate) fn go_on_alone(
    plane: Plane,
    me: NodeId,
    survivors: &BTreeSet<u64>,
    kv: &Arc<dyn Kv>,
) -> Result<bool, Error> {
    let failed = |reason: String| Error::Raft { plane, reason };
    let fatal = FatalHook::new(Arc::new(|_| {}));
    let (log, state) = open_group(plane, kv, &fatal)?;
    let before = membership(plane, &log, &state)?;
    if before.voter_ids().eq([me.0]) {
        return Ok(false);
    }
    let members = before.nodes().filter(|(id, _)| survivors.contains(id));
    let mut members: BTreeMap<u64, PeerNode> = members.map(|(id, n)| (*id, n.clone())).collect();
    members.entry(me.0).or_default();
    let membership = Membership::new(vec![BTreeSet::from([me.0])], members);
    let last = log.ends().1;
    let voted = log.vote().map_or(0, |vote| vote.leader_id.term);
    let leader = LeaderId {
        // Above whatever the others have: they take the entry for that of a newer leader.
        term: voted.max(last.map_or(0, |id| id.leader_id.term)) + 1,
        node_id: me.0,
    };
    let entry = Entry {
        log_id: LogId::new(leader, last.map_or(0, |id| id.index + 1)),
        payload: Payload::Membership(membership.map_err(|e| failed(e.to_string()))?),
    };
    let staged = log.stage(vec![entry]);
    let (mut batch, _) = staged.map_err(|e| failed(e.to_string()))?;
    let vote = Vote::new(leader.term, me.0);
    batch.put(keys::META, keys::meta(plane, MetaTag::Vote), encode_vote(plane, &vote));
    kv.write(batch, Durability::Synced)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy(index_group: Option<u32>, term: u64, index: u64, voters: &[u64]) -> GroupCopy {
        GroupCopy {
            index_group,
            term,
            index,
            voters: voters.iter().copied().collect(),
            last_placement_group: 8,
        }
    }

    fn node(node: u64, copies: Vec<GroupCopy>) -> NodeCopies {
        NodeCopies { cluster: Uuid::from_u128(1), node, copies, index_groups: vec![1, 2, 3] }
    }

    #[test]
    fn a_plan_notices_an_index_that_is_ahead_of_the_layout() {
        for (last_placement_group, forgets) in [(8, false), (9, true)] {
            let index = GroupCopy { last_placement_group, ..copy(Some(1), 2, 7, &[3]) };
            let plan = super::plan(&[node(3, vec![copy(None, 5, 90, &[1, 2, 3]), index])]).unwrap();
            assert_eq!(plan.forgets_layout, forgets);
        }
    }

    #[test]
    fn the_newest_copy_goes_on_where_a_majority_is_lost() {
        let three = node(3, vec![copy(None, 5, 90, &[1, 2, 3]), copy(Some(1), 2, 7, &[2, 3, 4])]);
        let four = node(4, vec![copy(None, 5, 91, &[1, 2, 3]), copy(Some(1), 2, 9, &[2, 3, 4])]);
        let plan = super::plan(&[three.clone(), four.clone()]).unwrap();
        let survivors = BTreeSet::from([3, 4]);
        let control = RecoveryStep {
            index_group: None,
            // It does not vote, and is further all the same.
            node: 4,
            lost_voters: BTreeSet::from([1, 2]),
            survivors,
        };
        assert_eq!(plan.steps, [control]);
        assert_eq!(plan.lost_index_groups, [2, 3]);

        let twice = super::plan(&[three.clone(), three.clone()]);
        assert_eq!(twice, Err(PlanError::Twice(3)));
        let mut foreign = four;
        foreign.cluster = Uuid::from_u128(2);
        let foreign = super::plan(&[three, foreign]);
        assert!(matches!(foreign, Err(PlanError::OtherCluster(..))));
        let control = super::plan(&[node(1, vec![copy(Some(1), 1, 1, &[1])])]);
        assert_eq!(control, Err(PlanError::NoControl));
    }

    #[test]
    fn half_of_the_votes_are_no_majority() {
        let left = node(1, vec![copy(None, 1, 1, &[1, 2])]);
        assert_eq!(super::plan(&[left]).unwrap().steps.len(), 1);
        let left = [1, 2, 3].map(|n| node(n, vec![copy(None, 1, 1, &[1, 2, 3, 4, 5])]));
        assert_eq!(super::plan(&left).unwrap().steps, []);
    }
}
