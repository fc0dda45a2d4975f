//! The control leader's reconciliation loop. It gives every node a control replica, assigns the
//! voters, and records unresponsive nodes as down.
//!
//! Each round derives its actions from the map and the leader's own observations, so a new leader
//! continues where its predecessor stopped. The down state is advisory: writes expect fewer shards
//! because of it, but it never causes a deletion.

use super::groups::Groups;
use super::members::Members;
use super::shutdown_notice::{Observation, ShutdownNotices};
use super::slow_nodes::SlowNodes;
use crate::group::{MemberAck, RaftGroup};
use bytes::Bytes;
use lakeport_jobs::Job;
use lakeport_metadata::control::{ClusterMap, ControlMachine, basis_revision};
use lakeport_metadata::{Freshness, MetadataClient, MetadataError, Plane};
use lakeport_proto::control::{
    NodeState, RaiseFeatureLevel, SetNodeState, command::Kind as Command,
};
use lakeport_settings_core::FEATURE_LEVEL_HOLD;
use std::sync::Arc;
use std::time::Duration;

/// How often the leader checks. Writes that depend on a node being marked as down wait for this;
/// see [`crate::Timing`].
const EVERY: Duration = Duration::from_millis(250);
/// A reachable node is also marked as down after missing heartbeats for this long, which is 25 of
/// them.
const DOWN_AFTER: Duration = Duration::from_secs(5);
/// A node counts as responsive if it acknowledged a heartbeat within this time.
const UP_WITHIN: Duration = Duration::from_secs(1);

/// Runs on every node, but acts only on the control leader.
pub(super) async fn run(groups: Arc<Groups>, job: Job) {
    let mut led_for = Duration::ZERO;
    let mut notices = ShutdownNotices::default();
    let mut slow = SlowNodes::default();
    let mut members = Members::default();
    loop {
        job.round_after(EVERY, async {
            let Some(control) = groups.local(Plane::Control).filter(|group| group.leads()) else {
                (led_for, notices, slow) = Default::default();
                return Ok(());
            };
            led_for += EVERY;
            let view = groups.control(Freshness::Confirmed).await?;
            let Some(map) = view.map()? else {
                return Ok(());
            };
            members.reconcile(&groups, &control, &view, &map).await;
            if let Ok(hold) = FEATURE_LEVEL_HOLD.try_get(&view) {
                raise_level(&groups, &map, hold).await;
            }
            // Until then, nodes may not have had time to respond to this leader.
            let knows_all = led_for > DOWN_AFTER;
            let notices = &mut notices;
            let slow = &mut slow;
            update_node_states(&groups, &control, &map, notices, slow, knows_all).await;
            Ok(())
        })
        .await;
    }
}

/// Raises the feature level to the highest one that all nodes support, as after a rolling upgrade.
/// That rules out a downgrade, so the level stops at the operator's `hold`.
async fn raise_level(groups: &Groups, map: &ClusterMap, hold: Option<u32>) {
    let nodes = map.nodes.values();
    let nodes = nodes.filter(|node| node.state != NodeState::NodeRemoved && !node.lost);
    let common = nodes.map(|node| node.feature_level).min();
    let common = common.map(|common| hold.map_or(common, |hold| common.min(hold)));
    let Some(level) = common.filter(|level| *level > map.cluster.feature_level) else {
        return;
    };
    let raise = RaiseFeatureLevel { feature_level: level };
    match groups.propose_control(Command::RaiseFeatureLevel(raise)).await {
        Ok(_) => tracing::info!(level, "all nodes support a newer feature level; raised it"),
        Err(error) => tracing::warn!(level, %error, "failed to raise the feature level"),
    }
}

/// The control leader's evidence of a node's liveness.
#[derive(Clone, Copy, Debug)]
struct Signs {
    /// The time since its last heartbeat response, or `None` if it never responded to this leader.
    silent_for: Option<Duration>,
    /// Whether its process has exited, or the transport receives nothing at all from it.
    is_away: bool,
    /// Whether this leader has led long enough for silence to be significant.
    knows_all: bool,
}

