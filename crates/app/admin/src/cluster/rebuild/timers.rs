//! Tracks how long the current control leader has seen each drive down, or responding again.
//!
//! The timers are not persisted and do not use the wall clock. A new leader therefore starts from
//! zero, and a clock jump cannot shorten a delay.

use crate::cluster::DriveSpace;
use lakeport_metadata::control::{ClusterMap, Drive};
use lakeport_proto::control::DriveState;
use lakeport_types::{DriveId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most time that one observation adds. A longer gap means that the leader was suspended or had
/// no quorum.
const STEP_MAX: Duration = Duration::from_secs(30);

/// What the running nodes report about the nodes that are marked down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probes {
    /// Maps a node that is marked down to a node that can still reach it.
    pub reached: BTreeMap<NodeId, NodeId>,
    /// Running nodes that did not report.
    pub unanswered: BTreeSet<NodeId>,
}

/// Timers for the drives that are down, and for those that respond again after being given up
/// automatically.
#[derive(Clone, Debug, Default)]
pub struct Timers(BTreeMap<DriveId, Timer>);

#[derive(Clone, Copy, Debug)]
struct Timer {
    is_down: bool,
    /// The revisions of the drive and its node, which reveal a return between two observations.
    revisions: (u64, u64),
    elapsed: Duration,
}

impl Timers {
    /// Records an observation that was made `step` after the previous one.
    pub fn observe(
        &mut self,
        map: &ClusterMap,
        responding: &[DriveSpace],
        probes: &Probes,
        step: Duration,
    ) {
        let responding: BTreeSet<DriveId> = responding.iter().map(|space| space.drive).collect();
        let timer = |drive: &Drive| {
            let node = map.nodes.get(&drive.node)?;
            let responds = responding.contains(&drive.id);
            let is_down = match drive.state {
                _ if drive.is_given_up_automatically() => {
                    (responds && node.is_up()).then_some(false)?
                }
                _ if drive.is_given_up() => return None,
                // A node does not report a draining drive as down.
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
