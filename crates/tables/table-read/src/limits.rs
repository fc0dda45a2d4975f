//! What one query may cost, and why.

use std::time::Duration;

/// Threads that run the kernel. They mostly wait for reads, so there are more than cores.
pub(crate) const KERNEL_THREADS: usize = 16;
/// Queries of one party that may wait for a thread. More are refused at once: they would only time out.
pub(crate) const KERNEL_WAITERS_MAX: usize = 512;
/// Longest wait for a thread. Clients retry a refusal; they don't retry silence.
pub(crate) const KERNEL_WAIT: Duration = Duration::from_secs(20);
/// Clients that can scan at once whatever the others do: each gets this part of the threads. With all
/// of them, the queries of one would keep everybody else waiting.
pub(crate) const SCANNING_CLIENTS: usize = 4;
/// Longest time to find the state of a table. The largest real logs need seconds.
pub(crate) const SNAPSHOT_DEADLINE: Duration = Duration::from_secs(60);
/// Longest pause of a client between two batches for which its scan keeps its thread.
pub(crate) const SUSPEND_AFTER: Duration = Duration::from_secs(2);
/// Longest run of a scan of a table's files. One that is suspended, as while files are copied, holds no thread and has no limit.
pub(crate) const SCAN_DEADLINE: Duration = Duration::from_secs(3600);
/// Commits that one query of changes goes through. All are looked at before the first line is sent, at about a
/// millisecond each, and Spark waits for an answer for little more than five minutes.
pub const COMMITS_MAX: u64 = 100_000;
/// Longest look at them.
pub(crate) const COMMITS_DEADLINE: Duration = Duration::from_secs(300);
/// Commits among them that may replace the schema or the properties: the log is listed again for each.
pub(crate) const NEW_STATES_MAX: usize = 1_000;
/// Commits whose names are made at once, for the kernel to read them in one go.
pub(crate) const COMMITS_AT_ONCE: usize = 256;
/// Commits ahead of those asked for whose times are looked at: a clock that went back makes the times of the next
/// ones later than their files say.
pub(crate) const TIMES_AHEAD: u64 = 100;
/// Commits over which a snapshot or a file index is derived from an earlier one.
pub(crate) const DERIVED_FORWARD_MAX: u64 = 1_000;
/// The same from a later one. Loading it from its checkpoint may need fewer commits.
pub(crate) const DERIVED_BACKWARD_MAX: u64 = 100;
/// Commits that are listed to advance the published version of a delayed table. If all are due, it is searched for.
pub(crate) const ADVANCED_MAX: u64 = 32;
/// Batches between the kernel and the client; each has about a thousand files.
pub(crate) const BATCHES_IN_FLIGHT: usize = 4;
/// Rows that the kernel decodes at once.
pub(crate) const BATCH_ROWS: usize = 1_024;
/// Files that the kernel reads ahead. Each may hold some megabytes.
pub(crate) const READ_AHEAD: usize = 4;
/// Entries of a log folder. Beyond it the list alone would take the memory of a node.
pub(crate) const LOG_ENTRIES_MAX: usize = 200_000;
/// Entries asked for in one page of a listing.
pub(crate) const LIST_PAGE: u32 = 1_000;
/// Bytes of a hint about the last checkpoint; real ones have a few hundred, those that list the
/// schema some thousand.
pub(crate) const HINT_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// Bytes of a commit or of a compacted log, which are decoded as a stream of lines.
pub(crate) const COMMIT_BYTES_MAX: u64 = 1024 * 1024 * 1024;
/// Bytes of one read out of a checkpoint: a column of a row group, or its footer.
pub(crate) const READ_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Bytes that the node keeps of what a worker decodes from one file: a checkpoint's schema, one of its actions, all
/// those that are not about files, the positions of a delete file, or one key of an equality delete.
pub(crate) const RESULT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Default size of all caches of tables.
pub(crate) const CACHE_BYTES: u64 = 512 * 1024 * 1024;
/// Tables remembered, for sizing the cache's index.
pub(crate) const CACHED_TABLES: usize = 4_096;
/// Bytes of all hints of one query together; the reference server has the same limit.
pub(crate) const HINT_TEXT_MAX: usize = 1024 * 1024;
pub(crate) use lakeport_predicate::{COMPARISONS_MAX, PREDICATE_DEPTH_MAX};
/// Manifests of one snapshot. Writers merge them from a hundred on.
pub(crate) const MANIFESTS_MAX: usize = 100_000;
/// Delete files of one snapshot, deletion vectors among them, which there may be for each data file.
/// All of them are known at once, with half a kilobyte each.
pub const DELETE_FILES_MAX: usize = 500_000;
/// Bytes of one file of deleted positions or values. Real ones have some megabytes.
pub(crate) const DELETE_FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Bytes of deleted values that are compared with the rows of a partition.
pub(crate) const DELETED_KEYS_BYTES_MAX: usize = 128 * 1024 * 1024;
/// Bytes of one deletion vector: some hundred million rows, without any order in what is deleted.
pub(crate) const VECTOR_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Bytes of a deletion vector that stands in the line of its file: longer than the line would be without
/// it, but shorter than the answer to another request.
pub(crate) const INLINE_VECTOR_BYTES_MAX: usize = 2 * 1024;
/// Bytes of a Parquet file that are read at once: as much as a drive keeps in one piece.
pub(crate) const FILE_WINDOW_BYTES: u64 = 1024 * 1024;
/// Such pieces that are kept of a file: a reader goes through its columns side by side.
pub(crate) const FILE_WINDOWS: usize = 8;
/// Longest look at all files of a table, before some are written again.
pub(crate) const SURVEY_DEADLINE: Duration = Duration::from_secs(600);
/// Longest time to write the files of one group again. A gigabyte takes half a minute, and a store that is busy
/// ten times as long.
pub(crate) const REWRITE_DEADLINE: Duration = Duration::from_secs(3600);
/// Longest time to write a Delta table down for readers of Iceberg. The ends of a million files are read in a quarter of
/// it.
pub(crate) const SHOW_DEADLINE: Duration = Duration::from_secs(3600);
