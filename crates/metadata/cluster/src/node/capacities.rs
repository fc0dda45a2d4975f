//! Tracks which nodes can write metadata, and transfers leadership when this node can't or is a
//! witness.

use super::groups::Groups;
use super::leading::preferred_leader;
use crate::group::{Capacity, OtherVoters, RaftGroup};
use crate::network::{Peer, Question, Reply};
use futures::future::join_all;
use lakeport_env::Backoff;
use lakeport_jobs::{Failure, Job};
use lakeport_metadata::control::ClusterMap;
use lakeport_metadata::{Freshness, MetadataClient, Plane};
use lakeport_proto::control::NodeState;
use lakeport_types::NodeId;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const EVERY: Duration = Duration::from_secs(1);
const ASK_LIMIT: Duration = Duration::from_millis(500);
/// The voters of this node's groups are polled in every round. The other nodes matter only for
/// health reports, so they are polled in rotation.
const OTHERS_PER_ROUND: usize = 8;
/// A report is discarded after this many consecutive failed requests.
const MISSES_MAX: u8 = 3;
/// The pause between a witness's transfers of one group. A voter may fail to take over or give the
/// group back, for example because its clock is wrong, and every attempt blocks the group's writes.
const TRANSFER_BACKOFF: Backoff =
    Backoff::doubling(Duration::from_secs(2), Duration::from_secs(60));
/// A transfer has succeeded if another node leads the group this much later.
const TRANSFER_SETTLED: Duration = Duration::from_secs(10);

/// The capacity that each node last reported.
#[derive(Default)]
pub(super) struct Capacities(Mutex<Known>);

#[derive(Default)]
struct Known {
    /// Each report is paired with the number of requests that have failed since.
    reports: BTreeMap<NodeId, (Capacity, u8)>,
    map: Option<Arc<ClusterMap>>,
    /// On a witness, the time of the last transfer of each group and the number of attempts before it.
    transfers: HashMap<Plane, (Instant, u32)>,
}

impl Known {
    fn of(&self, node: NodeId) -> Option<Capacity> {
        self.reports.get(&node).map(|(capacity, _)| *capacity)
    }

    fn is_up(&self, node: NodeId) -> bool {
        let row = self.map.as_ref().and_then(|map| map.nodes.get(&node));
        row.is_none_or(|row| row.state == NodeState::NodeUp)
    }

    fn learn(&mut self, node: NodeId, report: Option<Capacity>) {
        match (report, self.reports.get_mut(&node)) {
            (Some(capacity), _) => drop(self.reports.insert(node, (capacity, 0))),
            (None, Some((_, misses))) if *misses + 1 < MISSES_MAX => *misses += 1,
            (None, _) => drop(self.reports.remove(&node)),
        }
    }

    fn other_voters(&self, me: NodeId, voters: &[NodeId]) -> OtherVoters {
        let majority = voters.len() / 2 + 1;
        let others = voters.iter().filter(|node| **node != me && self.is_up(**node));
        let others: Vec<Option<Capacity>> = others.map(|node| self.of(*node)).collect();
        let at_least = |least| others.iter().filter(|c| **c >= Some(least)).count();
        let is_full =
            |c: &&Option<Capacity>| matches!(c, Some(Capacity::Full | Capacity::Exhausted));
        let n_full = others.iter().filter(is_full).count();
        OtherVoters {
            lack_room: n_full > 0 && 1 + others.len() - n_full < majority,
            can_grow: at_least(Capacity::Ready) >= majority,
            can_delete: at_least(Capacity::Full) >= majority,
        }
    }

    /// Chooses the voter to which a witness transfers a group now, and records the attempt. Repeated
    /// attempts rotate over the candidates with the most capacity. A full node qualifies, because
    /// garbage collection needs a leader that runs jobs.
    fn successor(&mut self, plane: Plane, mut voters: Vec<NodeId>, now: Instant) -> Option<NodeId> {
        let attempt = match self.transfers.get(&plane) {
            Some((at, n)) if now < *at + TRANSFER_BACKOFF.pause(*n) => return None,
            Some((_, n)) => n.saturating_add(1),
            None => 0,
        };
        let best = voters.iter().filter_map(|node| self.of(*node)).max();
        let best = best.filter(|best| *best >= Capacity::Full)?;
        voters.retain(|node| self.of(*node) == Some(best));
        let preferred = match (plane, &self.map) {
            (Plane::Index(id), Some(map)) => {
                map.index_groups.get(&id).and_then(|row| preferred_leader(row, map))
            }
            _ => None,
        };
        voters.sort_by_key(|node| (!self.is_up(*node), Some(*node) != preferred));
        self.transfers.insert(plane, (now, attempt));
        Some(voters[attempt as usize % voters.len()])
    }

