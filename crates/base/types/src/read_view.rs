use crate::time::TimestampMs;

/// Selects the object of a key that is read and listed, unless a version ID is given.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum ReadView {
    /// The current one.
    #[default]
    Live,
    /// The one that was current at `at`. If none was, the newest one by then that was removed, or hidden by a delete marker,
    /// after `removed_after`. Versions that were not retained, or are released, count as never written.
    AsOf { at: TimestampMs, removed_after: TimestampMs },
    /// The newest one at or below a commit order, unless it was removed by `removed_after`.
    UpTo { order: u64, removed_after: TimestampMs },
    /// This version, if it is current or retained.
    CommitOrder(u64),
    /// The one that was current at `at`, as far as the recovery window has it. Never for recipients or S3 clients.
    Recovery { at: TimestampMs },
    /// This version, if its key or the recovery window has it.
    Recoverable(u64),
    /// The newest one that its key or the recovery window has, unless it was removed by `removed_after`.
    Newest { removed_after: TimestampMs },
}

impl ReadView {
    /// The current object, or else the newest one that the store still has.
    pub const WITH_RETAINED: Self =
        Self::AsOf { at: TimestampMs(u64::MAX), removed_after: TimestampMs(0) };

    /// The same view without the retained objects that were removed by a time.
    #[must_use]
    pub fn without_removed_by(mut self, time: TimestampMs) -> Self {
        if let Self::AsOf { removed_after, .. } | Self::UpTo { removed_after, .. } = &mut self {
            *removed_after = time.max(*removed_after);
        }
        self
    }
}
