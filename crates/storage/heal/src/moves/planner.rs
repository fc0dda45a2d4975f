//! Proposes moves of positions off drives that are leaving, and onto drives that have less than
//! their share. One node plans for the cluster, and `lakeport_placement` chooses the moves.

use crate::healer::Shared;
use lakeport_jobs::{Failure, Gauges, Job as Task};
use lakeport_metadata::Freshness;
use lakeport_metadata::control::{ClusterMap, Drive, PlacementGroup, Position, basis_revision};
use lakeport_placement::{
    DriveLocation, Move, PlacedGroup, PlacedPosition, PoolDrive, Stuck, plan_moves,
};
use lakeport_proto::control::{
    DriveState, MovePosition, NodeState, SetDriveState, command, outcome,
};
use lakeport_types::{DriveId, NodeId, PoolId};
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const PLAN_EVERY: Duration = Duration::from_secs(5);
/// The most positions that move to one drive at a time, which is usually all that it gets. They are
/// filled a few at a time, and share the wait for the fence, which takes half a minute.
const MOVING_TO_A_DRIVE: usize = 64;
/// The most positions that move at a time in the cluster. Each move changes the map twice, and
/// every node reads the map.
const MOVING_MAX: usize = 256;

/// Positions of closed groups that were concentrated on a node never spread out again. While a
/// drive is down, the planner therefore waits this long before it concentrates them, which is
/// longer than a restart or a repair of the drive's node takes.
const GATHER_AFTER: Duration = Duration::from_secs(15 * 60);

/// The inputs of a plan. After a round without moves, planning is skipped until they change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Basis {
    revision: u64,
    /// Whether rebalancing is enabled.
    balance: bool,
    /// Whether positions of closed groups may be concentrated on fewer nodes.
    gather: bool,
}

impl Shared {
    /// Plans moves periodically, while this node has the cluster-wide duties.
    pub(crate) async fn plan_positions(self: Arc<Self>, task: Task) {
        let mut led_since: Option<Instant> = None;
        let mut idle: Option<Basis> = None;
        let mut missing_since: Option<Instant> = None;
        let mut stuck = Vec::new();
        loop {
            task.round_after(PLAN_EVERY, async {
                if !self.duties.tends_cluster() {
                    (led_since, idle, missing_since) = (None, None, None);
                    task.report(Gauges::default());
                    return Ok(());
                }
                if led_since.get_or_insert_with(Instant::now).elapsed() < self.settings.plan_after {
                    return Ok(());
                }
                let (view, map) = self.control(Freshness::Linearizable).await?;
                if map.drives.values().any(|drive| is_missing(drive, &map)) {
                    missing_since = missing_since.or_else(|| Some(Instant::now()));
                } else {
                    missing_since = None;
                }
                let basis = Basis {
                    revision: map.revision,
                    balance: view.is_rebalanced(),
                    gather: missing_since.is_none_or(|since| since.elapsed() > GATHER_AFTER),
                };
                if idle == Some(basis) {
                    self.report_stuck(&task, &stuck);
                    return Ok(());
                }
                let plan = plan(&map, basis);
                log_stuck(&plan.stuck, &mut stuck);
                self.report_stuck(&task, &stuck);
                let is_idle = plan.moves.is_empty() && plan.empty.is_empty();
                idle = is_idle.then_some(basis);
                self.propose_plan(&map, plan).await
            })
            .await;
        }
    }

    fn report_stuck(&self, task: &Task, stuck: &[Stuck]) {
        let positions: usize = stuck.iter().map(|stuck| stuck.positions).sum();
        let mut gauges = Gauges::default();
        gauges.set("lakeport_positions_stuck", &[], positions as f64);
        let duties = Arc::clone(&self.duties);
        task.report_while(gauges, move || duties.tends_cluster());
    }

    /// Proposes the plan. Each command carries the epoch or revision that it is based on, so a
    /// stale one is refused.
    async fn propose_plan(&self, map: &ClusterMap, plan: Plan) -> Result<(), Failure> {
        let moves = plan.moves.iter().filter_map(|step| {
            let group = map.placement_groups.get(&step.group)?;
            tracing::info!(group = %step.group, position = step.position, from = %step.from, to = %step.to, "moving shards to another drive");
            Some(command::Kind::MovePosition(MovePosition {
                placement_group: group.id.0,
                based_on_epoch: group.epoch,
                position: step.position.into(),
                to_drive_id: bytes_of(step.to),
            }))
        });
        let removals = plan.empty.iter().filter_map(|id| {
            let drive = map.drives.get(id)?;
            tracing::info!(drive = %id, path = %drive.label, "a drive is drained and can be removed");
            Some(command::Kind::SetDriveState(SetDriveState {
                drive_id: bytes_of(*id),
                state: DriveState::DriveRemoved.into(),
                reason: "emptied".to_owned(),
                based_on: basis_revision(drive.revision),
            }))
        });
        for command in moves.chain(removals) {
            if let outcome::Kind::Refused(refused) = self.metadata.propose_control(command).await? {
                tracing::info!(why = %refused.detail, "a planned move was refused; will replan");
            }
        }
        Ok(())
    }
}

