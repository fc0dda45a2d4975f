use lakeport_types::{DriveId, IndexGroupId};

/// Which part of the routine maintenance of a cluster is this node's.
///
/// Asked again for every piece of work, so the answers may change at any time. Nodes that disagree
/// for a while do a thing twice, and that is harmless: every step can be repeated, and home groups
/// decide what goes. What no node takes for its own is never done. So when in doubt the answer is
/// yes, but for drives.
pub trait Duties: Send + Sync + 'static {
    /// Whether this node collects the garbage of an index group and heals its degraded writes.
    fn tends(&self, home: IndexGroupId) -> bool;

    /// Whether a drive is in this node: then it is filled, scrubbed, searched for orphans and rid of leftovers
    /// from here. Of no drive two nodes may say so: the one that deletes from it has to be the one that
    /// fills it.
    fn tends_drive(&self, drive: DriveId) -> bool;

    /// Whether this node begins what one node does for all: the heal of replaced drives, the moves of
    /// positions, and the end of bucket changes that were left half done.
    fn tends_cluster(&self) -> bool;
}

/// The duties of a node that is alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct Everything;

impl Duties for Everything {
    fn tends(&self, _home: IndexGroupId) -> bool {
        true
    }

    fn tends_drive(&self, _drive: DriveId) -> bool {
        true
    }

    fn tends_cluster(&self) -> bool {
        true
    }
}
