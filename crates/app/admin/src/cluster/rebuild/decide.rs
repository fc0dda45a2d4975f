//! Decides on automatic rebuilds, as a pure function of the rules and the leader's observations.

use super::feasible::{check_feasible, check_placement};
use super::holds::Holds;
use super::print_duration;
use super::step::{Step, Target};
use super::timers::{Probes, Timers};
use crate::cluster::{DriveSpace, HealBacklog};
use crate::json::print_time;
use lakeport_metadata::control::{ClusterMap, ControlView, Position, ReadError};
use lakeport_settings::{REBUILD_AFTER, REBUILD_MAX_DRIVES, REBUILD_MAX_NODES};
use lakeport_types::{DriveId, NodeId, TimestampMs};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A drive is readmitted after responding for this long, or for the rebuild delay if it is shorter.
const READMIT_AFTER: Duration = Duration::from_secs(60);
/// The most notices of one kind that the health report lists individually.
const NOTICES_MAX: usize = 16;

/// Up to this many outages are planned during their delay, so that nobody waits for a rebuild that has no place. Each plan
/// visits every placement group.
const PLANNED_EARLY_MAX: usize = 4;

/// The operator's settings and maintenance holds.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// `None` if automatic rebuilds are off.
    pub(super) delay: Option<Duration>,
    pub(super) max_drives: u64,
    pub(super) max_nodes: u64,
    pub(super) holds: Holds,
}

impl Rules {
    pub fn read(view: &ControlView) -> Result<Self, ReadError> {
        Ok(Self {
            delay: REBUILD_AFTER.try_get(view)?,
            max_drives: REBUILD_MAX_DRIVES.try_get(view)?,
            max_nodes: REBUILD_MAX_NODES.try_get(view)?,
            holds: Holds::read(view)?.0,
        })
    }

    pub fn is_on(&self) -> bool {
        self.delay.is_some()
    }

    pub fn n_holds(&self) -> usize {
        self.holds.0.len()
    }

    /// Returns health notices for the holds.
    pub fn notices(&self) -> Vec<String> {
        let holds = self.holds.0.iter().take(NOTICES_MAX).map(|(scope, until)| {
            let until = print_time(TimestampMs(*until));
            match scope.parse::<u64>() {
                Ok(node) => format!("node {node} has a maintenance hold until {until}"),
                Err(_) => format!("the cluster has a maintenance hold until {until}"),
            }
        });
        holds.collect()
    }
}

/// The control leader's observations.
pub struct Facts<'a> {
    pub map: &'a ClusterMap,
    /// The drives that respond, with their usage.
    pub responding: &'a [DriveSpace],
    /// The timers must have been updated with `map`.
    pub timers: &'a Timers,
    pub probes: &'a Probes,
    /// `None` while the backlog is unknown.
    pub backlog: Option<&'a HealBacklog>,
}

/// Why a node or a drive that is down is not given up yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    /// It has not been down for long enough.
    Delay,
    /// A maintenance hold covers it.
    Hold,
    /// The outage may be a network partition.
    Partition,
    /// Too many rebuilds are running, or another step comes first.
    Limit,
    /// The remaining shards are not known to suffice.
    Unreadable,
    /// No drive can take its shards without lowering the fault tolerance.
    NoPlace,
    /// The drives that would take its shards are too full.
    NoSpace,
}

