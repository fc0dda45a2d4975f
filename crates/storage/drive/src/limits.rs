use lakeport_checksum::BLOCK;
use lakeport_env::ALIGN;

/// Longest payload of an extent: a cell.
pub const MAX_EXTENT_BYTES: usize = 1 << 20;

/// Block hashes in an extent header.
pub(crate) const MAX_EXTENT_BLOCKS: usize = MAX_EXTENT_BYTES / BLOCK;

/// Most blocks of one read (4 MiB): four of the largest cells, so that the memory of a read is
/// bounded whatever the caller asks for.
pub const MAX_READ_BLOCKS: u32 = 64;

/// Longest shard: the largest body of one write (5 GiB) and its encryption tags (1.25 MiB), all in
/// one data shard.
pub const MAX_SHARD_BYTES: u64 = (5 << 30) + (2 << 20);

/// Longest trailer. The largest write has 5 GiB / 64 KiB = 81,920 data blocks, at worst as many
/// parity blocks again (m = k), and 32 bytes for each: 5 MiB.
pub const MAX_TRAILER_BYTES: usize = 8 << 20;

/// Shards being written at once. A slow upload keeps one open on each of its drives, at next to no
/// cost.
pub const MAX_WRITERS: usize = 16_384;

/// Writers that may hold [`HOLD_BYTES`] back at once, which bounds that memory to 256 MiB. Further
/// ones write their data at once.
pub(crate) const MAX_HOLDING_WRITERS: usize = 1024;

/// A shard whose only append is not longer than this leaves together with its trailer, in one
/// device write. Longer ones leave at once, and the trailer follows in a page of its own.
pub const HOLD_BYTES: usize = 256 * 1024;

/// Payloads up to this are copied behind their header so that they leave in one device write; for
/// longer ones a second submission is cheaper than the copy.
pub(crate) const COPY_BYTES: usize = HOLD_BYTES;

/// Bytes on their way to a drive. 64 MiB keep an NVMe drive busy for 20 ms and a disk for half a
/// second; beyond that a queue only adds latency and memory. [`crate::ShardWriter::append`] waits.
pub const MAX_BYTES_IN_FLIGHT: usize = 64 << 20;

/// Writes that may fail, without one that succeeds between them, before the drive counts as
/// failed. A lone bad sector is remapped by the drive; a row of errors is a dying one.
pub(crate) const MAX_WRITE_ERRORS: u32 = 8;

/// Shard ids in one tombstone extent: what fits its payload.
pub(crate) const MAX_TOMBSTONES: usize = MAX_EXTENT_BYTES / crate::keys::SHARD_KEY_BYTES;

/// Shares of a drive kept back, by who may still use them. Clients leave three: one for copies of
/// compaction, one for healing, one for the tombstones of deletes, so that a full drive can be
/// emptied.
pub(crate) const CLIENT_FLOOR: u64 = 3;
pub(crate) const HEAL_FLOOR: u64 = 2;
pub(crate) const COMPACT_FLOOR: u64 = 1;

/// Such a share: a 64th of the drive, and no more than 256 MiB, which hold 65,000 deletes one by
/// one and some seconds of healing and copying; and at least a segment.
const SHARE_PART: u64 = 64;
const MAX_SHARE_BYTES: u64 = 256 << 20;

/// Bytes of a share of a drive of so many bytes, a whole number of its segments.
pub(crate) fn share_bytes(total: u64, segment: u64) -> u64 {
    let share = (total / SHARE_PART).min(MAX_SHARE_BYTES);
    (share / segment).max(1) * segment
}

/// Bounds of the segment size. The smallest must hold a few of the largest extents; tests go lower
/// with smaller ones.
pub(crate) const MIN_SEGMENT_BYTES: u64 = 64 * 1024;
pub(crate) const MAX_SEGMENT_BYTES: u64 = 1 << 30;

/// Shares a drive must have room for: those kept back, two for active segments, and as many again.
pub(crate) const MIN_SHARES: u64 = 8;

/// Threads on which one drive may wait for its extent map to be read. Only who does not find the
/// rows in memory needs one, and eight keep an NVMe drive busy. With those for changes, 24 drives
/// that all hang take 240 of the 512 threads that the process has for waiting.
pub(crate) const MAP_LOOKS_AT_ONCE: usize = 8;

/// Threads on which one drive may wait for its extent map to be changed, which is done by one at a
/// time: that one, and the next one ready behind it.
pub(crate) const MAP_CHANGES_AT_ONCE: usize = 2;

/// Rows and extents per step of work on the map, so that others get their turn in between.
pub(crate) const STEP_ROWS: usize = 1000;

const _: () =
    assert!(MAX_EXTENT_BYTES.is_multiple_of(ALIGN) && MAX_EXTENT_BYTES.is_multiple_of(BLOCK));
const _: () = assert!(HOLD_BYTES <= MAX_EXTENT_BYTES);
const _: () = assert!(MAX_BYTES_IN_FLIGHT >= 8 * MAX_EXTENT_BYTES);