#[derive(Debug, Default)]
struct Plan {
    moves: Vec<Move>,
    /// Draining drives that have no positions left.
    empty: Vec<DriveId>,
    stuck: Vec<Stuck>,
}

fn plan(map: &ClusterMap, basis: Basis) -> Plan {
    let mut plan = Plan::default();
    let mut to: HashMap<DriveId, usize> = HashMap::new();
    let positions = map.placement_groups.values().flat_map(|g| &g.positions);
    for position in positions.filter(|p| is_moving(p, map)) {
        *to.entry(position.drive).or_default() += 1;
    }
    let mut room = MOVING_MAX.saturating_sub(to.values().sum());
    for pool in map.pools.keys() {
        let (drives, groups) = pool_of(map, *pool, basis.gather);
        // Plan more than `room`, because moves to a drive at its limit are skipped.
        let planned = plan_moves(&drives, &groups, MOVING_MAX, basis.balance);
        for step in planned.moves {
            let moving = to.entry(step.to).or_default();
            if *moving < MOVING_TO_A_DRIVE && room > 0 {
                *moving += 1;
                room -= 1;
                plan.moves.push(step);
            }
        }
        plan.stuck.extend(planned.stuck);
    }
    plan.empty = empty_drives(map);
    plan
}

/// Converts a pool's drives and groups into the input of [`plan_moves`].
fn pool_of(map: &ClusterMap, pool: PoolId, gather: bool) -> (Vec<PoolDrive>, Vec<PlacedGroup>) {
    let drives = map.drives.values();
    let drives = drives.filter(|drive| drive.pool == pool && !drive.is_gone());
    let drives = drives.map(|drive| PoolDrive {
        location: DriveLocation {
            drive: drive.id,
            node: drive.node,
            zone: map.zone_of(drive.node),
            capacity_bytes: drive.capacity_bytes,
        },
        may_take: may_take(drive, map),
        leaves: leaves(drive, map),
    });
    let loosened = map.loosened_groups();
    let groups = map.placement_groups.values();
    let groups = groups.filter(|group| group.pool == pool);
    let groups = groups.map(|group| PlacedGroup {
        group: group.id,
        most_per_node: group.most_per_node,
        parity: group.geometry.parity,
        on_one_node: is_on_one_node(group, map),
        at_worst: loosened.get(&group.id).copied().filter(|_| gather),
        positions: group
            .positions
            .iter()
            .map(|position| PlacedPosition {
                drive: position.drive,
                is_moving: is_moving(position, map),
            })
            .collect(),
    });
    (drives.collect(), groups.collect())
}

fn may_take(drive: &Drive, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&drive.node);
    drive.state == DriveState::DriveOk && node.is_some_and(|node| node.may_take())
}

/// Whether a drive is down that may take positions once it is back.
fn is_missing(drive: &Drive, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&drive.node);
    node.is_some_and(|node| node.leaving_since.is_none())
        && matches!(drive.state, DriveState::DriveOk | DriveState::DriveDown)
        && map.is_known_down(drive.id)
}

/// Whether a drive's positions must move away. A drive that is merely down keeps them, because the
/// move could not proceed without it.
fn leaves(drive: &Drive, map: &ClusterMap) -> bool {
    let node = map.nodes.get(&drive.node);
    let is_up = node.is_some_and(|node| node.state == NodeState::NodeUp);
    match drive.state {
        DriveState::DriveFailed => true,
        DriveState::DriveDraining => is_up,
        // The drive was down when its node began to leave, so it was not set to draining.
        DriveState::DriveOk => is_up && node.is_some_and(|node| node.leaving_since.is_some()),
        _ => false,
    }
}

/// Whether a move is in progress. A move to a failed drive would never finish, so the position is
/// planned again; its previous drive still has every shard.
fn is_moving(position: &Position, map: &ClusterMap) -> bool {
    let to = map.drives.get(&position.drive);
    position.previous.is_some() && to.is_none_or(|to| to.state != DriveState::DriveFailed)
}

/// Whether the group was laid out on a single node (the state machine holds moves to the same
/// rule).
fn is_on_one_node(group: &PlacementGroup, map: &ClusterMap) -> bool {
    let drives = group.positions.iter().map(|p| map.drives.get(&p.drive));
    let nodes: BTreeSet<Option<NodeId>> = drives.map(|drive| drive.map(|d| d.node)).collect();
    nodes.len() == 1 && group.positions.len() > usize::from(group.most_per_node)
}

/// Returns the draining drives that no position refers to.
fn empty_drives(map: &ClusterMap) -> Vec<DriveId> {
    let positions = map.placement_groups.values().flat_map(|g| &g.positions);
    let used: BTreeSet<DriveId> =
        positions.flat_map(|p| std::iter::once(p.drive).chain(p.previous)).collect();
    let drives = map.drives.values();
    let empty = drives.filter(|d| d.state == DriveState::DriveDraining && !used.contains(&d.id));
    empty.map(|drive| drive.id).collect()
}

/// Logs the positions that can't be moved, if they have changed.
fn log_stuck(now: &[Stuck], reported: &mut Vec<Stuck>) {
    if now != reported {
        for stuck in now {
            tracing::warn!("{stuck}");
        }
        *reported = now.to_vec();
    }
}

fn bytes_of(drive: DriveId) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(drive.0.as_bytes())
}
