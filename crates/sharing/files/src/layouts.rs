//! Reads spliced and patched files, and keeps their layouts in memory.

use crate::entry::{Entry, SourceObject};
use crate::parts;
use crate::parts::Opening;
use crate::splice::generated;
use futures::future::BoxFuture;
use lakeport_object::ReadView;
use lakeport_table_read::{Body, Error, StoreError, TableReader};
use lakeport_table_write::{PATCH_START, Part};
use quick_cache::Weighter;
use quick_cache::sync::Cache;
use std::ops::Range;
use std::sync::Arc;

/// Memory for the footers of the files that are being read. Most have a few kilobytes.
const LAYOUTS_BYTES: u64 = 64 << 20;

/// Bytes of a layout besides its parts.
const LAYOUT_BYTES: usize = 256;

/// The parts of spliced files, by their ids and ETags.
pub struct Layouts(Cache<String, Arc<[Part]>, ByBytes>);

#[derive(Clone)]
struct ByBytes;

impl Weighter<String, Arc<[Part]>> for ByBytes {
    fn weight(&self, _: &String, parts: &Arc<[Part]>) -> u64 {
        let bytes = generated(parts).map(<[u8]>::len).sum::<usize>();
        (LAYOUT_BYTES + parts.len() * size_of::<Part>() + bytes) as u64
    }
}

impl Default for Layouts {
    fn default() -> Self {
        // Few expected items give a single shard, which has room for the largest.
        Self(Cache::with_weighter(32, LAYOUTS_BYTES, ByBytes))
    }
}

impl Layouts {
    /// A range of a spliced or patched file that was listed. `layout` is awaited only if that is not in memory.
    pub async fn read(
        &self,
        reader: &TableReader,
        id: &str,
        entry: &Entry,
        layout: BoxFuture<'_, Result<Arc<[Part]>, Error>>,
        open_patch: impl Fn(Range<u64>) -> Opening + Send + 'static,
        range: Range<u64>,
    ) -> Result<Body, Error> {
        let name = format!("{id}-{}", entry.etag);
        let parts = self.0.get_or_insert_async(&name, layout).await?;
        let SourceObject { bucket, key, identity, .. } = entry.object.clone();
        let store = reader.table_store().with_view(ReadView::CommitOrder(identity));
        let open = move |range: Range<u64>| -> Opening {
            if range.start >= PATCH_START {
                return open_patch(range.start - PATCH_START..range.end - PATCH_START);
            }
            let store = store.clone();
            let bucket = bucket.clone();
            let key = key.clone();
            Box::pin(async move {
                let (facts, found, body) = store.read(&bucket, &key, Some(range.clone())).await?;
                // In another object, the range could be that of a withheld column.
                if facts.identity == identity && found == range {
                    Ok(body)
                } else {
                    Err(StoreError::NotFound { key })
                }
            })
        };
        let opening = parts::read(&parts, &range, open);
        Ok(opening.await?)
    }
}
