use std::fmt;

/// Positions that must leave their drives and have nowhere to go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stuck {
    pub positions: usize,
    pub why: WhyStuck,
}

/// What keeps a position on a drive that should be emptied. Its text says what helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WhyStuck {
    /// Every drive that may take positions has one of the same group.
    NoFreeDrive,
    /// Drives are free, but only on nodes that have as many positions of the group as a node may.
    NodesAreFull,
    /// The group was laid out on a single node, and that node has no free drive.
    NoFreeDriveOnItsNode,
    /// The group was laid out on a single node, and all drives of that node leave.
    ItsNodeLeaves,
}

impl fmt::Display for WhyStuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoFreeDrive => {
                "every other drive has a shard of the same objects; \
                 add drives, or create new placement groups on the remaining drives"
            }
            Self::NodesAreFull => {
                "the nodes with free drives already hold the maximum number of shards per object; \
                 add a node, or create new placement groups on the remaining drives"
            }
            Self::NoFreeDriveOnItsNode => {
                "they were laid out on a single node, which has no other drive for them; \
                 add drives to that node"
            }
            Self::ItsNodeLeaves => {
                "they were laid out on a single node, which is being drained; \
                 create new placement groups on the other nodes"
            }
        })
    }
}

/// `3 positions have nowhere to go: …`, for operators.
impl fmt::Display for Stuck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (noun, verb) = match self.positions {
            1 => ("position", "has"),
            _ => ("positions", "have"),
        };
        let n = self.positions;
        let why = self.why;
        write!(f, "{n} {noun} {verb} nowhere to go: {why}")
    }
}
