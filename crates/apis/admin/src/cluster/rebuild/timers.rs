//! How long one leader has seen each drive down, or back.
//!
//! Nothing here is stored or read from a wall clock. So a new leader starts from zero, and no clock jump shortens a delay.

use crate::cluster::DriveSpace;
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_proto::control::DriveState;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most that one observation counts. After a longer gap the leader was suspended or had no quorum.
const STEP_MAX: Duration = Duration::from_secs(30);

/// What the running nodes report of those that are down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    /// Nodes that are marked down, each with a node that reaches it.
    pub reached: BTreeMap<NodeId, NodeId>,
    /// Running nodes that did not report.
    pub unanswered: BTreeSet<NodeId>,
}

/// The drives that are down, and those that were given up automatically and respond again.
#[derive(Clone, Debug, Default)]
pub struct Timers(BTreeMap<DriveId, Timer>);

#[derive(Clone, Copy, Debug)]
struct Timer {
    is_down: bool,
    /// Of the drive and of its node. They show a return between two observations.
    revisions: (u64, u64),
    elapsed: Duration,
}

impl Timers {
    /// Adds an observation, made `step` after the previous one. `responding` has the drives that respond.
    pub fn observe(
        &mut self,
        map: &ClusterMap,
        responding: &[DriveSpace],
        probes: &Probes,
        step: Duration,
    ) {
        let responding: BTreeSet<DriveId> = responding.iter().map(|space| space.drive).collect();
        let timer = |drive: &Drive| {
            let (node, responds) = (map.nodes.get(&drive.node)?, responding.contains(&drive.id));
            let is_down = match drive.state {
                _ if drive.is_given_up_automatically() => {
                    (responds && node.is_up()).then_some(false)?
                }
                _ if drive.is_given_up() => return None,
                // Its node does not report it as down.
                DriveState::DriveDraining if !responds => true,
                _ => map.is_known_down(drive.id).then_some(true)?,
            };
            let revisions = (drive.revision, node.revision);
            let before = self.0.get(&drive.id).filter(|before| {
                (before.is_down, before.revisions) == (is_down, revisions)
                    && !probes.reached.contains_key(&node.id)
            });
            let elapsed = before.map_or(Duration::ZERO, |t| t.elapsed + step.min(STEP_MAX));
            let timer = Timer { is_down, revisions, elapsed };
            Some((drive.id, timer))
        };
        self.0 = map.drives.values().filter_map(timer).collect();
    }

    pub(super) fn down(&self) -> impl Iterator<Item = (DriveId, Duration)> {
        self.with(true)
    }

    pub(super) fn returned(&self) -> impl Iterator<Item = (DriveId, Duration)> {
        self.with(false)
    }

    fn with(&self, is_down: bool) -> impl Iterator<Item = (DriveId, Duration)> {
        let timers = self.0.iter().filter(move |(_, t)| t.is_down == is_down);
        timers.map(|(drive, timer)| (*drive, timer.elapsed))
    }
}
