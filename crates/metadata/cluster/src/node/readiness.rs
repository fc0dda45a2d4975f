use lakeport_metadata::{ClockPaused, Plane};
use std::time::Duration;

/// The state that a node reports to health checks without contacting other nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Whether requests should be sent to this node. That requires control state confirmed within
    /// [`Self::AGE_MAX`], a correct clock, and no fatal error.
    pub ready: bool,
    /// The age of the last confirmation of control state, or `None` before the first.
    pub control_age: Option<Duration>,
    /// How far this node's clock differs from a majority of the voters, if that exceeds the limit.
    pub clock_error: Option<Duration>,
    /// Why irreversible actions are paused on this node. It still serves requests.
    pub clock_paused: Option<ClockPaused>,
    /// False when too few nodes of some group, here or elsewhere, can store new metadata.
    pub takes_writes: bool,
    /// Messages for operators about nodes whose metadata drives are full or hung.
    pub write_problems: Vec<String>,
    /// The groups that have a replica on this node.
    pub groups: Vec<GroupReadiness>,
    /// The error that forces the node to exit, if any.
    pub fatal: Option<String>,
}

impl Readiness {
    /// Control state older than this makes a node unready (ARCHITECTURE.md §5). A confirmation runs
    /// every 200 ms, so ten of them have failed by then.
    pub const AGE_MAX: Duration = Duration::from_secs(2);
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GroupReadiness {
    pub plane: Plane,
    /// Whether this node leads the group and has applied everything acknowledged earlier.
    pub leads: bool,
    pub has_leader: bool,
}
