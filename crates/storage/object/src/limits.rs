//! The bounds of the engine that are not settings, each with its reason.

use std::time::Duration;

/// Largest body that lives in its index record. One Raft entry per write stays small, and most
/// Delta commits fit.
pub const INLINE_MAX: usize = 16 * 1024;

/// Largest body of one PUT or part (S3).
pub const MAX_PUT_BYTES: u64 = 5 * 1024 * 1024 * 1024;

/// Highest part number (S3). With [`MAX_PUT_BYTES`] it is the only bound on the size of an object.
pub const MAX_PARTS: u32 = 10_000;

/// Smallest part but the last (S3).
pub const MIN_PART_BYTES: u64 = 5 * 1024 * 1024;

/// Most keys of one page for a client (S3).
pub const MAX_PAGE: u32 = 1_000;

/// Most keys of one DeleteObjects (S3).
pub const MAX_DELETE_MANY: usize = 1_000;

/// User metadata of an object, names and values together (S3 says 2 KiB; headers of ours and
/// tags come on top). Keeps a record well below a Raft entry.
pub const MAX_METADATA_BYTES: usize = 8 * 1024;

/// Bytes a second that a client has to send of a body, on average over ten minutes. A
/// body that is being received keeps the garbage of its index group from being collected, so it has
/// to come to an end. Far below any line that somebody would upload over.
pub const MIN_BODY_BYTES_PER_S: u64 = 4 * 1024;

/// How long a client may be slower than that. Only the time counts in which it was waited for.
pub(crate) const BODY_SPEED_WINDOW: Duration = Duration::from_secs(10 * 60);

/// Bodies are hashed on a thread of their own in batches of this size: large enough that the
/// hand-over costs nothing, small enough that two of them per upload are no burden.
pub(crate) const HASH_BATCH: usize = 1024 * 1024;

/// Below this a hash is computed where it is needed: 128 KiB of MD5 take 0.3 ms.
pub(crate) const HASH_IN_PLACE: usize = 128 * 1024;

/// Cells of a shard that wait for its drive, beside the one the drive is taking.
pub(crate) const FEED_DEPTH: usize = 1;

/// Cells that a shard may hold when nobody waits for it any more: those of its queue, the one that its drive is
/// taking, and one on the way to another node.
pub(crate) const CELLS_OF_STRAGGLER: usize = FEED_DEPTH + 2;

/// Parts that one page of a range asks the index for.
pub(crate) const PARTS_PER_PAGE: u32 = 1_000;

/// Attempts to read a record and its parts when the object is being replaced meanwhile.
pub(crate) const LOOKUP_ATTEMPTS: usize = 4;

/// Deletes of one DeleteObjects that are proposed at once; the group batches them into entries.
pub(crate) const DELETES_AT_ONCE: usize = 128;

/// How long a heal waits for memory. Others hold it no longer than drives may take, and they may be many.
pub(crate) const HEAL_MEMORY_WAIT: Duration = Duration::from_secs(600);

/// Notes to heal that may wait. Nothing is lost when one is dropped: degraded writes are in the index, and
/// damage is found again by the next read that meets it, or by the next scrub, which reads every shard.
pub(crate) const HEAL_NOTES: usize = 4_096;

/// Buckets whose settings are remembered for a moment.
pub(crate) const BUCKET_CACHE: usize = 10_000;

/// How long they are. Only what is shown rests on it; what governs writes is decided in the group.
pub(crate) const BUCKET_CACHE_AGE: Duration = Duration::from_secs(1);