async fn update_node_states(
    groups: &Groups,
    control: &RaftGroup,
    map: &ClusterMap,
    notices: &mut ShutdownNotices,
    slow: &mut SlowNodes,
    knows_all: bool,
) {
    let mut acks = control.acks();
    acks.retain(|ack| ack.node != groups.node);
    let away = acks.iter().map(|ack| groups.transport.is_away(ack.node));
    let away = futures::future::join_all(away).await;
    let others = acks.into_iter().zip(away);
    let others = others.map(|(MemberAck { node, silent_for }, is_away)| {
        let signs = Signs { silent_for, is_away, knows_all };
        (node, signs)
    });
    for (node, signs) in others.chain([(groups.node, Signs::LEADS)]) {
        let Some(known) = map.nodes.get(&node) else {
            continue;
        };
        notices.learn(Observation {
            node,
            is_up: known.state == NodeState::NodeUp,
            answers: signs.answers(),
        });
        let is_steady = known.state != NodeState::NodeDown
            || slow.may_return(node, signs.answers())
            || (signs.answers() && !takes_writes(map));
        let Some(state) = new_state(known.state, signs) else {
            continue;
        };
        match state {
            NodeState::NodeUp if notices.is_leaving(node) || !is_steady => continue,
            NodeState::NodeUp => {}
            _ => {
                notices.mark_silent(node);
                if !signs.is_away {
                    slow.was_slow(node);
                }
            }
        }
        tracing::warn!(%node, ?state, ?signs, "node state changed");
        let command = Command::SetNodeState(SetNodeState {
            node_id: node.0,
            state: state.into(),
            based_on: basis_revision(known.revision),
        });
        if let Err(error) = propose_as_leader(control, command).await {
            tracing::warn!(%node, %error, "failed to record a node's state");
            // The proposal may have waited for seconds, so the remaining observations are stale.
            return;
        }
    }
}

/// Never forwards the command. A deposed leader finds healthy nodes silent, and its successor would
/// mistake their change of state for a shutdown notice and leave them down.
async fn propose_as_leader(control: &RaftGroup, command: Command) -> Result<(), MetadataError> {
    let command = Bytes::from(ControlMachine::encode(command));
    control.admit(&command)?;
    control.propose(command).await.map(drop)
}

/// Whether any open placement group has enough drives for a write. If none has, a slow node is
/// better than a missing one.
fn takes_writes(map: &ClusterMap) -> bool {
    let mut open = map.placement_groups.values().filter(|group| group.open);
    open.any(|group| {
        let down = map.known_down(group);
        group.geometry.width().saturating_sub(down) >= group.write_quorum(down)
    })
}

impl Signs {
    /// The leader's own liveness. Its predecessor may have marked it as down, and no other node
    /// would undo that.
    const LEADS: Self = Self { silent_for: Some(Duration::ZERO), is_away: false, knows_all: true };

    fn answers(self) -> bool {
        !self.is_away && self.silent_for.is_some_and(|silent| silent < UP_WITHIN)
    }

    fn is_down(self) -> bool {
        let is_silent = self.silent_for.is_none_or(|silent| silent > DOWN_AFTER);
        self.is_away || self.knows_all && is_silent
    }
}

