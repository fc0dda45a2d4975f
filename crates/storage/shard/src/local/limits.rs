use std::time::Duration;

/// How much one drive is asked to do at once, and how long it may take.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Reads a drive works on at once. Enough to fill the queue of an NVMe drive with 1 MiB reads;
    /// more only adds latency.
    pub reads_at_once: usize,
    /// Reads that may wait behind those. Beyond it the answer is "busy" at once, so that a slow
    /// drive can't collect the memory of the node.
    pub reads_waiting: usize,
    /// Shards being written to a drive. Writers are refused above it, never queued: a writer holds
    /// k+m of these, and waiting for one while holding others could lock up.
    pub open_writers: usize,
    /// Longest wait for a read, the drive's queue included. Between nodes it counts from the last progress.
    pub read_deadline: Duration,
    /// Longest wait for a drive to accept a begin or an append.
    pub append_deadline: Duration,
    /// Longest wait for a flush, a delete or a scan.
    pub flush_deadline: Duration,
    /// Longest wait for the check of a whole shard, which reads all of it.
    pub verify_deadline: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            reads_at_once: 64,
            reads_waiting: 1024,
            open_writers: lakeport_drive::MAX_WRITERS,
            read_deadline: Duration::from_secs(5),
            append_deadline: Duration::from_secs(10),
            flush_deadline: Duration::from_secs(15),
            verify_deadline: Duration::from_secs(600),
        }
    }
}
