use std::sync::atomic::{AtomicU64, Ordering};

/// Lives a drive can have: openings. 16 million of them are one every second for half a year.
pub(crate) const MAX_BOOTS: u32 = 1 << 24;

/// Numbers of a drive that only rise, over restarts too, and are never given out twice: attempts,
/// tombstones, copies, incarnations. The boot counter of the superblock, which is made durable
/// before the first number is given out, is their upper part, so that none has to be stored.
pub(crate) struct Numbers(AtomicU64);

impl Numbers {
    pub(crate) fn of_boot(boot: u32) -> Self {
        Self(AtomicU64::new(u64::from(boot) << 40))
    }

    pub(crate) fn last(&self) -> u64 {
        self.0.load(Ordering::SeqCst)
    }

    pub(crate) fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::SeqCst) + 1
    }
}
