//! Makes a drive look full, for benchmarks.

use crate::device::Device;
use crate::error::Error;
use crate::health::Health;
use crate::keys;
use crate::map::{ExtentMap, SegmentRow, SegmentStatus};
use crate::segment::{FIRST_EXTENT, SegmentHeader, encode_segment_header, file_name};
use crate::superblock_file::SuperblockFile;
use futures::future::BoxFuture;
use lakeport_env::{ALIGN, DriveIo};
use lakeport_kv::{Durability, Kv, WriteBatch};
use std::sync::Arc;

/// Adds `count` sealed segments to the map of a drive that is not open, counted as full although
/// they hold no shard. `make_file` gets the name, length and first page of each, and makes a sparse
/// file of them.
///
/// For benchmarks only: the space is never reclaimed.
#[doc(hidden)]
pub fn add_sparse_segments<'a>(
    io: Arc<dyn DriveIo>,
    kv: Arc<dyn Kv>,
    count: u32,
    mut make_file: impl FnMut(&str, u64, &[u8]) -> std::io::Result<()> + Send + 'a,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let health = Arc::new(Health::starting("sparse".into()));
        let device = Device::new(io, health.clone(), "sparse");
        let superblock = SuperblockFile::open(&device).await?.current().clone();
        let key = &superblock.mac_key;
        let drive = superblock.identity.drive;
        let len = superblock.sizes.segment_bytes;
        let last = device.segment_numbers().await?.pop();
        let rows = ExtentMap::new(kv.clone(), health).load_segments()?;
        let last = last.max(rows.and_then(|rows| rows.into_keys().next_back()));
        let mut batch = WriteBatch::new();
        for number in (last.map_or(0, |last| last + 1)..).take(count as usize) {
            // Numbers of boot 0, which no open drive gives out.
            let incarnation = u64::from(number) + 1;
            let header = SegmentHeader { number, incarnation, len };
            let page = encode_segment_header(&header, key, drive);
            make_file(&file_name(number), len, &page).map_err(|e| Error::io("create", &e))?;
            let used = len - 2 * ALIGN as u64;
            let row = SegmentRow {
                status: SegmentStatus::Sealed,
                mark: used,
                used,
                live: used - FIRST_EXTENT,
                ..SegmentRow::new(incarnation)
            };
            batch.put(keys::SEGMENTS, keys::segment(number), row.encode());
        }
        Ok(kv.write(batch, Durability::Synced)?)
    })
}
