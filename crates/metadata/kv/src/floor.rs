//! The free space that a store on disk keeps for deletes, flushes and compactions.

/// The default floor: room for the memtables of a process and one compaction.
const DEFAULT_FLOOR_BYTES: u64 = 512 * 1024 * 1024;
/// On small file systems the floor is this part of them.
const DEFAULT_FLOOR_PART: u64 = 16;

/// The free space that a store keeps by default, on a file system of this size. Whatever fills
/// the rest of the file system must stop above it.
pub fn default_free_floor(total_bytes: u64) -> u64 {
    DEFAULT_FLOOR_BYTES.min(total_bytes / DEFAULT_FLOOR_PART)
}

/// How much free space a store has, from least to most. The gaps between the levels keep a copy
/// or a replica from being dropped because it fills a little sooner than its peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Headroom {
    /// Every write is refused.
    Exhausted,
    /// Below 3/4 of the floor: what is left is for deletes and revocations.
    Reserve,
    /// Below 5/4 of the floor: nothing new is admitted, but what a peer admitted is stored.
    Low,
    /// Below twice the floor: the store may grow, and should free what it can.
    Enough,
    Ample,
}

impl Headroom {
    /// The level of a store that can still write.
    pub fn of(free_bytes: u64, floor_bytes: u64) -> Self {
        let mut levels = [Self::Ample, Self::Enough, Self::Low].into_iter();
        let reached = levels.find(|level| free_bytes >= level.starts_at(floor_bytes));
        reached.unwrap_or(Self::Reserve)
    }

    /// The free bytes that this level needs.
    pub fn starts_at(self, floor_bytes: u64) -> u64 {
        let quarters = match self {
            Self::Exhausted | Self::Reserve => 0,
            Self::Low => 3,
            Self::Enough => 5,
            Self::Ample => 8,
        };
        (floor_bytes / 4).saturating_mul(quarters)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_follow_the_floor() {
        use Headroom::{Ample, Enough, Low, Reserve};
        let levels = [0, 74, 75, 124, 125, 199, 200].map(|free| Headroom::of(free, 100));
        assert_eq!(levels, [Reserve, Reserve, Low, Low, Enough, Enough, Ample]);
        assert_eq!(Headroom::of(0, 0), Ample);
    }
}