    /// Whether a lack of capacity keeps a group with these voters from accepting new objects.
    fn blocks(&self, voters: &[NodeId]) -> bool {
        let up = voters.iter().filter(|node| self.is_up(**node));
        let is_able = |node: &&NodeId| self.of(**node).is_none_or(|c| c == Capacity::Ready);
        let n_up = up.clone().count();
        let n_able = up.filter(is_able).count();
        n_able < n_up && n_able <= voters.len() / 2
    }
}

impl Capacities {
    /// Whether a node has the capacity to lead. A node without a report is assumed to have it.
    pub(super) fn may_lead(&self, node: NodeId) -> bool {
        self.0.lock().of(node).is_none_or(|c| c == Capacity::Ready)
    }
}

impl Groups {
    /// Returns whether every group accepts new objects, and the storage problems of all nodes.
    pub(super) fn write_status(&self) -> (bool, Vec<String>) {
        let Some(control) = self.local(Plane::Control) else {
            return (true, Vec::new());
        };
        let own = control.capacity();
        let control_voters = control.voters();
        let mut known = self.capacities.0.lock();
        known.learn(self.node, Some(own));
        let nodes = known.reports.iter();
        let problems = nodes.filter_map(|(node, (capacity, _))| {
            let problem = match capacity {
                Capacity::Ready => return None,
                Capacity::Full => "its metadata drives are full",
                Capacity::Exhausted => "its metadata drives are full, and their reserve is spent",
                Capacity::Stalled => "its metadata drives do not respond",
            };
            Some(format!("node {node}: {problem}"))
        });
        let mut problems: Vec<String> = problems.collect();
        let index = known.map.iter().flat_map(|map| map.index_groups.values());
        let all = index.map(|group| &group.voters[..]).chain([&control_voters[..]]);
        let n_blocked = all.filter(|voters| known.blocks(voters)).count();
        if n_blocked > 0 {
            problems.push(format!(
                "writes fail in {n_blocked} Raft groups: too few of their nodes can store metadata"
            ));
        }
        (n_blocked == 0, problems)
    }

    async fn ask_capacity(&self, node: NodeId) -> (NodeId, Option<Capacity>) {
        let peer = Peer { plane: Plane::Control, node, address: String::new() };
        match self.transport.ask(&peer, Question::Capacity, ASK_LIMIT).await {
            Ok(Reply::Capacity(capacity)) => (node, Some(capacity)),
            _ => (node, None),
        }
    }

    /// Transfers a group that this witness leads to a voter with data drives that has caught up.
    async fn step_down(&self, group: &RaftGroup) {
        let plane = group.plane();
        if !group.leads() {
            let is_settled = |at: &Instant| group.has_leader() && at.elapsed() >= TRANSFER_SETTLED;
            self.capacities
                .0
                .lock()
                .transfers
                .retain(|of, (at, _)| *of != plane || !is_settled(at));
            return;
        }
        let mut voters = group.voters();
        voters.retain(|node| {
            !group.witnesses.contains(*node)
                && group.is_responsive(*node)
                && group.is_caught_up(*node)
        });
        let next = self.capacities.0.lock().successor(plane, voters, Instant::now());
        if let Some(to) = next {
            tracing::info!(%plane, %to, "this node is a witness; transferring leadership");
            group.hand_over_to(to).await;
        }
    }

    /// Tells a group the capacity of its other voters, and transfers its leadership if they can
    /// commit writes that this node can't.
    async fn steer(&self, group: &RaftGroup) {
        let own = group.capacity();
        let voters = group.voters();
        let next = {
            let known = self.capacities.0.lock();
            let others = known.other_voters(self.node, &voters);
            group.set_other_voters(others);
            let must_go = match own {
                Capacity::Ready => false,
                Capacity::Full => others.can_grow,
                Capacity::Exhausted | Capacity::Stalled => others.can_delete,
            };
            if !must_go || !group.leads() {
                return;
            }
            let fresh = voters.iter().filter_map(|node| match known.reports.get(node) {
                Some((capacity, 0)) if *capacity > own => Some((*capacity, *node)),
                _ => None,
            });
            fresh
                .filter(|(_, node)| *node != self.node && group.is_caught_up(*node))
                .max_by_key(|(capacity, node)| (!group.witnesses.contains(*node), *capacity, *node))
        };
        if let Some((_, to)) = next {
            let plane = group.plane();
            tracing::warn!(%plane, %to, state = ?own, "this node can't store metadata; transferring leadership");
            group.hand_over_to(to).await;
        }
    }
}

