use lakeport_types::{DriveId, IndexGroupId};

/// Decides which part of a cluster's routine maintenance this node performs.
///
/// It is consulted for every piece of work, so the answers may change at any time. Nodes that
/// disagree for a while duplicate work, which is harmless: every step is idempotent, and home
/// groups decide what is deleted. Work that no node claims is never done, so an implementation
/// should return `true` when in doubt, except in [`Self::tends_drive`].
pub trait Duties: Send + Sync + 'static {
    /// Whether this node collects the garbage of an index group and heals its degraded writes.
    fn tends(&self, home: IndexGroupId) -> bool;

    /// Whether a drive is attached to this node, which then fills it, scrubs it and removes its
    /// orphans and leftovers. Two nodes must never claim the same drive, because the node that
    /// deletes from a drive must be the one that fills it.
    fn tends_drive(&self, drive: DriveId) -> bool;

    /// Whether this node starts the cluster-wide work, such as planning moves and finishing
    /// interrupted bucket operations.
    fn tends_cluster(&self) -> bool;
}

/// The duties of a single node.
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
