//! Every bound of the index plane, each with its reason.

/// Largest body kept inside a version or part row (docs/internals/formats/index-rows.md).
pub const MAX_INLINE_BYTES: usize = 16 * 1024;

/// Largest record without its inline body: S3 allows 8 KiB of headers and 2 KiB of user metadata,
/// ten tags take less than 4 KiB; the rest is room for later fields. Bounds what one row can take
/// of a log entry of 1 MiB.
pub const MAX_RECORD_BYTES: usize = 32 * 1024;

/// Parts of an upload, and the highest part number (S3).
pub const MAX_PARTS: usize = 10_000;

/// Inline bytes of all parts that one upload may adopt: completing rewrites them in one batch of
/// rows, which the store bounds at 64 MiB for many commands together.
pub const MAX_ADOPTED_INLINE_BYTES: usize = 8 * 1024 * 1024;

/// How long the outcome of a command is kept for its retry. Clients give up within a few minutes;
/// a retry from a queue may take some more.
pub const RETRY_TTL_MS: u64 = 15 * 60 * 1000;

/// How long a completed upload answers a repeated Complete. Completing large uploads takes long,
/// and so do those who retry it.
pub const COMPLETED_TTL_MS: u64 = 60 * 60 * 1000;

/// Outcomes remembered at once; past it the oldest are forgotten early. About 300 MB of rows.
pub const MAX_REMEMBERED: u64 = 1_000_000;

/// How long the part rows of a removed multipart object stay readable, for reads under way. As long
/// as the default grace of its bytes.
pub const RELEASED_SET_TTL_MS: u64 = 60 * 60 * 1000;

/// Expired outcomes that one command clears away. More than the one it may add, so the queue drains.
pub(super) const FORGET_PER_COMMAND: usize = 8;

/// Parts of removed objects and aborted uploads that one command releases, and part rows past their
/// time that it clears away. Removing an object of 10,000 parts is one small command, thousands of
/// which fit one log entry: this bounds the rows that an entry changes (4,096 commands of 16 parts
/// of about 350 bytes, 23 MB), and the time it takes.
pub const PART_ROWS_PER_COMMAND: usize = 16;

/// As [`PART_ROWS_PER_COMMAND`], for a `DropGarbage`: the collector sends one at a time.
pub const PART_ROWS_PER_COLLECTION: usize = 2_048;

/// Most items of one page that a client asked for (S3).
pub const MAX_PAGE: usize = 1_000;

/// Most items of a page of an internal list, of references or of garbage: about 4 MB of answer.
pub const MAX_INTERNAL_PAGE: usize = 20_000;

/// Rows that one page of a listing may examine, so that a million delete markers cost many short
/// pages, not one long one. About 50 ms.
pub const SCAN_BUDGET_ROWS: usize = 50_000;

/// Bytes of rows that one page of a listing may read: inline bodies make rows large. Above what
/// 1,000 of the largest rows take, so that a client's page ends by count.
pub const SCAN_BUDGET_BYTES: usize = 64 * 1024 * 1024;

/// Rows stepped over one by one before a listing seeks past a common prefix: a seek costs about as
/// much as this many steps.
pub(super) const STEPS_BEFORE_SEEK: usize = 16;

/// Bytes of one answer of part rows, inline bodies included.
pub const MAX_PARTS_ANSWER_BYTES: usize = 4 * 1024 * 1024;

/// Write ids of one `CheckWrites`.
pub const MAX_CHECKED_WRITES: usize = 1_000;

/// Keys of one `LocateObjects`: a few milliseconds of one thread.
pub const MAX_LOCATED_KEYS: usize = 1_000;

/// Sub-resources kept as documents per bucket, and bytes of each: S3 allows 20 KiB for a policy,
/// and 1,000 lifecycle rules take about 300 KiB.
pub const MAX_DOCUMENTS: usize = 32;
/// See [`MAX_DOCUMENTS`].
pub const MAX_DOCUMENT_BYTES: usize = 512 * 1024;

/// Master keys that the objects of one bucket may be encrypted with. Every node rereads them each second.
pub const MAX_BUCKET_KEYS: usize = 256;

/// Version rows after which one `CountUsage` ends, at the end of a key. About 5 ms.
pub(super) const ROWS_PER_COUNT: usize = 4_096;

/// Bytes of the authentication tag that ends each encrypted block.
pub const TAG_BYTES: usize = 16;

/// Plaintext bytes of an encrypted block. With its tag it takes 64 KiB, the unit in which shards are verified.
pub const PLAIN_BLOCK_BYTES: usize = 64 * 1024 - TAG_BYTES;

/// Bytes that a body of `size` bytes takes, with the tags of its blocks if it is encrypted.
pub fn stored_size(size: u64, is_encrypted: bool) -> u64 {
    if is_encrypted {
        size.saturating_add(size.div_ceil(PLAIN_BLOCK_BYTES as u64) * TAG_BYTES as u64)
    } else {
        size
    }
}

/// Rows of one page of a range move, and their bytes: with one more of the largest rows it fits a log entry.
pub const MOVE_PAGE_ROWS: usize = 1_000;
/// See [`MOVE_PAGE_ROWS`].
pub const MOVE_PAGE_BYTES: usize = 512 * 1024;

/// How long a reservation of holds may stay unused before it is cancelled. Only a crash leaves one.
pub const RESERVATION_TTL_MS: u64 = 60 * 60 * 1000;

/// Range epoch of a new bucket. Once the bucket has ranges, it rises with each change of its settings.
pub const INITIAL_RANGE_EPOCH: u64 = 1;

/// Rows of a group's change log, unless another limit is set: about 2 GB.
pub const CHANGE_LOG_ROWS: u64 = 10_000_000;
/// Rows of the change log that one command removes, which takes some milliseconds.
pub const TRIM_ROWS: u64 = 2_000;
/// Readers of a change log. They share one row.
pub const MAX_CURSORS: usize = 64;
/// Notification rules of a bucket, as in S3. Every write evaluates all of them.
pub const MAX_NOTIFICATION_RULES: usize = 100;
/// Versions that one query returns with their records and inline bodies: 6 MiB at most.
pub const MAX_FOUND_VERSIONS: usize = 128;

const _: () = assert!(MAX_PAGE * (MAX_INLINE_BYTES + MAX_RECORD_BYTES) < SCAN_BUDGET_BYTES);
const _: () = assert!(FORGET_PER_COMMAND > 1);
