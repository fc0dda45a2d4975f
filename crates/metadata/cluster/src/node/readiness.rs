use lakeport_metadata::{ClockPaused, Plane};
use std::time::Duration;

/// What a node can say about itself to health checks, without asking anybody.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether requests should be sent here: control state confirmed within [`Self::AGE_MAX`], a clock
    /// that is right, and no fatal error.
    pub ready: bool,
    /// Age of the last confirmation of control state; none before the first.
    pub control_age: Option<Duration>,
    /// By how much the clock of this node differs from those of most nodes that vote, if that is too much.
    pub clock_error: Option<Duration>,
    /// Why irreversible actions are paused on this node. It serves requests all the same.
    pub clock_paused: Option<ClockPaused>,
    /// False when too few nodes of some group, here or elsewhere, can store new metadata.
    pub takes_writes: bool,
    /// Nodes whose metadata drives are full or hung, for operators.
    pub write_problems: Vec<String>,
    /// Each group placed here.
    pub groups: Vec<GroupReadiness>,
    /// Why the node has to end, if it has.
    pub fatal: Option<String>,
}

impl Readiness {
    /// Control state older than this makes a node unready (ARCHITECTURE.md §5): a confirmation runs every
    /// 200 ms, so ten of them have failed.
    pub const AGE_MAX: Duration = Duration::from_secs(2);
}

/// One group on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupReadiness {
    pub plane: Plane,
    /// This node leads it, and has applied everything acknowledged before.
    pub leads: bool,
    /// A leader is known.
    pub has_leader: bool,
}