impl Wait {
    /// Every reason with its metric label.
    pub const ALL: [(Self, &'static str); 7] = [
        (Self::Delay, "delay"),
        (Self::Hold, "hold"),
        (Self::Partition, "partition"),
        (Self::Limit, "limit"),
        (Self::Unreadable, "unreadable"),
        (Self::NoPlace, "no_place"),
        (Self::NoSpace, "no_space"),
    ];
}

/// A reason to wait, with an explanation for the operator.
pub(super) type Refusal = (Wait, String);

#[derive(Debug, Default)]
pub struct Decision {
    /// At most one step gives something up, because the next candidate has to be evaluated after
    /// the shards of this one are placed.
    pub steps: Vec<Step>,
    /// One reason for each other node or drive that is down.
    pub waits: Vec<Wait>,
    /// The same reasons as text, for the health report.
    pub notices: Vec<String>,
}

/// Decides what to give up and what to readmit. This runs the move planner for each outage that
/// passes all other checks.
pub fn decide(rules: &Rules, facts: &Facts<'_>) -> Decision {
    let map = facts.map;
    let mut decision = Decision::default();
    let steady = rules.delay.unwrap_or(READMIT_AFTER).min(READMIT_AFTER);
    let returned = facts.timers.returned().filter(|(_, time)| *time >= steady);
    decision.steps = returned.map(|(drive, _)| Step::Readmit(drive)).collect();
    let is_idle = facts.timers.down().next().is_none();
    let Some(delay) = rules.delay.filter(|_| !is_idle) else {
        return decision;
    };
    let outages = outages(facts);
    let rebuilding = rebuilding(map);
    for (&target, &(node, down_for)) in &outages {
        let name = target.name(map);
        let check = || {
            if let Some(until) = rules.holds.until(node) {
                let why = format!("it has a maintenance hold until {}", print_time(until));
                return Err((Wait::Hold, why));
            }
            check_partition(rules, facts, target, &outages, &rebuilding)?;
            if down_for < delay {
                if outages.len() <= PLANNED_EARLY_MAX {
                    check_placement(map, target)?;
                }
                let left = print_duration(delay - down_for);
                return Err((Wait::Delay, format!("it has {left} left to return")));
            }
            check_limits(rules, target, &rebuilding)?;
            if !decision.steps.is_empty() {
                return Err((Wait::Limit, "another step comes first".to_owned()));
            }
            check_feasible(facts, target)
        };
        match check() {
            Ok(()) => decision.steps.push(Step::GiveUp(target)),
            Err((wait, why)) => {
                decision.waits.push(wait);
                decision.notices.push(if wait == Wait::NoPlace {
                    format!("{name} can't be rebuilt automatically: {why}")
                } else {
                    format!("the automatic rebuild of {name} waits: {why}")
                });
            }
        }
    }
    if decision.notices.len() > NOTICES_MAX {
        let more = decision.notices.split_off(NOTICES_MAX).len();
        let notice = format!("{more} more automatic rebuilds wait");
        decision.notices.push(notice);
    }
    decision
}

/// Returns health notices for nodes and drives that were given up automatically but remain members.
pub fn given_up_notices(map: &ClusterMap) -> Vec<String> {
    let drives = map.drives.values();
    let is_lost = |node| map.nodes.get(&node).is_none_or(|node| node.lost);
    let drives = drives.filter(|d| d.is_given_up_automatically() && !is_lost(d.node));
    let targets: BTreeMap<Target, NodeId> = drives.filter_map(|d| target_of(d.id, map)).collect();
    let notices = targets.into_keys().take(NOTICES_MAX).map(|target| {
        let remedy = match target {
            Target::Node(node) => format!("node lost ALIAS {node}"),
            Target::Drive(drive) => format!("drive replace ALIAS {drive}"),
        };
        format!(
            "{} was given up automatically, and is readmitted if it returns; if it is gone, use `lakeport admin {remedy}`",
            target.name(map)
        )
    });
    notices.collect()
}

fn drives_of(position: &Position) -> impl Iterator<Item = DriveId> {
    std::iter::once(position.drive).chain(position.previous)
}

/// Returns the targets that are down and hold shards, each with its node and the shortest downtime
/// among its drives.
fn outages(facts: &Facts<'_>) -> BTreeMap<Target, (NodeId, Duration)> {
    let map = facts.map;
    let mut outages = BTreeMap::new();
    let positions = map.placement_groups.values().flat_map(|g| &g.positions);
    let used: BTreeSet<DriveId> = positions.flat_map(drives_of).collect();
    for (id, down_for) in facts.timers.down().filter(|(id, _)| used.contains(id)) {
        if let Some((target, node)) = target_of(id, map) {
            let (_, least) = outages.entry(target).or_insert((node, down_for));
            *least = down_for.min(*least);
        }
    }
    outages
}

fn target_of(id: DriveId, map: &ClusterMap) -> Option<(Target, NodeId)> {
    let node = map.nodes.get(&map.drives.get(&id)?.node)?;
    if node.is_up() {
        Some((Target::Drive(id), node.id))
    } else {
        Some((Target::Node(node.id), node.id))
    }
}

/// Returns the targets that were given up, automatically or by an operator, and are not rebuilt
/// yet.
///
/// A group whose move waits for another drive that is down does not count, because it can only
/// continue when that drive is given up too.
fn rebuilding(map: &ClusterMap) -> BTreeSet<Target> {
    let is_given_up = |id: &DriveId| map.drives.get(id).is_some_and(|d| d.is_given_up());
    let is_stalled = |position: &Position| {
        position.previous.is_some()
            && drives_of(position).any(|id| map.is_known_down(id) && !is_given_up(&id))
    };
    let groups = map.placement_groups.values();
    let active = groups.filter(|group| !group.positions.iter().any(is_stalled));
    let drives = active.flat_map(|g| &g.positions).flat_map(drives_of);
    let targets = drives.filter(is_given_up).filter_map(|id| target_of(id, map));
    targets.map(|(target, _)| target).collect()
}

/// Nothing is given up while the network may be partitioned. A node with a maintenance hold is
/// expected to be down or restarting, so it is no sign of that.
fn check_partition(
    rules: &Rules,
    facts: &Facts<'_>,
    target: Target,
    outages: &BTreeMap<Target, (NodeId, Duration)>,
    rebuilding: &BTreeSet<Target>,
) -> Result<(), Refusal> {
    let refuse = |why: String| Err((Wait::Partition, why));
    let is_held = |node: &NodeId| rules.holds.until(*node).is_some();
    if let Some((node, peer)) = facts.probes.reached.iter().find(|(node, _)| !is_held(node)) {
        return refuse(format!(
            "node {node} is marked down, but node {peer} reaches it; check the network and that node's log"
        ));
    }
    if let Some(node) = facts.probes.unanswered.iter().find(|node| !is_held(node)) {
        return refuse(format!(
            "node {node} has not reported whether it reaches the nodes that are down"
        ));
    }
    let is_down = |node: &NodeId| !facts.map.nodes[node].is_up();
    let is_out = |node: &NodeId| outages.contains_key(&Target::Node(*node)) && !is_held(node);
    for (zone, nodes) in facts.map.zones() {
        // The rest of a zone in maintenance may be cut off, but a running node has seen its drive fail.
        if matches!(target, Target::Drive(_)) && nodes.iter().any(is_held) {
            continue;
        }
        if !zone.is_none() && nodes.iter().all(is_down) && nodes.iter().any(is_out) {
            return refuse(format!(
                "all of zone {zone} is down, which may be a partition; bring it back, or run `lakeport admin node lost ALIAS \
                 NODE` for the nodes that are gone"
            ));
        }
    }
    let targets = outages.keys().chain(rebuilding);
    let nodes: BTreeSet<&Target> =
        targets.filter(|t| matches!(t, Target::Node(node) if !is_held(node))).collect();
    if nodes.len() as u64 > rules.max_nodes.max(1) {
        return refuse(format!(
            "{} nodes are down, more than rebuild.max_nodes, which may be a partition; bring them back, put a hold on \
             those in maintenance, or run `lakeport admin node lost ALIAS NODE` for those that are gone",
            nodes.len()
        ));
    }
    Ok(())
}

fn check_limits(
    rules: &Rules,
    target: Target,
    rebuilding: &BTreeSet<Target>,
) -> Result<(), Refusal> {
    let is_node = |target: &Target| matches!(target, Target::Node(_));
    let (limit, setting) = if is_node(&target) {
        (rules.max_nodes, REBUILD_MAX_NODES.name())
    } else {
        (rules.max_drives, REBUILD_MAX_DRIVES.name())
    };
    let is_alike = |other: &&Target| **other != target && is_node(other) == is_node(&target);
    let n_others = rebuilding.iter().filter(is_alike).count() as u64;
    if n_others >= limit {
        let why = format!("{setting} is {limit}, and that many are being rebuilt");
        return Err((Wait::Limit, why));
    }
    Ok(())
}
