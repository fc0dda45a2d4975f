use lakeport_drive::{DriveState, Hardware};
use lakeport_types::DriveId;
use std::sync::Arc;

/// A drive as its shard store sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct DriveStatus {
    pub drive: DriveId,
    pub state: DriveState,
    /// Bytes that shards may use.
    pub total_bytes: u64,
    /// Bytes of these that are free.
    pub free_bytes: u64,
    /// Whether it may have lost shards that the heal backlog does not list yet.
    pub unchecked: bool,
    /// What it is stored on; `None` if its node does not report that.
    pub hardware: Option<Arc<Hardware>>,
}
