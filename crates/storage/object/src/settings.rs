use crate::spool::Spool;
use lakeport_kms::Kms;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Debug)]
pub struct Settings {
    /// Bytes that all uploads of this node may hold together: half for stripes that are being received, half for
    /// stripes on their way to the drives.
    pub upload_memory_bytes: usize,
    /// How long the queue for that memory may stand still before uploads are told to come back later.
    pub upload_memory_wait: Duration,
    /// Where incomplete stripes go when that memory is short.
    pub spool: Spool,
    /// Bytes of cached verified trailers and of the index of local copies, half each.
    pub cache_bytes: usize,
    /// Bytes of cached object data. With 0, every read goes to the drives.
    pub block_cache_bytes: usize,
    /// Bytes that all reads of this node may hold together without fetching ahead: for each the piece
    /// that is sent and the one that is fetched. A read that finds no room waits.
    pub read_memory_bytes: usize,
    /// How long it waits before it is told to come back later.
    pub read_memory_wait: Duration,
    /// Bytes that rebuilding lost or slow cells for reads may hold together: one cell takes k others.
    pub rebuild_memory_bytes: usize,
    /// Bytes that heal and moves may hold together, cells on their way to drives included. Apart from what
    /// reads have, so that neither waits for the other. It bounds what heal has in flight: enough for four
    /// nodes to fill a drive at 1 GB/s when a cell takes 50 ms, and not so much that clients wait long
    /// behind it at a drive.
    pub heal_memory_bytes: usize,
    /// Bytes that reads of this node may fetch ahead of their clients.
    pub prefetch_memory_bytes: usize,
    /// Cells that one read fetches ahead.
    pub prefetch_cells: usize,
    /// Longest silence of a client that is sending a body.
    pub body_idle: Duration,
    /// How long a drive may hold up an upload before the upload goes on without it, when enough
    /// others are left.
    pub append_stall: Duration,
    /// How long at least a finished upload waits for shards beyond the quorum.
    pub straggler_wait: Duration,
    /// Least wait for a drive before a read is hedged.
    pub hedge_floor: Duration,
    /// Longest wait for a drive before a read is hedged.
    pub hedge_ceiling: Duration,
    /// Smallest part but the last.
    pub min_part_bytes: u64,
    /// The master keys of SSE-S3 and SSE-KMS.
    pub kms: Option<Arc<Kms>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            upload_memory_bytes: 512 * 1024 * 1024,
            upload_memory_wait: Duration::from_secs(10),
            spool: Spool::new(|| vec![std::env::temp_dir()]),
            cache_bytes: 128 * 1024 * 1024,
            block_cache_bytes: 0,
            read_memory_bytes: 1024 * 1024 * 1024,
            read_memory_wait: Duration::from_secs(10),
            rebuild_memory_bytes: 256 * 1024 * 1024,
            heal_memory_bytes: 64 * 1024 * 1024,
            prefetch_memory_bytes: 256 * 1024 * 1024,
            prefetch_cells: 8,
            body_idle: Duration::from_secs(60),
            append_stall: Duration::from_secs(1),
            straggler_wait: Duration::from_millis(500),
            hedge_floor: Duration::from_millis(10),
            hedge_ceiling: Duration::from_secs(1),
            min_part_bytes: crate::limits::MIN_PART_BYTES,
            kms: None,
        }
    }
}
