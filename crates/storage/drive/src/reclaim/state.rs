use crate::map::SegmentUse;
use crate::segment::Reservation;
use std::collections::HashMap;

#[derive(Default)]
pub(crate) struct ReclaimState {
    /// Segments that a step was done with, and their live and dead bytes then: not looked at again
    /// before those have changed, or a shard that was being written there has come to its end.
    pub(super) compacted: HashMap<SegmentUse, (u64, u64)>,
    pub(super) punched: HashMap<SegmentUse, (u64, u64)>,
    /// The version of the segment rows, and whether space was tight, when a round last found nothing
    /// to do. Until either changes, no round looks again.
    pub(crate) idle_at: Option<(u64, bool)>,
    /// The file system can't punch.
    pub(super) no_punch: bool,
    /// Durable copies that the map did not take: it must, before anything else is given back.
    pub(super) unmoved: Vec<Moved>,
}

/// An extent and its durable copy. The reservation keeps the mark of the copy's segment before it
/// until the map points there, so that a start after a crash finds the copy.
pub(super) struct Moved {
    pub(super) old: crate::extent::ExtentRecord,
    pub(super) copy: Reservation,
}

impl ReclaimState {
    /// The segment is gone, or to be looked at again.
    pub(crate) fn forget(&mut self, used: SegmentUse) {
        self.idle_at = None;
        self.compacted.remove(&used);
        self.punched.remove(&used);
    }
}