fn new_state(state: NodeState, signs: Signs) -> Option<NodeState> {
    match state {
        NodeState::NodeUp if signs.is_down() => Some(NodeState::NodeDown),
        NodeState::NodeDown if signs.knows_all && signs.answers() => Some(NodeState::NodeUp),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::rows::node;
    use super::*;
    use lakeport_metadata::control::{ClusterInfo, Drive, PlacementGroup, Position};
    use lakeport_proto::control::DriveState;
    use lakeport_types::{
        ClusterId, DriveId, Geometry, NodeId, PlacementGroupId, PoolId, TimestampMs,
    };
    use std::collections::BTreeMap;
    use uuid::Uuid;

    /// Builds a map with one drive per node, and one 2+2 placement group on the first four.
    fn map_of(states: [NodeState; 5]) -> ClusterMap {
        let id = |n: u64| DriveId(Uuid::from_u128(n.into()));
        let drive = |n| Drive {
            id: id(n),
            node: NodeId(n),
            pool: PoolId(1),
            label: String::new(),
            capacity_bytes: 1,
            state: DriveState::DriveOk,
            serial: String::new(),
            reason: String::new(),
            state_since: TimestampMs(0),
            replaced_by: None,
            revision: 1,
        };
        let group = PlacementGroup {
            id: PlacementGroupId(0),
            pool: PoolId(1),
            storage_class: String::new(),
            layout_generation: 1,
            epoch: 1,
            open: true,
            geometry: Geometry::new(2, 2).unwrap(),
            most_per_node: 1,
            positions: (1..=4).map(|n| Position { drive: id(n), previous: None }).collect(),
            revision: 1,
        };
        let nodes = (1..).zip(states).map(|(n, state)| node(n, state));
        ClusterMap {
            cluster: ClusterInfo {
                id: ClusterId(Uuid::from_u128(1)),
                bootstrapped: TimestampMs(0),
                feature_level: 1,
            },
            revision: 1,
            nodes: nodes.map(|node| (node.id, node)).collect(),
            drives: (1..=5).map(drive).map(|drive| (drive.id, drive)).collect(),
            pools: BTreeMap::new(),
            placement_groups: BTreeMap::from([(group.id, group)]),
            index_groups: BTreeMap::new(),
            unbegun_groups: BTreeMap::new(),
            retired_groups: BTreeMap::new(),
        }
    }

    /// The backoff for a slow node must not block all writes while another node is down.
    #[test]
    fn a_slow_node_is_back_at_once_where_writes_need_it() {
        use NodeState::{NodeDown, NodeUp};
        let check = |states, expected| assert_eq!(takes_writes(&map_of(states)), expected);
        check([NodeUp, NodeDown, NodeUp, NodeUp, NodeDown], true);
        check([NodeUp, NodeDown, NodeUp, NodeDown, NodeUp], false);
    }

    #[test]
    fn silence_makes_a_node_down_and_an_answer_up() {
        use NodeState::{NodeDown, NodeRemoved, NodeUp};
        let check = |state, silent_for: Option<u64>, expected| {
            let signs = Signs {
                silent_for: silent_for.map(Duration::from_secs),
                is_away: false,
                knows_all: true,
            };
            assert_eq!(new_state(state, signs), expected, "{state:?} {signs:?}");
        };
        check(NodeUp, Some(1), None);
        check(NodeUp, Some(6), Some(NodeDown));
        check(NodeUp, None, Some(NodeDown));
        check(NodeDown, Some(3), None);
        check(NodeDown, Some(0), Some(NodeUp));
        check(NodeRemoved, Some(0), None);
    }

    /// Otherwise writes would wait for five seconds of silence, and twice as long if the failed
    /// node was the leader.
    #[test]
    fn a_node_that_is_away_is_down_at_once_whoever_leads() {
        use NodeState::{NodeDown, NodeUp};
        for knows_all in [false, true] {
            let signs = |silent_for, is_away| Signs { silent_for, is_away, knows_all };
            for last in [None, Some(Duration::ZERO)] {
                assert_eq!(new_state(NodeUp, signs(last, true)), Some(NodeDown));
                assert_eq!(new_state(NodeDown, signs(last, true)), None);
            }
            assert_eq!(new_state(NodeUp, signs(Some(Duration::ZERO), false)), None);
        }
        let early = Signs { silent_for: None, is_away: false, knows_all: false };
        assert_eq!(new_state(NodeUp, early), None);
    }
}