/// Runs on every node.
pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    for round in 0..=usize::MAX {
        job.round(exchange(&groups, round)).await;
        job.pause(EVERY).await;
    }
}

async fn exchange(groups: &Arc<Groups>, round: usize) -> Result<(), Failure> {
    // The previous map is used if no newer one is available, because this job must keep working
    // when the node can't write.
    if let Ok(Ok(view)) = timeout(ASK_LIMIT, groups.control(Freshness::Confirmed)).await
        && let Ok(Some(map)) = view.map()
    {
        groups.deps.witnesses.update(&map);
        groups.capacities.0.lock().map = Some(map);
    }
    let mut local = groups.all();
    local.sort_by_key(|group| crate::keys::prefix(group.plane()));
    let mut requested: BTreeSet<NodeId> = local.iter().flat_map(|group| group.voters()).collect();
    {
        let known = groups.capacities.0.lock();
        let nodes = known.map.iter().flat_map(|map| map.nodes.keys().copied());
        // A node that is down is polled until its report has been discarded.
        let rest =
            nodes.filter(|n| !requested.contains(n) && (known.is_up(*n) || known.of(*n).is_some()));
        let rest: Vec<NodeId> = rest.collect();
        let n_rounds = rest.len().div_ceil(OTHERS_PER_ROUND).max(1);
        requested.extend(rest.into_iter().skip(round % n_rounds).step_by(n_rounds));
    }
    requested.remove(&groups.node);
    let reports = join_all(requested.into_iter().map(|node| groups.ask_capacity(node))).await;
    for (node, report) in reports {
        groups.capacities.0.lock().learn(node, report);
    }
    join_all(local.iter().map(|group| groups.steer(group))).await;
    if groups.deps.witnesses.contains(groups.node) {
        join_all(local.iter().map(|group| groups.step_down(group))).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use Capacity::{Full, Ready, Stalled};

    const VOTERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    fn known(reports: [Option<Capacity>; 3]) -> Known {
        let mut known = Known::default();
        for (node, report) in VOTERS.into_iter().zip(reports) {
            known.learn(node, report);
        }
        known
    }

    #[test]
    fn a_witness_tries_the_voters_with_most_capacity_in_turn_and_backs_off() {
        let start = Instant::now();
        let attempts = |reports| {
            let mut known = known(reports);
            [0, 0, 100, 200].map(|seconds| {
                let now = start + Duration::from_secs(seconds);
                known.successor(Plane::Control, VOTERS.to_vec(), now).map(|node| node.0)
            })
        };
        assert_eq!(
            attempts([Some(Full), Some(Ready), Some(Ready)]),
            [Some(2), None, Some(3), Some(2)]
        );
        assert_eq!(attempts([Some(Stalled), Some(Full), None]), [Some(2), None, Some(2), Some(2)]);
        assert_eq!(attempts([Some(Stalled), None, None]), [None; 4]);
    }

    #[test]
    fn a_group_grows_while_a_majority_has_room() {
        let one = known([Some(Full), Some(Ready), Some(Ready)]);
        assert!(!one.blocks(&VOTERS) && one.other_voters(NodeId(1), &VOTERS).can_grow);
        assert!(!one.other_voters(NodeId(2), &VOTERS).lack_room);
        let two = known([Some(Full), Some(Full), Some(Ready)]);
        assert!(two.blocks(&VOTERS) && two.other_voters(NodeId(3), &VOTERS).lack_room);
        let others = two.other_voters(NodeId(1), &VOTERS);
        assert!(others.can_delete && !others.can_grow);
        // A hung drive is not reported to clients as a full one.
        let hung = known([Some(Stalled), Some(Stalled), Some(Ready)]);
        assert!(hung.blocks(&VOTERS) && !hung.other_voters(NodeId(3), &VOTERS).lack_room);
    }

    #[test]
    fn nodes_of_earlier_releases_block_nothing_and_get_no_leadership() {
        let mixed = known([Some(Ready), None, None]);
        assert!(!mixed.blocks(&VOTERS));
        assert_eq!(mixed.other_voters(NodeId(1), &VOTERS), OtherVoters::default());
    }
}
