use crate::error::Error;
use crate::limits::{MAX_SEGMENT_BYTES, MIN_SEGMENT_BYTES, MIN_SHARES, share_bytes};
use lakeport_env::{ALIGN, Space};
use lakeport_jobs::Runner;
use lakeport_kv::default_free_floor;
use lakeport_types::{ClusterId, DriveId};
use std::time::Duration;

/// Who a drive is, written once by [`crate::Drive::format`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub cluster: ClusterId,
    /// The drive itself, wherever it is plugged in.
    pub drive: DriveId,
}

/// Who a drive must be to be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expect {
    pub cluster: ClusterId,
    /// The drive, when a certain one belongs in this place.
    pub drive: Option<DriveId>,
}

/// How a drive is run. The two sizes are fixed by format; the others hold for one opening.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Size of a segment; by default 256 MiB, less on drives below 512 GiB. Read by format only.
    pub segment_bytes: Option<u64>,
    /// Space of the file system that segments leave free for the extent map and the metadata
    /// store; by default 1/32 of it, 4 MiB to 16 GiB, above the floor under which those refuse
    /// writes. Read by format only.
    pub reserve_bytes: Option<u64>,
    /// After this many appended bytes the map is brought up to date on disk: what a start after a
    /// crash has to read again.
    pub mark_every_bytes: u64,
    /// Sealed segments with live data below this share of their size are copied forward.
    pub compact_below_percent: u8,
    /// Sealed segments with dead, unpunched data above this share of their size are punched.
    pub punch_above_percent: u8,
    /// Most bytes that maintenance punches or copies in a second.
    pub maintenance_bytes_per_s: u64,
    /// A drive whose device owes an answer for this long is slow.
    pub slow_after: Duration,
    /// Runs maintenance by itself, this often. `None` leaves it to calls of
    /// [`crate::Drive::maintenance_once`]; tests do.
    pub maintenance_every: Option<Duration>,
    /// Supervises that maintenance.
    pub runner: Runner,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            segment_bytes: None,
            reserve_bytes: None,
            mark_every_bytes: 64 << 20,
            compact_below_percent: 25,
            punch_above_percent: 20,
            maintenance_bytes_per_s: 64 << 20,
            // Above what a busy disk needs with its queue full, and below the deadlines of those
            // who wait for it.
            slow_after: Duration::from_secs(2),
            maintenance_every: Some(Duration::from_secs(1)),
            runner: Runner::default(),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) segment_bytes: u64,
    pub(crate) reserve_bytes: u64,
}

impl Settings {
    pub(crate) fn sizes(&self, space: Space) -> Result<Sizes, Error> {
        const MIB: u64 = 1 << 20;
        // Space is taken by whole segments, up to four at once by a drive that hardly holds
        // anything: a 2048th each, so that folders on a laptop stay small. On large drives a new one is made a few times a second.
        let scaled = (space.total / 2048).checked_ilog2().map_or(0, |log| 1 << log);
        // The stores on the drive refuse writes under a floor, deletes with them. A drive full of
        // segments must leave them that, and room to grow.
        let floor = default_free_floor(space.total);
        let sizes = Sizes {
            segment_bytes: self.segment_bytes.unwrap_or(scaled.clamp(4 * MIB, 256 * MIB)),
            reserve_bytes: self
                .reserve_bytes
                .unwrap_or(floor + (space.total / 32).clamp(4 * MIB, 16 * 1024 * MIB)),
        };
        let size = sizes.segment_bytes;
        if !size.is_multiple_of(ALIGN as u64)
            || !(MIN_SEGMENT_BYTES..=MAX_SEGMENT_BYTES).contains(&size)
        {
            return Err(Error::BadSettings {
                rule: "the segment size must be a multiple of 4 KiB between 64 KiB and 1 GiB",
            });
        }
        let needed = sizes.reserve_bytes.checked_add(MIN_SHARES * share_bytes(space.total, size));
        if needed.is_none_or(|n| n > space.free) {
            return Err(Error::BadSettings {
                rule: "too little free space: a drive needs its metadata reserve plus 1/8 of its size (at most 2 GiB, at least 8 segments)",
            });
        }
        Ok(sizes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_follow_the_drive() {
        const GIB: u64 = 1 << 30;
        let check = |total: u64, segment, reserve| {
            let space = Space { total, free: total };
            let sizes = Settings::default().sizes(space).unwrap();
            assert_eq!((sizes.segment_bytes, sizes.reserve_bytes), (segment, reserve));
        };
        const MIB: u64 = 1 << 20;
        check(64 * MIB, 4 * MIB, (4 + 4) * MIB);
        check(GIB, 4 * MIB, (64 + 32) * MIB);
        check(100 * GIB, 32 * MIB, (512 + 3200) * MIB);
        check(512 * GIB, 256 * MIB, 16 * GIB + 512 * MIB);
        check(16_000 * GIB, 256 * MIB, 16 * GIB + 512 * MIB);
        let space = Space { total: 16 << 20, free: 16 << 20 };
        assert!(Settings::default().sizes(space).is_err());
    }
}
